"""The group `autoscaling`: HorizontalPodAutoscalers."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final, cast

from decube.kube.api import HorizontalPodAutoscaler
from decube.kube.field_errors import NOT_NEGATIVE
from decube.kube.quantities import parse_quantity
from decube.kube.schema.json_values import deep_copy
from decube.kube.validation import formats
from decube.kube.validation.resources import validate_container_resource_name
from decube.kube.validation.values import (
    validate_non_negative_fields,
    validate_required_string_format,
    validate_string_format,
)
from decube.registry.strategies.base import Strategy

if TYPE_CHECKING:
    from collections.abc import Mapping

    from decube.kube.api import HPAScalingPolicy, HPAScalingRules, MetricSpec
    from decube.kube.field_errors import FieldErrorList
    from decube.kube.metadata import Object

_DEFAULT_METRIC: Final[MetricSpec] = {
    "type": "Resource",
    "resource": {"name": "cpu", "target": {"type": "Utilization", "averageUtilization": 80}},
}
_ALL_PODS_POLICY: Final = {"type": "Percent", "value": 100, "periodSeconds": 15}
_FOUR_PODS_POLICY: Final = {"type": "Pods", "value": 4, "periodSeconds": 15}
_DEFAULT_BEHAVIOR: Final[dict[str, dict[str, Any]]] = {
    "scaleUp": {
        "stabilizationWindowSeconds": 0,
        "selectPolicy": "Max",
        "policies": [_FOUR_PODS_POLICY, _ALL_PODS_POLICY],
    },
    "scaleDown": {"selectPolicy": "Max", "policies": [_ALL_PODS_POLICY]},
}
_METRIC_FIELDS: Final = {
    "Object": "object",
    "Pods": "pods",
    "Resource": "resource",
    "External": "external",
    "ContainerResource": "containerResource",
}
_MISSING_TARGET: Final = {
    "pods": "must specify a positive target averageValue",
    "object": "must set either a target value or averageValue",
    "external": "must set either a target value for metric or a per-pod target",
}
_SELECT_POLICIES: Final = frozenset({"Disabled", "Max", "Min"})
_TARGET_TYPES: Final = ("Utilization", "Value", "AverageValue")
_POLICY_TYPES: Final = frozenset({"Percent", "Pods"})
_WINDOW_S_MAX: Final = 3600
_PERIOD_S_MAX: Final = 1800


class HorizontalPodAutoscalerStrategy(Strategy[HorizontalPodAutoscaler]):
    """The strategy of HorizontalPodAutoscalers, in `v1` and `v2`."""

    status_updates_metadata = True

    def set_defaults(self, autoscaler: HorizontalPodAutoscaler) -> None:
        """Default `minReplicas` and, in `v2`, the metrics and the scaling behavior."""
        spec = autoscaler["spec"]
        spec.setdefault("minReplicas", 1)
        if autoscaler["apiVersion"] != "autoscaling/v2":
            return
        if not spec.get("metrics"):
            spec["metrics"] = [deep_copy(_DEFAULT_METRIC)]
        if "behavior" in spec:
            behavior = cast("Object", spec["behavior"])
            for direction, rules in _DEFAULT_BEHAVIOR.items():
                behavior[direction] = {**deep_copy(rules), **behavior.get(direction, {})}

    def validate(self, autoscaler: HorizontalPodAutoscaler, errors: FieldErrorList) -> None:
        """Validate the replica bounds, `scaleTargetRef`, the metrics and the scaling behavior."""
        spec = autoscaler["spec"]
        min_replicas, max_replicas = spec["minReplicas"], spec.get("maxReplicas", 0)
        if min_replicas < 0:
            errors.invalid("spec.minReplicas", min_replicas, "must be greater than or equal to 0")
        if not max_replicas:
            errors.required("spec.maxReplicas", "must be set and greater than 0")
        elif max_replicas < 0:
            errors.invalid("spec.maxReplicas", max_replicas, "must be greater than or equal to 1")
        if max_replicas < min_replicas:
            detail = "must be greater than or equal to `minReplicas`"
            errors.invalid("spec.maxReplicas", max_replicas, detail)
        target = spec.get("scaleTargetRef", {})
        for field, value in (("kind", target.get("kind")), ("name", target.get("name"))):
            path = f"spec.scaleTargetRef.{field}"
            validate_required_string_format(value, formats.path_segment_error, path, errors)
        if "/" not in target.get("apiVersion", "") and target["kind"] != "ReplicationController":
            detail, path = "apiVersion must specify API group", "spec.scaleTargetRef.apiVersion"
            errors.invalid(path, target.get("apiVersion", ""), detail)
        _validate_v1_cpu_target(spec, errors)
        for index, metric in enumerate(spec.get("metrics", ())):
            _validate_metric(metric, f"spec.metrics[{index}]", errors)
        types = {metric.get("type") for metric in spec.get("metrics", ())}
        if min_replicas == 0 and types.isdisjoint({"Object", "External"}):
            detail = (
                "must specify at least one Object or External metric to support scaling to zero"
            )
            errors.forbidden("spec.metrics", f"{detail} replicas")
        for direction, rules in cast("Object", spec.get("behavior", {})).items():
            _validate_scaling_rules(rules, f"spec.behavior.{direction}", errors)

    def validate_status_update(
        self,
        autoscaler: HorizontalPodAutoscaler,
        _old: HorizontalPodAutoscaler,
        errors: FieldErrorList,
    ) -> None:
        """Validate that the counts of replicas are not negative."""
        counts = ("currentReplicas", "desiredReplicas")
        validate_non_negative_fields(autoscaler["status"], counts, "status", errors)


def _validate_v1_cpu_target(spec: Mapping[str, Any], errors: FieldErrorList) -> None:
    """Validate a `v1` HPA's `targetCPUUtilizationPercentage`, reporting the `v2` field path."""
    if (percent := spec.get("targetCPUUtilizationPercentage", 1)) < 1:
        path = "spec.metrics[0].resource.target.averageUtilization"
        errors.invalid(path, percent, "must be greater than 0")


def _validate_metric(metric: Mapping[str, Any], path: str, errors: FieldErrorList) -> None:
    metric_type = metric.get("type", "")
    if not metric_type:
        errors.required(f"{path}.type", "must specify a metric source type")
    if metric_type not in _METRIC_FIELDS:
        for _ in range(2):  # Kubernetes says it twice.
            errors.unsupported(f"{path}.type", metric_type, frozenset(_METRIC_FIELDS))
    elif _METRIC_FIELDS[metric_type] not in metric:
        detail = "must populate information for the given metric source"
        errors.required(f"{path}.{_METRIC_FIELDS[metric_type]}", detail)
    sources = [field for field in _METRIC_FIELDS.values() if field in metric]
    for field in sources:
        if len(sources) > 1 and field != _METRIC_FIELDS.get(metric_type):
            errors.forbidden(f"{path}.{field}", "must populate the given metric source only")
        else:
            _validate_metric_source(metric[field], f"{path}.{field}", errors)


def _validate_metric_source(source: Object, path: str, errors: FieldErrorList) -> None:
    """Validate the name and the target of a metric source."""
    target, is_resource = source["target"], "name" in source
    if is_resource and not source["name"]:
        errors.required(f"{path}.name", "must specify a resource name")
    if not target["type"]:
        errors.required(f"{path}.target.type", "must specify a metric target type")
    if target["type"] not in _TARGET_TYPES:
        detail = "must be either Utilization, Value, or AverageValue"
        errors.invalid(f"{path}.target.type", target["type"], detail)
    for name in ("value", "averageValue"):
        if name in target and parse_quantity(target[name]).nano <= 0:
            errors.invalid(f"{path}.target.{name}", target[name], "must be positive")
    utilization, field_path = target.get("averageUtilization"), f"{path}.target.averageUtilization"
    if utilization is not None and utilization < 1:
        errors.invalid(field_path, utilization, "must be greater than 0")
    (_validate_resource_metric if is_resource else _validate_custom_or_external_metric)(
        source, path, errors
    )


def _validate_resource_metric(source: Object, path: str, errors: FieldErrorList) -> None:
    """Validate a metric source of the type `Resource` or `ContainerResource`."""
    values = source["target"].keys() & {"averageUtilization", "averageValue"}
    if not values:
        detail = "must set either a target raw value or a target utilization"
        errors.required(f"{path}.target.averageUtilization", detail)
    elif len(values) > 1:
        detail = "may not set both a target raw value and a target utilization"
        errors.forbidden(f"{path}.target.averageValue", detail)
    if "container" not in source:
        return
    if source["name"]:
        validate_container_resource_name(source["name"], f"{path}.name", errors)
    if source["container"]:
        validate_string_format(
            source["container"], formats.dns_label_error, f"{path}.container", errors
        )
    else:
        errors.required(f"{path}.container", "must specify a container")


def _validate_custom_or_external_metric(source: Object, path: str, errors: FieldErrorList) -> None:
    """Validate a metric source of the type `Pods`, `Object` or `External`."""
    if name := source["metric"]["name"]:
        validate_string_format(name, formats.path_segment_error, f"{path}.metric.name", errors)
    else:
        errors.required(f"{path}.metric.name", "must specify a metric name")
    for field in ("kind", "name") if "describedObject" in source else ():
        value, field_path = source["describedObject"][field], f"{path}.describedObject.{field}"
        validate_required_string_format(value, formats.path_segment_error, field_path, errors)
    source_type = path.rpartition(".")[2]
    values = source["target"].keys() & {"averageValue", *["value"] * (source_type != "pods")}
    if not values:
        errors.required(f"{path}.target.averageValue", _MISSING_TARGET[source_type])
    elif len(values) > 1 and source_type == "external":
        detail = "may not set both a target value for metric and a per-pod target"
        errors.forbidden(f"{path}.target.value", detail)


def _validate_scaling_rules(rules: HPAScalingRules, path: str, errors: FieldErrorList) -> None:
    window_s, field_path = rules.get("stabilizationWindowSeconds", 0), "stabilizationWindowSeconds"
    if window_s < 0:
        errors.invalid(f"{path}.{field_path}", window_s, "must be greater than or equal to zero")
    if window_s > _WINDOW_S_MAX:
        detail = f"must be less than or equal to {_WINDOW_S_MAX}"
        errors.invalid(f"{path}.{field_path}", window_s, detail)
    if rules["selectPolicy"] not in _SELECT_POLICIES:
        errors.unsupported(f"{path}.selectPolicy", rules["selectPolicy"], _SELECT_POLICIES)
    if parse_quantity(rules.get("tolerance", "0")).nano < 0:
        errors.invalid(f"{path}.tolerance", rules["tolerance"], NOT_NEGATIVE)
    _validate_scaling_policies(rules["policies"], f"{path}.policies", errors)


def _validate_scaling_policies(
    policies: list[HPAScalingPolicy], path: str, errors: FieldErrorList
) -> None:
    if not policies:
        errors.required(path, "must specify at least one Policy")
    for index, policy in enumerate(policies):
        policy_path = f"{path}[{index}]"
        if policy["type"] not in _POLICY_TYPES:
            errors.unsupported(f"{policy_path}.type", policy["type"], _POLICY_TYPES)
        for name in ("value", "periodSeconds"):
            if policy[name] <= 0:
                errors.invalid(f"{policy_path}.{name}", policy[name], "must be greater than zero")
        if policy["periodSeconds"] > _PERIOD_S_MAX:
            detail = f"must be less than or equal to {_PERIOD_S_MAX}"
            errors.invalid(f"{policy_path}.periodSeconds", policy["periodSeconds"], detail)
