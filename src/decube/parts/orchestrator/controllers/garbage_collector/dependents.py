"""Deletes objects whose owners are gone.

How a deleted object treats those that it owns depends on its finalizers:

* without one (background), it goes at once, and then they do
* `foregroundDeletion`: they go first, as far as they refer to it with `blockOwnerDeletion`
* `orphan`: they lose the reference and stay

An object with several owners stays while one of them does. A pod without containers always stays.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from decube.parts.orchestrator.controllers.runtime.plan import Change, Remove, Step
from decube.parts.orchestrator.model.finalizers import FOREGROUND, ORPHAN

if TYPE_CHECKING:
    from collections.abc import Callable, Collection

    from decube.objects.cache_entries import Entry
    from decube.parts.orchestrator.model.metadata import Object
    from decube.parts.orchestrator.registry.cache.owner_graph import GraphNode, OwnerGraph


def plan(entry: Entry[GraphNode], relations: OwnerGraph) -> list[Step]:
    """Return what to do with an object. `relations` has everything up to its last change."""
    one = entry.view
    if one.is_terminating:
        if ORPHAN in one.finalizers:
            steps: list[Step] = [
                _changed(dependent, relations, _without_owners({one.uid}))
                for dependent in relations.dependents(one.uid)
            ]
            return steps or [_changed(entry, relations, _without_finalizer(ORPHAN))]
        if FOREGROUND in one.finalizers and not _is_blocked(one, relations):
            return [_changed(entry, relations, _without_finalizer(FOREGROUND))]
        return []
    present, waiting, gone = owners_by_state(one, relations)
    if present:
        lost = waiting | gone
        return [_changed(entry, relations, _without_owners(lost))] if lost else []
    if one.is_record or not (waiting or gone):
        return []
    return [_deletion(entry, relations, is_awaited=bool(waiting))]


def owners_by_state(one: GraphNode, relations: OwnerGraph) -> tuple[set[str], set[str], set[str]]:
    """Return the ids of the owners that exist, that wait for the object's end, and that are gone.

    An owner that is unreadable or of an unknown kind counts as one that exists.
    """
    present, waiting, gone = set(), set(), set()
    for owner in one.owners:
        key = relations.owner_key(owner, one.namespace)
        found = None if key is None else relations.get(key)
        if key is None or (found is not None and found.view.is_unreadable):
            present.add(owner.uid)
        elif found is None or found.view.uid != owner.uid:
            gone.add(owner.uid)
        elif found.view.is_terminating and FOREGROUND in found.view.finalizers:
            waiting.add(owner.uid)
        else:
            present.add(owner.uid)
    return present, waiting, gone


def _is_blocked(one: GraphNode, relations: OwnerGraph) -> bool:
    return any(
        owner.uid == one.uid and owner.block_owner_deletion
        for dependent in relations.dependents(one.uid)
        if not dependent.view.is_record
        for owner in dependent.view.owners
    )


def _deletion(entry: Entry[GraphNode], relations: OwnerGraph, *, is_awaited: bool) -> Step:
    """Return the step that deletes an object, after its own dependents if its owner waits.

    Objects that own each other would wait forever: such a reference blocks no more.
    """
    one = entry.view
    dependents = list(relations.dependents(one.uid)) if is_awaited else []
    blocks = any(owner.block_owner_deletion for owner in one.owners)
    if blocks and any(
        other.view.is_terminating and FOREGROUND in other.view.finalizers for other in dependents
    ):
        return _changed(entry, relations, _unblock)
    policy = "Background"
    if ORPHAN in one.finalizers:
        policy = "Orphan"
    elif dependents or FOREGROUND in one.finalizers:
        policy = "Foreground"
    kind = relations.kind_of_key(entry.row.key)
    namespace, name = kind.parse_key(entry.row.key)
    return Remove(kind, namespace, name, one.uid, policy, entry.row.mod_revision, is_cleanup=True)


def _changed(
    entry: Entry[GraphNode], relations: OwnerGraph, change: Callable[[Object], Object]
) -> Change:
    """Return the step that changes the metadata of an object, unless it was replaced."""
    kind, uid = relations.kind_of_key(entry.row.key), entry.view.uid

    def change_same(item: Object) -> Object:
        if item["metadata"]["uid"] != uid:
            return item
        return {**item, "metadata": change(item["metadata"])}

    return Change(kind, *kind.parse_key(entry.row.key), change_same)


def _without_owners(uids: Collection[str]) -> Callable[[Object], Object]:
    def change(metadata: Object) -> Object:
        owners = metadata.get("ownerReferences", ())
        return {
            **metadata,
            "ownerReferences": [owner for owner in owners if owner["uid"] not in uids],
        }

    return change


def _without_finalizer(name: str) -> Callable[[Object], Object]:
    def change(metadata: Object) -> Object:
        finalizers = metadata.get("finalizers", ())
        return {**metadata, "finalizers": [one for one in finalizers if one != name]}

    return change


def _unblock(metadata: Object) -> Object:
    owners = metadata.get("ownerReferences", ())
    return {
        **metadata,
        "ownerReferences": [{**owner, "blockOwnerDeletion": False} for owner in owners],
    }
