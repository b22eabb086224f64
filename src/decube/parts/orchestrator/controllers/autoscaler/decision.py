"""Decides about the size of one workload: the new number of pods, conditions and events."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final, NamedTuple

from decube.model.timestamps import rfc3339
from decube.parts.orchestrator.controllers.autoscaler.behavior import History, limited
from decube.parts.orchestrator.controllers.autoscaler.replica_calculator import (
    Target,
    Unknown,
    demand_of,
)
from decube.parts.orchestrator.model.quantities import Quantity, parse_quantity

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping
    from datetime import datetime

    from decube.parts.orchestrator.controllers.autoscaler.replica_calculator import Demand, Sample
    from decube.parts.orchestrator.model.metadata import Object

    Samples = Callable[[str, str], Mapping[str, Sample]]

_MILLI: Final = 10**6
_METRICS: Final = {
    "Resource": ("resource", "FailedGetResourceMetric"),
    "ContainerResource": ("containerResource", "FailedGetContainerResourceMetric"),
    "Pods": ("pods", "FailedGetPodsMetric"),
    "Object": ("object", "FailedGetObjectMetric"),
    "External": ("external", "FailedGetExternalMetric"),
}


class Workload(NamedTuple):
    """What is scaled. `samples` returns what its pods use, for a resource and a container or ""."""

    replicas: int
    pods: list[Object]
    samples: Samples


class Moment(NamedTuple):
    """The time, also on the monotonic clock."""

    now: datetime
    now_s: float


class Decision:
    """What becomes of an autoscaler. Without a `size`, the workload stays as it is."""

    def __init__(self, item: Object, now: datetime) -> None:
        self.status: dict[str, Any] = {**item.get("status", {})}
        self.status.setdefault("desiredReplicas", 0)
        if "generation" in item["metadata"]:
            self.status["observedGeneration"] = item["metadata"]["generation"]
        self.size: int | None = None
        self.recommended: int | None = None
        self.reason = ""
        self.warnings: list[tuple[str, str]] = []
        self._now = now

    def condition(self, kind: str, reason: str, message: str, *, is_true: bool = True) -> None:
        """Set a condition. Its time is that of its last change between true and false."""
        status = "True" if is_true else "False"
        conditions = list(self.status.get("conditions", ()))
        place = next((i for i, one in enumerate(conditions) if one["type"] == kind), None)
        since = rfc3339(self._now)
        if place is not None and conditions[place]["status"] == status:
            since = conditions[place]["lastTransitionTime"]
        new = {
            "type": kind,
            "status": status,
            "lastTransitionTime": since,
            "reason": reason,
            "message": message,
        }
        if place is None:
            conditions.append(new)
        else:
            conditions[place] = new
        self.status["conditions"] = conditions

    def fail(self, kind: str, reason: str, message: str, event: tuple[str, str]) -> None:
        """Set a condition to false, and warn."""
        self.condition(kind, reason, message, is_true=False)
        self.warnings.append(event)


def decide(
    item: Object,
    workload: Workload,
    history: History,
    moment: Moment,
    problem: tuple[str, str] = ("", ""),
) -> Decision:
    """Return what becomes of an autoscaler and its workload. Changes nothing.

    `problem` is the reason why the load of its pods cannot be known.
    """
    decision, spec, current = Decision(item, moment.now), item["spec"], workload.replicas
    text = "the HPA controller was able to get the target's current scale"
    decision.condition("AbleToScale", "SucceededGetScale", text)
    decision.status["currentReplicas"] = current
    decision.status.pop("currentMetrics", None)
    least, most = spec.get("minReplicas", 1), spec["maxReplicas"]
    if current == 0:
        text = "scaling is disabled since the replica count of the target is zero"
        decision.condition("ScalingActive", "ScalingDisabled", text, is_true=False)
        decision.status["desiredReplicas"] = 0
    elif current > most:
        decision.size = most
        decision.reason = "Current number of replicas above Spec.MaxReplicas"
    elif current < least:
        decision.size = least
        decision.reason = "Current number of replicas below Spec.MinReplicas"
    elif problem[0]:
        event = ("FailedComputeMetricsReplicas", problem[1])
        decision.fail("ScalingActive", *problem, event)
    else:
        _measure(decision, spec, workload, history, moment)
    if decision.size is not None:
        decision.status["desiredReplicas"] = decision.size
    return decision


def _measure(
    decision: Decision,
    spec: Mapping[str, Any],
    workload: Workload,
    history: History,
    moment: Moment,
) -> None:
    """Decide by the metrics: the one that needs the most pods counts."""
    current, metrics = workload.replicas, spec.get("metrics", ())
    found: list[tuple[int, str]] = []
    failures: list[tuple[str, str, str]] = []
    statuses = []
    for metric in metrics:
        field, reason = _METRICS[metric["type"]]
        try:
            target = _target(metric, spec.get("behavior") or {})
            demand = _demand(target, workload, moment)
        except Unknown as error:
            statuses.append({"type": ""})
            name = metric[field].get("container") or metric[field].get("name", "")
            what = "container" if "container" in metric[field] else "resource"
            failures.append((reason, f"{error}", f"failed to get {name} {what} metric value"))
            decision.warnings.append((reason, f"{error}"))
        else:
            found.append((demand.replicas, _name(target)))
            statuses.append(_status(metric, field, target, demand))
    decision.status["currentMetrics"] = statuses
    wanted, name = max(found, key=lambda one: one[0], default=(0, ""))
    if failures and (not found or wanted < current):
        reason, error_text, prefix = failures[0]
        text = f"the HPA was unable to compute the replica count: {error_text}"
        count = f"{len(failures)} invalid out of {len(metrics)}"
        event = f"invalid metrics ({count}), first error is: {prefix}: {error_text}"
        decision.fail("ScalingActive", reason, text, ("FailedComputeMetricsReplicas", event))
        return
    text = f"the HPA was able to successfully calculate a replica count from {name}"
    decision.condition("ScalingActive", "ValidMetricFound", text)
    decision.recommended = wanted
    limits = limited(spec, current, wanted, history, moment.now_s)
    decision.condition("AbleToScale", *limits.stabilization)
    decision.condition("ScalingLimited", *limits.limit, is_true=limits.is_limited)
    decision.status["desiredReplicas"] = limits.size
    if limits.size != current:
        decision.size = limits.size
        decision.reason = f"{name} above target" if wanted > current else "All metrics below target"


def _target(metric: Mapping[str, Any], behavior: Mapping[str, Any]) -> Target:
    """Return the wanted average of a metric. Raises `Unknown`."""
    source = metric.get("resource") or metric.get("containerResource")
    if source is None:
        name = next((one["metric"]["name"] for one in metric.values() if "metric" in one), "")
        raise Unknown(f"unable to get metric {name}: no custom metrics API is served")
    wanted = source["target"]
    is_utilization = "averageValue" not in wanted
    amount = wanted.get("averageUtilization", 0)
    if not is_utilization:
        amount = parse_quantity(wanted["averageValue"]).milli
    if not amount:
        raise Unknown(
            "invalid resource metric source: neither an average utilization target nor an average "
            "value (usage) target was set"
        )
    tolerances = [
        parse_quantity(f"{behavior.get(side, {}).get('tolerance', '0.1')}").nano / 10**9
        for side in ("scaleDown", "scaleUp")
    ]
    container = source.get("container", "")
    return Target(source["name"], amount, is_utilization, container, *tolerances)


def _demand(target: Target, workload: Workload, moment: Moment) -> Demand:
    """Return how many pods a target needs. Raises `Unknown`."""
    resource = target.resource
    samples = workload.samples(resource, target.container)
    try:
        return demand_of(workload.pods, samples, target, workload.replicas, moment.now)
    except Unknown as error:
        what = "utilization" if target.is_utilization else "usage"
        raise Unknown(f"failed to get {resource} {what}: {error}") from error


def _name(target: Target) -> str:
    if not target.is_utilization:
        return f"{target.resource} resource"
    part = " container" if target.container else ""
    return f"{target.resource}{part} resource utilization (percentage of request)"


def _status(
    metric: Mapping[str, Any], field: str, target: Target, demand: Demand
) -> dict[str, Any]:
    family = "binary" if target.resource == "memory" else "decimal"
    current: dict[str, Any] = {
        "averageValue": str(Quantity(demand.average_milli * _MILLI, family))  # type: ignore[arg-type]
    }
    if demand.utilization is not None:
        current["averageUtilization"] = demand.utilization
    container = {"container": target.container} if target.container else {}
    return {
        "type": metric["type"],
        field: {"name": target.resource, **container, "current": current},
    }
