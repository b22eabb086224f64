"""Reads JSON bodies into typed structs, with precise errors.

* 415: the content type is not `application/json`. This also blocks forms and plain-text requests
  from foreign web pages, which browsers send without asking.
* 400: the body is not JSON (with line and column), or a key is given twice. Parsers disagree about
  which of two keys wins.
* 422: the JSON does not match the schema. The error has the path of the field, and the most
  similar name for an unknown one.
"""

from __future__ import annotations

import json
import re
from encodings.aliases import aliases
from functools import cache
from typing import TYPE_CHECKING, Final, NamedTuple

import msgspec
from msgspec import inspect

from decube.kit.offload import estimate_json_cost, offload
from decube.kit.text import decode, encoding_of
from decube.model.names import quoted
from decube.serving.rest.errors import HttpError
from decube.serving.rest.headers import headers_of
from decube.serving.rest.parameters import spelling_hint

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from decube.serving.rest.asgi import Scope


_BAD_REQUEST, _UNSUPPORTED_MEDIA_TYPE, _UNPROCESSABLE = 400, 415, 422
_VALUES_PER_UNIT = 10
"""Decoding alone is much faster than the slowest step of a request."""

# msgspec reports the position only as text.
_AT_BYTE = re.compile(r"(?:JSON is malformed: )?(?P<reason>.*) \(byte (?P<byte>\d+)\)", re.DOTALL)
_CHARSET: Final = re.compile(r';[ \t]*+charset[ \t]*+=[ \t]*+"?([^";]*)', re.IGNORECASE)
_CODECS: Final = {
    name.replace("_", ""): codec for alias, codec in aliases.items() for name in (alias, codec)
}
"""Python's codecs by their names without punctuation.

`codecs.lookup` is not used, because it remembers every name that a client sends.
"""
_AT_PATH: Final = re.compile(r"(?P<reason>.*?)(?: - at `(?P<path>[^`]*)`)?", re.DOTALL)
_UNKNOWN_FIELD: Final = re.compile(r"Object contains unknown field `(?P<name>.*)`", re.DOTALL)
_MISSING_FIELD: Final = re.compile(r"Object missing required field `(?P<name>.*)`", re.DOTALL)
_INVALID_ENUM: Final = re.compile(r"Invalid enum value (?P<value>.*)", re.DOTALL)
_PATH_SEGMENT: Final = re.compile(r"[^.\[\]]+")
_TYPE: Final = re.compile(r"`([a-z |]+)`")
_TYPE_NAMES: Final = {
    "array": "a list",
    "bool": "true or false",
    "float": "a number",
    "int": "a whole number",
    "object": "an object",
    "str": "text",
}


class BodyReader[S: msgspec.Struct]:
    """Decodes JSON request bodies into one struct type."""

    def __init__(self, body_type: type[S]) -> None:
        self._decoder = msgspec.json.Decoder(body_type)
        self._body_type = body_type

    async def read_large(self, scope: Scope, body: bytes) -> S:
        """Decode a body that can have long lists or maps, in a thread if so. Raises `HttpError`."""
        return await offload(estimate_json_cost(body) // _VALUES_PER_UNIT, self.read, scope, body)

    def read(self, scope: Scope, body: bytes) -> S:
        """Decode a body. Raises `HttpError`."""
        headers = headers_of(scope)
        validate_media_type(headers)
        body = to_utf8(body, headers[b"content-type"].decode("latin-1"))
        try:
            decoded = self._decoder.decode(body)
        except msgspec.ValidationError as error:
            message, field = explain_validation_error(str(error), self._body_type, body)
            raise HttpError(_UNPROCESSABLE, "invalid", message, field=field or "$") from error
        except RecursionError as error:
            raise HttpError(_BAD_REQUEST, "invalid", "the body is nested too deeply") from error
        except msgspec.DecodeError as error:
            raise _json_syntax_error(str(error), body) from error
        # msgspec silently uses the last of two keys.
        try:
            _validate_unique_keys(body.decode())
        except (RecursionError, ValueError) as error:  # in a field that the struct ignores
            raise HttpError(_BAD_REQUEST, "invalid", f"the body cannot be read: {error}") from error
        return decoded


def _reject_duplicate_keys(pairs: list[tuple[str, object]]) -> None:
    if len(dict(pairs)) == len(pairs):
        return
    seen: set[str] = set()
    for name, _ in pairs:
        if name in seen:
            raise HttpError(_BAD_REQUEST, "invalid", f"{quoted(name)} is given twice", field=name)
        seen.add(name)


# Only the keys matter, so numbers are not converted.
_validate_unique_keys = json.JSONDecoder(
    object_pairs_hook=_reject_duplicate_keys, parse_int=len
).decode


def validate_media_type(headers: Mapping[bytes, bytes]) -> None:
    """Require uncompressed `application/json`. Raises `HttpError`."""
    encoding = headers.get(b"content-encoding", b"identity").decode("latin-1").strip()
    if encoding.lower() not in ("identity", ""):
        raise HttpError(
            _UNSUPPORTED_MEDIA_TYPE,
            "unsupported_media_type",
            f"content-encoding {quoted(encoding)} is not supported: send the body uncompressed",
            field="content-encoding",
        )
    content_type = headers.get(b"content-type", b"").decode("latin-1")
    if content_type.partition(";")[0].strip().lower() != "application/json":
        raise HttpError(
            _UNSUPPORTED_MEDIA_TYPE,
            "unsupported_media_type",
            f"content-type is {quoted(content_type) if content_type else 'missing'}: "
            "send application/json",
        )


def _json_syntax_error(message: str, body: bytes) -> HttpError:
    match = _AT_BYTE.fullmatch(message)
    reason, offset = "it ends too early", len(body)
    if match:
        reason, offset = match["reason"], int(match["byte"])
        # Here msgspec reports the position after the first of them.
        offset -= reason == "trailing characters"
    line = body.count(b"\n", 0, offset) + 1
    column = offset - (body.rfind(b"\n", 0, offset) + 1) + 1
    return HttpError(
        _BAD_REQUEST,
        "invalid",
        f"the body is not JSON: {reason} at line {line}, column {column}",
        position=offset,
    )


def to_utf8(body: bytes, content_type: str) -> bytes:
    """Return a body in UTF-8 without a byte-order mark (RFC 8259, 8.1). Raises `HttpError`.

    Files from Windows often have such a mark or are in UTF-16. The mark takes precedence over the
    `charset` of the content type.
    """
    match = _CHARSET.search(content_type)
    name = (match[1].strip() if match else "") or "utf-8"
    try:
        charset = _CODECS[name.lower().replace("-", "").replace("_", "")]
        return decode(body, charset=charset).encode()
    except LookupError as error:  # also for a codec that is not for text, such as zlib
        raise HttpError(
            _UNSUPPORTED_MEDIA_TYPE,
            "unsupported_media_type",
            f"charset {quoted(name)} is not supported: send the body in UTF-8",
            field="content-type",
        ) from error
    except ValueError as error:
        encoding = encoding_of(body, name).upper().removesuffix("-SIG")
        raise HttpError(_BAD_REQUEST, "invalid", f"the body is not {encoding}") from error


class FieldError(NamedTuple):
    """A validation message, and the path of its field; "" for the whole body."""

    message: str
    field: str


def explain_validation_error(
    message: str, body_type: type[msgspec.Struct], body: bytes
) -> FieldError:
    """Translate a `msgspec.ValidationError` from Python's terms into JSON's.

    "Expected `array`, got `str` - at `$.command`" becomes "command: expected a list, got text".
    """
    match = _AT_PATH.fullmatch(message)
    reason, path = (match["reason"], match["path"] or "$") if match else (message, "$")
    path = path.removeprefix("$").removeprefix(".")
    if unknown := _UNKNOWN_FIELD.fullmatch(reason):
        field = _child_path(path, unknown["name"])
        hint = spelling_hint(unknown["name"], _field_names_at(body_type, path))
        return FieldError(f"unknown field {quoted(field)}: {hint}", field)
    if missing := _MISSING_FIELD.fullmatch(reason):
        field = _child_path(path, missing["name"])
        return FieldError(f"{field} is required", field)
    if path.endswith("[...]"):
        path = _key_with_wrong_value(path.removesuffix("[...]"), body)
    elif wrong := _INVALID_ENUM.fullmatch(reason):
        type_info = _type_at_path(body_type, path)
        if isinstance(type_info, inspect.LiteralType):
            choices = ", ".join(map(str, type_info.values))
            return FieldError(f"{path}: {wrong['value']} is not one of {choices}", path)
    reason = _TYPE.sub(_describe_types, reason[:1].lower() + reason[1:])
    return FieldError(f"{path or 'the body'}: {reason}", path)


def _describe_types(match: re.Match[str]) -> str:
    return " or ".join(_TYPE_NAMES.get(name, name) for name in match[1].split(" | "))


def _child_path(path: str, name: str) -> str:
    return f"{path}.{name}" if path else name


def _field_names_at(body_type: type[msgspec.Struct], path: str) -> Sequence[str]:
    """Return the fields that an object at a path can have."""
    type_info = _type_at_path(body_type, path)
    return (
        [field.encode_name for field in type_info.fields]
        if isinstance(type_info, inspect.StructType)
        else ()
    )


def _type_at_path(body_type: type[msgspec.Struct], path: str) -> inspect.Type | None:
    """Return the type at a path like `env_vars.args[0]`."""
    type_info: inspect.Type | None = _body_type_info(body_type)
    for segment in _PATH_SEGMENT.findall(path):
        if isinstance(type_info, inspect.StructType):
            type_info = next(
                (field.type for field in type_info.fields if field.encode_name == segment), None
            )
        elif isinstance(type_info, inspect.ListType | inspect.VarTupleType):
            type_info = type_info.item_type
        else:
            return None
        type_info = _without_null(type_info)
    return type_info


def _without_null(type_info: inspect.Type | None) -> inspect.Type | None:
    """Return `T` for `T | None`, and any other type as it is."""
    if not isinstance(type_info, inspect.UnionType):
        return type_info
    others = [member for member in type_info.types if not isinstance(member, inspect.NoneType)]
    return others[0] if len(others) == 1 else type_info


@cache
def _body_type_info(body_type: type[msgspec.Struct]) -> inspect.Type:
    """Return the type of a body, which takes milliseconds to compute."""
    return inspect.type_info(body_type)


def _key_with_wrong_value(path: str, body: bytes) -> str:
    """Return the path of the map entry that is not a string. msgspec names only the map."""
    try:
        entries = msgspec.json.decode(body).get(path)
    except msgspec.DecodeError, RecursionError:
        # The JSON after that value is malformed.
        return path
    if not isinstance(entries, dict):
        return path  # a map within another object
    wrong = next((key for key, value in entries.items() if not isinstance(value, str)), "")
    return f"{path}.{wrong}"
