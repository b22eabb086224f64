"""Converts the built-in kinds that are served in two versions to and from their storage version.

Events are stored as core `v1`. `events.k8s.io/v1` has the same fields under other names.

HorizontalPodAutoscalers are stored as `autoscaling/v2`. `autoscaling/v1` has only a CPU target and
shows the other fields in annotations. Writes to these annotations are ignored, so an update through
`v1` keeps the other metrics.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

import msgspec

if TYPE_CHECKING:
    from decube.kube.kinds import ResourceKind
    from decube.kube.metadata import JsonValue, Object

EVENTS_GROUP: Final = "events.k8s.io"
EVENTS_GROUP_FIELDS: Final = {
    "involvedObject": "regarding",
    "message": "note",
    "source": "deprecatedSource",
    "firstTimestamp": "deprecatedFirstTimestamp",
    "lastTimestamp": "deprecatedLastTimestamp",
    "count": "deprecatedCount",
    "reportingComponent": "reportingController",
}
"""Maps the fields of a core Event to their names in `events.k8s.io`."""
_CORE_FIELDS: Final = {name: core for core, name in EVENTS_GROUP_FIELDS.items()}
_OMITTED_IF_EMPTY: Final = ("reportingController", "reportingInstance")
_ANNOTATION_PREFIX: Final = "autoscaling.alpha.kubernetes.io/"
_V2_ANNOTATIONS: Final = tuple(
    f"{_ANNOTATION_PREFIX}{name}"
    for name in ("metrics", "behavior", "current-metrics", "conditions")
)
_DEFAULT_CPU_PERCENT: Final = 80


def core_event_to_events_v1(event: Object) -> Object:
    """Convert a core `v1` Event to `events.k8s.io/v1`."""
    return {
        EVENTS_GROUP_FIELDS.get(name, name): value
        for name, value in event.items()
        if value or EVENTS_GROUP_FIELDS.get(name, name) not in _OMITTED_IF_EMPTY
    }


def events_v1_event_to_core(event: Object) -> Object:
    """Convert an `events.k8s.io/v1` Event to core `v1`."""
    renamed = {_CORE_FIELDS.get(name, name): value for name, value in event.items()}
    return {
        **renamed,
        **{name: renamed.get(name, "") for name in ("reportingComponent", "reportingInstance")},
    }


def to_core_event_field_path(name: str) -> str:
    """Convert an Event field path to core `v1`: `regarding.name` to `involvedObject.name`."""
    first, dot, rest = name.partition(".")
    return f"{_CORE_FIELDS.get(first, first)}{dot}{rest}"


def is_autoscaling_v1_hpa(kind: ResourceKind) -> bool:
    """Return whether a kind is the `autoscaling/v1` HorizontalPodAutoscaler."""
    return (kind.group, kind.version) == ("autoscaling", "v1")


def storage_group_and_version(kind: ResourceKind) -> tuple[str, str]:
    """Return the API group and version in which the objects of a kind are stored."""
    if kind.custom is not None:
        return kind.group, kind.custom.storage_version
    if kind.group == EVENTS_GROUP:
        return "", "v1"
    return kind.group, "v2" if is_autoscaling_v1_hpa(kind) else kind.version


def autoscaler_v2_to_v1(autoscaler: Object) -> Object:
    """Convert a HorizontalPodAutoscaler from `autoscaling/v2` to `autoscaling/v1`."""
    spec, status = {**autoscaler["spec"]}, {**autoscaler.get("status", {})}
    metrics, behavior = spec.pop("metrics", []), spec.pop("behavior", None)
    other_metrics = [
        metric for metric in metrics if not _is_cpu_utilization_metric(metric, "target")
    ]
    if len(other_metrics) < len(metrics):
        cpu = next(metric for metric in metrics if _is_cpu_utilization_metric(metric, "target"))
        target = cpu["resource"]["target"]["averageUtilization"]
        spec["targetCPUUtilizationPercentage"] = target
    current, conditions = status.pop("currentMetrics", None) or [], status.pop("conditions", [])
    for metric in current:
        if _is_cpu_utilization_metric(metric, "current"):
            usage = metric["resource"]["current"]
            status["currentCPUUtilizationPercentage"] = usage["averageUtilization"]
    v2_values = (
        [_hpa_metric_to_v1(metric, "target") for metric in other_metrics],
        behavior and _capitalize_field_names(behavior),
        [_hpa_metric_to_v1(metric, "current") for metric in current],
        conditions,
    )
    annotations = {
        name: msgspec.json.encode(value).decode()
        for name, value in zip(_V2_ANNOTATIONS, v2_values, strict=True)
        if value
    }
    metadata = {**autoscaler["metadata"]}
    if annotations:
        metadata["annotations"] = {**metadata.get("annotations", {}), **annotations}
    return {
        **autoscaler,
        "metadata": metadata,
        "spec": spec,
        **({"status": status} if status else {}),
    }


def autoscaler_v1_to_v2(autoscaler: Object, old: Object | None = None) -> Object:
    """Convert a HorizontalPodAutoscaler to `v2`, keeping the fields of `old` that `v1` lacks."""
    spec, stored = {**autoscaler["spec"]}, old or {"spec": {}}
    percent = spec.pop("targetCPUUtilizationPercentage", None)
    metrics = [
        metric
        for metric in stored["spec"].get("metrics", ())
        if not _is_cpu_utilization_metric(metric, "target")
    ]
    if percent is not None or not metrics:
        target = {"type": "Utilization", "averageUtilization": percent or _DEFAULT_CPU_PERCENT}
        metrics.append({"type": "Resource", "resource": {"name": "cpu", "target": target}})
    spec["metrics"] = metrics
    if "behavior" in stored["spec"]:
        spec["behavior"] = stored["spec"]["behavior"]
    status = {**stored.get("status", {}), **autoscaler.get("status", {})}
    if (current := status.pop("currentCPUUtilizationPercentage", None)) is not None:
        status["currentMetrics"] = _hpa_metrics_with_cpu_utilization(
            status.get("currentMetrics", []), current
        )
    metadata = {**autoscaler["metadata"]}
    annotations = metadata.pop("annotations", {})
    if kept := {name: value for name, value in annotations.items() if name not in _V2_ANNOTATIONS}:
        metadata["annotations"] = kept
    return {
        **autoscaler,
        "metadata": metadata,
        "spec": spec,
        **({"status": status} if status else {}),
    }


def _hpa_metrics_with_cpu_utilization(current_metrics: list[Object], percent: int) -> list[Object]:
    """Return an HPA's `currentMetrics` with the average CPU utilization set to `percent`."""
    cpu = {"name": "cpu", "current": {"averageUtilization": percent}}
    others = []
    for metric in current_metrics:
        if not _is_cpu_utilization_metric(metric, "current"):
            others.append(metric)
        elif metric["resource"]["current"]["averageUtilization"] == percent:
            return current_metrics
    return [*others, {"type": "Resource", "resource": cpu}]


def _is_cpu_utilization_metric(metric: Object, side: str) -> bool:
    """Return whether an HPA metric is average CPU utilization. `side` is "target" or "current"."""
    resource = metric.get("resource") or {}
    return resource.get("name") == "cpu" and "averageUtilization" in resource[side]


def _hpa_metric_to_v1(metric: Object, side: str) -> Object:
    """Convert an HPA metric from `autoscaling/v2` to `autoscaling/v1`.

    `side` is "target" for a metric in the spec, and "current" if it is in the status.
    """
    metric_type = metric["type"]
    field = f"{metric_type[:1].lower()}{metric_type[1:]}"
    if field not in metric:
        return metric
    source = {**metric[field]}
    values, identifier = source.pop(side), source.pop("metric", {})
    described = source.pop("describedObject", None)
    if identifier:
        source["metricName"] = identifier["name"]
    if "selector" in identifier:
        source["metricSelector" if metric_type == "External" else "selector"] = identifier[
            "selector"
        ]
    for name, value in values.items():
        if name != "type":
            keeps_name = metric_type == "Object" and name == "averageValue"
            source[name if keeps_name else f"{side}{name[:1].upper()}{name[1:]}"] = value
    return {"type": metric_type, field: {**source, **({"target": described} if described else {})}}


def _capitalize_field_names(value: JsonValue) -> JsonValue:
    """Capitalize field names recursively, as in the `behavior` annotation of a `v1` HPA."""
    if isinstance(value, dict):
        return {
            f"{name[:1].upper()}{name[1:]}": _capitalize_field_names(child)
            for name, child in value.items()
        }
    return (
        [_capitalize_field_names(element) for element in value]
        if isinstance(value, list)
        else value
    )
