"""Takes fences from holders that are gone, and replaces the singletons of nodes that are silent.

It runs once the cluster has a ledger of fences. Its caches decide only when a term is revoked,
which is always safe. A successor depends on the partner's confirmation and on the timer alone, or
on a person's word that a machine is off.
"""

from __future__ import annotations

from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Final, override

from msgspec.structs import replace

from decube.controllers.runtime.controller import ControllerContext, CustomQueueController
from decube.controllers.runtime.plan import (
    EventToRecord,
    attach_events_to_api_write,
    plan_delete,
    plan_update,
    send_api_writes,
)
from decube.kit.errors import Corrupt
from decube.kube.fencing.ledger import ExpiryTimer
from decube.kube.fencing.marks import (
    FENCE_PARTNER,
    FENCING_LABEL,
    can_fence,
    is_withdrawn,
    singleton_of,
)
from decube.kube.fencing.protocol import volume_of_fence
from decube.kube.fencing.table import read_ledger
from decube.kube.kinds import NODES, PERSISTENT_VOLUMES, PODS
from decube.kube.lost_nodes.replacement import is_stateless
from decube.kube.metadata import (
    annotations_of,
    controller_of,
    is_terminating,
    labels_of,
    name_of,
    namespace_of,
    uid_of,
    with_metadata,
)
from decube.kube.node_affinity import RequiredNodeAffinityMatcher
from decube.kube.nodes import is_simulated, ready_condition_status
from decube.kube.placement.images import can_continue_on
from decube.kube.pods import is_terminal, pods_using_claim
from decube.kube.taints import is_out_of_service, taints_of, untolerated_blocking_taints
from decube.model.reserved_keys import FENCES_KEY
from decube.operations.terms import wait_for_first_row

if TYPE_CHECKING:
    from collections.abc import Iterator

    from decube.controllers.runtime.plan import Step
    from decube.controllers.runtime.snapshot import CacheSnapshot
    from decube.kube.api import Node, Pod
    from decube.kube.fencing.ledger import Barrier, Fence, Ledger
    from decube.reconcile.queue import WorkQueue
    from decube.store.protocol import Store

_KINDS: Final = (NODES, PERSISTENT_VOLUMES, PODS)
_PERIOD_S: Final = 0.5
_IDLE_PERIOD_S: Final = 2.0
_REPLACING_OWNERS: Final = ("ReplicaSet", "StatefulSet")


class FenceController(CustomQueueController[str]):
    """Revokes and ends terms, tells partners of their role, and evicts singletons."""

    name = "fence-controller"
    workers = 1

    def __init__(self, store: Store) -> None:
        self._store = store
        self._timer = ExpiryTimer()
        self._settled_version: tuple[Ledger, int] | None = None
        """While the ledger and the Nodes stay so, no Node needs to be decoded."""

    @override
    async def feed_work_queue(self, context: ControllerContext, queue: WorkQueue[str]) -> None:
        await wait_for_first_row(self._store, FENCES_KEY, context.clock)
        queue.add("fences")

    @override
    async def reconcile(self, key: str, context: ControllerContext) -> float:
        reading = await read_ledger(self._store)
        ledger = self._timer.without_expired(reading.ledger, context.clock.monotonic_s())
        await context.wait_until_caches_are_current(_KINDS)
        snapshot = context.new_cache_snapshot()
        ledger = plan_ledger(ledger, snapshot)
        steps = self._plan_for_nodes(reading.ledger, snapshot, context)
        if not await reading.save(self._store, ledger):
            return 0.0
        results = await send_api_writes(context.registry, steps)
        for event in results.events_to_record():
            context.record_event(event.involved_object or {}, event)
        # No backoff, which would delay all other fences: the next pass repeats what has failed.
        return _PERIOD_S if ledger.fences or ledger.barrier else _IDLE_PERIOD_S

    def _plan_for_nodes(
        self, ledger: Ledger, snapshot: CacheSnapshot, context: ControllerContext
    ) -> list[Step]:
        version = (ledger, context.watch_cache_of_kind(NODES).changes)
        if version == self._settled_version:
            return []
        nodes = list(snapshot.list_all_objects(NODES))
        steps = [*plan_node_marks(ledger, nodes), *plan_evictions(ledger, nodes, snapshot)]
        if not steps and not any(map(_is_silent, nodes)):
            self._settled_version = version
        return steps


def plan_ledger(ledger: Ledger, snapshot: CacheSnapshot) -> Ledger:
    """Return a ledger with the revocations and confirmations that follow from the objects."""
    fences = dict(ledger.fences)
    for name, fence in ledger.fences.items():
        with suppress(Corrupt):  # An unreadable object is not gone.
            is_revoked = fence.is_revoked or not _is_in_use(name, fence, snapshot)
            is_confirmed = fence.is_confirmed or (is_revoked and _is_declared_off(fence, snapshot))
            fences[name] = replace(fence, is_revoked=is_revoked, is_confirmed=is_confirmed)
    barrier = ledger.barrier
    if barrier is not None and not _nodes_to_confirm(barrier, snapshot):
        barrier = replace(barrier, is_confirmed=True)
    return replace(ledger, fences=fences, barrier=barrier)


def _is_in_use(name: str, fence: Fence, snapshot: CacheSnapshot) -> bool:
    pod, volume_name = _pod_of(fence, snapshot), volume_of_fence(name)
    if not volume_name:
        return pod is not None and not is_terminal(pod) and not _is_abandoned(pod, snapshot)
    volume = snapshot.get(PERSISTENT_VOLUMES, "", volume_name)
    if volume is None or is_withdrawn(volume):
        return False
    if pod is not None and not is_terminal(pod):
        return True
    claim = volume["spec"].get("claimRef", {})
    pods = snapshot.pods_on_node(fence.holder)
    neighbours = (pod for pod in pods if namespace_of(pod) == claim.get("namespace"))
    return any(pods_using_claim(neighbours, claim.get("name", "")))


def _pod_of(fence: Fence, snapshot: CacheSnapshot) -> Pod | None:
    pod = snapshot.get(PODS, fence.pod.namespace, fence.pod.name)
    return pod if pod is not None and uid_of(pod) == fence.pod.uid else None


def _is_abandoned(pod: Pod, snapshot: CacheSnapshot) -> bool:
    """Return whether a pod is deleted, and no agent can be expected to stop it."""
    if not is_terminating(pod):
        return False
    node = snapshot.get(NODES, "", pod["spec"]["nodeName"])
    return node is None or ready_condition_status(node) == "Unknown"


def _is_declared_off(fence: Fence, snapshot: CacheSnapshot) -> bool:
    """Return whether a person has said that the holder or its partner is off.

    The deletion of one Node does not say so: a retired machine may run on.
    """
    nodes = [snapshot.get(NODES, "", name) for name in (fence.holder, fence.partner)]
    return nodes == [None, None] or any(node is not None and _is_off(node) for node in nodes)


def _is_off(node: Node) -> bool:
    return is_out_of_service(node) and ready_condition_status(node) != "True"


def _nodes_to_confirm(barrier: Barrier, snapshot: CacheSnapshot) -> set[str]:
    nodes = snapshot.list_all_objects(NODES)
    names = {name_of(node) for node in nodes if can_fence(node) and not _is_off(node)}
    names |= {name for _, name in snapshot.unreadable_object_keys(NODES)}
    return names - set(barrier.confirmed_by)


def plan_node_marks(ledger: Ledger, nodes: list[Node]) -> Iterator[Step]:
    """Plan annotating the partners, and removing the label of agents that were downgraded."""
    partners = {fence.partner for fence in ledger.fences.values()}
    if ledger.barrier is not None:
        partners |= {name_of(node) for node in nodes if can_fence(node)}
    for node in nodes:
        mark = partial(_with_marks, is_partner=name_of(node) in partners)
        if mark(node) is not node:
            yield plan_update(node, mark)


def _with_marks(node: Node, *, is_partner: bool) -> Node:
    labels, annotations = dict(labels_of(node)), dict(annotations_of(node))
    if not can_fence(node) and not is_simulated(node):
        labels.pop(FENCING_LABEL, None)
    annotations.pop(FENCE_PARTNER, None)
    if is_partner:
        annotations[FENCE_PARTNER] = "true"
    if (labels, annotations) == (labels_of(node), annotations_of(node)):
        return node
    return with_metadata(node, {"labels": labels, "annotations": annotations})


def plan_evictions(ledger: Ledger, nodes: list[Node], snapshot: CacheSnapshot) -> Iterator[Step]:
    """Plan deleting the singletons of silent nodes, and removing them once they are cut off."""
    holding = {fence.pod.uid for fence in ledger.fences.values()}
    for node in filter(_is_silent, nodes):
        for pod in snapshot.pods_on_node(name_of(node)):
            if not singleton_of(pod) or not is_stateless(pod):
                continue
            if is_terminating(pod):
                # A rollout or a StatefulSet would wait for it until its node returns.
                has_grace = pod["metadata"].get("deletionGracePeriodSeconds") != 0
                if has_grace and uid_of(pod) not in holding and ledger.barrier is None:
                    yield plan_delete(pod, grace_period_s=0)
            elif _can_be_replaced(pod, node, nodes):
                message = f"The node {name_of(node)} is silent: the pod is cut off and replaced"
                event = EventToRecord(
                    "SingletonFailover", message, is_warning=True, involved_object=pod
                )
                yield attach_events_to_api_write(plan_delete(pod), on_success=event)


def _is_silent(node: Node) -> bool:
    return ready_condition_status(node) == "Unknown" and can_fence(node)


def _can_be_replaced(pod: Pod, silent: Node, nodes: list[Node]) -> bool:
    owner, affinity = controller_of(pod), RequiredNodeAffinityMatcher(pod["spec"])
    if owner is None or owner["kind"] not in _REPLACING_OWNERS or is_terminal(pod):
        return False
    return any(
        ready_condition_status(node) == "True"
        and affinity.matches(name_of(node), labels_of(node))
        and not untolerated_blocking_taints(taints_of(node), pod["spec"].get("tolerations", ()))
        and can_continue_on(pod, silent, node)
        for node in nodes
    )
