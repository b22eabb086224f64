"""Decides what the garbage collector does with one object, like upstream's `attemptToDeleteItem`.

The finalizers of a terminating owner select the propagation policy:

* none (Background): the owner is deleted at once, and then its dependents
* `foregroundDeletion`: the owner waits for its dependents with `blockOwnerDeletion`
* `orphan`: the dependents lose their owner reference and stay

An object with several owners stays while any of them exists. A pod without containers is never
collected: DeCube's own REST API stores such pods as data.
"""

from __future__ import annotations

from functools import partial
from itertools import chain
from typing import TYPE_CHECKING, Final, NamedTuple

import msgspec

from decube.controllers.runtime.plan import DeleteStep, Step, UpdateStep
from decube.kube.finalizers import FOREGROUND, ORPHAN
from decube.kube.metadata import (
    Object,
    metadata_of,
    uid_of,
    with_metadata,
    without_finalizer,
    without_owner_references_to,
)

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator

    from decube.kube.api import OwnerReference
    from decube.objects.cache_storage import Entry
    from decube.registry.cache.owner_graph import GraphNode, OwnerEdge, OwnerGraph
_POLL_S_MIN: Final = 0.2
_POLL_S_MAX: Final = 5.0
_POLL_S_PER_OBJECT: Final = 0.0005


class OwnerClassification(NamedTuple):
    """The uids of an object's owners by state, as in upstream's `classifyReferences`.

    `solid` owners exist, `waiting` ones are in foreground deletion, and `dangling` ones are gone.
    """

    solid: set[str]
    waiting: set[str]
    dangling: set[str]


def plan_garbage_collection(entry: Entry[GraphNode], graph: OwnerGraph) -> list[Step]:
    """Return the API writes that garbage-collect an object. The owner graph must be current."""
    node = entry.view
    if node.is_terminating:
        return _plan_gc_finalizer_processing(entry, graph)
    owners = classify_owners(node, graph)
    stale_uids = owners.waiting | owners.dangling
    if not stale_uids:
        return []
    if owners.solid:
        return [
            _plan_update_if_same_uid(
                entry, graph, partial(without_owner_references_to, uids=stale_uids)
            )
        ]
    if node.is_record:
        return []
    return [_plan_dependent_delete(entry, graph, has_waiting_owner=bool(owners.waiting))]


def _plan_gc_finalizer_processing(entry: Entry[GraphNode], graph: OwnerGraph) -> list[Step]:
    """Plan the writes for a terminating object's `orphan` or `foregroundDeletion` finalizer."""
    node = entry.view
    if ORPHAN in node.finalizers:
        orphan = partial(without_owner_references_to, uids={node.uid})
        steps = [
            _plan_update_if_same_uid(dependent, graph, orphan)
            for dependent in graph.dependents(node.uid)
        ]
        return steps or [
            _plan_update_if_same_uid(entry, graph, partial(without_finalizer, finalizer=ORPHAN))
        ]
    if FOREGROUND in node.finalizers and not _has_blocking_dependents(node, graph):
        return [
            _plan_update_if_same_uid(entry, graph, partial(without_finalizer, finalizer=FOREGROUND))
        ]
    return []


def classify_owners(node: GraphNode, graph: OwnerGraph) -> OwnerClassification:
    """Classify an object's owners as existing, in foreground deletion, or gone.

    Corrupt owners count as existing. So do those of unknown kinds, unless their deletion was seen.
    """
    states = OwnerClassification(set(), set(), set())
    for reference in node.owners:
        key = graph.storage_key_of_owner(reference, node.namespace)
        owner = None if key is None else graph.get(key)
        if key is None and graph.was_owner_deleted(reference, node.namespace):
            states.dangling.add(reference.uid)
        elif key is None or (owner is not None and owner.view.is_unreadable):
            states.solid.add(reference.uid)
        elif owner is None or owner.view.uid != reference.uid:
            states.dangling.add(reference.uid)
        elif _is_in_foreground_deletion(owner.view):
            states.waiting.add(reference.uid)
        else:
            states.solid.add(reference.uid)
    return states


def owners_in_other_namespaces(
    dependents: Iterable[Entry[GraphNode]], graph: OwnerGraph
) -> Iterator[tuple[Entry[GraphNode], OwnerEdge]]:
    """Yield the references to owners that exist, but in a namespace other than the dependent's.

    The graph has no index by uid, so one scan searches for all owners that were not found by name.
    """
    missing: dict[str, list[tuple[Entry[GraphNode], OwnerEdge]]] = {}
    for dependent in dependents:
        for reference in dependent.view.owners:
            key = graph.storage_key_of_owner(reference, dependent.view.namespace)
            if key is None or (owner := graph.get(key)) is None or owner.view.uid != reference.uid:
                missing.setdefault(reference.uid, []).append((dependent, reference))
    if not missing:
        return
    for owner in chain(*(cache.entries() for cache in graph.caches), graph.aggregated):
        for dependent, reference in missing.get(owner.view.uid, ()):
            if owner.view.namespace not in ("", dependent.view.namespace):
                yield dependent, reference


def plan_delete_as_part_of_cascade(entry: Entry[GraphNode], graph: OwnerGraph) -> DeleteStep:
    """Return the API write that deletes an object of any kind in a cascading deletion."""
    kind = graph.kind_of_storage_key(entry.row.key)
    return DeleteStep(kind, *kind.parse_key(entry.row.key), entry.view.uid, is_cleanup=True)


def _is_in_foreground_deletion(node: GraphNode) -> bool:
    return node.is_terminating and FOREGROUND in node.finalizers


def _has_blocking_dependents(node: GraphNode, graph: OwnerGraph) -> bool:
    return any(
        reference.uid == node.uid and reference.block_owner_deletion
        for dependent in graph.dependents(node.uid)
        if not dependent.view.is_record
        for reference in dependent.view.owners
    )


def _plan_dependent_delete(
    entry: Entry[GraphNode], graph: OwnerGraph, *, has_waiting_owner: bool
) -> Step:
    """Plan deleting a dependent, in the foreground if it has dependents and a waiting owner.

    A waiting owner is one in foreground deletion. Clears `blockOwnerDeletion` first where an
    ownership cycle could block the deletion forever.
    """
    node = entry.view
    dependents = list(graph.dependents(node.uid)) if has_waiting_owner else []
    blocks_owner = any(reference.block_owner_deletion for reference in node.owners)
    if blocks_owner and any(_is_in_foreground_deletion(dependent.view) for dependent in dependents):
        return _plan_update_if_same_uid(entry, graph, _without_block_owner_deletion)
    policy = "Background"
    if ORPHAN in node.finalizers:
        policy = "Orphan"
    elif dependents or FOREGROUND in node.finalizers:
        policy = "Foreground"
    return msgspec.structs.replace(
        plan_delete_as_part_of_cascade(entry, graph),
        propagation_policy=policy,
        revision=entry.row.mod_revision,
    )


def _plan_update_if_same_uid(
    entry: Entry[GraphNode], graph: OwnerGraph, mutate: Callable[[Object], Object]
) -> Step:
    """Return an API write that updates an object, unless it was recreated with another uid."""
    kind, uid = graph.kind_of_storage_key(entry.row.key), entry.view.uid

    def mutate_if_same_uid(current: Object) -> Object:
        return mutate(current) if uid_of(current) == uid else current

    return UpdateStep(kind, *kind.parse_key(entry.row.key), mutate_if_same_uid, is_cleanup=True)


def _without_block_owner_deletion(obj: Object) -> Object:
    references: list[OwnerReference] = [
        {**reference, "blockOwnerDeletion": False}
        for reference in metadata_of(obj).get("ownerReferences", ())
    ]
    return with_metadata(obj, {"ownerReferences": references})


def deletion_poll_interval_s(remaining_count: int) -> float:
    """Return when to scan terminating objects again. Finalizers can keep them for days."""
    return min(max(_POLL_S_MIN, remaining_count * _POLL_S_PER_OBJECT), _POLL_S_MAX)
