"""ResourceQuotas: how much a namespace can use."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.parts.orchestrator.model.field_errors import IMMUTABLE
from decube.parts.orchestrator.registry.strategies.core.base import CoreRules
from decube.parts.orchestrator.validation.resources import (
    OF_QUOTAS,
    check_amount,
    check_resource_name,
    round_amounts,
)

if TYPE_CHECKING:
    from decube.parts.orchestrator.model.field_errors import FieldErrors
    from decube.parts.orchestrator.model.metadata import Object

_OF_PODS: Final = frozenset(
    {"pods", "cpu", "memory"}
    | {f"{side}.{name}" for side in ("limits", "requests") for name in ("cpu", "memory")}
)
# Each scope with the standard resources that it can limit.
_SCOPES: Final = {
    "Terminating": _OF_PODS,
    "NotTerminating": _OF_PODS,
    "BestEffort": frozenset({"pods"}),
    "NotBestEffort": _OF_PODS,
    "PriorityClass": _OF_PODS,
    "CrossNamespacePodAffinity": _OF_PODS,
    "VolumeAttributesClass": frozenset({"persistentvolumeclaims", "requests.storage"}),
}
_CONFLICTS: Final = (("BestEffort", "NotBestEffort"), ("Terminating", "NotTerminating"))
_WITH_VALUES: Final = ("PriorityClass", "VolumeAttributesClass")


class ResourceQuotas(CoreRules):
    """The rules of ResourceQuotas."""

    def set_defaults(self, item: Object) -> None:
        """Round the amounts."""
        for amounts in (item["spec"].get("hard"), *item["status"].values()):
            round_amounts(amounts)

    def validate(self, item: Object, causes: FieldErrors) -> None:
        """Check a quota."""
        spec = item["spec"]
        hard = spec.get("hard", {})
        _check_amounts(hard, "spec.hard", causes)
        scopes = spec.get("scopes", [])
        for scope in scopes:
            _check_scope(scope, hard, "spec.scopes", scopes, causes)
        for pair in _CONFLICTS:
            if set(pair) <= set(scopes):
                causes.invalid("spec.scopes", scopes, "conflicting scopes")
        conditions = spec.get("scopeSelector", {}).get("matchExpressions", [])
        for condition in conditions:
            field = "spec.scopeSelector.matchExpressions"
            if condition["scopeName"] in _SCOPES:
                _check_scope(condition["scopeName"], hard, field, spec["scopeSelector"], causes)
            _check_condition(condition, field, causes)

    def validate_status_update(self, item: Object, before: Object, causes: FieldErrors) -> None:  # noqa: ARG002
        """Check what is used."""
        for name in ("hard", "used"):
            _check_amounts(item["status"].get(name, {}), f"status.{name}", causes)

    def validate_transition(self, item: Object, before: Object, causes: FieldErrors) -> None:
        """Check that a quota counts the same pods."""
        now, old = (one["spec"].get("scopes", []) for one in (item, before))
        if set(now) != set(old):
            causes.invalid("spec.scopes", now, IMMUTABLE)


def _check_amounts(amounts: dict[str, str], at: str, causes: FieldErrors) -> None:
    for name, text in amounts.items():
        field = f"{at}[{name}]"
        check_resource_name(name, field, causes)
        if "/" not in name and not _is_limited(name):
            causes.invalid(field, name, "must be a standard resource for quota")
        check_amount(name, text, field, causes)


def _is_limited(name: str) -> bool:
    return name in OF_QUOTAS or name.removeprefix("requests.").startswith("hugepages-")


def _check_scope(
    scope: str, hard: dict[str, str], field: str, shown: object, causes: FieldErrors
) -> None:
    if scope not in _SCOPES:
        causes.invalid(field, shown, "unsupported scope")
    elif any(_is_limited(name) and name not in _SCOPES[scope] for name in hard):
        causes.invalid(field, shown, "unsupported scope applied to resource")


def _check_condition(condition: Object, at: str, causes: FieldErrors) -> None:
    scope, operator = condition["scopeName"], condition["operator"]
    values = condition.get("values", [])
    if scope not in _SCOPES:
        causes.invalid(f"{at}.scopeName", scope, "unsupported scope")
    elif scope not in _WITH_VALUES and operator != "Exists":
        text = (
            "must be 'Exists' when scope is any of ResourceQuotaScopeTerminating, "
            "ResourceQuotaScopeNotTerminating, ResourceQuotaScopeBestEffort, "
            "ResourceQuotaScopeNotBestEffort or ResourceQuotaScopeCrossNamespacePodAffinity"
        )
        causes.invalid(f"{at}.operator", operator, text)
    if operator in ("In", "NotIn"):
        if not values:
            text = (
                "must be at least one value when `operator` is 'In' or 'NotIn' for scope selector"
            )
            causes.required(f"{at}.values", text)
    elif operator not in ("Exists", "DoesNotExist"):
        causes.invalid(f"{at}.operator", operator, "not a valid selector operator")
    elif values:
        text = "must be no value when `operator` is 'Exist' or 'DoesNotExist' for scope selector"
        causes.invalid(f"{at}.values", values, text)
