r"""Decodes objects that clients send as protobuf, to the same values as from JSON.

kubectl and client-go send new objects in this form: the bytes `k8s\\0`, then a message with the
`apiVersion` and `kind` of the object and its own message.
"""

from __future__ import annotations

import base64
import struct
from datetime import UTC, datetime, timedelta
from functools import cache
from typing import TYPE_CHECKING, Any, Final

import msgspec

from decube.kit.document_limits import TooDeep
from decube.kit.json_documents import check_limits, decode_json
from decube.parts.orchestrator.model.schema.types import own_fields, type_of

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

MAGIC: Final = b"k8s\0"
_EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)
_VARINT, _FIXED64, _BYTES, _FIXED32 = 0, 1, 2, 5


class Malformed(ValueError):
    """The bytes do not contain an object."""


def decode(content: bytes) -> dict[str, Any]:
    """Return an object. Raises `ValueError`, and `KeyError` for an unknown kind."""
    if not content.startswith(MAGIC):
        raise Malformed("the body does not start with the bytes of protobuf")
    envelope = dict(_fields(content[len(MAGIC) :]))
    names = dict(_fields(envelope.get(1, b"")))
    api_version, kind = (_text(names.get(number, b"")) for number in (1, 2))
    # Clients send the options of a deletion with the version of the deleted kind.
    type_version = "v1" if kind == "DeleteOptions" else api_version
    try:
        found = _message(type_of(type_version, kind))(envelope.get(2, b""))
    except RecursionError as error:
        raise TooDeep from error
    check_limits(msgspec.json.encode(found))
    return {"apiVersion": api_version, "kind": kind, **found}


def _fields(content: bytes) -> Iterator[tuple[int, Any]]:
    """Yield the numbers and raw values of a message's fields."""
    place, size = 0, len(content)
    while place < size:
        tag, place = _varint(content, place)
        number, wire = tag >> 3, tag & 7
        if wire == _VARINT:
            value, place = _varint(content, place)
            yield number, value
            continue
        if wire == _BYTES:
            length, place = _varint(content, place)
        elif wire in (_FIXED64, _FIXED32):
            length = 8 if wire == _FIXED64 else 4
        else:
            raise Malformed(f"a field has the unknown wire type {wire}")
        if place + length > size:
            raise Malformed("the message is incomplete")
        yield number, content[place : place + length]
        place += length


def _varint(content: bytes, place: int) -> tuple[int, int]:
    value = shift = 0
    try:
        while True:
            byte = content[place]
            place += 1
            value |= (byte & 0x7F) << shift
            if byte < 0x80:  # noqa: PLR2004 - the highest bit says that more follow
                return value, place
            shift += 7
            if shift > 63:  # noqa: PLR2004 - the bits of a number
                raise Malformed("a number has more than 64 bits")
    except IndexError:
        raise Malformed("the message is incomplete") from None


@cache
def _message(name: str) -> Callable[[bytes], dict[str, Any]]:
    """Return the decoder of a struct."""
    by_number = {field.number: (key, field) for key, field in own_fields(name).items()}

    def decode_message(content: bytes) -> dict[str, Any]:
        found: dict[str, Any] = {}
        for number, raw in _fields(content):
            key, field = by_number.get(number, ("", None))
            if field is None:
                continue  # of a newer release
            kind = field.type
            if key.startswith("<"):
                found |= _message(kind)(raw)
            elif kind.startswith("[]"):
                items = found.setdefault(key, [])
                items += _items(kind[2:], raw)
            elif kind.startswith("map "):
                entry = dict(_fields(raw))
                value = entry.get(2)
                item = None if value is None else _value(kind[4:], value)
                found.setdefault(key, {})[_text(entry.get(1, b""))] = item
            else:
                found[key] = _value(kind, raw)
        return found

    return decode_message


def _items(kind: str, raw: Any) -> list[Any]:  # noqa: ANN401 - a number or bytes
    """Return one item of a list, or all that are packed."""
    if kind in _NUMBERS and isinstance(raw, bytes):
        place, found = 0, []
        while place < len(raw):
            value, place = _varint(raw, place)
            found.append(_value(kind, value))
        return found
    return [_value(kind, raw)]


def _value(kind: str, raw: Any) -> Any:  # noqa: ANN401 - any value
    if kind.startswith("message "):
        return [_value(kind.removeprefix("message []"), item) for _, item in _fields(raw)]
    decoder = _PLAIN.get(kind)
    if decoder is None:
        return _message(kind)(_checked(raw))
    return decoder(raw if kind in _NUMBERS else _checked(raw))


def _checked(raw: Any) -> bytes:  # noqa: ANN401 - a number or bytes
    if not isinstance(raw, bytes):
        raise Malformed("a field has another type")
    return raw


def _text(raw: bytes) -> str:
    try:
        return _checked(raw).decode()
    except UnicodeDecodeError as error:
        raise Malformed("a text is not UTF-8") from error


def _integer(raw: Any) -> int:  # noqa: ANN401 - a number or bytes
    if not isinstance(raw, int):
        raise Malformed("a field has another type")
    return raw - (1 << 64) if raw >> 63 else raw


def _time(raw: bytes) -> str | None:
    parts = dict(_fields(raw))
    seconds, nanoseconds = (_integer(parts.get(number, 0)) for number in (1, 2))
    if not seconds and not nanoseconds:
        return None
    try:
        moment = _EPOCH + timedelta(seconds=seconds, microseconds=nanoseconds // 1000)
    except OverflowError as error:
        raise Malformed("a time is out of range") from error
    return f"{moment.replace(tzinfo=None).isoformat(timespec='microseconds')}Z"


def _int_or_text(raw: bytes) -> int | str:
    parts = dict(_fields(raw))
    return _text(parts.get(3, b"")) if parts.get(1) else _integer(parts.get(2, 0))


def _json(raw: bytes) -> Any:  # noqa: ANN401 - any JSON
    content = dict(_fields(raw)).get(1, b"")
    try:
        return decode_json(content)[0] if content else None
    except ValueError as error:
        raise Malformed(f"a field is not JSON: {error}") from error


def _duration(raw: bytes) -> str:
    nanoseconds = _integer(dict(_fields(raw)).get(1, 0))
    return f"{nanoseconds / 10**9:g}s"


def _schema(raw: bytes) -> dict[str, Any]:
    return _message("apiextensions/v1.JSONSchemaProps")(raw)


def _schema_or_bool(raw: bytes) -> Any:  # noqa: ANN401
    allows, schema = (dict(_fields(raw)).get(number) for number in (1, 2))
    return bool(allows) if schema is None else _schema(schema)


def _schema_or_list(item: Callable[[bytes], Any]) -> Callable[[bytes], Any]:
    def decode_either(raw: bytes) -> Any:  # noqa: ANN401
        parts = list(_fields(raw))
        single = [value for number, value in parts if number == 1]
        return _schema(single[0]) if single else [item(value) for _, value in parts]

    return decode_either


_NUMBERS: Final = frozenset({"int32", "int64", "bool"})
_PLAIN: Final[dict[str, Callable[[Any], Any]]] = {
    "string": _text,
    "int32": _integer,
    "int64": _integer,
    "bool": lambda raw: bool(_integer(raw)),
    "float64": lambda raw: struct.unpack("<d", raw)[0],
    "bytes": lambda raw: base64.b64encode(raw).decode(),
    "quantity": lambda raw: _text(dict(_fields(raw)).get(1, b"0")),
    "int-or-string": _int_or_text,
    "time": _time,
    "micro-time": _time,
    "duration": _duration,
    "raw": _json,
    "schema-or-bool": _schema_or_bool,
    "schema-or-array": _schema_or_list(_schema),
    "schema-or-strings": _schema_or_list(_text),
}
