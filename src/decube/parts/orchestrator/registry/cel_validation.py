"""Checks the rules in CEL of an object, or of the definition of its kind."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.parts.orchestrator.model.errors import invalid
from decube.parts.orchestrator.model.field_errors import FieldErrors
from decube.parts.orchestrator.registry.admission.expressions import (
    check_expressions,
    expressions_in,
)
from decube.parts.orchestrator.registry.custom.compiled_schema import compiled_schema
from decube.parts.orchestrator.registry.custom.schema.cel_rules import check_rules, compile_rules

if TYPE_CHECKING:
    from decube.parts.orchestrator.model.kinds import ResourceKind
    from decube.parts.orchestrator.model.metadata import Object
    from decube.parts.orchestrator.registry.cel.evaluator import CelEvaluator

_ADMISSION: Final = "admissionregistration.k8s.io"
_DEFINITIONS: Final = "customresourcedefinitions.apiextensions.k8s.io"


class RuleChecks:
    """Checks objects that are valid apart from their rules."""

    def __init__(self, process: CelEvaluator) -> None:
        self._process = process

    async def check(self, kind: ResourceKind, item: Object, before: Object | None) -> None:
        """Check a new or changed object. Raises `Refused`."""
        causes = FieldErrors()
        if kind.custom is not None:
            await check_rules(
                self._process, item, before, compiled_schema(kind.custom).root, causes
            )
        elif kind.group == _ADMISSION:
            await check_expressions(self._process, expressions_in(item), causes)
        elif kind.group_resource == _DEFINITIONS and (
            before is None or before["spec"] != item["spec"]
        ):
            await compile_rules(self._process, item, causes)
        if causes:
            raise invalid(kind, item["metadata"].get("name", ""), causes)
