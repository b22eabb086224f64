"""Calculates the replica count for a metric of pods, like upstream's `ReplicaCalculator`.

Pods that are unready or have no metrics must not cause a wrong decision. So they count as idle for
a scale-up, and those without metrics count as fully loaded for a scale-down.
"""

from __future__ import annotations

import math
from datetime import datetime, timedelta
from typing import TYPE_CHECKING, Final, NamedTuple

from decube.kube.metadata import is_terminating, name_of
from decube.kube.pods import ready_condition, regular_and_sidecar_containers
from decube.kube.resource_lists import parse_resource_requests, pod_requests

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping

    from decube.kube.api import Pod

_CPU_INITIALIZATION_PERIOD: Final = timedelta(minutes=5)
_INITIAL_READINESS_DELAY: Final = timedelta(seconds=30)


class MetricError(Exception):
    """An HPA's metric cannot be evaluated. The message appears in its conditions and Events."""


class PodMetric(NamedTuple):
    """A pod's metric value in milli-units, averaged over `window_s` seconds up to `timestamp`."""

    milli: int
    timestamp: datetime
    window_s: float


class ParsedMetricTarget(NamedTuple):
    """An HPA metric's target: `averageUtilization` in percent, or `averageValue` in milli-units."""

    resource: str
    value: int
    is_utilization: bool
    container: str = ""
    tolerance_down: float = 0.1
    tolerance_up: float = 0.1

    def is_within_tolerance(self, usage_ratio: float) -> bool:
        """Return whether the ratio of usage to target is too close to 1 for scaling."""
        return 1 - self.tolerance_down <= usage_ratio <= 1 + self.tolerance_up


class ReplicaProposal(NamedTuple):
    """The replica count that a metric asks for, with the current average usage and utilization."""

    replicas: int
    average_milli: int
    utilization: int | None


def calculate_replica_proposal(
    pods: list[Pod],
    metrics: Mapping[str, PodMetric],
    target: ParsedMetricTarget,
    current_replicas: int,
    now: datetime,
) -> ReplicaProposal:
    """Return the replica count that meets an HPA metric's target, like `GetResourceReplicas`.

    `metrics` is keyed by pod name. Raises `MetricError` if the metric cannot be evaluated.
    """
    if not metrics:
        message = "no metrics returned from resource metrics API"
        raise MetricError(f"unable to get metrics for resource {target.resource}: {message}")
    if not pods:
        raise MetricError("no pods returned by selector while calculating replica count")
    ready, unready, missing = _group_ready_unready_missing_pods(pods, metrics, target.resource, now)
    usage = {name: metrics[name].milli for name in ready}
    if not usage:
        raise MetricError("did not receive metrics for targeted pods (pods might be unready)")
    requests = {
        name_of(pod): _pod_resource_request_milli_value(pod, target)
        for pod in pods
        if target.is_utilization
    }
    ratio, average, utilization = _usage_ratio_with_average_and_utilization(usage, requests, target)
    unchanged = ReplicaProposal(current_replicas, average, utilization)

    is_scale_up = ratio > 1
    if not missing and not (unready and is_scale_up):
        if target.is_within_tolerance(ratio):
            return unchanged
        return unchanged._replace(replicas=math.ceil(ratio * len(ready)))
    if is_scale_up:
        usage |= dict.fromkeys([*missing, *unready], 0)
    elif ratio < 1:
        for name in missing:
            usage[name] = (
                requests[name] * max(100, target.value) // 100 if requests else target.value
            )
    new_ratio, _, _ = _usage_ratio_with_average_and_utilization(usage, requests, target)
    replicas = math.ceil(new_ratio * len(usage))
    has_reversed = (ratio < 1 < new_ratio) or (new_ratio < 1 < ratio)
    contradicts_ratio = (new_ratio - 1) * (replicas - current_replicas) < 0
    if target.is_within_tolerance(new_ratio) or has_reversed or contradicts_ratio:
        return unchanged
    return unchanged._replace(replicas=replicas)


def _usage_ratio_with_average_and_utilization(
    usage: Mapping[str, int], requests: Mapping[str, int], target: ParsedMetricTarget
) -> tuple[float, int, int | None]:
    """Return the ratio of usage to target, the average usage, and the utilization in percent."""
    total = sum(usage.values())
    average = total // len(usage)
    if not target.is_utilization:
        return average / target.value, average, None
    total_requests = sum(requests[name] for name in usage)
    if not total_requests:
        raise MetricError("no metrics returned matched known pods")
    utilization = total * 100 // total_requests
    return utilization / target.value, average, utilization


def _group_ready_unready_missing_pods(
    pods: Iterable[Pod], metrics: Mapping[str, PodMetric], resource: str, now: datetime
) -> tuple[list[str], list[str], list[str]]:
    """Return the names of ready pods, unready pods, and pods without metrics. Like `groupPods`."""
    ready, unready, missing = [], [], []
    for pod in pods:
        name, phase = name_of(pod), pod.get("status", {}).get("phase")
        if is_terminating(pod) or phase == "Failed":
            continue
        if phase == "Pending":
            unready.append(name)
        elif name not in metrics:
            missing.append(name)
        elif resource == "cpu" and _may_cpu_sample_include_startup(pod, metrics[name], now):
            unready.append(name)
        else:
            ready.append(name)
    return ready, unready, missing


def _may_cpu_sample_include_startup(pod: Pod, metric: PodMetric, now: datetime) -> bool:
    """Return whether a pod's CPU usage may still come from its startup."""
    ready, start_time = ready_condition(pod), pod.get("status", {}).get("startTime")
    if not ready or not start_time:
        return True
    started = datetime.fromisoformat(start_time)
    transitioned = datetime.fromisoformat(ready.get("lastTransitionTime") or start_time)
    is_unready = ready["status"] == "False"
    if started + _CPU_INITIALIZATION_PERIOD > now:
        return is_unready or metric.timestamp < transitioned + timedelta(seconds=metric.window_s)
    return is_unready and started + _INITIAL_READINESS_DELAY > transitioned


def _pod_resource_request_milli_value(pod: Pod, target: ParsedMetricTarget) -> int:
    """Return a pod's request for an HPA metric's resource, like `calculateRequests`.

    Ignores init containers, unless the pod has pod-level requests. Raises `MetricError` if a
    container does not request the resource.
    """
    name, spec, resource = name_of(pod), pod["spec"], target.resource
    if parse_resource_requests(spec) and not target.container:
        if resource not in (pod_level := pod_requests(spec)):
            raise MetricError(f"missing pod-level request for {resource} in Pod {name}")
        return pod_level[resource].milli_value
    containers = [
        container
        for container in regular_and_sidecar_containers(spec)
        if target.container in ("", container["name"])
    ]
    if not containers:
        raise MetricError(f"container {target.container} not found in Pod {name}")
    total = 0
    for container in containers:
        requests = parse_resource_requests(container)
        if resource not in requests:
            subject = f"container {container['name']} of Pod {name}"
            raise MetricError(f"missing request for {resource} in {subject}")
        total += requests[resource].milli_value
    return total
