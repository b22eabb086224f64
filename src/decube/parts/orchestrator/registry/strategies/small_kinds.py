"""Leases and RuntimeClasses."""

from __future__ import annotations

from typing import TYPE_CHECKING

from decube.parts.orchestrator.model.field_errors import IMMUTABLE
from decube.parts.orchestrator.registry.strategies.base import Data
from decube.parts.orchestrator.validation import formats
from decube.parts.orchestrator.validation.values import check_form, check_not_negative

if TYPE_CHECKING:
    from decube.parts.orchestrator.model.field_errors import FieldErrors
    from decube.parts.orchestrator.model.metadata import Object


class Leases(Data):
    """Which program leads, or that a node is alive."""

    def validate(self, item: Object, causes: FieldErrors) -> None:
        """Check the numbers."""
        spec = item["spec"]
        if (duration_s := spec.get("leaseDurationSeconds", 1)) <= 0:
            causes.invalid("spec.leaseDurationSeconds", duration_s, "must be greater than 0")
        check_not_negative(spec, ("leaseTransitions",), "spec", causes)


class RuntimeClasses(Data):
    """Which runtime runs the containers of a pod."""

    def validate(self, item: Object, causes: FieldErrors) -> None:
        """Check the name of the runtime."""
        check_form(item["handler"], formats.dns_label, "handler", causes)

    def validate_transition(self, item: Object, before: Object, causes: FieldErrors) -> None:
        """Check that a class keeps its runtime."""
        if item["handler"] != before["handler"]:
            causes.invalid("handler", item["handler"], IMMUTABLE)
