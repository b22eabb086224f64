"""The table of HorizontalPodAutoscalers, with what they measure."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from decube.parts.orchestrator.apiserver.tables.columns import AGE, NAME, NONE, Column, at

if TYPE_CHECKING:
    from datetime import datetime

    from decube.parts.orchestrator.model.metadata import Object

_SHOWN_MAX: Final = 2
_OF_PODS: Final = ("Resource", "ContainerResource")
_UNKNOWN: Final = "<unknown>"


def _target(metric: dict[str, Any], current: dict[str, Any]) -> str:
    """Return what is measured, and what is wanted: `cpu: 12%/50%`."""
    field = metric["type"][0].lower() + metric["type"][1:]
    wanted = metric[field]["target"]
    found = current.get(field, {}).get("current", {})
    if metric["type"] not in _OF_PODS:
        if wanted.get("averageValue") is None:
            return f"{found.get('value', _UNKNOWN)}/{wanted.get('value')}"
        suffix = "" if metric["type"] == "Pods" else " (avg)"
        return f"{found.get('averageValue', _UNKNOWN)}/{wanted['averageValue']}{suffix}"
    name = metric[field]["name"]
    if wanted.get("averageValue") is not None:
        return f"{name}: {found.get('averageValue', _UNKNOWN)}/{wanted['averageValue']}"
    percent = found.get("averageUtilization")
    shown = _UNKNOWN if percent is None else f"{percent}%"
    return f"{name}: {shown}/{wanted.get('averageUtilization')}%"


def _targets(scaler: Object, _: datetime) -> str:
    metrics = scaler["spec"].get("metrics") or ()
    found = scaler.get("status", {}).get("currentMetrics") or []
    measured = [*found, *[{}] * (len(metrics) - len(found))]
    texts = [_target(*pair) for pair in zip(metrics, measured, strict=False)]
    more = len(texts) - _SHOWN_MAX
    shown = ", ".join(texts[:_SHOWN_MAX]) or NONE
    return f"{shown} + {more} more..." if more > 0 else shown


AUTOSCALERS: Final = {
    "horizontalpodautoscalers.autoscaling": (
        NAME,
        Column(
            "Reference",
            lambda item, _: "{kind}/{name}".format(**item["spec"]["scaleTargetRef"]),
        ),
        Column("Targets", _targets),
        Column("MinPods", at("spec.minReplicas", "<unset>")),
        Column("MaxPods", at("spec.maxReplicas", 0)),
        Column("Replicas", at("status.currentReplicas", 0)),
        AGE,
    ),
}
