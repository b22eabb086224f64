"""The table of HorizontalPodAutoscalers, with what they measure."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from decube.parts.orchestrator.apiserver.tables.columns import AGE, NAME, NONE, Column, field_cell

if TYPE_CHECKING:
    from datetime import datetime

    from decube.parts.orchestrator.model.metadata import Object

_METRICS_SHOWN_MAX: Final = 2
_RESOURCE_METRICS: Final = ("Resource", "ContainerResource")
_UNKNOWN: Final = "<unknown>"


def _format_metric(metric: dict[str, Any], current: dict[str, Any]) -> str:
    """Return the current and the target value of a metric, such as `cpu: 12%/50%`."""
    field = metric["type"][0].lower() + metric["type"][1:]
    target = metric[field]["target"]
    measured = current.get(field, {}).get("current", {})
    if metric["type"] not in _RESOURCE_METRICS:
        if target.get("averageValue") is None:
            return f"{measured.get('value', _UNKNOWN)}/{target.get('value')}"
        suffix = "" if metric["type"] == "Pods" else " (avg)"
        return f"{measured.get('averageValue', _UNKNOWN)}/{target['averageValue']}{suffix}"
    name = metric[field]["name"]
    if target.get("averageValue") is not None:
        return f"{name}: {measured.get('averageValue', _UNKNOWN)}/{target['averageValue']}"
    percent = measured.get("averageUtilization")
    shown = _UNKNOWN if percent is None else f"{percent}%"
    return f"{name}: {shown}/{target.get('averageUtilization')}%"


def _autoscaler_targets(autoscaler: Object, _: datetime) -> str:
    metrics = autoscaler["spec"].get("metrics") or ()
    current = autoscaler.get("status", {}).get("currentMetrics") or []
    measured = [*current, *[{}] * (len(metrics) - len(current))]
    formatted = [_format_metric(*pair) for pair in zip(metrics, measured, strict=False)]
    more = len(formatted) - _METRICS_SHOWN_MAX
    shown = ", ".join(formatted[:_METRICS_SHOWN_MAX]) or NONE
    return f"{shown} + {more} more..." if more > 0 else shown


AUTOSCALER_COLUMNS: Final = {
    "horizontalpodautoscalers.autoscaling": (
        NAME,
        Column(
            "Reference",
            lambda item, _: "{kind}/{name}".format(**item["spec"]["scaleTargetRef"]),
        ),
        Column("Targets", _autoscaler_targets),
        Column("MinPods", field_cell("spec.minReplicas", "<unset>")),
        Column("MaxPods", field_cell("spec.maxReplicas", 0)),
        Column("Replicas", field_cell("status.currentReplicas", 0)),
        AGE,
    ),
}
