"""Chooses lower-priority pods to evict so that a pod fits, like the `DefaultPreemption` plugin."""

from __future__ import annotations

from bisect import bisect_left
from collections import Counter
from typing import TYPE_CHECKING, Final, NamedTuple

from decube.kube.metadata import ObjectKey
from decube.scheduler.cache.cache import AssignedPod, SchedulerCache
from decube.scheduler.framework import FilterDiagnosis, Framework, fit_error_message
from decube.scheduler.plugins.node_resources import insufficient_resource_reason

if TYPE_CHECKING:
    from decube.model.selector import Selector
    from decube.scheduler.cache.node_arrays import NodeMask
    from decube.scheduler.pod_info import PodInfo

PREEMPTION_REASON: Final = "PreemptionByScheduler"
"""The reason of a victim's `DisruptionTarget` condition."""
_CANDIDATES_MAX: Final = 100
"""Enough candidate nodes for a good choice, and few enough for clusters of thousands."""
_DRY_RUNS_MAX: Final = 20
"""The nodes to try in one attempt if all filters have to run again for each potential victim."""
_NOT_HELPFUL: Final = "Preemption is not helpful for scheduling"
_NO_VICTIMS: Final = "No preemption victims found for incoming pod"
_NOT_STARTED: Final = "~"
"""Sorts after all timestamps."""
Victims = list[tuple[ObjectKey, AssignedPod]]


class PreemptionResult(NamedTuple):
    """The node to nominate and the pods to evict there, or why preemption helps on no node."""

    node: str
    victims: Victims
    reasons: Counter[str]
    next_row: int = 0
    """The first untried node if the search stopped at its limit without a result, or 0."""

    def message(self, node_count: int) -> str:
        """Return the `preemption:` part of the `FailedScheduling` message."""
        if self.node:
            return (
                f"preemption: found a potential placement for pod on node {self.node}, "
                f"preempting {len(self.victims)} victims"
            )
        return f"preemption: {fit_error_message(node_count, self.reasons)}"


class _DisruptionBudget(NamedTuple):
    name: str
    selector: Selector
    disruptions_allowed: int


_BudgetsByLabels = dict[tuple[str, ...], dict[tuple[str | None, ...], list[_DisruptionBudget]]]
"""The budgets of a namespace, by the keys and then the values of the labels that they require."""


class _PreemptionCandidate(NamedTuple):
    """A node, the pods to preempt on it, and the number of PDB violations that this causes."""

    node: str
    victims: Victims
    budget_violations: int


def find_best_preemption_candidate(
    framework: Framework, pod: PodInfo, diagnosis: FilterDiagnosis, start_row: int = 0
) -> PreemptionResult:
    """Find the node where evicting lower-priority pods makes room at the lowest cost.

    PodDisruptionBudgets are violated only if there is no other way.
    """
    cache = framework.cache
    searched = _nodes_to_search(cache, pod, diagnosis)
    # With few nodes, dry runs give kube-scheduler's reasons. They do not see devices.
    if searched.count() > _DRY_RUNS_MAX or diagnosis.has_devices:
        searched &= diagnosis.resolvable_nodes()
    resolvable = searched.rows()
    reasons = Counter({_NOT_HELPFUL: cache.nodes.node_count - len(resolvable)})
    if not resolvable or not cache.has_lower_priority_pod(pod.priority):
        reasons[_NO_VICTIMS] = len(resolvable)
        return PreemptionResult("", [], +reasons)
    needs_dry_run = not _has_only_resource_constraints(cache, pod)
    budgets = _disruption_budgets_by_namespace(cache)
    candidates: list[_PreemptionCandidate] = []
    dry_runs = next_row = 0
    can_respect_budgets = False
    untried = len(resolvable)
    for row in resolvable[bisect_left(resolvable, start_row) :]:
        dry_runs_max = _DRY_RUNS_MAX * (2 if candidates and not can_respect_budgets else 1)
        if dry_runs >= dry_runs_max or (can_respect_budgets and len(candidates) >= _CANDIDATES_MAX):
            next_row = row
            break
        untried -= 1
        node = cache.nodes.names[row]
        potential, protected = _potential_preemption_victims(cache, node, pod, budgets)
        if not potential:
            reasons[_NO_VICTIMS] += 1
            continue
        if protected and dry_runs >= _DRY_RUNS_MAX:
            continue  # The additional dry runs are for nodes that violate no budget.
        victims, node_reasons = _select_victims_by_resource_requests(framework, pod, row, potential)
        if needs_dry_run and not node_reasons:
            dry_runs += 1
            victims, node_reasons = _select_victims_by_dry_run(framework, pod, row, potential)
        reasons.update(node_reasons)
        if victims:
            violations = sum(key in protected for key, _ in victims)
            can_respect_budgets |= not violations
            candidates.append(_PreemptionCandidate(node, victims, violations))
    if not candidates:
        reasons[_NOT_HELPFUL] += untried
        return PreemptionResult("", [], +reasons, next_row)
    best = min(candidates, key=_preemption_cost)
    return PreemptionResult(best.node, best.victims, Counter())


def _nodes_to_search(cache: SchedulerCache, pod: PodInfo, diagnosis: FilterDiagnosis) -> NodeMask:
    """Return the nodes to search. A pod that never preempts can only displace nominated pods."""
    resolvable = diagnosis.nodes_where_preemption_might_help()
    if pod.spec.preemption_policy != "Never":
        return resolvable
    names = [other.node for other in cache.nominated_pods.values() if other.priority < pod.priority]
    return resolvable & cache.nodes.mask_of_matching_nodes(lambda _: True, names)


def _has_only_resource_constraints(cache: SchedulerCache, pod: PodInfo) -> bool:
    """Return whether a pod can conflict with other pods only over resources such as CPU."""
    terms = cache.pod_counts.affinity_terms_selecting_pod(pod)
    return not (
        any(existing.is_required_anti_affinity for existing, _ in terms)
        or pod.host_ports
        or pod.claims
        or pod.has_hard_affinity_or_spread
        or pod.required_anti_affinity
    )


def _potential_preemption_victims(
    cache: SchedulerCache, node: str, preemptor: PodInfo, budgets: dict[str, _BudgetsByLabels]
) -> tuple[Victims, set[ObjectKey]]:
    """Return the pods on a node that could be preempted, and the subset that a PDB protects.

    The pods are sorted in the order in which to spare them: protected, higher priority, older.
    As in `filterPodsWithPDBViolation`, each pod uses up one of the disruptions that a PDB allows.
    """
    pods = cache.pods_by_node.get(node, {})
    lower = [key for key, pod in pods.items() if pod.priority < preemptor.priority]
    if preemptor.spec.preemption_policy == "Never":  # It still goes ahead of pending pods.
        lower = [key for key in lower if pods[key].is_nominated]
    # Start times are whole seconds. With the key, a plan's scheduler picks the same victims.
    lower.sort(key=lambda key: (-pods[key].priority, pods[key].start_time or _NOT_STARTED, key))
    protected: set[ObjectKey] = set()
    disruptions: Counter[ObjectKey] = Counter()
    for key in lower:
        info = pods[key].info
        for label_keys, by_values in budgets.get(info.namespace, {}).items():
            for budget in by_values.get(tuple(map(info.labels.get, label_keys)), ()):
                if not pods[key].is_pending and budget.selector.matches(info.labels):
                    disruptions[info.namespace, budget.name] += 1
                    if disruptions[info.namespace, budget.name] > budget.disruptions_allowed:
                        protected.add(key)
    lower.sort(key=lambda key: key not in protected)
    return [(key, pods[key]) for key in lower], protected


def _disruption_budgets_by_namespace(cache: SchedulerCache) -> dict[str, _BudgetsByLabels]:
    budgets: dict[str, _BudgetsByLabels] = {}
    for (namespace, name), budget in cache.disruption_budgets.items():
        if (selector := budget.spec.selector) is not None:
            parsed = _DisruptionBudget(name, selector.selector(), budget.status.disruptions_allowed)
            labels = dict(parsed.selector.required_labels)
            by_values = budgets.setdefault(namespace, {}).setdefault(tuple(labels), {})
            by_values.setdefault(tuple(labels.values()), []).append(parsed)
    return budgets


def _select_victims_by_dry_run(
    framework: Framework, pod: PodInfo, row: int, potential: Victims
) -> tuple[Victims, list[str]]:
    """Return the pods to preempt on a node, or why preemption cannot make the new pod fit.

    Like `SelectVictimsOnNode`, removes all potential victims from the cache, and then adds back as
    many as possible.
    """
    cache = framework.cache
    with cache.preserve_generations_during_dry_run():
        for key, _ in potential:
            cache.remove_pod(key)
        diagnosis = framework.run_filters(pod)
        victims: Victims = []
        for key, victim in potential:
            cache.add_pod(key, victim)
            if diagnosis.feasible[row] and not framework.run_filters(pod).feasible[row]:
                cache.remove_pod(key)
                victims.append((key, victim))
        for key, victim in victims:
            cache.add_pod(key, victim)
    return victims, diagnosis.rejection_reasons_for_node(row)


def _select_victims_by_resource_requests(
    framework: Framework, pod: PodInfo, row: int, potential: Victims
) -> tuple[Victims, list[str]]:
    """Select the pods to preempt on a node by adding up requests, without running the filters."""
    nodes = framework.cache.nodes
    spare = {}
    for name, request in pod.requests.items():
        if not request:
            continue
        resource = nodes.resource(name)
        if (
            name in framework.cache.devices.class_names_by_resource
            and not resource.allocatable[row]
        ):
            continue  # It comes from a claim.
        free = int(resource.allocatable[row] - resource.requested.values[row])
        releasable = sum(victim.info.requests.get(name, 0) for _, victim in potential)
        spare[name] = free + releasable - request
    if reasons := [
        insufficient_resource_reason(name) for name, amount in spare.items() if amount < 0
    ]:
        return [], reasons
    victims = []
    for key, victim in potential:
        requests = victim.info.requests
        if all(amount >= requests.get(name, 0) for name, amount in spare.items()):
            spare = {name: amount - requests.get(name, 0) for name, amount in spare.items()}
        else:
            victims.append((key, victim))
    return victims, []


def _preemption_cost(candidate: _PreemptionCandidate) -> tuple[int, int, int, int, str]:
    """Return a sort key that ranks candidate nodes like `pickOneNodeForPreemption`.

    It compares budget violations, the highest victim priority, the sum of priorities, and the
    number of victims. Last, it prefers the node whose highest-priority victims started latest.
    """
    victims = [victim for _, victim in candidate.victims]
    highest = max(victim.priority for victim in victims)
    earliest_start = min(victim.start_time for victim in victims if victim.priority == highest)
    return (
        candidate.budget_violations,
        highest,
        sum(victim.priority + 2**31 for victim in victims),
        len(victims),
        "".join(str(9 - int(digit)) for digit in earliest_start if digit.isdigit()),
    )
