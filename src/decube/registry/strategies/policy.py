"""The group `policy`: PodDisruptionBudgets."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.kube.api import PodDisruptionBudget
from decube.kube.validation import formats
from decube.kube.validation.metadata import validate_conditions, validate_label_selector
from decube.kube.validation.values import (
    validate_at_most_100_percent,
    validate_int_or_percent,
    validate_non_negative_fields,
)
from decube.registry.strategies.base import Strategy

if TYPE_CHECKING:
    from collections.abc import Callable

    from decube.kube.field_errors import FieldErrorList

_SPEC_FIELDS: Final = ("minAvailable", "selector", "maxUnavailable", "unhealthyPodEvictionPolicy")
_UNHEALTHY_POD_POLICIES: Final = frozenset({"AlwaysAllow", "IfHealthyBudget"})


class PodDisruptionBudgetStrategy(Strategy[PodDisruptionBudget]):
    """The strategy of PodDisruptionBudgets."""

    status_updates_metadata = True
    requires_resource_version = True
    allows_plain_finalizers = True
    validate_name: Callable[[str], str] = staticmethod(formats.path_segment_error)

    def validate(self, budget: PodDisruptionBudget, errors: FieldErrorList) -> None:
        """Validate the spec, like `ValidatePodDisruptionBudgetSpec`."""
        spec = budget["spec"]
        if "minAvailable" in spec and "maxUnavailable" in spec:
            go_struct = {f"{name[0].upper()}{name[1:]}": spec.get(name) for name in _SPEC_FIELDS}
            errors.invalid("spec", go_struct, "minAvailable and maxUnavailable cannot be both set")
        for path, value in (
            ("spec.minAvailable", spec.get("minAvailable")),
            ("spec.maxUnavailable", spec.get("maxUnavailable")),
        ):
            validate_int_or_percent(value, path, errors)
            validate_at_most_100_percent(value, path, errors)
        validate_label_selector(spec.get("selector"), "spec.selector", errors)
        policy = spec.get("unhealthyPodEvictionPolicy")
        if policy is not None and policy not in _UNHEALTHY_POD_POLICIES:
            errors.unsupported("spec.unhealthyPodEvictionPolicy", policy, _UNHEALTHY_POD_POLICIES)

    def validate_status_update(
        self, budget: PodDisruptionBudget, _old: PodDisruptionBudget, errors: FieldErrorList
    ) -> None:
        """Validate the conditions, and that the counts are not negative."""
        validate_conditions(budget["status"].get("conditions", ()), "status.conditions", errors)
        counts = ("disruptionsAllowed", "currentHealthy", "desiredHealthy", "expectedPods")
        validate_non_negative_fields(budget["status"], counts, "status", errors)
