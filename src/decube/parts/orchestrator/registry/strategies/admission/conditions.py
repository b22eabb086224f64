"""Match conditions: expressions that exclude requests."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.parts.orchestrator.validation.formats import qualified_name

if TYPE_CHECKING:
    from collections.abc import Sequence

    from decube.parts.orchestrator.model.api import MatchCondition
    from decube.parts.orchestrator.model.field_errors import FieldErrors

_MATCH_CONDITIONS_MAX: Final = 64


def validate_match_conditions(
    conditions: Sequence[MatchCondition], path: str, errors: FieldErrors
) -> None:
    """Validate `matchConditions`, without compiling their CEL expressions."""
    if len(conditions) > _MATCH_CONDITIONS_MAX:
        errors.too_many(path, len(conditions), _MATCH_CONDITIONS_MAX)
        return
    names = set()
    for index, condition in enumerate(conditions):
        condition_path, name = f"{path}[{index}]", condition.get("name") or ""
        if not (condition.get("expression") or "").strip():
            errors.required(f"{condition_path}.expression")
        if not name:
            errors.required(f"{condition_path}.name")
        elif problem := qualified_name(name):
            errors.invalid(f"{condition_path}.name", name, problem)
        if name and name in names:
            errors.duplicate(f"{condition_path}.name", name)
        names.add(name)
