"""Values as rules in CEL see them."""

from __future__ import annotations

import base64
import re
from datetime import UTC, datetime, timedelta
from typing import TYPE_CHECKING, Any, Final

from decube.parts.orchestrator.registry.custom.rule_messages import DURATION, MOMENT, time_of

if TYPE_CHECKING:
    from decube.parts.orchestrator.registry.custom.schemas import Schema

_WORDS: Final = frozenset(
    {
        "true", "false", "null", "in", "as", "break", "const", "continue", "else", "for",
        "function", "if", "import", "let", "loop", "package", "namespace", "return", "var",
        "void", "while",
    }
)  # fmt: skip
_START: Final = datetime(1970, 1, 1, tzinfo=UTC)
_MICROSECOND: Final = timedelta(microseconds=1)
_MARKS: Final = {"__": "__underscores__", ".": "__dot__", "-": "__dash__", "/": "__slash__"}
_PART: Final = re.compile(r"(\d+(?:\.\d*)?|\.\d+)(ns|us|µs|μs|ms|s|m|h)")
_UNITS_S: Final = {
    "ns": 1e-9, "us": 1e-6, "µs": 1e-6, "μs": 1e-6, "ms": 1e-3, "s": 1, "m": 60, "h": 3600
}  # fmt: skip


def cel_value(value: Any, schema: Schema | None) -> Any:  # noqa: ANN401 - any JSON
    """Return a value with the types of CEL, and with names that can be identifiers."""
    if schema is None:
        return value
    if isinstance(value, dict):
        return {
            escaped(name) if name in schema.fields else name: cel_value(one, schema.of_field(name))
            for name, one in value.items()
        }
    if isinstance(value, list):
        return [cel_value(one, schema.items) for one in value]
    if isinstance(value, str):
        return _read_text(value, schema.source.get("format"))
    is_number = schema.source.get("type") == "number" and type(value) is int
    return float(value) if is_number else value


def escaped(name: str) -> str:
    """Return the name of a field as rules write it."""
    if name in _WORDS:
        return f"__{name}__"
    return re.sub(r"__|[.\-/]", lambda found: _MARKS[found[0]], name)


def _read_text(text: str, form: str | None) -> Any:  # noqa: ANN401 - by the format
    """Return a text that is a moment, a duration or bytes as such."""
    try:
        if form in ("date-time", "datetime", "date"):
            moment = datetime.fromisoformat(text if "T" in text else f"{text}T00:00:00+00:00")
            return time_of(MOMENT, (moment - _START) // _MICROSECOND * 1000)
        if form == "byte":
            return base64.b64decode(text)
    except ValueError:
        return text
    if form == "duration":
        found = sum(float(number) * _UNITS_S[unit] for number, unit in _PART.findall(text))
        return time_of(DURATION, round((-found if text.startswith("-") else found) * 1e9))
    return text
