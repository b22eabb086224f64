"""Turns the value of one metric into a replica count, like `computeReplicasForMetric`."""

from __future__ import annotations

import math
from typing import TYPE_CHECKING, Final, NamedTuple, cast

from decube.controllers.autoscaler.replica_calculator import (
    MetricError,
    ParsedMetricTarget,
    PodMetric,
    calculate_replica_proposal,
)
from decube.kube.pods import is_ready
from decube.kube.quantities import Quantity, parse_quantity

if TYPE_CHECKING:
    from collections.abc import Mapping
    from datetime import datetime

    from decube.controllers.autoscaler.metrics_client import MetricReading
    from decube.kube.api import (
        ContainerResourceMetricSource,
        HorizontalPodAutoscalerBehavior,
        MetricSpec,
        MetricStatus,
        MetricTarget,
        MetricValueStatus,
        ObjectMetricSource,
        Pod,
    )

    class _MetricSource(ContainerResourceMetricSource, ObjectMetricSource):
        """The fields of all five metric sources: the other three have subsets of these two."""


_NANO_PER_MILLI: Final = 10**6
_DEFAULT_TOLERANCE: Final = "0.1"


class ScaleTargetState(NamedTuple):
    """The replica counts in the spec and the status of an autoscaler's target, and its pods."""

    replicas: int
    status_replicas: int
    pods: list[Pod]


class MetricEvaluationResult(NamedTuple):
    """The replica count that one HPA metric proposes, with its description and `MetricStatus`."""

    replicas: int
    description: str
    status: MetricStatus


def evaluate_metric(
    metric: MetricSpec,
    reading: MetricReading,
    behavior: HorizontalPodAutoscalerBehavior,
    workload: ScaleTargetState,
    now: datetime,
) -> MetricEvaluationResult:
    """Compare a metric's current value with its target. Raises `MetricError`."""
    field, source = _metric_source_name_and_spec(metric)
    goal = _parse_metric_target(metric, behavior)
    try:
        if isinstance(reading, MetricError):
            raise reading
        if isinstance(reading, int):
            is_average = _is_average_target(field, source["target"])
            propose = (
                _replicas_for_average_value_target if is_average else _replicas_for_value_target
            )
            replicas, current = propose(reading, goal, workload)
        else:
            replicas, current = _replicas_for_per_pod_metric(reading, goal, workload, now)
    except MetricError as error:
        if not goal.resource:
            raise
        measure = "utilization" if goal.is_utilization else "usage"
        raise MetricError(f"failed to get {goal.resource} {measure}: {error}") from error
    identity = {name: value for name, value in source.items() if name != "target"}
    status = cast("MetricStatus", {"type": metric["type"], field: {**identity, "current": current}})
    return MetricEvaluationResult(replicas, _describe_metric(metric, goal), status)


def describe_metric_source(metric: MetricSpec) -> str:
    """Describe an HPA metric's source for an error message, such as "cpu resource"."""
    field, source = _metric_source_name_and_spec(metric)
    match field:
        case "resource":
            return f"{source['name']} resource"
        case "containerResource":
            return f"{source['container']} container"
        case "external":
            return f"{source['metric']['name']} external"
    return field


def _metric_source_name_and_spec(metric: MetricSpec) -> tuple[str, _MetricSource]:
    """Return the name and value of an HPA metric's source field, such as `resource` or `pods`."""
    field = metric["type"][:1].lower() + metric["type"][1:]
    return field, cast("Mapping[str, _MetricSource]", metric)[field]


def _describe_metric(metric: MetricSpec, goal: ParsedMetricTarget) -> str:
    field, source = _metric_source_name_and_spec(metric)
    if not goal.resource:
        owner = source["describedObject"]["kind"] if field == "object" else field
        return f"{owner} metric {source['metric']['name']}"
    if not goal.is_utilization:
        return f"{goal.resource} resource"
    scope = " container" if goal.container else ""
    return f"{goal.resource}{scope} resource utilization (percentage of request)"


def _is_average_target(field: str, target: MetricTarget) -> bool:
    """Return whether an HPA target is a per-pod average. With both values set, `type` decides."""
    if field not in ("object", "external") or "value" not in target:
        return True
    return "averageValue" in target and target["type"] != "Value"


def _parse_metric_target(
    metric: MetricSpec, behavior: HorizontalPodAutoscalerBehavior
) -> ParsedMetricTarget:
    """Parse an HPA metric's `target` and the scaling tolerances. Raises `MetricError`."""
    field, source = _metric_source_name_and_spec(metric)
    target, resource = source["target"], source.get("name", "")
    quantity = target.get("averageValue") if _is_average_target(field, target) else target["value"]
    is_utilization = bool(resource) and not quantity
    value = parse_quantity(quantity).milli_value if quantity else 0
    if is_utilization:
        value = target.get("averageUtilization", 0)
    if not value and resource:
        raise MetricError(
            "invalid resource metric source: neither an average utilization target nor an average "
            "value (usage) target was set"
        )
    if not value:
        raise MetricError(
            f"invalid {field} metric source: neither a value target nor an average value target "
            "was set"
        )
    tolerances = [
        parse_quantity(f"{rules.get('tolerance', _DEFAULT_TOLERANCE)}").nano / 10**9
        for rules in (behavior.get("scaleDown", {}), behavior.get("scaleUp", {}))
    ]
    container = source.get("container", "")
    return ParsedMetricTarget(resource, value, is_utilization, container, *tolerances)


def _replicas_for_per_pod_metric(
    metrics: Mapping[str, PodMetric],
    goal: ParsedMetricTarget,
    workload: ScaleTargetState,
    now: datetime,
) -> tuple[int, MetricValueStatus]:
    proposal = calculate_replica_proposal(workload.pods, metrics, goal, workload.replicas, now)
    nano = proposal.average_milli * _NANO_PER_MILLI
    average = Quantity(nano, "binary" if goal.resource == "memory" else "decimal")
    current: MetricValueStatus = {"averageValue": str(average)}
    if proposal.utilization is not None:
        current["averageUtilization"] = proposal.utilization
    return proposal.replicas, current


def _replicas_for_value_target(
    milli: int, goal: ParsedMetricTarget, workload: ScaleTargetState
) -> tuple[int, MetricValueStatus]:
    """Return the replicas and status for a `Value` target, like `getUsageRatioReplicaCount`."""
    ratio = milli / goal.value
    current: MetricValueStatus = {"value": str(Quantity(milli * _NANO_PER_MILLI))}
    if not workload.replicas:
        return max(math.ceil(ratio), 0), current
    if goal.is_within_tolerance(ratio):
        return workload.replicas, current
    if not workload.pods:
        raise MetricError(
            "unable to calculate ready pods: no pods returned by selector while calculating "
            "replica count"
        )
    ready = sum(
        pod.get("status", {}).get("phase") == "Running" and is_ready(pod) for pod in workload.pods
    )
    return max(math.ceil(ratio * ready), 0), current


def _replicas_for_average_value_target(
    milli: int, goal: ParsedMetricTarget, workload: ScaleTargetState
) -> tuple[int, MetricValueStatus]:
    """Return the replicas for an `AverageValue` target, like `GetExternalPerPodMetricReplicas`."""
    existing = workload.status_replicas
    average = -(-milli // (existing or 1))
    current: MetricValueStatus = {"averageValue": str(Quantity(average * _NANO_PER_MILLI))}
    if existing and goal.is_within_tolerance(milli / (goal.value * existing)):
        return existing, current
    return max(-(-milli // goal.value), 0), current
