"""Encodes Swagger documents as the messages of gnostic's `OpenAPIv2.proto`, which client-go reads.

Each message is a table from the keys of a JSON object to encoders of fields. Keys that Kubernetes'
documents never have are left out. An object with arbitrary keys is a repeated field of named
values, so its members can be encoded apart and concatenated.
"""

from __future__ import annotations

import struct
from collections.abc import Callable, Mapping, Sequence
from typing import Any, Final

import msgspec

_Encoder = Callable[[Any], bytes]
_VARINT, _FIXED64, _BYTES = 0, 1, 2
_CONTINUES: Final = 0x80


def encode_members(section: str, members: Mapping[str, Any]) -> bytes:
    """Encode entries of `paths`, `definitions` or `parameters` as protobuf. Accepts raw JSON."""
    _, encode = _SECTIONS[section]
    return b"".join(
        encode({name: msgspec.json.decode(value) if isinstance(value, msgspec.Raw) else value})
        for name, value in members.items()
    )


def encode_document(head: Mapping[str, Any], sections: Mapping[str, Sequence[bytes]]) -> bytes:
    """Encode a document from its version and `info`, and the encoded members of its sections."""
    fields = (_field(_SECTIONS[name][0], b"".join)(members) for name, members in sections.items())
    return b"".join((_HEAD(head), *fields))


def _varint(value: int) -> bytes:
    encoded, value = bytearray(), value % 2**64
    while value >= _CONTINUES:
        encoded.append(value % _CONTINUES | _CONTINUES)
        value >>= 7
    encoded.append(value)
    return bytes(encoded)


def _field(number: int, encode: _Encoder = str.encode) -> _Encoder:
    """Return the encoder of a field with a string or a message."""
    tag = _varint(number << 3 | _BYTES)

    def encode_field(value: object) -> bytes:
        content = encode(value)
        return tag + _varint(len(content)) + content

    return encode_field


def _integer(number: int) -> _Encoder:
    """Return the encoder of a field with an integer or a boolean."""
    tag = _varint(number << 3 | _VARINT)
    return lambda value: tag + _varint(int(value))


def _double(number: int) -> _Encoder:
    tag = _varint(number << 3 | _FIXED64)
    return lambda value: tag + struct.pack("<d", value)


def _repeated(encode: _Encoder) -> _Encoder:
    return lambda values: b"".join(map(encode, values if isinstance(values, list) else [values]))


def _named(number: int, encode: _Encoder) -> _Encoder:
    """Return the encoder of an object as a repeated field of messages with `name` and `value`."""
    name, value = _field(1), _field(2, encode)
    member = _field(number, lambda pair: name(pair[0]) + value(pair[1]))
    return lambda members: b"".join(map(member, members.items()))


def _message(fields: Mapping[str, _Encoder], extensions: int) -> _Encoder:
    """Return the encoder of an object. `extensions` is the field for keys that begin with `x-`."""
    extension = _named(extensions, _ANY)

    def encode_message(members: Mapping[str, Any]) -> bytes:
        return b"".join(
            fields[key](value) if key in fields else extension({key: value})
            for key, value in members.items()
            if value is not None and (key in fields or key.startswith("x-"))
        )

    return encode_message


def _schema(schema: object) -> bytes:
    """Encode a schema as protobuf. Wraps `_SCHEMA`, so that its definition can be recursive."""
    return _SCHEMA(schema)


def _schema_or_boolean(value: object) -> bytes:
    return _integer(2)(value) if isinstance(value, bool) else _field(1, _schema)(value)


def _or_reference(encode: _Encoder) -> _Encoder:
    """Return the encoder of a message that has either a value or a `JsonReference`."""
    value, reference = _field(1, encode), _field(2, _field(1))
    return lambda item: reference(item["$ref"]) if "$ref" in item else value(item)


def _parameter(parameter: Mapping[str, Any]) -> bytes:
    encode = _PARAMETERS.get(parameter.get("in", ""))
    if encode is None:
        raise ValueError("a parameter is not in the body, the path, the query or a header")
    return encode(parameter)


def _non_body_parameter(number: int, type_number: int, unique_number: int) -> _Encoder:
    fields = {
        "required": _integer(1),
        "in": _field(2),
        "description": _field(3),
        "name": _field(4),
        "type": _field(type_number),
        "format": _field(type_number + 1),
        "uniqueItems": _integer(unique_number),
    }
    return _field(2, _field(number, _message(fields, unique_number + 3)))


_ANY: Final = _field(2, msgspec.json.encode)
"""An arbitrary value is YAML, which includes JSON."""
_EXTERNAL_DOCS: Final = _message({"description": _field(1), "url": _field(2)}, 3)
_SCHEMA: Final[_Encoder] = _message(
    {
        "$ref": _field(1),
        "format": _field(2),
        "title": _field(3),
        "description": _field(4),
        "default": _field(5, _ANY),
        "multipleOf": _double(6),
        "maximum": _double(7),
        "exclusiveMaximum": _integer(8),
        "minimum": _double(9),
        "exclusiveMinimum": _integer(10),
        "maxLength": _integer(11),
        "minLength": _integer(12),
        "pattern": _field(13),
        "maxItems": _integer(14),
        "minItems": _integer(15),
        "uniqueItems": _integer(16),
        "maxProperties": _integer(17),
        "minProperties": _integer(18),
        "required": _repeated(_field(19)),
        "enum": _repeated(_field(20, _ANY)),
        "additionalProperties": _field(21, _schema_or_boolean),
        "type": _field(22, _repeated(_field(1))),
        "items": _field(23, _repeated(_field(1, _schema))),
        "allOf": _repeated(_field(24, _schema)),
        "properties": _field(25, _named(1, _schema)),
        "readOnly": _integer(27),
        "externalDocs": _field(29, _EXTERNAL_DOCS),
        "example": _field(30, _ANY),
    },
    31,
)
_BODY_PARAMETER: Final = _message(
    {
        "description": _field(1),
        "name": _field(2),
        "in": _field(3),
        "required": _integer(4),
        "schema": _field(5, _schema),
    },
    6,
)
_PARAMETERS: Final = {
    "body": _field(1, _BODY_PARAMETER),
    "header": _non_body_parameter(1, type_number=5, unique_number=19),
    "query": _non_body_parameter(3, type_number=6, unique_number=20),
    "path": _non_body_parameter(4, type_number=5, unique_number=19),
}
_RESPONSE: Final = _message({"description": _field(1), "schema": _field(2, _field(1, _schema))}, 5)
_OPERATION: Final = _message(
    {
        "tags": _repeated(_field(1)),
        "summary": _field(2),
        "description": _field(3),
        "operationId": _field(5),
        "produces": _repeated(_field(6)),
        "consumes": _repeated(_field(7)),
        "parameters": _repeated(_field(8, _or_reference(_parameter))),
        "responses": _field(9, _named(1, _or_reference(_RESPONSE))),
        "schemes": _repeated(_field(10)),
        "deprecated": _integer(11),
    },
    13,
)
_METHODS: Final = ("get", "put", "post", "delete", "options", "head", "patch")
_PATH_ITEM: Final = _message(
    {
        **{method: _field(number, _OPERATION) for number, method in enumerate(_METHODS, 2)},
        "parameters": _repeated(_field(9, _or_reference(_parameter))),
    },
    10,
)
_INFO: Final = _message({"title": _field(1), "version": _field(2)}, 7)
_HEAD: Final = _message({"swagger": _field(1), "info": _field(2, _INFO)}, 16)
_SECTIONS: Final = {
    "paths": (8, _named(2, _PATH_ITEM)),
    "definitions": (9, _named(1, _schema)),
    "parameters": (10, _named(1, _parameter)),
}
"""The field of each section in the document, and the encoder of its members."""
