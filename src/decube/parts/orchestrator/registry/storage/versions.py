"""The two versions of events: `v1`, in which they are stored, and `events.k8s.io/v1`."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

import msgspec

if TYPE_CHECKING:
    from decube.parts.orchestrator.model.kinds import ResourceKind
    from decube.parts.orchestrator.model.metadata import Object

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
_STORED_NAMES: Final = {newer: name for name, newer in EVENTS_GROUP_FIELDS.items()}
_OMITTED: Final = ("reportingController", "reportingInstance")
"""What the newer version omits if it is empty."""


def event_from_core(event: Object) -> Object:
    """Return a stored event in the newer version."""
    return {
        EVENTS_GROUP_FIELDS.get(name, name): value
        for name, value in event.items()
        if value or EVENTS_GROUP_FIELDS.get(name, name) not in _OMITTED
    }


def event_to_core(event: Object) -> Object:
    """Return an event of the newer version as it is stored."""
    renamed = {_STORED_NAMES.get(name, name): value for name, value in event.items()}
    return {
        **renamed,
        **{name: renamed.get(name, "") for name in ("reportingComponent", "reportingInstance")},
    }


def core_event_field(name: str) -> str:
    """Return the stored name of a field in a selector: `regarding.name`."""
    first, dot, rest = name.partition(".")
    return f"{_STORED_NAMES.get(first, first)}{dot}{rest}"


# MERGED The two versions of autoscalers: `v2`, in which they are stored, and `v1`.
# MERGED
# MERGED `v1` only has a target for the processor time. Annotations show the rest to its clients; what they
# MERGED write there has no effect, so an update by such a client keeps the other metrics.

_ANNOTATION_PREFIX: Final = "autoscaling.alpha.kubernetes.io/"
_SHOWN: Final = tuple(
    f"{_ANNOTATION_PREFIX}{name}"
    for name in ("metrics", "behavior", "current-metrics", "conditions")
)
_USUAL_PERCENT: Final = 80


def is_v1_autoscaler(kind: ResourceKind) -> bool:
    """Return whether a kind is that of autoscalers in the older version."""
    return (kind.group, kind.version) == ("autoscaling", "v1")


def autoscaler_to_v1(item: Object) -> Object:
    """Return a stored autoscaler in the older version."""
    spec, status = {**item["spec"]}, {**item.get("status", {})}
    metrics, behavior = spec.pop("metrics", []), spec.pop("behavior", None)
    others = [metric for metric in metrics if not _is_cpu(metric)]
    if len(others) < len(metrics):
        cpu = next(metric for metric in metrics if _is_cpu(metric))
        target = cpu["resource"]["target"]["averageUtilization"]
        spec["targetCPUUtilizationPercentage"] = target
    current, conditions = status.pop("currentMetrics", []), status.pop("conditions", [])
    for metric in current:
        found = metric.get("resource") or {}
        if found.get("name") == "cpu" and "averageUtilization" in found["current"]:
            status["currentCPUUtilizationPercentage"] = found["current"]["averageUtilization"]
    shown = (
        [_older_metric(metric, "target") for metric in others],
        behavior and _capitalized(behavior),
        [_older_metric(metric, "current") for metric in current],
        conditions,
    )
    texts = {
        name: msgspec.json.encode(value).decode()
        for name, value in zip(_SHOWN, shown, strict=True)
        if value
    }
    metadata = {**item["metadata"]}
    if texts:
        metadata["annotations"] = {**metadata.get("annotations", {}), **texts}
    return {**item, "metadata": metadata, "spec": spec, **({"status": status} if status else {})}


def autoscaler_from_v1(item: Object, before: Object | None = None) -> Object:
    """Return an autoscaler of the older version as it is stored, with the rest from `before`."""
    spec, known = {**item["spec"]}, before or {"spec": {}}
    percent = spec.pop("targetCPUUtilizationPercentage", None)
    metrics = [metric for metric in known["spec"].get("metrics", ()) if not _is_cpu(metric)]
    if percent is not None or not metrics:
        target = {"type": "Utilization", "averageUtilization": percent or _USUAL_PERCENT}
        metrics.append({"type": "Resource", "resource": {"name": "cpu", "target": target}})
    spec["metrics"] = metrics
    if "behavior" in known["spec"]:
        spec["behavior"] = known["spec"]["behavior"]
    status = {**known.get("status", {}), **item.get("status", {})}
    status.pop("currentCPUUtilizationPercentage", None)
    metadata = {**item["metadata"]}
    annotations = metadata.pop("annotations", {})
    if kept := {name: text for name, text in annotations.items() if name not in _SHOWN}:
        metadata["annotations"] = kept
    return {**item, "metadata": metadata, "spec": spec, **({"status": status} if status else {})}


def _is_cpu(metric: Object) -> bool:
    """Return whether the older version has a field for a metric."""
    found = metric.get("resource") or {}
    return found.get("name") == "cpu" and "averageUtilization" in found["target"]


def _older_metric(metric: Object, side: str) -> Object:
    """Return a metric, or with `current` its status, in the names of the older version."""
    kind = metric["type"]
    field = f"{kind[:1].lower()}{kind[1:]}"
    if field not in metric:
        return metric
    source = {**metric[field]}
    values, named = source.pop(side), source.pop("metric", {})
    about = source.pop("describedObject", None)
    if named:
        source["metricName"] = named["name"]
    if "selector" in named:
        source["metricSelector" if kind == "External" else "selector"] = named["selector"]
    for name, value in values.items():
        if name != "type":
            is_own = kind == "Object" and name == "averageValue"
            source[name if is_own else f"{side}{name[:1].upper()}{name[1:]}"] = value
    return {"type": kind, field: {**source, **({"target": about} if about else {})}}


def _capitalized(value: Any) -> Any:  # noqa: ANN401 - any JSON
    """Return JSON whose fields begin with capital letters, as Kubernetes writes this annotation."""
    if isinstance(value, dict):
        return {f"{name[:1].upper()}{name[1:]}": _capitalized(one) for name, one in value.items()}
    return [_capitalized(one) for one in value] if isinstance(value, list) else value
