"""The rules of PodDisruptionBudgets."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.parts.orchestrator.registry.strategies.base import Described
from decube.parts.orchestrator.registry.strategies.workloads.portions import (
    check_not_above_all,
    check_portion,
)
from decube.parts.orchestrator.validation.selectors import check_selector

if TYPE_CHECKING:
    from decube.parts.orchestrator.model.field_errors import FieldErrors
    from decube.parts.orchestrator.model.metadata import Object

_FIELDS: Final = ("minAvailable", "selector", "maxUnavailable", "unhealthyPodEvictionPolicy")
_POLICIES: Final = frozenset({"AlwaysAllow", "IfHealthyBudget"})


class DisruptionBudgets(Described):
    """How many pods can be missing for reasons that can wait."""

    def validate(self, item: Object, causes: FieldErrors) -> None:
        """Check the spec."""
        spec = item["spec"]
        if "minAvailable" in spec and "maxUnavailable" in spec:
            shown = {f"{name[0].upper()}{name[1:]}": spec.get(name) for name in _FIELDS}
            causes.invalid("spec", shown, "minAvailable and maxUnavailable cannot be both set")
        for name in ("minAvailable", "maxUnavailable"):
            check_portion(spec.get(name), f"spec.{name}", causes)
            check_not_above_all(spec.get(name), f"spec.{name}", causes)
        check_selector(spec.get("selector"), "spec.selector", causes)
        policy = spec.get("unhealthyPodEvictionPolicy")
        if policy is not None and policy not in _POLICIES:
            causes.unsupported("spec.unhealthyPodEvictionPolicy", policy, _POLICIES)
