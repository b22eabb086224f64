"""Checks numbers of custom objects."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from decube.parts.orchestrator.model.field_errors import FieldErrors
    from decube.parts.orchestrator.model.metadata import Object

_INT32: Final = 1 << 31
_FLOAT_MAX: Final = 3.4028235677973366e38
_PLAIN_MAX: Final = 1e21


def check_number(value: float, schema: Object, path: str, field: str, causes: FieldErrors) -> None:
    """Check the range and the factor of a number."""
    name, kind = schema.get("format"), schema.get("type")
    is_too_large = (kind == "integer" and name == "int32" and not -_INT32 <= value < _INT32) or (
        kind == "number" and name == "float" and abs(value) > _FLOAT_MAX
    )
    if is_too_large:
        text = f"Checked value must be of type {kind} with format {name} in {path}"
        causes.invalid("<nil>", "", text)
    factor, least, most = (schema.get(one) for one in ("multipleOf", "minimum", "maximum"))
    if factor and not float(value / factor).is_integer():
        causes.invalid(field, value, f"{path} in body should be a multiple of {shown(factor)}")
    is_exclusive = schema.get("exclusiveMinimum", False)
    if least is not None and (value < least or (is_exclusive and value == least)):
        relation = "greater than" if is_exclusive else "greater than or equal to"
        causes.invalid(field, value, f"{path} in body should be {relation} {shown(least)}")
    is_exclusive = schema.get("exclusiveMaximum", False)
    if most is not None and (value > most or (is_exclusive and value == most)):
        relation = "less than" if is_exclusive else "less than or equal to"
        causes.invalid(field, value, f"{path} in body should be {relation} {shown(most)}")


def shown(number: float) -> str:
    """Return a limit as Go writes it."""
    is_plain = float(number).is_integer() and abs(number) < _PLAIN_MAX
    return str(int(number)) if is_plain else str(number)
