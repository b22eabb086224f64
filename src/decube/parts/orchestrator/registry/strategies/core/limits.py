"""LimitRanges: what single containers, pods and claims of a namespace can use."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from decube.parts.orchestrator.model.api import LimitRange
from decube.parts.orchestrator.model.quantities import parse_quantity
from decube.parts.orchestrator.registry.strategies.base import StatuslessStrategy
from decube.parts.orchestrator.validation import formats
from decube.parts.orchestrator.validation.resources import (
    round_quantities,
    validate_container_resource_name,
    validate_resource_name,
)

if TYPE_CHECKING:
    from collections.abc import Mapping

    from decube.parts.orchestrator.model.field_errors import FieldErrors

_LIMIT_TYPES: Final = ("Pod", "Container", "PersistentVolumeClaim")
_LIMIT_FIELDS: Final = ("max", "min", "default", "defaultRequest", "maxLimitRequestRatio")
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


class LimitRangeStrategy(StatuslessStrategy[LimitRange]):
    """The strategy of LimitRanges."""

    def set_defaults(self, limit_range: LimitRange) -> None:
        """Derive `default` and `defaultRequest` for containers from the other limits."""
        for limit in limit_range["spec"]["limits"] or ():
            if limit["type"] == "Container":
                limits = {**limit.get("max", {}), **limit.get("default", {})}
                requests = {**limit.get("min", {}), **limits, **limit.get("defaultRequest", {})}
                if limits:
                    limit["default"] = limits
                if requests:
                    limit["defaultRequest"] = requests
            for name in _LIMIT_FIELDS:
                round_quantities(limit.get(name))

    def validate(self, limit_range: LimitRange, errors: FieldErrors) -> None:
        """Validate each limit, and that their types are unique."""
        types: set[str] = set()
        for index, limit in enumerate(limit_range["spec"]["limits"] or ()):
            path, limit_type = f"spec.limits[{index}]", limit["type"]
            if problem := formats.qualified_name(limit_type):
                errors.invalid(f"{path}.type", limit_type, problem)
            elif "/" not in limit_type and limit_type not in _LIMIT_TYPES:
                detail = "must be a standard limit type or fully qualified"
                errors.invalid(f"{path}.type", limit_type, detail)
            if limit_type in types:
                errors.duplicate(f"{path}.type", limit_type)
            types.add(limit_type)
            _validate_limit(limit, path, errors)


def _validate_limit(limit: Mapping[str, Any], path: str, errors: FieldErrors) -> None:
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
    for resource, ratio in limit.get("maxLimitRequestRatio", {}).items():
        if parse_quantity(ratio).milli < 1000:  # noqa: PLR2004 - one
            field_path = f"{path}.maxLimitRequestRatio[{resource}]"
            errors.invalid(field_path, ratio, f"ratio {ratio} is less than 1")
