r"""Decodes Kubernetes' protobuf encoding to the same values as its JSON encoding.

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

from decube.kit.documents.json_reader import check_limits, decode_json
from decube.kit.documents.limits import TooDeep
from decube.parts.orchestrator.model.schema.types import (
    direct_fields_of_struct,
    go_struct_name_of_kind,
)

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

MAGIC: Final = b"k8s\0"
_EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)
_VARINT, _FIXED64, _BYTES, _FIXED32 = 0, 1, 2, 5


class MalformedProtobuf(ValueError):
    """The bytes are not a valid protobuf encoding of an object."""


def decode(content: bytes) -> dict[str, Any]:
    """Decode a protobuf object. Raises `ValueError`, and `KeyError` for an unknown kind."""
    if not content.startswith(MAGIC):
        raise MalformedProtobuf("the body does not start with the bytes of protobuf")
    envelope = dict(_parse_message_fields(content[len(MAGIC) :]))
    names = dict(_parse_message_fields(envelope.get(1, b"")))
    api_version, kind = (_decode_string(names.get(number, b"")) for number in (1, 2))
    # Clients send the options of a deletion with the version of the deleted kind.
    type_version = "v1" if kind == "DeleteOptions" else api_version
    try:
        result = _message_decoder(go_struct_name_of_kind(type_version, kind))(envelope.get(2, b""))
    except RecursionError as error:
        raise TooDeep from error
    check_limits(msgspec.json.encode(result))
    return {"apiVersion": api_version, "kind": kind, **result}


def _parse_message_fields(content: bytes) -> Iterator[tuple[int, Any]]:
    """Yield the field number and raw value of each field of a protobuf message."""
    offset, size = 0, len(content)
    while offset < size:
        tag, offset = _read_varint(content, offset)
        number, wire = tag >> 3, tag & 7
        if wire == _VARINT:
            value, offset = _read_varint(content, offset)
            yield number, value
            continue
        if wire == _BYTES:
            length, offset = _read_varint(content, offset)
        elif wire in (_FIXED64, _FIXED32):
            length = 8 if wire == _FIXED64 else 4
        else:
            raise MalformedProtobuf(f"a field has the unknown wire type {wire}")
        if offset + length > size:
            raise MalformedProtobuf("the message is incomplete")
        yield number, content[offset : offset + length]
        offset += length


def _read_varint(content: bytes, offset: int) -> tuple[int, int]:
    value = shift = 0
    try:
        while True:
            byte = content[offset]
            offset += 1
            value |= (byte & 0x7F) << shift
            if byte < 0x80:  # noqa: PLR2004 - the highest bit says that more follow
                return value, offset
            shift += 7
            if shift > 63:  # noqa: PLR2004 - the bits of a number
                raise MalformedProtobuf("a number has more than 64 bits")
    except IndexError:
        raise MalformedProtobuf("the message is incomplete") from None


@cache
def _message_decoder(name: str) -> Callable[[bytes], dict[str, Any]]:
    """Return a function that decodes the protobuf message of a Kubernetes API struct."""
    by_number = {field.number: (key, field) for key, field in direct_fields_of_struct(name).items()}

    def decode_message(content: bytes) -> dict[str, Any]:
        result: dict[str, Any] = {}
        for number, raw in _parse_message_fields(content):
            key, field = by_number.get(number, ("", None))
            if field is None:
                continue  # a field from a newer release
            type_name = field.type
            if key.startswith("<"):
                result |= _message_decoder(type_name)(raw)
            elif type_name.startswith("[]"):
                items = result.setdefault(key, [])
                items += _decode_repeated_field(type_name[2:], raw)
            elif type_name.startswith("map "):
                entry = dict(_parse_message_fields(raw))
                value = entry.get(2)
                item = None if value is None else _decode_field_value(type_name[4:], value)
                result.setdefault(key, {})[_decode_string(entry.get(1, b""))] = item
            else:
                result[key] = _decode_field_value(type_name, raw)
        return result

    return decode_message


def _decode_repeated_field(type_name: str, raw: Any) -> list[Any]:  # noqa: ANN401 - a number or bytes
    """Decode one element of a repeated field, or all elements of a packed one."""
    if type_name in _NUMBERS and isinstance(raw, bytes):
        offset, result = 0, []
        while offset < len(raw):
            value, offset = _read_varint(raw, offset)
            result.append(_decode_field_value(type_name, value))
        return result
    return [_decode_field_value(type_name, raw)]


def _decode_field_value(type_name: str, raw: Any) -> Any:  # noqa: ANN401 - any value
    if type_name.startswith("message "):
        return [
            _decode_field_value(type_name.removeprefix("message []"), item)
            for _, item in _parse_message_fields(raw)
        ]
    decoder = _SCALAR_DECODERS.get(type_name)
    if decoder is None:
        return _message_decoder(type_name)(_require_length_delimited_value(raw))
    return decoder(raw if type_name in _NUMBERS else _require_length_delimited_value(raw))


def _require_length_delimited_value(raw: Any) -> bytes:  # noqa: ANN401 - a number or bytes
    if not isinstance(raw, bytes):
        raise MalformedProtobuf("a field has another type")
    return raw


def _decode_string(raw: bytes) -> str:
    try:
        return _require_length_delimited_value(raw).decode()
    except UnicodeDecodeError as error:
        raise MalformedProtobuf("a text is not UTF-8") from error


def _decode_integer(raw: Any) -> int:  # noqa: ANN401 - a number or bytes
    if not isinstance(raw, int):
        raise MalformedProtobuf("a field has another type")
    return raw - (1 << 64) if raw >> 63 else raw


def _decode_time(raw: bytes) -> str | None:
    parts = dict(_parse_message_fields(raw))
    seconds, nanoseconds = (_decode_integer(parts.get(number, 0)) for number in (1, 2))
    if not seconds and not nanoseconds:
        return None
    try:
        timestamp = _EPOCH + timedelta(seconds=seconds, microseconds=nanoseconds // 1000)
    except OverflowError as error:
        raise MalformedProtobuf("a time is out of range") from error
    return f"{timestamp.replace(tzinfo=None).isoformat(timespec='microseconds')}Z"


def _decode_int_or_string(raw: bytes) -> int | str:
    parts = dict(_parse_message_fields(raw))
    return _decode_string(parts.get(3, b"")) if parts.get(1) else _decode_integer(parts.get(2, 0))


def _decode_raw_json(raw: bytes) -> Any:  # noqa: ANN401 - any JSON
    content = dict(_parse_message_fields(raw)).get(1, b"")
    try:
        return decode_json(content)[0] if content else None
    except ValueError as error:
        raise MalformedProtobuf(f"a field is not JSON: {error}") from error


def _decode_duration(raw: bytes) -> str:
    nanoseconds = _decode_integer(dict(_parse_message_fields(raw)).get(1, 0))
    return f"{nanoseconds / 10**9:g}s"


def _decode_json_schema(raw: bytes) -> dict[str, Any]:
    return _message_decoder("apiextensions/v1.JSONSchemaProps")(raw)


def _decode_schema_or_bool(raw: bytes) -> Any:  # noqa: ANN401
    allows, schema = (dict(_parse_message_fields(raw)).get(number) for number in (1, 2))
    return bool(allows) if schema is None else _decode_json_schema(schema)


def _schema_or_list_decoder(item: Callable[[bytes], Any]) -> Callable[[bytes], Any]:
    def decode_schema_or_list(raw: bytes) -> Any:  # noqa: ANN401
        parts = list(_parse_message_fields(raw))
        single = [value for number, value in parts if number == 1]
        return _decode_json_schema(single[0]) if single else [item(value) for _, value in parts]

    return decode_schema_or_list


_NUMBERS: Final = frozenset({"int32", "int64", "bool"})
_SCALAR_DECODERS: Final[dict[str, Callable[[Any], Any]]] = {
    "string": _decode_string,
    "int32": _decode_integer,
    "int64": _decode_integer,
    "bool": lambda raw: bool(_decode_integer(raw)),
    "float64": lambda raw: struct.unpack("<d", raw)[0],
    "bytes": lambda raw: base64.b64encode(raw).decode(),
    "quantity": lambda raw: _decode_string(dict(_parse_message_fields(raw)).get(1, b"0")),
    "int-or-string": _decode_int_or_string,
    "time": _decode_time,
    "micro-time": _decode_time,
    "duration": _decode_duration,
    "raw": _decode_raw_json,
    "schema-or-bool": _decode_schema_or_bool,
    "schema-or-array": _schema_or_list_decoder(_decode_json_schema),
    "schema-or-strings": _schema_or_list_decoder(_decode_string),
}
