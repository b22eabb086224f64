"""Which objects belong to a controller: those that refer to it and have the labels it selects.

An object without a controller is adopted when its labels match. One whose labels no longer match is
released, and another controller can have it.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

import msgspec

from decube.model.label_selector import LabelSelector, read_selector
from decube.model.selector import EVERYTHING
from decube.parts.orchestrator.controllers.runtime.plan import change_of, is_alive
from decube.parts.orchestrator.model.kinds import PODS
from decube.parts.orchestrator.model.metadata import controller_reference, uid_of
from decube.parts.orchestrator.model.pods import is_record

if TYPE_CHECKING:
    from collections.abc import Iterable

    from decube.model.selector import Selector
    from decube.objects.cache_entries import Entry
    from decube.parts.orchestrator.controllers.runtime.plan import Step
    from decube.parts.orchestrator.controllers.runtime.snapshot import Snapshot
    from decube.parts.orchestrator.model.kinds import ResourceKind
    from decube.parts.orchestrator.model.metadata import Object, ObjectKey
    from decube.parts.orchestrator.registry.storage.selection import ObjectView


class _Spec(msgspec.Struct):
    selector: LabelSelector | None = None


class _Selecting(msgspec.Struct):
    spec: _Spec = msgspec.field(default_factory=_Spec)


_DECODER: Final = msgspec.json.Decoder(_Selecting)


class OwnerPlanner:
    """The base of controllers whose objects own others."""

    kind: ResourceKind
    specs_only: tuple[ResourceKind, ...] = ()

    def concerns(
        self, kind: ResourceKind, entry: Entry[ObjectView], world: Snapshot
    ) -> Iterable[ObjectKey]:
        """Return the object itself, or the owner of another one, or those that can adopt it."""
        namespace, name = kind.parse_key(entry.row.key)
        if kind is self.kind:
            yield namespace, name
            return
        owner = entry.view.controller
        if owner is not None:
            if owner.kind == self.kind.kind:
                yield namespace, owner.name
        elif entry.view.labels:
            yield from self._selecting(namespace, entry.view.labels, world)

    def _selecting(
        self, namespace: str, labels: dict[str, str], world: Snapshot
    ) -> Iterable[ObjectKey]:
        """Return the objects whose selectors match labels."""
        for entry in world.entries_in(self.kind, namespace):
            selector = self.selector_in(entry.row.value)
            if not selector.is_everything and selector.matches(labels):
                yield self.kind.parse_key(entry.row.key)

    def selector_in(self, value: bytes) -> Selector:
        """Return the selector of a stored object."""
        found = _DECODER.decode(value).spec.selector
        return EVERYTHING if found is None else found.selector()


def claim(
    owner: Object,
    kind: ResourceKind,
    world: Snapshot,
    known: list[Object] | None = None,
    *,
    finalizer: str = "",
) -> tuple[list[Object], list[Step]]:
    """Return the objects of a kind that belong to an owner, and the steps that make it so.

    `known` are those that it controls already, if the caller needs less than the whole objects.
    They have the `finalizer` as long as they belong to the owner.
    """
    selector = read_selector(owner["spec"]["selector"])
    is_ending = bool(owner["metadata"].get("deletionTimestamp"))
    owned: list[Object] = []
    steps: list[Step] = []
    for item in world.owned(kind, owner) if known is None else known:
        if selector.matches(item["metadata"].get("labels", {})):
            owned.append(item)
        elif not is_ending:
            steps.append(change_of(item, released_by(owner, finalizer)))
    if is_ending or selector.is_everything:
        return owned, steps
    for item in world.unowned(kind, owner["metadata"]["namespace"], selector):
        if not item["metadata"].get("deletionTimestamp") and not (kind is PODS and is_record(item)):
            owned.append(item)
            change = _adopted_by(owner, selector, finalizer)
            steps.append(change_of(item, change, guard=is_alive(owner)))
    return owned, steps


def _adopted_by(owner: Object, selector: Selector, finalizer: str) -> Any:  # noqa: ANN401 - a function
    def change(item: Object) -> Object:
        metadata = item["metadata"]
        owners = metadata.get("ownerReferences", [])
        if any(one.get("controller") for one in owners) or metadata.get("deletionTimestamp"):
            return item
        if selector.matches(metadata.get("labels", {})):
            metadata["ownerReferences"] = [*owners, controller_reference(owner)]
            finalizers = metadata.get("finalizers", [])
            if finalizer and finalizer not in finalizers:
                metadata["finalizers"] = [*finalizers, finalizer]
        return item

    return change


def released_by(owner: Object, finalizer: str = "") -> Any:  # noqa: ANN401 - a function
    """Return the change that removes the reference to an owner, and its finalizer."""

    def change(item: Object) -> Object:
        metadata = item["metadata"]
        owners = [one for one in metadata.get("ownerReferences", []) if one["uid"] != uid_of(owner)]
        finalizers = [one for one in metadata.get("finalizers", []) if one != finalizer]
        return {
            **item,
            "metadata": {**metadata, "ownerReferences": owners, "finalizers": finalizers},
        }

    return change
