"""Encodes Swagger documents as the messages of gnostic's `OpenAPIv2.proto`, which client-go reads.

Each message type is described by a mapping from JSON keys to field encoders. Keys that Kubernetes'
documents never have are left out. A JSON object with arbitrary keys becomes a repeated field of
name-value pairs, so its entries can be encoded separately and concatenated.
"""

from __future__ import annotations

import struct
from collections.abc import Callable, Mapping, Sequence
from typing import Any, Final

import msgspec

_Encoder = Callable[[Any], bytes]
_VARINT, _FIXED64, _BYTES = 0, 1, 2
_CONTINUES: Final = 0x80


def encode_swagger_map_entries(section: str, members: Mapping[str, Any]) -> bytes:
    """Encode entries of `paths`, `definitions` or `parameters` as protobuf. Accepts raw JSON."""
    _, encode = _SECTIONS[section]
    return b"".join(
        encode({name: msgspec.json.decode(value) if isinstance(value, msgspec.Raw) else value})
        for name, value in members.items()
    )


def encode_document(head: Mapping[str, Any], sections: Mapping[str, Sequence[bytes]]) -> bytes:
    """Join encoded `paths`, `definitions` and `parameters` into a protobuf Swagger document.

    `head` has the remaining top-level fields, not yet encoded.
    """
    fields = (
        _length_delimited_field_encoder(_SECTIONS[name][0], b"".join)(members)
        for name, members in sections.items()
    )
    return b"".join((_HEAD(head), *fields))


def _encode_varint(value: int) -> bytes:
    encoded, value = bytearray(), value % 2**64
    while value >= _CONTINUES:
        encoded.append(value % _CONTINUES | _CONTINUES)
        value >>= 7
    encoded.append(value)
    return bytes(encoded)


def _length_delimited_field_encoder(number: int, encode: _Encoder = str.encode) -> _Encoder:
    """Return a function that encodes a string or a nested message as a protobuf field."""
    tag = _encode_varint(number << 3 | _BYTES)

    def encode_field(value: object) -> bytes:
        content = encode(value)
        return tag + _encode_varint(len(content)) + content

    return encode_field


def _integer_field_encoder(number: int) -> _Encoder:
    """Return a function that encodes an integer or a boolean as a protobuf field."""
    tag = _encode_varint(number << 3 | _VARINT)
    return lambda value: tag + _encode_varint(int(value))


def _double_field_encoder(number: int) -> _Encoder:
    tag = _encode_varint(number << 3 | _FIXED64)
    return lambda value: tag + struct.pack("<d", value)


def _repeated_field_encoder(encode: _Encoder) -> _Encoder:
    return lambda values: b"".join(map(encode, values if isinstance(values, list) else [values]))


def _name_value_pairs_encoder(number: int, encode: _Encoder) -> _Encoder:
    """Return a function that encodes a JSON object as repeated protobuf name/value pairs."""
    name, value = _length_delimited_field_encoder(1), _length_delimited_field_encoder(2, encode)
    member = _length_delimited_field_encoder(number, lambda pair: name(pair[0]) + value(pair[1]))
    return lambda members: b"".join(map(member, members.items()))


def _message_encoder(fields: Mapping[str, _Encoder], extensions: int) -> _Encoder:
    """Return a function that encodes a JSON object as a protobuf message.

    `extensions` is the protobuf field number for the vendor extensions (`x-` keys).
    """
    extension = _name_value_pairs_encoder(extensions, _ANY)

    def encode_message(members: Mapping[str, Any]) -> bytes:
        return b"".join(
            fields[key](value) if key in fields else extension({key: value})
            for key, value in members.items()
            if value is not None and (key in fields or key.startswith("x-"))
        )

    return encode_message


def _encode_schema(schema: object) -> bytes:
    """Encode an OpenAPI schema as protobuf. This indirection lets `_SCHEMA` refer to itself."""
    return _SCHEMA(schema)


def _encode_schema_or_boolean(value: object) -> bytes:
    return (
        _integer_field_encoder(2)(value)
        if isinstance(value, bool)
        else _length_delimited_field_encoder(1, _encode_schema)(value)
    )


def _inline_or_ref_item_encoder(encode: _Encoder) -> _Encoder:
    """Return a protobuf encoder for an OpenAPI item that is either inline or a `$ref`."""
    value, reference = (
        _length_delimited_field_encoder(1, encode),
        _length_delimited_field_encoder(2, _length_delimited_field_encoder(1)),
    )
    return lambda item: reference(item["$ref"]) if "$ref" in item else value(item)


def _encode_parameter(parameter: Mapping[str, Any]) -> bytes:
    encode = _PARAMETERS.get(parameter.get("in", ""))
    if encode is None:
        raise ValueError("a parameter is not in the body, the path, the query or a header")
    return encode(parameter)


def _non_body_parameter_encoder(number: int, type_number: int, unique_number: int) -> _Encoder:
    fields = {
        "required": _integer_field_encoder(1),
        "in": _length_delimited_field_encoder(2),
        "description": _length_delimited_field_encoder(3),
        "name": _length_delimited_field_encoder(4),
        "type": _length_delimited_field_encoder(type_number),
        "format": _length_delimited_field_encoder(type_number + 1),
        "uniqueItems": _integer_field_encoder(unique_number),
    }
    return _length_delimited_field_encoder(
        2, _length_delimited_field_encoder(number, _message_encoder(fields, unique_number + 3))
    )


_ANY: Final = _length_delimited_field_encoder(2, msgspec.json.encode)
"""An arbitrary value is YAML, which includes JSON."""
_EXTERNAL_DOCS: Final = _message_encoder(
    {"description": _length_delimited_field_encoder(1), "url": _length_delimited_field_encoder(2)},
    3,
)
_SCHEMA: Final[_Encoder] = _message_encoder(
    {
        "$ref": _length_delimited_field_encoder(1),
        "format": _length_delimited_field_encoder(2),
        "title": _length_delimited_field_encoder(3),
        "description": _length_delimited_field_encoder(4),
        "default": _length_delimited_field_encoder(5, _ANY),
        "multipleOf": _double_field_encoder(6),
        "maximum": _double_field_encoder(7),
        "exclusiveMaximum": _integer_field_encoder(8),
        "minimum": _double_field_encoder(9),
        "exclusiveMinimum": _integer_field_encoder(10),
        "maxLength": _integer_field_encoder(11),
        "minLength": _integer_field_encoder(12),
        "pattern": _length_delimited_field_encoder(13),
        "maxItems": _integer_field_encoder(14),
        "minItems": _integer_field_encoder(15),
        "uniqueItems": _integer_field_encoder(16),
        "maxProperties": _integer_field_encoder(17),
        "minProperties": _integer_field_encoder(18),
        "required": _repeated_field_encoder(_length_delimited_field_encoder(19)),
        "enum": _repeated_field_encoder(_length_delimited_field_encoder(20, _ANY)),
        "additionalProperties": _length_delimited_field_encoder(21, _encode_schema_or_boolean),
        "type": _length_delimited_field_encoder(
            22, _repeated_field_encoder(_length_delimited_field_encoder(1))
        ),
        "items": _length_delimited_field_encoder(
            23, _repeated_field_encoder(_length_delimited_field_encoder(1, _encode_schema))
        ),
        "allOf": _repeated_field_encoder(_length_delimited_field_encoder(24, _encode_schema)),
        "properties": _length_delimited_field_encoder(
            25, _name_value_pairs_encoder(1, _encode_schema)
        ),
        "readOnly": _integer_field_encoder(27),
        "externalDocs": _length_delimited_field_encoder(29, _EXTERNAL_DOCS),
        "example": _length_delimited_field_encoder(30, _ANY),
    },
    31,
)
_BODY_PARAMETER: Final = _message_encoder(
    {
        "description": _length_delimited_field_encoder(1),
        "name": _length_delimited_field_encoder(2),
        "in": _length_delimited_field_encoder(3),
        "required": _integer_field_encoder(4),
        "schema": _length_delimited_field_encoder(5, _encode_schema),
    },
    6,
)
_PARAMETERS: Final = {
    "body": _length_delimited_field_encoder(1, _BODY_PARAMETER),
    "header": _non_body_parameter_encoder(1, type_number=5, unique_number=19),
    "query": _non_body_parameter_encoder(3, type_number=6, unique_number=20),
    "path": _non_body_parameter_encoder(4, type_number=5, unique_number=19),
}
_RESPONSE: Final = _message_encoder(
    {
        "description": _length_delimited_field_encoder(1),
        "schema": _length_delimited_field_encoder(
            2, _length_delimited_field_encoder(1, _encode_schema)
        ),
    },
    5,
)
_OPERATION: Final = _message_encoder(
    {
        "tags": _repeated_field_encoder(_length_delimited_field_encoder(1)),
        "summary": _length_delimited_field_encoder(2),
        "description": _length_delimited_field_encoder(3),
        "operationId": _length_delimited_field_encoder(5),
        "produces": _repeated_field_encoder(_length_delimited_field_encoder(6)),
        "consumes": _repeated_field_encoder(_length_delimited_field_encoder(7)),
        "parameters": _repeated_field_encoder(
            _length_delimited_field_encoder(8, _inline_or_ref_item_encoder(_encode_parameter))
        ),
        "responses": _length_delimited_field_encoder(
            9, _name_value_pairs_encoder(1, _inline_or_ref_item_encoder(_RESPONSE))
        ),
        "schemes": _repeated_field_encoder(_length_delimited_field_encoder(10)),
        "deprecated": _integer_field_encoder(11),
    },
    13,
)
_METHODS: Final = ("get", "put", "post", "delete", "options", "head", "patch")
_PATH_ITEM: Final = _message_encoder(
    {
        **{
            method: _length_delimited_field_encoder(number, _OPERATION)
            for number, method in enumerate(_METHODS, 2)
        },
        "parameters": _repeated_field_encoder(
            _length_delimited_field_encoder(9, _inline_or_ref_item_encoder(_encode_parameter))
        ),
    },
    10,
)
_INFO: Final = _message_encoder(
    {"title": _length_delimited_field_encoder(1), "version": _length_delimited_field_encoder(2)}, 7
)
_HEAD: Final = _message_encoder(
    {
        "swagger": _length_delimited_field_encoder(1),
        "info": _length_delimited_field_encoder(2, _INFO),
    },
    16,
)
_SECTIONS: Final = {
    "paths": (8, _name_value_pairs_encoder(2, _PATH_ITEM)),
    "definitions": (9, _name_value_pairs_encoder(1, _encode_schema)),
    "parameters": (10, _name_value_pairs_encoder(1, _encode_parameter)),
}
"""The field of each section in the document, and the encoder of its members."""
