"""Validates scalar JSON values against their field's type, and brings them into canonical form."""

from __future__ import annotations

import re
from contextlib import suppress
from datetime import UTC, datetime
from functools import lru_cache
from typing import TYPE_CHECKING, Any, Final, NoReturn

from decube.kit.documents.go_base64 import decode_base64
from decube.kit.documents.limits import abridged
from decube.parts.orchestrator.model.quantities import canonical

if TYPE_CHECKING:
    from collections.abc import Callable

_TIME: Final = re.compile(r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(?:\.\d+)?(?:Z|[+-]\d\d:\d\d)", re.ASCII)
_TIMES_MAX: Final = 256
_CACHED_LENGTH_MAX: Final = 128
"""The maximum length of a timestamp or quantity, since both are cached."""
_HUGE_EXPONENT: Final = re.compile(r"[eE][+-]?[1-9][0-9]{3}")
_BITS: Final = {"int32": 31, "int64": 63}


class WrongType(Exception):
    """A value does not match the type of its field. Callers prepend to `path` as it propagates."""

    def __init__(self, actual: str, expected: str) -> None:
        super().__init__(actual, expected)
        self.actual = actual
        self.expected = expected
        self.struct = ""
        self.path: list[str] = []

    def __str__(self) -> str:
        """Return the message of Go's `json.UnmarshalTypeError`."""
        if not self.expected:
            return self.actual
        field = f"Go struct field {self.struct}.{'.'.join(self.path)}"
        target = field if self.struct else "Go value"
        return f"json: cannot unmarshal {self.actual} into {target} of type {self.expected}"


def raise_wrong_type(value: object, expected: str) -> NoReturn:
    """Raise `WrongType` for a value that is not of the `expected` Go type."""
    names = {str: "string", bool: "bool", dict: "object", list: "array"}
    raise WrongType(names.get(type(value), "number"), expected)


def _type_checking_reader(*types: type, expected: str) -> Callable[[Any], Any]:
    """Return a function that checks a JSON value's Python type, and returns it unchanged."""

    def read(value: Any) -> Any:  # noqa: ANN401 - any JSON
        if type(value) not in types:
            raise_wrong_type(value, expected)
        return value

    return read


def _integer_reader(type_name: str) -> Callable[[Any], Any]:
    limit = 1 << _BITS[type_name]

    def read(value: Any) -> int:  # noqa: ANN401 - any JSON
        if type(value) is not int:
            raise_wrong_type(value, type_name)
        if not -limit <= value < limit:
            raise WrongType(f"number {value}", type_name)
        return value

    return read


def _read_quantity(value: Any) -> str:  # noqa: ANN401 - any JSON
    if type(value) not in (str, int, float):
        raise_wrong_type(value, "Quantity")
    text = str(value)
    if len(text) > _CACHED_LENGTH_MAX or _HUGE_EXPONENT.search(text):
        raise WrongType(f"the quantity {abridged(text)} has too many digits", "")
    try:
        return canonical(text)
    except ValueError as error:
        raise WrongType(str(error), "") from error


def _timestamp_reader(precision: str) -> Callable[[Any], Any]:
    # A status has many timestamps, most of them equal.
    @lru_cache(_TIMES_MAX)
    def read_string(value: str) -> str:
        with suppress(ValueError, OverflowError):
            if len(value) <= _CACHED_LENGTH_MAX and _TIME.fullmatch(value):
                utc = datetime.fromisoformat(value).astimezone(UTC).replace(tzinfo=None)
                return f"{utc.isoformat(timespec=precision)}Z"
        raise WrongType(f'parsing time "{abridged(value)}" as RFC 3339: it has another form', "")

    def read(value: Any) -> str:  # noqa: ANN401 - any JSON
        return read_string(value) if type(value) is str else raise_wrong_type(value, "Time")

    return read


def _read_base64(value: Any) -> str:  # noqa: ANN401 - any JSON
    if type(value) is not str:
        raise_wrong_type(value, "[]uint8")
    try:
        decode_base64(value)
    except ValueError as error:
        raise WrongType(str(error), "") from error
    return value.replace("\n", "").replace("\r", "")


SCALAR_READERS: Final[dict[str, Callable[[Any], Any]]] = {
    "string": _type_checking_reader(str, expected="string"),
    "bool": _type_checking_reader(bool, expected="bool"),
    "int32": _integer_reader("int32"),
    "int64": _integer_reader("int64"),
    "float64": _type_checking_reader(int, float, expected="float64"),
    "bytes": _read_base64,
    "quantity": _read_quantity,
    "int-or-string": _type_checking_reader(str, int, expected="IntOrString"),
    "time": _timestamp_reader("seconds"),
    "micro-time": _timestamp_reader("microseconds"),
    "duration": _type_checking_reader(str, expected="string"),
    "raw": lambda value: value,
}
"""The reader of each scalar type. Each raises `WrongType`."""

ZERO_VALUES: Final[dict[str, Any]] = {
    "string": "",
    "bool": False,
    "int32": 0,
    "int64": 0,
    "float64": 0,
    "quantity": "0",
    "int-or-string": 0,
    "duration": "0s",
}
"""The zero value of each scalar type, for fields without `omitempty`. Other types have `null`."""
