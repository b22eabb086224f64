"""Match conditions: expressions that exclude requests."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.parts.orchestrator.validation.formats import qualified_name

if TYPE_CHECKING:
    from collections.abc import Sequence

    from decube.parts.orchestrator.model.field_errors import FieldErrors
    from decube.parts.orchestrator.model.metadata import Object

_CONDITIONS_MAX: Final = 64


def check_conditions(conditions: Sequence[Object], field: str, causes: FieldErrors) -> None:
    """Check what can be checked without compiling."""
    if len(conditions) > _CONDITIONS_MAX:
        causes.too_many(field, len(conditions), _CONDITIONS_MAX)
        return
    names = set()
    for number, condition in enumerate(conditions):
        at, name = f"{field}[{number}]", condition.get("name") or ""
        if not (condition.get("expression") or "").strip():
            causes.required(f"{at}.expression")
        if not name:
            causes.required(f"{at}.name")
        elif fault := qualified_name(name):
            causes.invalid(f"{at}.name", name, fault)
        if name and name in names:
            causes.duplicate(f"{at}.name", name)
        names.add(name)
