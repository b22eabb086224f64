"""The scheduling cycle for a pod or pod group. It updates the scheduler cache, not the API.

A pod that gets a node is added to the cache at once, so that the next pod sees it. A preemptor is
added on its nominated node, so that no other pod takes the room that its victims free.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Final, NamedTuple

from decube.kit.clock import Clock, SystemClock
from decube.model.selector import Selector
from decube.scheduler.cache.cache import AssignedPod, SchedulerCache
from decube.scheduler.devices.budget import WorkBudget
from decube.scheduler.framework import NO_NODES, FilterDiagnosis, Framework
from decube.scheduler.plugins.dynamic_resources import DeviceFit, DynamicResourcesPlugin
from decube.scheduler.pod_info import GROUP_LABEL, PodSelector
from decube.scheduler.preemption import find_best_preemption_candidate

if TYPE_CHECKING:
    from collections.abc import Sequence

    from decube.kube.metadata import ObjectKey
    from decube.scheduler.plugins.volume_binding import ClaimBinding
    from decube.scheduler.queue import QueuedPod

_GROUP_INCOMPLETE: Final = "waiting for minCount pods from a gang to appear in scheduling queue"
_POLICY_NEVER: Final = "preemption: not eligible due to preemptionPolicy=Never."
_VICTIMS_TERMINATING: Final = (
    "preemption: not eligible due to a terminating pod on the nominated node."
)
_GANG_DEVICE_STEPS: Final = 500_000
"""For the devices of all pods of a gang, which are placed without a pause for the API."""


class PodBinding(NamedTuple):
    """A pod and the node to bind it to."""

    pod: QueuedPod
    node: str


class PodAwaitingVolumeBinding(NamedTuple):
    """A pod with its chosen node, to which it is bound only after its claims are ready."""

    pod: QueuedPod
    node: str
    claims: Sequence[ClaimBinding] = ()
    """The bindings that are not written yet."""
    assumed: Sequence[ClaimBinding] = ()
    """Those of them that were first assumed in this attempt."""


class SchedulingFailure(NamedTuple):
    """An unschedulable pod, with the node to nominate and the pods to evict if preemption helps."""

    pod: QueuedPod
    message: str
    nominated_node: str = ""
    victims: Sequence[tuple[ObjectKey, AssignedPod]] = ()
    has_untried_nodes: bool = False


@dataclass(slots=True)
class SchedulingPlan:
    """The bindings and failures that result from scheduling some pods, not yet written."""

    bindings: list[PodBinding] = field(default_factory=list)
    delayed: list[PodAwaitingVolumeBinding] = field(default_factory=list)
    failures: list[SchedulingFailure] = field(default_factory=list)

    def extend(self, plan: SchedulingPlan) -> None:
        """Append the bindings and failures of another scheduling plan to this one."""
        self.bindings += plan.bindings
        self.delayed += plan.delayed
        self.failures += plan.failures


class SchedulingAlgorithm:
    """Picks nodes for pods and pod groups, and falls back to preemption for single pods."""

    def __init__(self, cache: SchedulerCache, clock: Clock | None = None) -> None:
        self._cache = cache
        self._devices = DynamicResourcesPlugin(cache, clock or SystemClock())
        self._framework = Framework(cache)

    def schedule_one(self, pod: QueuedPod) -> SchedulingPlan:
        """Choose a node for one pod, and try preemption if the pod fits on no node.

        Unlike kube-scheduler, this does not try the pod's `nominatedNodeName` first.
        """
        reservation = self._cache.remove_pod(pod.key)
        plan = self._run_scheduling_cycle(pod, reservation)
        if reservation is not None:
            self._discount_return_to_same_node(pod, reservation)
        return plan

    def gang_schedule_pod_group(self, pods: list[QueuedPod]) -> SchedulingPlan:
        """Schedule enough pending pods of a pod group to reach its minimum size, or else no pod.

        Never preempts. If any pod of the group waits for volume binding, the whole group waits.
        """
        reservations = [self._cache.remove_pod(pod.key) for pod in pods]
        plan = self._run_gang_scheduling_cycle(pods)
        for pod, reservation in zip(pods, reservations, strict=True):
            if reservation is not None:
                self._discount_return_to_same_node(pod, reservation)
        return plan

    def forget_volumes(self, binding: PodAwaitingVolumeBinding) -> None:
        """Withdraw what was chosen for a pod's claims, but not written."""
        self._framework.volume_binding.forget_bindings(binding.pod.info, binding.assumed)

    def release_devices(self, failure: SchedulingFailure) -> None:
        """Give back the claims of a pod that has no node in sight, so that it can get others."""
        pod = failure.pod
        if not (failure.nominated_node or failure.has_untried_nodes or pod.may_be_bound):
            self._devices.release(pod)

    def _discount_return_to_same_node(self, pod: QueuedPod, reservation: AssignedPod) -> None:
        """Keep an attempt that moved nothing from requeuing pods, including the pod itself."""
        assigned = self._cache.pods.get(pod.key)
        if assigned is not None and assigned.node == reservation.node:
            self._cache.removals -= 1
            if assigned == reservation:
                self._cache.additions -= 1

    def _run_gang_scheduling_cycle(self, pods: list[QueuedPod]) -> SchedulingPlan:
        cache, info = self._cache, pods[0].info
        label = Selector.equal_to({GROUP_LABEL: info.pod_group_name})
        counts = cache.pod_counts.matching_pods_per_node(
            PodSelector(label, frozenset((info.namespace,)), includes_terminating=False)
        )
        assigned = sum(int(counts[row]) for row in (counts > 0).rows())
        missing = info.pod_group_min_size - assigned
        if len(pods) < missing:
            return all_pods_unschedulable_plan(pods, _GROUP_INCOMPLETE)
        placed: list[PodAwaitingVolumeBinding] = []
        failures: list[SchedulingFailure] = []
        counters, is_delayed = (cache.additions, cache.removals), False
        claim_writes, budget = dict(cache.devices.writes), WorkBudget(_GANG_DEVICE_STEPS)
        for pod in pods:
            devices = self._devices.fit(pod, budget)
            node, diagnosis = self._framework.find_best_node(pod.info, devices)
            if node:
                delayed = self._assume_pod(pod, node, devices)
                placed.append(delayed or PodAwaitingVolumeBinding(pod, node))
                is_delayed |= delayed is not None
            else:
                message = diagnosis.failed_scheduling_message(cache.nodes.node_count)
                is_incomplete = devices is not None and devices.is_incomplete
                failures.append(SchedulingFailure(pod, message, has_untried_nodes=is_incomplete))
        if len(placed) < missing:
            for binding in placed:
                cache.remove_pod(binding.pod.key)
                self.forget_volumes(binding)
            cache.additions, cache.removals = counters  # Nothing has changed.
            cache.devices.restore_writes(claim_writes)
            return SchedulingPlan(failures=[failures[0]._replace(pod=pod) for pod in pods])
        if not is_delayed:
            return SchedulingPlan([PodBinding(pod, node) for pod, node, *_ in placed], [], failures)
        for pod, node, *_ in placed:
            cache.add_pod(pod.key, AssignedPod(pod.info, node, pod.uid, awaits_volumes=True))
        return SchedulingPlan(delayed=placed, failures=failures)

    def _run_scheduling_cycle(
        self, pod: QueuedPod, reservation: AssignedPod | None
    ) -> SchedulingPlan:
        devices = self._devices.fit(pod)
        node, diagnosis = self._framework.find_best_node(pod.info, devices)
        if node:
            if delayed := self._assume_pod(pod, node, devices):
                return SchedulingPlan(delayed=[delayed])
            return SchedulingPlan(bindings=[PodBinding(pod, node)])
        if not self._cache.nodes.node_count:
            return all_pods_unschedulable_plan([pod], NO_NODES)
        if devices is not None and devices.is_incomplete:
            message = diagnosis.failed_scheduling_message(self._cache.nodes.node_count)
            return SchedulingPlan(
                failures=[SchedulingFailure(pod, message, has_untried_nodes=True)]
            )
        return SchedulingPlan(failures=[self._plan_preemption(pod, diagnosis, reservation)])

    def _plan_preemption(
        self, pod: QueuedPod, diagnosis: FilterDiagnosis, reservation: AssignedPod | None
    ) -> SchedulingFailure:
        """Try preemption for a pod, unless pods that it preempted earlier are still terminating."""
        cache, node_count = self._cache, self._cache.nodes.node_count
        message = diagnosis.failed_scheduling_message(node_count)
        if reservation is not None and self._should_wait_for_victims(reservation, diagnosis):
            cache.add_pod(pod.key, reservation)
            return SchedulingFailure(pod, f"{message} {_VICTIMS_TERMINATING}", reservation.node)
        if not pod.preemption_start_row:
            pod.preemption_capacity_version = cache.free_capacity_generation
        preemption = find_best_preemption_candidate(
            self._framework, pod.info, diagnosis, pod.preemption_start_row
        )
        pod.preemption_start_row = preemption.next_row
        is_ineligible = pod.info.spec.preemption_policy == "Never" and not preemption.node
        message = f"{message} {_POLICY_NEVER if is_ineligible else preemption.message(node_count)}"
        if not preemption.node:
            # A node that has changed since an earlier attempt of this search counts as untried.
            is_outdated = pod.preemption_capacity_version != cache.free_capacity_generation
            has_untried_nodes = bool(preemption.next_row) or is_outdated
            return SchedulingFailure(pod, message, has_untried_nodes=has_untried_nodes)
        cache.add_pod(pod.key, AssignedPod(pod.info, preemption.node, pod.uid, is_nominated=True))
        victims = []
        for key, victim in preemption.victims:
            if victim.is_pending:
                cache.remove_pod(key)  # It loses only its room on the node.
            elif not victim.info.is_terminating:
                victims.append((key, victim))
        return SchedulingFailure(pod, message, preemption.node, victims)

    def _should_wait_for_victims(self, nominated: AssignedPod, diagnosis: FilterDiagnosis) -> bool:
        """Return whether a pod's nominated node is still viable and has terminating victims."""
        if not any(
            neighbor.is_preempted and neighbor.priority < nominated.priority
            for neighbor in self._cache.pods_by_node.get(nominated.node, {}).values()
        ):
            return False
        row = self._cache.nodes.get_or_add_node_index(nominated.node)
        return diagnosis.nodes_where_preemption_might_help()[row]

    def _assume_pod(
        self, pod: QueuedPod, node: str, devices: DeviceFit | None
    ) -> PodAwaitingVolumeBinding | None:
        """Count a pod on a node. Return None if it has no claims that have to be bound first."""
        info, volumes = pod.info, self._framework.volume_binding
        claims = volumes.choose_claim_bindings(info, node) if info.claims else []
        pod.extended_claim_status = None
        has_devices = devices is None or self._devices.reserve(pod, devices, node)
        must_wait = bool(claims) or not has_devices
        self._cache.add_pod(pod.key, AssignedPod(info, node, pod.uid, awaits_volumes=must_wait))
        if not must_wait:
            return None
        claims = [claim for claim in claims if not volumes.is_binding_written(info, claim)]
        return PodAwaitingVolumeBinding(
            pod, node, claims, volumes.assume_bindings(info, node, claims)
        )


def all_pods_unschedulable_plan(pods: list[QueuedPod], message: str) -> SchedulingPlan:
    """Return a plan in which all the pods are unschedulable, with the same message."""
    return SchedulingPlan(failures=[SchedulingFailure(pod, message) for pod in pods])
