"""PriorityClasses."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.parts.orchestrator.model.field_errors import IMMUTABLE
from decube.parts.orchestrator.registry.strategies.base import Strategy

if TYPE_CHECKING:
    from decube.parts.orchestrator.model.field_errors import FieldErrors
    from decube.parts.orchestrator.model.metadata import Object

SYSTEM_VALUES: Final = {
    "system-node-critical": 2_000_001_000,
    "system-cluster-critical": 2_000_000_000,
}
"""The values of the classes that exist from the start."""
_RESERVED: Final = "system-"
_VALUE_MAX: Final = 1_000_000_000
_POLICIES: Final = frozenset({"Never", "PreemptLowerPriority"})


class PriorityClasses(Strategy):
    """The rules of PriorityClasses."""

    def set_defaults(self, item: Object) -> None:
        """Let pods of the class preempt others."""
        item.setdefault("preemptionPolicy", "PreemptLowerPriority")

    def validate(self, item: Object, causes: FieldErrors) -> None:
        """Check that no other class is above those of the system."""
        name, value = item["metadata"].get("name", ""), item["value"]
        if name.startswith(_RESERVED):
            if SYSTEM_VALUES.get(name) != value or item.get("globalDefault"):
                text = f"priority class names with '{_RESERVED}' prefix are reserved for system use"
                causes.forbidden("metadata.name", f"{text} only")
        elif value > _VALUE_MAX:
            text = f"maximum allowed value of a user defined priority is {_VALUE_MAX}"
            causes.forbidden("value", text)
        if item["preemptionPolicy"] not in _POLICIES:
            causes.unsupported("preemptionPolicy", item["preemptionPolicy"], _POLICIES)

    def validate_transition(self, item: Object, before: Object, causes: FieldErrors) -> None:
        """Check that the priority stays."""
        if item["value"] != before["value"]:
            causes.forbidden("value", "may not be changed in an update.")
        if item["preemptionPolicy"] != before.get("preemptionPolicy", item["preemptionPolicy"]):
            causes.invalid("preemptionPolicy", item["preemptionPolicy"], IMMUTABLE)
