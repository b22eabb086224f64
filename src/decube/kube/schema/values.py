"""Validates scalar JSON values against their field's type, and brings them into canonical form."""

from __future__ import annotations

import re
from contextlib import suppress
from datetime import UTC, datetime
from typing import TYPE_CHECKING, Any, Final, NoReturn

from decube.kit.documents.go_base64 import decode_base64
from decube.kit.documents.limits import shorten_for_message
from decube.kube.quantities import canonical_quantity

if TYPE_CHECKING:
    from collections.abc import Callable

_TIME: Final = re.compile(r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(?:\.\d+)?(?:Z|[+-]\d\d:\d\d)", re.ASCII)
_LENGTH_MAX: Final = 128
"""The maximum length of a timestamp or quantity."""
_HUGE_EXPONENT: Final = re.compile(r"[eE][+-]?[1-9][0-9]{3}")
_BITS: Final = {"int32": 31, "int64": 63}


class JsonUnmarshalError(Exception):
    """A JSON value has the wrong type or form for its field."""

    def __init__(self, actual: str, expected: str) -> None:
        super().__init__(actual, expected)
        self.actual = actual
        self.expected = expected
        self.struct = ""
        self.path: list[str] = []

    def add_parent(self, field: str, struct: str) -> None:
        """Prepend a parent field to the error's path, and set the Go struct name if it is unset."""
        self.path.insert(0, field)
        self.struct = self.struct or struct

    def __str__(self) -> str:
        """Return the message of Go's `json.UnmarshalTypeError`."""
        if not self.expected:
            return self.actual
        field = f"Go struct field {self.struct}.{'.'.join(self.path)}"
        target = field if self.struct else "Go value"
        return f"json: cannot unmarshal {self.actual} into {target} of type {self.expected}"


def raise_wrong_type(value: object, expected: str) -> NoReturn:
    """Raise `JsonUnmarshalError` for a value that is not of the `expected` Go type."""
    names = {str: "string", bool: "bool", dict: "object", list: "array"}
    raise JsonUnmarshalError(names.get(type(value), "number"), expected)


def _new_json_type_checker(*types: type, expected: str) -> Callable[[Any], Any]:
    """Return a function that checks a JSON value's Python type, and returns it unchanged."""

    def normalize(value: Any) -> Any:  # noqa: ANN401 - any JSON
        if type(value) not in types:
            raise_wrong_type(value, expected)
        return value

    return normalize


def _integer_normalizer(type_name: str) -> Callable[[Any], Any]:
    limit = 1 << _BITS[type_name]

    def normalize(value: Any) -> int:  # noqa: ANN401 - any JSON
        if type(value) is not int:
            raise_wrong_type(value, type_name)
        if not -limit <= value < limit:
            raise JsonUnmarshalError(f"number {value}", type_name)
        return value

    return normalize


def _normalize_quantity(value: Any) -> str:  # noqa: ANN401 - any JSON
    if type(value) not in (str, int, float):
        raise_wrong_type(value, "Quantity")
    try:
        text = _require_few_digits(str(value))
        canonical = canonical_quantity(text)
        # Controllers copy the canonical form, so it has to be valid too.
        return canonical if canonical == text else _require_few_digits(canonical)
    except ValueError as error:
        raise JsonUnmarshalError(str(error), "") from error


def _require_few_digits(quantity: str) -> str:
    if len(quantity) > _LENGTH_MAX or _HUGE_EXPONENT.search(quantity):
        raise ValueError(f"the quantity {shorten_for_message(quantity)} has too many digits")
    return quantity


def _timestamp_normalizer(precision: str) -> Callable[[Any], Any]:
    def normalize(value: Any) -> str:  # noqa: ANN401 - any JSON
        if type(value) is not str:
            raise_wrong_type(value, "Time")
        with suppress(ValueError, OverflowError):
            if len(value) <= _LENGTH_MAX and _TIME.fullmatch(value):
                utc = datetime.fromisoformat(value).astimezone(UTC).replace(tzinfo=None)
                return f"{utc.isoformat(timespec=precision)}Z"
        raise JsonUnmarshalError(
            f'parsing time "{shorten_for_message(value)}" as RFC 3339: it has another form', ""
        )

    return normalize


def _normalize_base64(value: Any) -> str:  # noqa: ANN401 - any JSON
    if type(value) is not str:
        raise_wrong_type(value, "[]uint8")
    try:
        decode_base64(value)
    except ValueError as error:
        raise JsonUnmarshalError(str(error), "") from error
    return value.replace("\n", "").replace("\r", "")


SCALAR_NORMALIZERS: Final[dict[str, Callable[[Any], Any]]] = {
    "string": _new_json_type_checker(str, expected="string"),
    "bool": _new_json_type_checker(bool, expected="bool"),
    "int32": _integer_normalizer("int32"),
    "int64": _integer_normalizer("int64"),
    "float64": _new_json_type_checker(int, float, expected="float64"),
    "bytes": _normalize_base64,
    "quantity": _normalize_quantity,
    "int-or-string": _new_json_type_checker(str, int, expected="IntOrString"),
    "time": _timestamp_normalizer("seconds"),
    "micro-time": _timestamp_normalizer("microseconds"),
    "duration": _new_json_type_checker(str, expected="string"),
    "raw": lambda value: value,
}
"""The normalizer of each scalar type. Each raises `JsonUnmarshalError`."""

ZERO_VALUES: Final[dict[str, Any]] = {
    "string": "",
    "bool": False,
    "int32": 0,
    "int64": 0,
    "float64": 0,
    "bytes": "",
    "quantity": "0",
    "int-or-string": 0,
    "duration": "0s",
}
"""The zero values of scalar types, for `null` and for fields without `omitempty`."""
