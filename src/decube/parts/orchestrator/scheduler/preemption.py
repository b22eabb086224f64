"""Which less important pods have to leave a node so that a pod fits there."""

from __future__ import annotations

from collections import Counter
from typing import TYPE_CHECKING, Final, NamedTuple

import numpy as np

from decube.parts.orchestrator.scheduler.framework import judge, lack_of

if TYPE_CHECKING:
    from collections.abc import Collection

    from decube.parts.orchestrator.model.metadata import ObjectKey
    from decube.parts.orchestrator.scheduler.cache.cache import Cluster, Placed
    from decube.parts.orchestrator.scheduler.framework import Verdict
    from decube.parts.orchestrator.scheduler.pod_info import Demand

_CANDIDATES_MAX: Final = 100
"""Enough for a good choice, and few enough for thousands of nodes."""
_TRIALS_MAX: Final = 20
"""The nodes to try if all filters have to run for each pod on them."""
NOT_HELPFUL: Final = "Preemption is not helpful for scheduling"
NO_VICTIMS: Final = "No preemption victims found for incoming pod"
Victims = list[tuple["ObjectKey", "Placed"]]


class Preemption(NamedTuple):
    """The pods to delete on a node. Without a node, `reasons` counts why the nodes cannot help."""

    node: str
    victims: Victims
    reasons: Counter[str]


def preempt(cluster: Cluster, demand: Demand, verdict: Verdict) -> Preemption:
    """Choose the node where the least important pods have to leave.

    Pods that a disruption budget protects are chosen only if there is no other way.
    """
    resolvable = np.flatnonzero(verdict.resolvable())
    reasons = Counter({NOT_HELPFUL: cluster.nodes.count - len(resolvable)})
    if not cluster.has_less_important(demand):
        reasons[NO_VICTIMS] = len(resolvable)
        return Preemption("", [], +reasons)
    found: list[tuple[str, Victims, set[ObjectKey]]] = []
    needs_only_room = _needs_only_room(cluster, demand)
    tried_max = len(resolvable) if needs_only_room else _TRIALS_MAX
    for row in resolvable[:tried_max]:
        node = cluster.nodes.names[row]
        pods = cluster.on_node.get(node, {}).items()
        less = [(place, pod) for place, pod in pods if pod.priority < demand.spec.priority]
        if not less:
            reasons[NO_VICTIMS] += 1
            continue
        protected = {place for place, pod in less if cluster.budgets.protect(pod.demand)}
        less.sort(key=lambda one: (one[0] not in protected, -one[1].priority, one[1].since))
        choose = _victims_for_room if needs_only_room else _victims_by_trial
        victims, missing = choose(cluster, demand, row, less)
        reasons.update(missing)
        if victims:
            found.append((node, victims, protected))
        if len(found) >= _CANDIDATES_MAX:
            break
    if not found:
        reasons[NOT_HELPFUL] += len(resolvable[tried_max:])
        return Preemption("", [], +reasons)
    node, victims, _ = min(found, key=lambda one: _cost(one[1], one[2]))
    return Preemption(node, victims, Counter())


def _needs_only_room(cluster: Cluster, demand: Demand) -> bool:
    """Return whether nothing but the resources in use depends on other pods."""
    unwilling = any(wish == "apart" for (wish, _), _ in cluster.tallies.wishes(demand))
    return not (
        unwilling or demand.ports or demand.claims or demand.depends_on_pods or demand.apart
    )


def _victims_for_room(
    cluster: Cluster, demand: Demand, row: int, pods: Victims
) -> tuple[Victims, list[str]]:
    """Return the pods that have to leave a node, or what is missing even without them.

    As many as possible stay, the first ones before the others.
    """
    nodes, needs = cluster.nodes, cluster.needs(demand)
    free = {}
    for name, needed in needs.items():
        column = nodes.column_of(name)
        left = sum(cluster.needs(pod.demand).get(name, 0) for _, pod in pods)
        free[name] = int(nodes.allocatable[row, column] - nodes.used[row, column]) + left - needed
    if missing := [lack_of(name) for name, amount in free.items() if amount < 0]:
        return [], missing
    victims = []
    for place, pod in pods:
        used = cluster.needs(pod.demand)
        if all(amount >= used.get(name, 0) for name, amount in free.items()):
            free = {name: amount - used.get(name, 0) for name, amount in free.items()}
        else:
            victims.append((place, pod))
    return victims, []


def _victims_by_trial(
    cluster: Cluster, demand: Demand, row: int, pods: Victims
) -> tuple[Victims, list[str]]:
    """Return the same as `_victims_for_room`, with all filters."""
    with cluster.trial():
        for place, _ in pods:
            cluster.remove(place)
        verdict = judge(cluster, demand)
        victims: Victims = []
        for place, pod in pods:
            cluster.place(place, pod)
            if verdict.feasible[row] and not judge(cluster, demand).feasible[row]:
                cluster.remove(place)
                victims.append((place, pod))
        for place, pod in victims:
            cluster.place(place, pod)
    return victims, verdict.reasons_at(row)


def _cost(victims: Victims, protected: Collection[ObjectKey]) -> tuple[int, int, int, int, str]:
    """Return how bad it is to delete some pods: the lowest is best.

    Of nodes that are equal otherwise, the one whose most important pod started last is best.
    """
    highest = max(pod.priority for _, pod in victims)
    oldest = min(pod.since for _, pod in victims if pod.priority == highest)
    return (
        sum(place in protected for place, _ in victims),
        highest,
        sum(pod.priority + 2**31 for _, pod in victims),
        len(victims),
        "".join(chr(ord("9") - int(digit)) for digit in oldest if digit.isdigit()),
    )
