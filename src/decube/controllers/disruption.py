"""The disruption controller: computes `disruptionsAllowed` of each PodDisruptionBudget.

The eviction API decrements this number, and lists the pod in `disruptedPods` until it terminates.
"""

from __future__ import annotations

from datetime import datetime, timedelta
from itertools import compress
from typing import TYPE_CHECKING, Final, override

from decube.controllers.runtime.controller import Controller
from decube.controllers.runtime.indexes import ReverseLabelSelectorIndex, label_selector_of
from decube.controllers.runtime.plan import (
    EventToRecord,
    ReconcilePlan,
    plan_status_update_unless_stale,
    shortest_requeue_delay_s,
    warning_event,
)
from decube.controllers.runtime.watches import Watch, spec_labels_or_owners_changed
from decube.controllers.workloads.counts import resolve_int_or_percent
from decube.controllers.workloads.partial_pods import decode_partial_pod
from decube.controllers.workloads.pod_summaries import PodSummary
from decube.kube.api import (
    Condition,
    OwnerReference,
    Pod,
    PodDisruptionBudget,
    PodDisruptionBudgetSpec,
    PodDisruptionBudgetStatus,
)
from decube.kube.conditions import (
    find_condition,
    pod_condition_with_timestamps,
    with_condition,
    with_observed_generation,
)
from decube.kube.kinds import (
    DEPLOYMENTS,
    POD_DISRUPTION_BUDGETS,
    PODS,
    REPLICA_SETS,
    REPLICATION_CONTROLLERS,
    STATEFUL_SETS,
)
from decube.kube.metadata import (
    ObjectKey,
    controller_of,
    is_terminating,
    name_of,
    namespace_of,
    uid_of,
)
from decube.kube.pods import has_no_containers, is_terminal
from decube.model.selector import read_selector
from decube.registry.cache.catalogue import KindCatalogue
from decube.registry.scale import to_scale_subresource

if TYPE_CHECKING:
    from collections.abc import Iterator

    from decube.controllers.runtime.snapshot import CachedObject, CacheSnapshot

_CUSTOM_SCALE_POLL_S: Final = 5.0
"""Custom resources that own pods are not watched."""
_DELETION_TIMEOUT: Final = timedelta(minutes=2)
"""After this time, a pod that is still not terminating no longer counts as disrupted."""
_BUDGETS: Final = ReverseLabelSelectorIndex(POD_DISRUPTION_BUDGETS, label_selector_of)


def _map_workload_to_pdbs(workload: CachedObject, snapshot: CacheSnapshot) -> Iterator[ObjectKey]:
    """Map a workload to the budgets whose `expectedPods` can depend on its `replicas`."""
    uid = uid_of(workload.decode())
    if workload.kind is DEPLOYMENTS:
        for replica_set in snapshot.list_by_index(REPLICA_SETS, "owner", uid):
            yield from _map_workload_to_pdbs(replica_set, snapshot)
    pods = snapshot.list_by_index(PODS, "owner", uid)
    for pod in {tuple(pod.labels.items()): pod for pod in pods}.values():
        yield from _BUDGETS.find_keys_by_matching_selector(pod, snapshot)


class DisruptionController(Controller[PodDisruptionBudget]):
    """Updates the status of a PodDisruptionBudget from the pods that it selects, like `trySync`."""

    name = "disruption-controller"
    event_source = "controllermanager"
    kind = POD_DISRUPTION_BUDGETS
    watches = (
        Watch(PODS, _BUDGETS.find_keys_by_matching_selector),
        *(
            Watch(workload, _map_workload_to_pdbs, spec_labels_or_owners_changed)
            for workload in (DEPLOYMENTS, REPLICA_SETS, STATEFUL_SETS, REPLICATION_CONTROLLERS)
        ),
    )
    pause_s_per_summary = 0.00005  # no rollout waits for a budget

    def __init__(self, catalogue: KindCatalogue | None = None) -> None:
        """With a `catalogue`, custom resources with a `scale` subresource count as pod owners."""
        self._catalogue = catalogue or KindCatalogue()

    @override
    def plan(self, budget: PodDisruptionBudget, snapshot: CacheSnapshot) -> ReconcilePlan:
        selected = []
        if (selector := budget["spec"].get("selector")) is not None:
            selected = snapshot.list_undecoded_by_selector(
                PODS, namespace_of(budget), read_selector(selector)
            )
        summaries = snapshot.get_or_compute_summaries(_extract_pod_fields_for_pdb, selected)
        pods = list(filter(None, summaries))
        by_owner = {cached.controller_reference: cached for cached in compress(selected, summaries)}
        one_per_owner = [snapshot.decode_full_object(cached) for cached in by_owner.values()]
        scale, error = self._expected_scale(budget["spec"], one_per_owner, snapshot)
        expected, desired_healthy = _expected_and_desired_healthy_counts(
            budget["spec"], len(pods), scale
        )
        if error:
            old = budget.get("status", {})
            expected, desired_healthy = old.get("expectedPods", 0), old.get("desiredHealthy", 0)
        disrupted, expiry_s = _prune_expired_disrupted_pods(budget, pods, snapshot.now)
        healthy = sum(
            pod.is_ready and not pod.is_terminating and pod.name not in disrupted for pod in pods
        )
        allowed = max(0, healthy - desired_healthy) if expected and not error else 0
        status: PodDisruptionBudgetStatus = {
            "observedGeneration": budget["metadata"]["generation"],
            "disruptionsAllowed": allowed,
            "currentHealthy": healthy,
            "desiredHealthy": desired_healthy,
            "expectedPods": expected,
            "conditions": _pdb_conditions(budget, allowed, error, snapshot),
        }
        if disrupted:
            status["disruptedPods"] = disrupted
        owners = filter(None, map(controller_of, one_per_owner))
        is_custom = any("." in owner["apiVersion"] for owner in owners)
        poll_s = _CUSTOM_SCALE_POLL_S if is_custom else None
        plan = ReconcilePlan([], shortest_requeue_delay_s([expiry_s, poll_s]))
        plan.events += _pdb_status_events(budget["spec"], one_per_owner, error)
        if status != budget.get("status"):
            # A concurrent eviction may have decremented `disruptionsAllowed`.
            plan.steps.append(plan_status_update_unless_stale(budget, status))
        return plan

    def _expected_scale(
        self, spec: PodDisruptionBudgetSpec, pods: list[Pod], snapshot: CacheSnapshot
    ) -> tuple[int, str]:
        """Return the sum of the replicas of the pods' workloads, like `getExpectedScale`.

        Returns 0 and an error if a workload has no `scale` subresource, such as a Job. The PDB then
        allows no disruption.
        """
        if not _pdb_needs_workload_replica_count(spec):
            return 0, ""
        replicas_by_uid: dict[str, int] = {}
        for pod in pods:
            if (owner := controller_of(pod)) is None:
                continue
            if (scale := self._owner_uid_and_replicas(owner, namespace_of(pod), snapshot)) is None:
                return 0, f'found no controller with a scale for pod "{name_of(pod)}"'
            uid, replicas = scale
            replicas_by_uid[uid] = replicas
        return sum(replicas_by_uid.values()), ""

    def _owner_uid_and_replicas(
        self, owner: OwnerReference, namespace: str, snapshot: CacheSnapshot
    ) -> tuple[str, int] | None:
        """Return the uid and the desired replicas of a pod's owner, or of its Deployment."""
        group = owner["apiVersion"].rpartition("/")[0]
        kind = self._catalogue.resolve_group_kind(group, owner["kind"])
        if kind is None or "scale" not in kind.subresources:
            return None
        if (workload := snapshot.get(kind, namespace, owner["name"])) is None:
            return None
        parent = controller_of(workload)
        if kind is REPLICA_SETS and parent is not None and parent["kind"] == DEPLOYMENTS.kind:
            deployment = snapshot.get(DEPLOYMENTS, namespace, parent["name"])
            if deployment is not None:
                return uid_of(deployment), deployment["spec"].get("replicas", 1)
        return uid_of(workload), to_scale_subresource(workload, kind.custom)["spec"]["replicas"]


class StalePodDisruptionController(Controller[Pod]):
    """Resets `DisruptionTarget` of a pod whose deletion failed, like `syncStalePodDisruption`."""

    name = "stale-pod-disruption-controller"
    kind = PODS
    watches = (
        Watch(PODS, lambda pod, _: [pod.key] if pod.raw_json_contains(b"DisruptionTarget") else []),
    )

    @override
    def plan(self, pod: Pod, snapshot: CacheSnapshot) -> ReconcilePlan:
        status = pod.get("status", {})
        condition = find_condition(status.get("conditions"), "DisruptionTarget")
        is_ending = (
            is_terminating(pod)
            or is_terminal(pod)
            or condition.get("reason") == "TerminationByKubelet"
        )
        if is_ending or condition.get("status") != "True":
            return ReconcilePlan()
        since = condition.get("lastTransitionTime") or pod["metadata"]["creationTimestamp"]
        remaining = datetime.fromisoformat(since) + _DELETION_TIMEOUT - snapshot.now
        if remaining > timedelta(0):
            return ReconcilePlan(requeue_after_s=remaining.total_seconds())
        reset = pod_condition_with_timestamps(
            {"type": "DisruptionTarget", "status": "False"}, snapshot.timestamp
        )
        reset = with_observed_generation(reset, pod)
        status = {**status, "conditions": with_condition(status["conditions"], reset)}
        return ReconcilePlan([plan_status_update_unless_stale(pod, status)])


def _pdb_needs_workload_replica_count(spec: PodDisruptionBudgetSpec) -> bool:
    return spec.get("maxUnavailable") is not None or isinstance(spec.get("minAvailable"), str)


def _pdb_status_events(
    spec: PodDisruptionBudgetSpec, pods: list[Pod], error: str
) -> Iterator[EventToRecord]:
    if not pods:
        yield EventToRecord("NoPods", "No matching pods found")
    elif error:
        message = f"Failed to calculate the number of expected pods: {error}"
        yield warning_event("CalculateExpectedPodCountFailed", message)
    elif _pdb_needs_workload_replica_count(spec) and not all(map(controller_of, pods)):
        yield warning_event(
            "UnmanagedPods",
            "Pods selected by this PodDisruptionBudget were found to be unmanaged, so its status "
            'cannot be calculated correctly. Set ".spec.minAvailable" to an integer to count them.',
        )


def _extract_pod_fields_for_pdb(cached: CachedObject[Pod]) -> PodSummary | None:
    pod = decode_partial_pod(cached)
    return None if has_no_containers(pod) else PodSummary.from_pod(pod)


def _expected_and_desired_healthy_counts(
    spec: PodDisruptionBudgetSpec, pod_count: int, scale: int
) -> tuple[int, int]:
    """Return a PDB's `expectedPods` and `desiredHealthy`, like `getExpectedPodCount`."""
    min_available, max_unavailable = spec.get("minAvailable"), spec.get("maxUnavailable")
    if max_unavailable is not None:
        return scale, max(0, scale - resolve_int_or_percent(max_unavailable, scale, round_up=True))
    if isinstance(min_available, str):
        return scale, resolve_int_or_percent(min_available, scale, round_up=True)
    return (0, 0) if min_available is None else (pod_count, min_available)


def _prune_expired_disrupted_pods(
    budget: PodDisruptionBudget, pods: list[PodSummary], now: datetime
) -> tuple[dict[str, str], float | None]:
    """Return a PDB's unexpired `disruptedPods`, and the seconds until the next entry expires."""
    recorded = budget.get("status", {}).get("disruptedPods", {})
    kept: dict[str, str] = {}
    expiries_s = []
    for pod in pods:
        eviction_time = recorded.get(pod.name)
        if eviction_time is None or pod.is_terminating:
            continue
        remaining = datetime.fromisoformat(eviction_time) + _DELETION_TIMEOUT - now
        if remaining >= timedelta(0):
            kept[pod.name] = eviction_time
            expiries_s.append(remaining.total_seconds() + 1)
    return kept, shortest_requeue_delay_s(expiries_s)


def _pdb_conditions(
    budget: PodDisruptionBudget, allowed: int, error: str, snapshot: CacheSnapshot
) -> list[Condition]:
    status, reason = ("True", "SufficientPods") if allowed else ("False", "InsufficientPods")
    condition: Condition = {
        "type": "DisruptionAllowed",
        "status": status,
        "observedGeneration": budget["metadata"]["generation"],
        "lastTransitionTime": snapshot.timestamp,
        "reason": "SyncFailed" if error else reason,
        "message": error,
    }
    return with_condition(budget.get("status", {}).get("conditions"), condition)
