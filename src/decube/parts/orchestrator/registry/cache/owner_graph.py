"""Which objects own others, of all kinds, in a cache without the objects themselves.

An object refers to its owners by kind, name and id. An owner with the same name but another id is
another object.
"""

from __future__ import annotations

import asyncio
import sys
from typing import TYPE_CHECKING, Final

import msgspec

from decube.objects.cache import Cache
from decube.parts.orchestrator.registry.cache.catalogue import Catalogue
from decube.parts.orchestrator.registry.storage.records import ROOT
from decube.parts.orchestrator.registry.storage.unreadable import unreadable_reason
from decube.store.types import KeyRange

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator

    from decube.objects.cache_entries import Entry
    from decube.parts.orchestrator.model.kinds import ResourceKind
    from decube.store.protocol import Store
    from decube.store.types import KeyValue, Revision

_ROOT: Final = b"/decube/kubernetes/"


class OwnerReference(msgspec.Struct, frozen=True, rename="camel"):
    """An owner of an object. With `block_owner_deletion`, it can wait for the object's end."""

    api_version: str = ""
    kind: str = ""
    name: str = ""
    uid: str = ""
    block_owner_deletion: bool = False


class GraphNode(msgspec.Struct, frozen=True):
    """What is known about an object. Of an unreadable row, that is only its namespace."""

    uid: str = ""
    namespace: str = ""
    owners: tuple[OwnerReference, ...] = ()
    finalizers: tuple[str, ...] = ()
    is_terminating: bool = False
    is_record: bool = False
    is_unreadable: bool = False


class _Metadata(msgspec.Struct, rename="camel"):
    uid: str = ""
    namespace: str = ""
    owner_references: tuple[OwnerReference, ...] = ()
    finalizers: tuple[str, ...] = ()
    deletion_timestamp: str = ""


class _Stored(msgspec.Struct):
    metadata: _Metadata = msgspec.field(default_factory=_Metadata)


class _Container(msgspec.Struct, frozen=True):
    pass


class _PodSpec(msgspec.Struct, frozen=True):
    containers: tuple[_Container, ...] | None = ()


class _Pod(_Stored):
    spec: _PodSpec = _PodSpec()


_DECODER: Final = msgspec.json.Decoder(_Stored)
_POD_DECODER: Final = msgspec.json.Decoder(_Pod)
_PODS: Final = ROOT.encode()
_OTHER_ROWS: Final = (_ROOT + b"reserved/", _ROOT + b"servers/")
_UNREADABLE: Final = "unreadable"


def relative_of(row: KeyValue) -> GraphNode:
    """Read a row."""
    if unreadable_reason(row):
        return _unreadable(row.key)
    is_record = False
    try:
        if row.key.startswith(_PODS):
            pod = _POD_DECODER.decode(row.value)
            found, is_record = pod.metadata, not pod.spec.containers
        else:
            found = _DECODER.decode(row.value).metadata
    except (msgspec.DecodeError, UnicodeDecodeError):
        return _unreadable(row.key)
    return GraphNode(
        found.uid,
        sys.intern(found.namespace),
        found.owner_references,
        found.finalizers,
        bool(found.deletion_timestamp),
        is_record,
    )


def _unreadable(key: bytes) -> GraphNode:
    if key.startswith(_OTHER_ROWS):
        return GraphNode()
    namespace, slash, _ = key.decode(errors="replace").removeprefix(_root_of(key)).partition("/")
    return GraphNode(namespace=sys.intern(namespace) if slash else "", is_unreadable=True)


class _Relatives(Cache[GraphNode]):
    """Keeps no objects, which would take most of the memory."""

    def kept(self, row: KeyValue) -> KeyValue:
        """Return the row without its value."""
        return msgspec.structs.replace(row, value=b"")


class OwnerGraph:
    """All objects with their owners. `run` follows the store."""

    def __init__(self, store: Store, catalogue: Catalogue | None = None) -> None:
        indexes: dict[str, Callable[[GraphNode], Iterable[str]]] = {
            "owner": lambda one: (owner.uid for owner in one.owners),
            "namespace": lambda one: (one.namespace,) if one.namespace else (),
            _UNREADABLE: lambda relative: ("",) if relative.is_unreadable else (),
        }
        self.caches = tuple(
            _Relatives(store, KeyRange.prefix(root), view=relative_of, indexes=indexes)
            for root in (_ROOT, _PODS)
        )
        self._catalogue = catalogue or Catalogue()
        self._is_running = False

    async def run(self) -> None:
        """Follow the store until cancelled."""
        self._is_running = True
        try:
            async with asyncio.TaskGroup() as tasks:
                for cache in self.caches:
                    tasks.create_task(cache.run(), name="relations-cache")
        finally:
            self._is_running = False

    async def wait_until(self, revision: Revision) -> None:
        """Return when all changes up to a revision are known."""
        for cache in self.caches:
            await cache.wait_until_loaded()
            await cache.wait_until(revision)

    def is_served(self, key: bytes) -> bool:
        """Return whether a key is that of an object of a known kind."""
        return self._catalogue.find_by_prefix(_root_of(key)) is not None

    def kind_of_key(self, key: bytes) -> ResourceKind:
        """Return the kind of the object with a key. Raises `KeyError` if it is unknown."""
        kind = self._catalogue.find_by_prefix(_root_of(key))
        if kind is None:
            raise KeyError(key)
        return kind

    def get(self, key: bytes) -> Entry[GraphNode] | None:
        """Return an object."""
        return next((found for cache in self.caches if (found := cache.get(key))), None)

    def dependents(self, uid: str) -> Iterator[Entry[GraphNode]]:
        """Return the objects that an object owns."""
        for cache in self.caches:
            for entry in cache.select("owner", uid):
                if self.is_served(entry.row.key):
                    yield entry

    def dependents_by_key(self, key: bytes) -> Iterator[Entry[GraphNode]]:
        """Return the objects that name an owner whose uid is unknown. It reads all entries."""
        name = key.rpartition(b"/")[2].decode(errors="replace")
        for cache in self.caches:
            for entry in cache.entries():
                namespace, owners = entry.view.namespace, entry.view.owners
                named = (owner for owner in owners if owner.name == name)
                if any(self.owner_key(owner, namespace) == key for owner in named):
                    yield entry

    def unreadable(self) -> Iterator[bytes]:
        """Return the keys of unreadable objects; none while the cache is not kept up to date."""
        for cache in self.caches if self._is_running else ():
            for entry in cache.select(_UNREADABLE, ""):
                if self.is_served(entry.row.key):
                    yield entry.row.key

    def in_namespace(self, namespace: str) -> Iterator[Entry[GraphNode]]:
        """Return the objects in a namespace."""
        for cache in self.caches:
            for entry in cache.select("namespace", namespace):
                if self.is_served(entry.row.key):
                    yield entry

    def of_kind(self, group: str, resource: str) -> Iterator[Entry[GraphNode]]:
        """Return all objects of a kind."""
        start = f"{group}/{resource}/".encode()
        for cache in self.caches:
            for entry in cache.entries():
                if entry.row.key.removeprefix(_ROOT).startswith(start):
                    yield entry

    def owner_key(self, owner: OwnerReference, namespace: str) -> bytes | None:
        """Return the key of an owner, None if its kind is unknown or cannot be one."""
        group = owner.api_version.rpartition("/")[0]
        kind = self._catalogue.find_by_kind(group, owner.kind)
        if kind is None or (kind.is_namespaced and not namespace):
            return None
        return kind.key(namespace, owner.name)


def _root_of(key: bytes) -> str:
    """Return the start of a key that all objects of a kind have."""
    parts = key.decode(errors="replace").split("/")
    return f"{'/'.join(parts[: 5 if key.startswith(_ROOT) else 3])}/"
