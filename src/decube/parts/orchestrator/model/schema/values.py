"""Reads plain values of JSON for fields of a type, in the one form that Kubernetes gives them."""

from __future__ import annotations

import re
from contextlib import suppress
from datetime import UTC, datetime
from functools import lru_cache
from typing import TYPE_CHECKING, Any, Final, NoReturn

from decube.kit.document_limits import abridged
from decube.kit.go_base64 import decode_base64
from decube.parts.orchestrator.model.quantities import canonical

if TYPE_CHECKING:
    from collections.abc import Callable

_TIME: Final = re.compile(r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(?:\.\d+)?(?:Z|[+-]\d\d:\d\d)", re.ASCII)
_TIMES_MAX: Final = 256
_TEXT_CHARACTERS_MAX: Final = 128
"""The length of a time or a quantity, both of which are cached."""
_HUGE_EXPONENT: Final = re.compile(r"[eE][+-]?[1-9][0-9]{3}")
_BITS: Final = {"int32": 31, "int64": 63}


class WrongType(Exception):
    """A value has another type than its field. `path` is completed on the way up."""

    def __init__(self, found: str, wanted: str) -> None:
        super().__init__(found, wanted)
        self.found = found
        self.wanted = wanted
        self.struct = ""
        self.path: list[str] = []

    def __str__(self) -> str:
        """Return Go's text."""
        if not self.wanted:
            return self.found
        field = f"Go struct field {self.struct}.{'.'.join(self.path)}"
        place = field if self.struct else "Go value"
        return f"json: cannot unmarshal {self.found} into {place} of type {self.wanted}"


def refuse(value: object, wanted: str) -> NoReturn:
    """Raise `WrongType` for a value."""
    names = {str: "string", bool: "bool", dict: "object", list: "array"}
    raise WrongType(names.get(type(value), "number"), wanted)


def _of(*types: type, wanted: str) -> Callable[[Any], Any]:
    """Return the reader of values that stay as they are."""

    def read(value: Any) -> Any:  # noqa: ANN401 - any JSON
        if type(value) not in types:
            refuse(value, wanted)
        return value

    return read


def _integer(kind: str) -> Callable[[Any], Any]:
    limit = 1 << _BITS[kind]

    def read(value: Any) -> int:  # noqa: ANN401 - any JSON
        if type(value) is not int:
            refuse(value, kind)
        if not -limit <= value < limit:
            raise WrongType(f"number {value}", kind)
        return value

    return read


def _quantity(value: Any) -> str:  # noqa: ANN401 - any JSON
    if type(value) not in (str, int, float):
        refuse(value, "Quantity")
    text = str(value)
    if len(text) > _TEXT_CHARACTERS_MAX or _HUGE_EXPONENT.search(text):
        raise WrongType(f"the quantity {abridged(text)} has too many digits", "")
    try:
        return canonical(text)
    except ValueError as error:
        raise WrongType(str(error), "") from error


def _moment(digits: str) -> Callable[[Any], Any]:
    # A status has many times, and most of them are equal.
    @lru_cache(_TIMES_MAX)
    def read_text(value: str) -> str:
        with suppress(ValueError, OverflowError):
            if len(value) <= _TEXT_CHARACTERS_MAX and _TIME.fullmatch(value):
                utc = datetime.fromisoformat(value).astimezone(UTC).replace(tzinfo=None)
                return f"{utc.isoformat(timespec=digits)}Z"
        raise WrongType(f'parsing time "{abridged(value)}" as RFC 3339: it has another form', "")

    def read(value: Any) -> str:  # noqa: ANN401 - any JSON
        return read_text(value) if type(value) is str else refuse(value, "Time")

    return read


def _bytes(value: Any) -> str:  # noqa: ANN401 - any JSON
    if type(value) is not str:
        refuse(value, "[]uint8")
    try:
        decode_base64(value)
    except ValueError as error:
        raise WrongType(str(error), "") from error
    return value.replace("\n", "").replace("\r", "")


PLAIN: Final[dict[str, Callable[[Any], Any]]] = {
    "string": _of(str, wanted="string"),
    "bool": _of(bool, wanted="bool"),
    "int32": _integer("int32"),
    "int64": _integer("int64"),
    "float64": _of(int, float, wanted="float64"),
    "bytes": _bytes,
    "quantity": _quantity,
    "int-or-string": _of(str, int, wanted="IntOrString"),
    "time": _moment("seconds"),
    "micro-time": _moment("microseconds"),
    "duration": _of(str, wanted="string"),
    "raw": lambda value: value,
}
"""The readers of all types without fields. Each raises `WrongType`."""

EMPTY: Final[dict[str, Any]] = {
    "string": "",
    "bool": False,
    "int32": 0,
    "int64": 0,
    "float64": 0,
    "quantity": "0",
    "int-or-string": 0,
    "duration": "0s",
}
"""What a field without a value has, if it is not omitted. All others have `null`."""
