"""Taints nodes by condition, and evicts the pods that do not tolerate a `NoExecute` taint.

`tolerationSeconds` counts from when this server first saw the taint. So after a restart, no pod is
evicted for time that passed while the server was down.
"""

from __future__ import annotations

import math
from functools import partial
from typing import TYPE_CHECKING, override

import msgspec

from decube.controllers.node_lifecycle.taints import with_condition_taints
from decube.controllers.pod_garbage_collector import plan_marking_pod_failed
from decube.controllers.runtime.controller import Controller
from decube.controllers.runtime.plan import (
    EventToRecord,
    ReconcilePlan,
    Step,
    attach_events_to_api_write,
    plan_delete,
    plan_update,
    shortest_requeue_delay_s,
)
from decube.controllers.runtime.watches import Watch
from decube.kube.api import Node, Pod, PodCondition, Taint
from decube.kube.conditions import (
    disruption_target_condition,
    with_condition,
    with_observed_generation,
)
from decube.kube.kinds import NODES, PODS
from decube.kube.metadata import ObjectKey, is_terminating, key_of, name_of, namespace_of, uid_of
from decube.kube.nodes import is_node_ready, is_node_unreachable
from decube.kube.pods import has_no_containers, is_ready, is_terminal
from decube.kube.taints import find_toleration, is_out_of_service, taints_of

if TYPE_CHECKING:
    from collections.abc import Iterator

    from decube.controllers.runtime.snapshot import CachedObject, CacheSnapshot


class _NodeEvictionState(msgspec.Struct):
    """The eviction state of the pods on a node that is unreachable or tainted `NoExecute`.

    `eviction_times_s` has the Unix time at which each pod's `tolerationSeconds` end: another taint
    can only advance it. `marked_not_ready` has each pod's `resourceVersion` when it was marked not
    ready. A failed write is retried only for that version, so that a kubelet that still works can
    report the pod as ready.
    """

    eviction_times_s: dict[str, float] = msgspec.field(default_factory=dict)
    marked_not_ready: dict[str, str] = msgspec.field(default_factory=dict)


class NodeLifecycleController(Controller[Node]):
    """Taints a node by its conditions, marks its pods not ready, and evicts them for taints."""

    name = "node-lifecycle-controller"
    event_source = "taint-eviction-controller"
    kind = NODES

    def __init__(self) -> None:
        self._troubled: dict[str, _NodeEvictionState] = {}
        self.watches = (Watch(PODS, self._map_pod_to_unhealthy_node),)

    def _map_pod_to_unhealthy_node(
        self, pod: CachedObject[Pod], _: CacheSnapshot
    ) -> Iterator[ObjectKey]:
        if pod.node_name in self._troubled:
            yield "", pod.node_name

    @override
    def drop_state_of_deleted_object(self, key: ObjectKey) -> None:
        self._troubled.pop(key[1], None)

    @override
    def plan(self, node: Node, snapshot: CacheSnapshot) -> ReconcilePlan:
        plan, now = ReconcilePlan(), snapshot.timestamp
        tainted = with_condition_taints(node, now)
        if tainted is not node:
            plan.steps.append(plan_update(node, partial(with_condition_taints, now=now)))
        taints = [taint for taint in taints_of(tainted) if taint["effect"] == "NoExecute"]
        is_unreachable = is_node_unreachable(node)
        if not taints and not is_unreachable:
            self.drop_state_of_deleted_object(key_of(node))
            return plan
        state = self._troubled.setdefault(name_of(node), _NodeEvictionState())
        bound_pods = [
            pod for pod in snapshot.pods_on_node(name_of(node)) if not has_no_containers(pod)
        ]
        pods = [pod for pod in bound_pods if not is_terminating(pod)]
        if is_out_of_service(node) and not is_node_ready(node):
            # No kubelet will confirm that these pods have stopped.
            plan.steps += [
                plan_delete(pod, grace_period_s=0)
                if is_terminal(pod) or pod["metadata"].get("deletionGracePeriodSeconds") != 0
                else plan_marking_pod_failed(pod)  # Only finalizers keep it, such as a Job's.
                for pod in bound_pods
                if is_terminating(pod)
            ]
        if is_unreachable:
            plan.steps += _plan_marking_pods_not_ready(bound_pods, state, now)
        else:
            state.marked_not_ready = {}
        _plan_taint_evictions(plan, pods, taints, state, snapshot)
        return plan


def _plan_marking_pods_not_ready(
    pods: list[Pod], state: _NodeEvictionState, now: str
) -> Iterator[Step]:
    """Plan setting `Ready` to False on an unreachable node's pods, so that Services drop them."""

    def mark(version: str, current: Pod) -> Pod:
        state.marked_not_ready[uid_of(current)] = version  # Not earlier: plans can be discarded.
        return _with_pod_condition(
            {"type": "Ready", "status": "False", "lastTransitionTime": now}, current
        )

    for pod in filter(is_ready, pods):
        version = pod["metadata"]["resourceVersion"]
        if state.marked_not_ready.get(uid_of(pod), version) == version:
            yield plan_update(pod, partial(mark, version), "status")


def _plan_taint_evictions(
    plan: ReconcilePlan,
    pods: list[Pod],
    taints: list[Taint],
    state: _NodeEvictionState,
    snapshot: CacheSnapshot,
) -> None:
    """Plan evicting pods whose `NoExecute` tolerations expired. Requeue at the next expiry."""
    now_s, scheduled_s = snapshot.now.timestamp(), state.eviction_times_s
    state.eviction_times_s = {}
    for pod in pods:
        toleration_s = min_toleration_s(pod, taints)
        if toleration_s is None:
            continue  # Time under a taint that is tolerated forever does not count.
        remaining_s = min(toleration_s, scheduled_s.get(uid_of(pod), math.inf) - now_s)
        state.eviction_times_s[uid_of(pod)] = now_s + remaining_s
        if remaining_s > 0:
            plan.requeue_after_s = shortest_requeue_delay_s([plan.requeue_after_s, remaining_s])
        else:
            plan.steps.append(plan_eviction(pod, snapshot.timestamp))


def min_toleration_s(pod: Pod, taints: list[Taint]) -> float | None:
    """Return for how many seconds a pod tolerates a node's taints, or None for no limit."""
    limits_s = []
    for taint in taints:
        toleration = find_toleration(pod["spec"].get("tolerations", ()), taint)
        if toleration is None:
            return 0.0
        limits_s.append(toleration.get("tolerationSeconds"))
    return shortest_requeue_delay_s(limits_s)


def plan_eviction(pod: Pod, now: str, cause: str = "") -> Step:
    """Plan marking a pod as disrupted, and deleting it. The default `cause` is a taint."""
    disruption = disruption_target_condition(
        "DeletionByTaintManager", cause or "Taint manager: deleting due to NoExecute taint"
    )
    disruption = with_observed_generation({**disruption, "lastTransitionTime": now}, pod)
    mutate = partial(_with_pod_condition, disruption)
    updates = [] if is_terminal(pod) else [plan_update(pod, mutate, "status")]
    message = f"Marking for deletion Pod {namespace_of(pod)}/{name_of(pod)}"
    message += cause and f": {cause}"
    evicted = EventToRecord("TaintManagerEviction", message, involved_object=pod)
    return attach_events_to_api_write(plan_delete(pod, after=updates), on_success=evicted)


def _with_pod_condition(condition: PodCondition, pod: Pod) -> Pod:
    status = pod.get("status", {})
    conditions = with_condition(status.get("conditions"), condition)
    return {**pod, "status": {**status, "conditions": conditions}}
