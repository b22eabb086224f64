"""The group `scheduling.k8s.io`: PriorityClasses."""

from __future__ import annotations

from typing import Final

from decube.kube.api import PriorityClass
from decube.kube.field_errors import IMMUTABLE, FieldErrorList
from decube.kube.pods import PREEMPTION_POLICIES, SYSTEM_CRITICAL_PRIORITY
from decube.kube.validation.values import validate_enum
from decube.registry.strategies.base import Strategy

SYSTEM_PRIORITIES: Final = {
    "system-node-critical": SYSTEM_CRITICAL_PRIORITY + 1000,
    "system-cluster-critical": SYSTEM_CRITICAL_PRIORITY,
}
"""The values of the built-in classes, by name."""
_SYSTEM_PREFIX: Final = "system-"
_USER_PRIORITY_MAX: Final = 1_000_000_000


class PriorityClassStrategy(Strategy[PriorityClass]):
    """The strategy of PriorityClasses."""

    def set_defaults(self, priority_class: PriorityClass) -> None:
        """Default `preemptionPolicy` to `PreemptLowerPriority`."""
        priority_class.setdefault("preemptionPolicy", "PreemptLowerPriority")

    def validate(self, priority_class: PriorityClass, errors: FieldErrorList) -> None:
        """Validate that only the built-in classes have `system-` names or system priorities."""
        name, value = priority_class["metadata"].get("name", ""), priority_class["value"]
        if name.startswith(_SYSTEM_PREFIX):
            if SYSTEM_PRIORITIES.get(name) != value or priority_class.get("globalDefault"):
                detail = "priority class names with 'system-' prefix are reserved for system use"
                errors.forbidden("metadata.name", f"{detail} only")
        elif value > _USER_PRIORITY_MAX:
            detail = f"maximum allowed value of a user defined priority is {_USER_PRIORITY_MAX}"
            errors.forbidden("value", detail)
        policy = priority_class["preemptionPolicy"]
        validate_enum(policy, PREEMPTION_POLICIES, "preemptionPolicy", errors)

    def validate_against_old_object(
        self, priority_class: PriorityClass, old: PriorityClass, errors: FieldErrorList
    ) -> None:
        """Validate that `value` and `preemptionPolicy` are unchanged."""
        if priority_class["value"] != old["value"]:
            errors.forbidden("value", "may not be changed in an update.")
        if priority_class["preemptionPolicy"] != old.get(
            "preemptionPolicy", priority_class["preemptionPolicy"]
        ):
            errors.invalid("preemptionPolicy", priority_class["preemptionPolicy"], IMMUTABLE)
