"""Evicts the stateless pods of a lost node at once, if their replacements can run elsewhere.

The node may only be cut off. Then an eviction ends a healthy pod, which is worth it only for a
replacement that has room and gets the same version of its images. Other pods are left to their
tolerations, and checked again until then.
"""

from __future__ import annotations

from itertools import islice
from typing import TYPE_CHECKING, Final, override

from decube.controllers.node_lifecycle.controller import plan_eviction
from decube.controllers.runtime.controller import ObjectController
from decube.controllers.runtime.plan import EventToRecord, ReconcilePlan
from decube.controllers.runtime.watches import Watch
from decube.kube.api import Node, Pod
from decube.kube.kinds import NAMESPACES, NODES, PODS
from decube.kube.lost_nodes.replacement import is_replaced_quickly
from decube.kube.lost_nodes.verdict import LOST_REASON, is_lost
from decube.kube.metadata import ObjectKey, is_terminating, key_of, name_of, namespace_of
from decube.kube.node_affinity import RequiredNodeAffinityMatcher
from decube.kube.nodes import is_node_ready
from decube.kube.placement.images import can_continue_on
from decube.kube.pods import has_no_containers, is_terminal
from decube.kube.taints import TAINT_UNREACHABLE, taints_of, untolerated_blocking_taints

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Iterator

    from decube.controllers.runtime.controller import ControllerContext
    from decube.controllers.runtime.snapshot import CachedObject, CacheSnapshot
    from decube.kube.placement.simulation import Simulation

_RECHECK_S: Final = 5.0
"""Also lets the replacements of one pass take their room before the next."""
_CANDIDATES_MAX: Final = 100
_LOST: Final = LOST_REASON.encode()


class QuickEvictionController(ObjectController[Node]):
    """Decides for all pods of a node in one pass, because they compete for room."""

    name = "quick-eviction-controller"
    event_source = "taint-eviction-controller"
    kind = NODES
    reads = (NAMESPACES, PODS)

    def __init__(self, simulate: Callable[[], Awaitable[Simulation | None]]) -> None:
        self._simulate = simulate
        self.watches = (Watch(NODES, _map_lost_node),)

    @override
    async def reconcile(
        self, node: Node, snapshot: CacheSnapshot, context: ControllerContext
    ) -> ReconcilePlan:
        # The scheduler knows a lost node only by its taint.
        if not is_lost(node) or all(taint["key"] != TAINT_UNREACHABLE for taint in taints_of(node)):
            return ReconcilePlan()
        pods = _stateless_pods(node, snapshot)
        if all(map(is_terminating, pods)):
            return ReconcilePlan()
        obstacles = await self._find_obstacles(node, pods, snapshot)
        plan, cause = ReconcilePlan(requeue_after_s=_RECHECK_S), f"its node {name_of(node)} is lost"
        for pod in pods:
            if is_terminating(pod):
                continue
            if obstacle := obstacles.get(key_of(pod)):
                message = f"The pod waits for its tolerations: {cause}, but {obstacle}"
                event = EventToRecord("NotReplaced", message, is_warning=True, involved_object=pod)
                plan.events.append(event)
            else:
                plan.steps.append(plan_eviction(pod, snapshot.timestamp, cause))
                plan.debounce_s = _RECHECK_S
        return plan

    async def _find_obstacles(
        self, lost: Node, pods: list[Pod], snapshot: CacheSnapshot
    ) -> dict[ObjectKey, str]:
        """Return why pods cannot be replaced now."""
        obstacles, candidates = dict[ObjectKey, str](), dict[ObjectKey, set[str]]()
        # A simulation may be older than an eviction, so evicted pods take their room first.
        for pod in sorted(pods, key=lambda pod: not is_terminating(pod)):
            if names := set(islice(_candidates_for(pod, lost, snapshot), _CANDIDATES_MAX)):
                candidates[key_of(pod)] = names
            else:
                obstacles[key_of(pod)] = "no other node may run it with its version of the image"
        if candidates and (simulation := await self._simulate()) is not None:
            fits = simulation.fit_replacements(name_of(lost), candidates, after_others=False)
            for key in candidates:
                if key not in fits or not fits[key].nodes:
                    obstacles[key] = "no other node has room for it"
        return obstacles


def _map_lost_node(node: CachedObject[Node], _: CacheSnapshot) -> Iterator[ObjectKey]:
    if node.raw_json_contains(_LOST):
        yield node.key


def _stateless_pods(node: Node, snapshot: CacheSnapshot) -> list[Pod]:
    return [
        pod
        for pod in snapshot.pods_on_node(name_of(node))
        if not is_terminal(pod)
        and not has_no_containers(pod)
        and is_replaced_quickly(pod, snapshot.object_labels(NAMESPACES, "", namespace_of(pod)))
    ]


def _candidates_for(pod: Pod, lost: Node, snapshot: CacheSnapshot) -> Iterator[str]:
    """Yield the ready nodes that match a pod's node affinity, tolerations and images."""
    affinity = RequiredNodeAffinityMatcher(pod["spec"])
    tolerations = pod["spec"].get("tolerations", ())
    for cached in snapshot.list_undecoded_objects(NODES):
        if affinity.matches(cached.name, cached.labels):
            node = cached.decode()
            if (
                is_node_ready(node)
                and not untolerated_blocking_taints(taints_of(node), tolerations)
                and can_continue_on(pod, lost, node)
            ):
                yield cached.name
