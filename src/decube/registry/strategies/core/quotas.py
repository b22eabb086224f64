"""The strategies of ResourceQuotas and LimitRanges."""

from __future__ import annotations

from decimal import Decimal
from typing import TYPE_CHECKING, Any, Final, Literal

from decube.kube.api import LimitRange, ResourceQuota
from decube.kube.field_errors import IMMUTABLE, FieldErrorList
from decube.kube.quantities import parse_quantity
from decube.kube.resource_lists import HUGE_PAGES_PREFIX
from decube.kube.validation import formats
from decube.kube.validation.resources import (
    QUOTA_RESOURCES,
    round_up_quantities_to_milli,
    validate_container_resource_name,
    validate_quantity,
    validate_resource_name,
)
from decube.registry.strategies.base import CoreV1BaseStrategy, StatuslessStrategy

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping

    from decube.kube.api import ScopedResourceSelectorRequirement

_POD_RESOURCES: Final = frozenset(
    {"pods", "cpu", "memory"}
    | {f"{side}.{name}" for side in ("limits", "requests") for name in ("cpu", "memory")}
)
_RESOURCES_BY_SCOPE: Final = {
    "Terminating": _POD_RESOURCES,
    "NotTerminating": _POD_RESOURCES,
    "BestEffort": frozenset({"pods"}),
    "NotBestEffort": _POD_RESOURCES,
    "PriorityClass": _POD_RESOURCES,
    "CrossNamespacePodAffinity": _POD_RESOURCES,
    "VolumeAttributesClass": frozenset({"persistentvolumeclaims", "requests.storage"}),
}
_CONFLICTING_SCOPES: Final = (("BestEffort", "NotBestEffort"), ("Terminating", "NotTerminating"))
_SCOPES_WITH_VALUES: Final = ("PriorityClass", "VolumeAttributesClass")
_MILLI: Final = 1000
_LIMIT_TYPES: Final = ("Pod", "Container", "PersistentVolumeClaim")
type _LimitField = Literal["max", "min", "default", "defaultRequest", "maxLimitRequestRatio"]
_LIMIT_FIELDS: Final[tuple[_LimitField, ...]] = (
    "max",
    "min",
    "default",
    "defaultRequest",
    "maxLimitRequestRatio",
)
# The lower and the higher field, the fields whose path and value an error shows, and both labels.
_ORDERED_PAIRS: Final = (
    ("min", "max", "min", "min", "min", "max"),
    ("min", "defaultRequest", "defaultRequest", "defaultRequest", "min", "default request"),
    ("defaultRequest", "max", "defaultRequest", "defaultRequest", "default request", "max"),
    (
        "defaultRequest",
        "default",
        "defaultRequest",
        "defaultRequest",
        "default request",
        "default limit",
    ),
    ("min", "default", "default", "min", "min", "default"),
    ("default", "max", "default", "max", "default", "max"),
)


class ResourceQuotaStrategy(CoreV1BaseStrategy[ResourceQuota]):
    """The strategy of ResourceQuotas."""

    def set_defaults(self, quota: ResourceQuota) -> None:
        """Round a ResourceQuota's quantities up to thousandths."""
        status = quota["status"]
        for quantities in (quota["spec"].get("hard"), status.get("hard"), status.get("used")):
            round_up_quantities_to_milli(quantities)

    def validate(self, quota: ResourceQuota, errors: FieldErrorList) -> None:
        """Validate `spec.hard`, the scopes and the scope selector."""
        spec = quota["spec"]
        hard = spec.get("hard", {})
        _validate_quota_resources(hard, "spec.hard", errors)
        scopes, standard = spec.get("scopes", []), set(filter(_is_standard_quota_resource, hard))
        for scope in scopes:
            _validate_quota_scope(scope, standard, "spec.scopes", scopes, errors)
        for pair in _CONFLICTING_SCOPES:
            if set(pair) <= set(scopes):
                errors.invalid("spec.scopes", scopes, "conflicting scopes")
        requirements = spec.get("scopeSelector", {}).get("matchExpressions", [])
        for requirement in requirements:
            path = "spec.scopeSelector.matchExpressions"
            if requirement["scopeName"] in _RESOURCES_BY_SCOPE:
                _validate_quota_scope(
                    requirement["scopeName"], standard, path, spec["scopeSelector"], errors
                )
            _validate_scope_selector_requirement(requirement, path, errors)

    def validate_status_update(
        self, quota: ResourceQuota, _old: ResourceQuota, errors: FieldErrorList
    ) -> None:
        """Validate the quantities in `status.hard` and `status.used`."""
        _validate_quota_resources(quota["status"].get("hard", {}), "status.hard", errors)
        _validate_quota_resources(quota["status"].get("used", {}), "status.used", errors)

    def validate_against_old_object(
        self, quota: ResourceQuota, old: ResourceQuota, errors: FieldErrorList
    ) -> None:
        """Validate that `spec.scopes` is unchanged."""
        scopes = quota["spec"].get("scopes", [])
        if set(scopes) != set(old["spec"].get("scopes", [])):
            errors.invalid("spec.scopes", scopes, IMMUTABLE)

    def warnings_on_create(self, quota: ResourceQuota) -> Iterator[str]:
        """Warn if a quota such as `requests.cpu` exceeds the matching `limits.cpu`."""
        hard = quota["spec"].get("hard", {})
        for resource in ("cpu", "memory", "ephemeral-storage"):
            request, limit = f"requests.{resource}", f"limits.{resource}"
            if request not in hard and resource in _POD_RESOURCES:
                request = resource
            if (
                request in hard
                and limit in hard
                and parse_quantity(hard[request]).nano > parse_quantity(hard[limit]).nano
            ):
                yield (
                    f"ResourceQuota {request} ({hard[request]}) should be less than "
                    f"{limit} ({hard[limit]})"
                )


def _validate_quota_resources(
    quantities: dict[str, str], path: str, errors: FieldErrorList
) -> None:
    for name, quantity in quantities.items():
        field_path = f"{path}[{name}]"
        validate_resource_name(name, field_path, errors)
        if "/" not in name and not _is_standard_quota_resource(name):
            errors.invalid(field_path, name, "must be a standard resource for quota")
        validate_quantity(name, quantity, field_path, errors)


def _is_standard_quota_resource(name: str) -> bool:
    return name in QUOTA_RESOURCES or name.removeprefix("requests.").startswith(HUGE_PAGES_PREFIX)


def _validate_quota_scope(
    scope: str, resources: set[str], path: str, reported_value: object, errors: FieldErrorList
) -> None:
    if scope not in _RESOURCES_BY_SCOPE:
        errors.invalid(path, reported_value, "unsupported scope")
    elif not resources <= _RESOURCES_BY_SCOPE[scope]:
        errors.invalid(path, reported_value, "unsupported scope applied to resource")


def _validate_scope_selector_requirement(
    requirement: ScopedResourceSelectorRequirement, path: str, errors: FieldErrorList
) -> None:
    scope, operator = requirement["scopeName"], requirement["operator"]
    values = requirement.get("values", [])
    if scope not in _RESOURCES_BY_SCOPE:
        errors.invalid(f"{path}.scopeName", scope, "unsupported scope")
    elif scope not in _SCOPES_WITH_VALUES and operator != "Exists":
        detail = (
            "must be 'Exists' when scope is any of ResourceQuotaScopeTerminating, "
            "ResourceQuotaScopeNotTerminating, ResourceQuotaScopeBestEffort, "
            "ResourceQuotaScopeNotBestEffort or ResourceQuotaScopeCrossNamespacePodAffinity"
        )
        errors.invalid(f"{path}.operator", operator, detail)
    if operator in ("In", "NotIn"):
        if not values:
            detail = (
                "must be at least one value when `operator` is 'In' or 'NotIn' for scope selector"
            )
            errors.required(f"{path}.values", detail)
    elif operator not in ("Exists", "DoesNotExist"):
        errors.invalid(f"{path}.operator", operator, "not a valid selector operator")
    elif values:
        detail = "must be no value when `operator` is 'Exist' or 'DoesNotExist' for scope selector"
        errors.invalid(f"{path}.values", values, detail)


class LimitRangeStrategy(StatuslessStrategy[LimitRange]):
    """The strategy of LimitRanges."""

    def set_defaults(self, limit_range: LimitRange) -> None:
        """Derive a LimitRange's container `default` and `defaultRequest` from `max` and `min`."""
        for limit in limit_range["spec"]["limits"] or ():
            if limit["type"] == "Container":
                limits = {**limit.get("max", {}), **limit.get("default", {})}
                requests = {**limit.get("min", {}), **limits, **limit.get("defaultRequest", {})}
                if limits:
                    limit["default"] = limits
                if requests:
                    limit["defaultRequest"] = requests
            for name in _LIMIT_FIELDS:
                round_up_quantities_to_milli(limit.get(name))

    def validate(self, limit_range: LimitRange, errors: FieldErrorList) -> None:
        """Validate each limit of a LimitRange, and that their types are unique."""
        types: set[str] = set()
        for index, limit in enumerate(limit_range["spec"]["limits"] or ()):
            path, limit_type = f"spec.limits[{index}]", limit["type"]
            if problem := formats.qualified_name_error(limit_type):
                errors.invalid(f"{path}.type", limit_type, problem)
            elif "/" not in limit_type and limit_type not in _LIMIT_TYPES:
                detail = "must be a standard limit type or fully qualified"
                errors.invalid(f"{path}.type", limit_type, detail)
            if limit_type in types:
                errors.duplicate(f"{path}.type", limit_type)
            types.add(limit_type)
            _validate_limit_range_item(limit, path, errors)


def _validate_limit_range_item(limit: Mapping[str, Any], path: str, errors: FieldErrorList) -> None:
    limit_type = limit["type"]
    validate_name = (
        validate_container_resource_name
        if limit_type in ("Pod", "Container")
        else validate_resource_name
    )
    for name in _LIMIT_FIELDS:
        if limit_type == "Pod" and name in limit and name.startswith("default"):
            errors.forbidden(f"{path}.{name}", "may not be specified when `type` is 'Pod'")
            continue
        for resource in limit.get(name, ()):
            validate_name(resource, f"{path}.{name}[{resource}]", errors)
    if limit_type == "PersistentVolumeClaim" and not any(
        "storage" in limit.get(bound, {}) for bound in ("min", "max")
    ):
        detail = "either minimum or maximum storage value is required, but neither was provided"
        errors.required(f"{path}.limits", detail)
    for lower, higher, reported_path, reported_value, lower_label, higher_label in _ORDERED_PAIRS:
        for resource in limit.get(lower, {}).keys() & limit.get(higher, {}).keys():
            low, high = limit[lower][resource], limit[higher][resource]
            if parse_quantity(low).nano > parse_quantity(high).nano:
                detail = f"{lower_label} value {low} is greater than {higher_label} value {high}"
                errors.invalid(
                    f"{path}.{reported_path}[{resource}]", limit[reported_value][resource], detail
                )
    _validate_max_limit_request_ratio(limit, f"{path}.maxLimitRequestRatio", errors)


def _validate_max_limit_request_ratio(
    limit: Mapping[str, Any], path: str, errors: FieldErrorList
) -> None:
    """Validate that each `maxLimitRequestRatio` is at least 1 and at most `max` / `min`."""
    for resource, text in limit.get("maxLimitRequestRatio", {}).items():
        ratio = parse_quantity(text).milli_value
        if ratio < _MILLI:
            errors.invalid(f"{path}[{resource}]", text, f"ratio {text} is less than 1")
        low, high = (
            parse_quantity(limit.get(bound, {}).get(resource, "0")).nano for bound in ("min", "max")
        )
        if low > 0 and high > 0 and ratio * low > high * _MILLI:
            detail = f"ratio {text} is greater than max/min = {Decimal(high) / low:.6f}"
            errors.invalid(f"{path}[{resource}]", text, detail)
