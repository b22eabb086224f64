"""LimitRanges: what single containers, pods and claims of a namespace can use."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.parts.orchestrator.model.quantities import parse_quantity
from decube.parts.orchestrator.registry.strategies.base import Data
from decube.parts.orchestrator.validation import formats
from decube.parts.orchestrator.validation.resources import (
    check_container_resource,
    check_resource_name,
    round_amounts,
)

if TYPE_CHECKING:
    from decube.parts.orchestrator.model.field_errors import FieldErrors
    from decube.parts.orchestrator.model.metadata import Object

_TYPES: Final = ("Pod", "Container", "PersistentVolumeClaim")
_AMOUNTS: Final = ("max", "min", "default", "defaultRequest", "maxLimitRequestRatio")
# The smaller amount, the greater one, the place and value that are reported, and both names.
_ORDER: Final = (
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


class LimitRanges(Data):
    """The rules of LimitRanges."""

    def set_defaults(self, item: Object) -> None:
        """Complete the defaults of containers from the other amounts."""
        for limit in item["spec"]["limits"] or ():
            if limit["type"] == "Container":
                limits = {**limit.get("max", {}), **limit.get("default", {})}
                requests = {**limit.get("min", {}), **limits, **limit.get("defaultRequest", {})}
                for name, amounts in (("default", limits), ("defaultRequest", requests)):
                    if amounts:
                        limit[name] = amounts
            for name in _AMOUNTS:
                round_amounts(limit.get(name))

    def validate(self, item: Object, causes: FieldErrors) -> None:
        """Check all limits."""
        types: set[str] = set()
        for number, limit in enumerate(item["spec"]["limits"] or ()):
            field, kind = f"spec.limits[{number}]", limit["type"]
            if fault := formats.qualified_name(kind):
                causes.invalid(f"{field}.type", kind, fault)
            elif "/" not in kind and kind not in _TYPES:
                text = "must be a standard limit type or fully qualified"
                causes.invalid(f"{field}.type", kind, text)
            if kind in types:
                causes.duplicate(f"{field}.type", kind)
            types.add(kind)
            _check_limit(limit, field, causes)


def _check_limit(limit: Object, at: str, causes: FieldErrors) -> None:
    kind = limit["type"]
    check_name = check_container_resource if kind in _TYPES[:2] else check_resource_name
    for name in _AMOUNTS:
        if kind == "Pod" and name in limit and name.startswith("default"):
            causes.forbidden(f"{at}.{name}", "may not be specified when `type` is 'Pod'")
            continue
        for resource in limit.get(name, ()):
            check_name(resource, f"{at}.{name}[{resource}]", causes)
    if kind == _TYPES[2] and not any("storage" in limit.get(side, {}) for side in ("min", "max")):
        text = "either minimum or maximum storage value is required, but neither was provided"
        causes.required(f"{at}.limits", text)
    for small, great, place, reported, small_title, great_title in _ORDER:
        for resource in limit.get(small, {}).keys() & limit.get(great, {}).keys():
            low, high = limit[small][resource], limit[great][resource]
            if parse_quantity(low).nano > parse_quantity(high).nano:
                text = f"{small_title} value {low} is greater than {great_title} value {high}"
                causes.invalid(f"{at}.{place}[{resource}]", limit[reported][resource], text)
    for resource, ratio in limit.get("maxLimitRequestRatio", {}).items():
        if parse_quantity(ratio).milli < 1000:  # noqa: PLR2004 - one
            field = f"{at}.maxLimitRequestRatio[{resource}]"
            causes.invalid(field, ratio, f"ratio {ratio} is less than 1")
