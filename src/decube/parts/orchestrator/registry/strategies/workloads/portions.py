"""Checks of numbers that can also be a percentage."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Final

from decube.parts.orchestrator.model.field_errors import NOT_NEGATIVE

if TYPE_CHECKING:
    from decube.parts.orchestrator.model.field_errors import FieldErrors

Portion = int | str | None
_PERCENT: Final = re.compile("[0-9]+%", re.ASCII)
_FORM: Final = (
    "a valid percent string must be a numeric string followed by an ending '%' (e.g. '1%',  or "
    "'93%', regex used for validation is '[0-9]+%')"
)
_WHOLE: Final = 100


def check_portion(value: Portion, field: str, causes: FieldErrors) -> None:
    """Check that a value is a percentage, or a number that is not negative."""
    if isinstance(value, str):
        if not _PERCENT.fullmatch(value):
            causes.invalid(field, value, _FORM)
    elif value is not None and value < 0:
        causes.invalid(field, value, NOT_NEGATIVE)


def check_not_above_all(value: Portion, field: str, causes: FieldErrors) -> None:
    """Check that a percentage is at most 100."""
    if isinstance(value, str) and _PERCENT.fullmatch(value) and amount(value) > _WHOLE:
        causes.invalid(field, value, "must not be greater than 100%")


def amount(value: Portion) -> int:
    """Return the number, also of a percentage."""
    if isinstance(value, str):
        return int(value[:-1]) if _PERCENT.fullmatch(value) else 0
    return value or 0
