"""Selects the pods that make room for a critical pod, like the kubelet's `getPodsToPreempt`.

It preempts as few Guaranteed pods as possible, then as few Burstable ones, then BestEffort ones.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.agent.node_state.admission import pod_requests_with_pod_count
from decube.kube.pods import has_critical_priority
from decube.kube.resource_lists import CPU, MEMORY, qos_class

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping

    from decube.agent.node_state.admission import InsufficientResource
    from decube.kube.api import Pod

_QOS_CLASSES: Final = ("Guaranteed", "Burstable", "BestEffort")


def select_pods_to_preempt(
    pod: Pod, shortages: Iterable[InsufficientResource], candidates: Iterable[Pod]
) -> list[Pod]:
    """Return the pods to preempt so that a critical pod fits; empty if that is impossible."""
    amount_to_free = {shortage.resource: shortage.amount_to_free for shortage in shortages}
    remaining = [candidate for candidate in candidates if _may_preempt(pod, candidate)]
    if _resource_shortage_after_preemption(amount_to_free, remaining):
        return []
    victims: list[Pod] = []
    for name in _QOS_CLASSES:
        of_class = [other for other in remaining if qos_class(other["spec"]) == name]
        remaining = [other for other in remaining if qos_class(other["spec"]) != name]
        victims += _select_victims_greedily(
            _resource_shortage_after_preemption(amount_to_free, victims + remaining), of_class
        )
    return victims


def _may_preempt(pod: Pod, victim: Pod) -> bool:
    priority = pod["spec"].get("priority", 0)
    return not has_critical_priority(victim) or victim["spec"]["priority"] < priority


def _select_victims_greedily(amount_to_free: Mapping[str, int], pods: list[Pod]) -> list[Pod]:
    """Select preemption victims greedily: the pod that frees most of the shortage goes first."""

    def sort_key(pod: Pod) -> tuple[float, int, int]:
        rest, requests = (
            _resource_shortage_after_preemption(amount_to_free, [pod]),
            pod_requests_with_pod_count(pod),
        )
        distance = sum((amount / amount_to_free[name]) ** 2 for name, amount in rest.items())
        return distance, requests.get(MEMORY, 0), requests.get(CPU, 0)

    selected = []
    while amount_to_free:
        best, *pods = sorted(pods, key=sort_key)
        selected.append(best)
        amount_to_free = _resource_shortage_after_preemption(amount_to_free, [best])
    return selected


def _resource_shortage_after_preemption(
    amount_to_free: Mapping[str, int], pods: Iterable[Pod]
) -> dict[str, int]:
    """Return the resources that a critical pod still lacks after the given pods are preempted."""
    requests = list(map(pod_requests_with_pod_count, pods))
    rest = {
        name: amount - sum(freed.get(name, 0) for freed in requests)
        for name, amount in amount_to_free.items()
    }
    return {name: amount for name, amount in rest.items() if amount > 0}
