"""What controllers see: the objects that this server has in its caches, and the time.

A planning function gets it with the object that it plans for, and changes nothing. Objects are
copies.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Protocol, TypeAlias

from decube.kit.errors import Corrupt
from decube.model.timestamps import rfc3339
from decube.parts.orchestrator.controllers.outlines import outline
from decube.parts.orchestrator.model.kinds import PODS
from decube.parts.orchestrator.model.metadata import (
    Object,
    key_of,
    name_of,
)
from decube.parts.orchestrator.registry.storage.rows import decode
from decube.parts.orchestrator.registry.storage.unreadable import unreadable_message

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Mapping
    from datetime import datetime

    from decube.model.selector import Selector
    from decube.objects.cache_entries import Entry
    from decube.parts.orchestrator.model.kinds import ResourceKind
    from decube.parts.orchestrator.registry.storage.selection import ObjectView

Outlines: TypeAlias = dict[bytes, tuple[int, Object]]
"""The outlines of pods, with their revisions, by the keys of the pods."""


class Objects(Protocol):
    """The objects of one kind, as a cache has them."""

    @property
    def unreadable(self) -> Mapping[bytes, str]:
        """The keys of unreadable rows, each with the reason."""
        ...

    def get(self, key: bytes) -> Entry[ObjectView] | None:
        """Return one entry."""
        ...

    def entries(self) -> Iterator[Entry[ObjectView]]:
        """Return all entries."""
        ...

    def select(self, index: str, value: str) -> Iterator[Entry[ObjectView]]:
        """Return the entries that an index has under a value."""
        ...


class Snapshot:
    """The objects at one moment.

    `refusal` says why the last plan for the same object could not be carried out. `decoded` counts
    the objects that were read, which is what a plan costs.
    """

    def __init__(
        self, objects: Callable[[ResourceKind], Objects], now: datetime, refusal: str = ""
    ) -> None:
        self._objects = objects
        self.now = now
        self.refusal = refusal
        self.decoded = 0

    @property
    def timestamp(self) -> str:
        """The time as it is in objects."""
        return rfc3339(self.now)

    def get(self, kind: ResourceKind, namespace: str, name: str) -> Object | None:
        """Return an object, None if there is none.

        Raises `Corrupt` for an unreadable one, so that no plan takes it for absent.
        """
        objects, key = self._objects(kind), kind.key(namespace, name)
        if reason := objects.unreadable.get(key):
            raise Corrupt(unreadable_message(kind, key, reason))
        entry = objects.get(key)
        return None if entry is None else self.read(kind, entry)

    def unreadable(self, kind: ResourceKind) -> set[tuple[str, str]]:
        """Return the namespaces and names of the objects that exist but cannot be read."""
        return {kind.parse_key(key) for key in self._objects(kind).unreadable}

    def is_unreadable(self, kind: ResourceKind, namespace: str, name: str) -> bool:
        """Return whether an object exists but cannot be read."""
        return kind.key(namespace, name) in self._objects(kind).unreadable

    def revision_of(self, kind: ResourceKind, namespace: str, name: str) -> int:
        """Return when an object was last written, 0 if there is none."""
        entry = self._objects(kind).get(kind.key(namespace, name))
        return 0 if entry is None else entry.row.mod_revision

    def all(self, kind: ResourceKind) -> Iterator[Object]:
        """Return all objects of a kind."""
        for entry in self._objects(kind).entries():
            yield self.read(kind, entry)

    def owned(self, kind: ResourceKind, owner: Object) -> list[Object]:
        """Return the objects that another one controls, by name."""
        return sorted((self.read(kind, one) for one in self._owned(kind, owner)), key=name_of)

    def outlines(self, owner: Object, known: Outlines) -> Outlines:
        """Return the outlines of the pods that an object controls.

        Those of the last plan are `known`, and only changed pods are read again.
        """
        found: Outlines = {}
        for entry in self._owned(PODS, owner):
            row = entry.row
            revision, read = known.get(row.key, (0, None))
            if read is None or revision != row.mod_revision:
                read = outline(row.value)
            found[row.key] = (row.mod_revision, read)
        self.decoded += len(found)
        return found

    def _owned(self, kind: ResourceKind, owner: Object) -> Iterator[Entry[ObjectView]]:
        uid = owner["metadata"]["uid"]
        for entry in self._objects(kind).select("owner", uid):
            if entry.view.is_controlled_by(uid):
                yield entry

    def unowned(self, kind: ResourceKind, namespace: str, selector: Selector) -> list[Object]:
        """Return the objects with these labels that have no controller, by name."""
        found = [
            self.read(kind, entry)
            for entry in self._objects(kind).select("unowned", namespace)
            if selector.matches(entry.view.labels)
        ]
        return sorted(found, key=name_of)

    def selected(self, kind: ResourceKind, namespace: str, selector: Selector) -> list[Object]:
        """Return the objects of a namespace with these labels, by name."""
        found = [
            self.read(kind, entry)
            for entry in self.entries_in(kind, namespace)
            if selector.matches(entry.view.labels)
        ]
        return sorted(found, key=name_of)

    def pods_on(self, node: str) -> list[Object]:
        """Return the pods of a node, by namespace and name."""
        found = [self.read(PODS, entry) for entry in self._objects(PODS).select("node", node)]
        return sorted(found, key=key_of)

    def entries(self, kind: ResourceKind) -> Iterator[Entry[ObjectView]]:
        """Return all objects of a kind without reading them."""
        return self._objects(kind).entries()

    def entries_in(self, kind: ResourceKind, namespace: str) -> Iterator[Entry[ObjectView]]:
        """Return the objects of a namespace without reading them."""
        return self._objects(kind).select("namespace", namespace)

    def read(self, kind: ResourceKind, entry: Entry[ObjectView]) -> Object:
        """Return the object of an entry."""
        self.decoded += 1
        return decode(kind, entry.row.value, entry.row.mod_revision)
