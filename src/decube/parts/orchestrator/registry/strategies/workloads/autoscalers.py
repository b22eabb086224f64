"""The rules of HorizontalPodAutoscalers."""

from __future__ import annotations

import copy
from typing import TYPE_CHECKING, Any, Final

from decube.parts.orchestrator.model.quantities import parse_quantity
from decube.parts.orchestrator.registry.strategies.base import Described
from decube.parts.orchestrator.validation import formats
from decube.parts.orchestrator.validation.values import check_name

if TYPE_CHECKING:
    from decube.parts.orchestrator.model.field_errors import FieldErrors
    from decube.parts.orchestrator.model.metadata import Object

_CPU: Final = {
    "type": "Resource",
    "resource": {"name": "cpu", "target": {"type": "Utilization", "averageUtilization": 80}},
}
_DOUBLE: Final = {"type": "Percent", "value": 100, "periodSeconds": 15}
_FOUR: Final = {"type": "Pods", "value": 4, "periodSeconds": 15}
_BEHAVIOR: Final[dict[str, dict[str, Any]]] = {
    "scaleUp": {
        "stabilizationWindowSeconds": 0,
        "selectPolicy": "Max",
        "policies": [_FOUR, _DOUBLE],
    },
    "scaleDown": {"selectPolicy": "Max", "policies": [_DOUBLE]},
}
_METRICS: Final = {
    "Object": "object",
    "Pods": "pods",
    "Resource": "resource",
    "External": "external",
    "ContainerResource": "containerResource",
}
_SELECTIONS: Final = frozenset({"Disabled", "Max", "Min"})
_TARGETS: Final = ("Utilization", "Value", "AverageValue")
_UNITS: Final = frozenset({"Percent", "Pods"})
_WINDOW_S_MAX: Final = 3600
_PERIOD_S_MAX: Final = 1800


class Autoscalers(Described):
    """The number of pods by their load."""

    has_generation = False

    def set_defaults(self, item: Object) -> None:
        """Set the defaults."""
        spec = item["spec"]
        spec.setdefault("minReplicas", 1)
        if item["apiVersion"] != "autoscaling/v2":
            return
        if not spec.get("metrics"):
            spec["metrics"] = [copy.deepcopy(_CPU)]
        if "behavior" in spec:
            for name, rules in _BEHAVIOR.items():
                found = spec["behavior"].get(name, {})
                spec["behavior"][name] = {**copy.deepcopy(rules), **found}

    def validate(self, item: Object, causes: FieldErrors) -> None:
        """Check the spec."""
        spec = item["spec"]
        least, most = spec["minReplicas"], spec.get("maxReplicas", 0)
        if least < 1:
            causes.invalid("spec.minReplicas", least, "must be greater than or equal to 1")
        if not most:
            causes.required("spec.maxReplicas", "must be set and greater than 0")
        elif most < 0:
            causes.invalid("spec.maxReplicas", most, "must be greater than or equal to 1")
        if most < least:
            text = "must be greater than or equal to `minReplicas`"
            causes.invalid("spec.maxReplicas", most, text)
        target = spec.get("scaleTargetRef", {})
        for name in ("kind", "name"):
            field = f"spec.scaleTargetRef.{name}"
            check_name(target.get(name), formats.path_segment, field, causes)
        if "/" not in target.get("apiVersion", "") and target["kind"] != "ReplicationController":
            text, field = "apiVersion must specify API group", "spec.scaleTargetRef.apiVersion"
            causes.invalid(field, target.get("apiVersion", ""), text)
        for number, metric in enumerate(spec.get("metrics", ())):
            _check_metric(metric, f"spec.metrics[{number}]", causes)
        for name, rules in spec.get("behavior", {}).items():
            _check_rules(rules, f"spec.behavior.{name}", causes)


def _check_metric(metric: Object, at: str, causes: FieldErrors) -> None:
    kind = metric.get("type", "")
    if not kind:
        causes.required(f"{at}.type", "must specify a metric source type")
    if kind not in _METRICS:
        for _ in range(2):  # Kubernetes says it twice.
            causes.unsupported(f"{at}.type", kind, frozenset(_METRICS))
    elif _METRICS[kind] not in metric:
        text = "must populate information for the given metric source"
        causes.required(f"{at}.{_METRICS[kind]}", text)
    else:
        _check_source(metric[_METRICS[kind]], f"{at}.{_METRICS[kind]}", causes)


def _check_source(source: Object, at: str, causes: FieldErrors) -> None:
    """Check what a metric measures, and the value that it should have."""
    target, is_resource = source["target"], "name" in source
    if is_resource and not source["name"]:
        causes.required(f"{at}.name", "must specify a resource name")
    if not target["type"]:
        causes.required(f"{at}.target.type", "must specify a metric target type")
    if target["type"] not in _TARGETS:
        text = "must be either Utilization, Value, or AverageValue"
        causes.invalid(f"{at}.target.type", target["type"], text)
    for name in ("value", "averageValue"):
        if name in target and parse_quantity(target[name]).nano <= 0:
            causes.invalid(f"{at}.target.{name}", target[name], "must be positive")
    share, field = target.get("averageUtilization"), f"{at}.target.averageUtilization"
    if share is not None and share < 1:
        causes.invalid(field, share, "must be greater than 0")
    if is_resource and share is None and "averageValue" not in target:
        causes.required(field, "must set either a target raw value or a target utilization")


def _check_rules(rules: Object, at: str, causes: FieldErrors) -> None:
    window_s, field = rules.get("stabilizationWindowSeconds", 0), "stabilizationWindowSeconds"
    if window_s < 0:
        causes.invalid(f"{at}.{field}", window_s, "must be greater than or equal to zero")
    if window_s > _WINDOW_S_MAX:
        text = f"must be less than or equal to {_WINDOW_S_MAX}"
        causes.invalid(f"{at}.{field}", window_s, text)
    if rules["selectPolicy"] not in _SELECTIONS:
        causes.unsupported(f"{at}.selectPolicy", rules["selectPolicy"], _SELECTIONS)
    if not rules["policies"]:
        causes.required(f"{at}.policies", "must specify at least one Policy")
    for number, policy in enumerate(rules["policies"]):
        place = f"{at}.policies[{number}]"
        if policy["type"] not in _UNITS:
            causes.unsupported(f"{place}.type", policy["type"], _UNITS)
        for name in ("value", "periodSeconds"):
            if policy[name] <= 0:
                causes.invalid(f"{place}.{name}", policy[name], "must be greater than zero")
        if policy["periodSeconds"] > _PERIOD_S_MAX:
            text = f"must be less than or equal to {_PERIOD_S_MAX}"
            causes.invalid(f"{place}.periodSeconds", policy["periodSeconds"], text)
