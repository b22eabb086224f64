"""Reads JSON bodies into typed structs, with precise errors.

* 415: the content type is not `application/json`. This also blocks forms and plain-text requests
  from foreign web pages, which browsers send without asking.
* 400: the body is not JSON (with line and column), or a key is given twice. Readers disagree about
  which of two keys counts.
* 422: the JSON has another shape. The error has the path of the field, and the most similar name
  for an unknown one.
"""

from __future__ import annotations

import codecs
import json
import re
from functools import cache
from typing import TYPE_CHECKING, Any, Final, Generic, NamedTuple, TypeVar

import msgspec
from msgspec import inspect

from decube.kit.offload import offload, weigh
from decube.model.names import shown
from decube.serving.rest.errors import HttpError
from decube.serving.rest.headers import headers_of
from decube.serving.rest.parameters import spelling_hint

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from litestar import Request
    from litestar.types import Scope

S = TypeVar("S", bound=msgspec.Struct)

_BAD_REQUEST, _UNSUPPORTED_MEDIA_TYPE, _UNPROCESSABLE = 400, 415, 422
_VALUES_PER_UNIT = 10
"""Decoding alone is much faster than the slowest step of a request."""

# msgspec reports the position only as text.
_AT_BYTE = re.compile(r"(?:JSON is malformed: )?(?P<reason>.*) \(byte (?P<byte>\d+)\)", re.DOTALL)


class BodyReader(Generic[S]):
    """Reads bodies of one shape."""

    def __init__(self, shape: type[S]) -> None:
        self._decoder = msgspec.json.Decoder(shape)
        self._shape = shape

    async def read_large(self, scope: Scope, body: bytes) -> S:
        """Decode a body that can have long lists or maps, in a thread if so. Raises `HttpError`."""
        return await offload(weigh(body) // _VALUES_PER_UNIT, self.read, scope, body)

    def read(self, scope: Scope, body: bytes) -> S:
        """Decode a body. Raises `HttpError`."""
        headers = headers_of(scope)
        _check_media_type(headers)
        body = to_utf8(body, headers[b"content-type"].decode("latin-1"))
        try:
            decoded = self._decoder.decode(body)
        except msgspec.ValidationError as error:
            message, field = explain_validation_error(str(error), self._shape, body)
            raise HttpError(_UNPROCESSABLE, "invalid", message, field=field or "$") from error
        except UnicodeDecodeError as error:
            raise HttpError(_BAD_REQUEST, "invalid", "the body is not UTF-8") from error
        except RecursionError as error:
            raise HttpError(_BAD_REQUEST, "invalid", "the body is nested too deeply") from error
        except msgspec.DecodeError as error:
            raise _bad_json(str(error), body) from error
        # msgspec silently uses the last of two keys.
        try:
            _every_key_once(body.decode())
        except (RecursionError, ValueError) as error:  # in a field that the shape does not read
            raise HttpError(_BAD_REQUEST, "invalid", f"the body cannot be read: {error}") from error
        return decoded


def _refuse_repeated(pairs: list[tuple[str, object]]) -> None:
    if len(dict(pairs)) == len(pairs):
        return
    seen: set[str] = set()
    for name, _ in pairs:
        if name in seen:
            raise HttpError(_BAD_REQUEST, "invalid", f"{shown(name)} is given twice", field=name)
        seen.add(name)


# Only the keys matter, so numbers are not converted.
_every_key_once = json.JSONDecoder(object_pairs_hook=_refuse_repeated, parse_int=len).decode


def refuse_before_body(request: Request[Any, Any, Any]) -> None:
    """Refuse a body by its headers if the client waits for permission to send it.

    `Expect: 100-continue` requires the final response at this point (RFC 9110, 10.1.1). Raises
    `HttpError`.
    """
    if "body" in request.route_handler.parsed_fn_signature.parameters:
        _check_media_type(headers_of(request.scope))


def _check_media_type(headers: Mapping[bytes, bytes]) -> None:
    encoding = headers.get(b"content-encoding", b"identity").decode("latin-1").strip()
    if encoding.lower() not in ("identity", ""):
        raise HttpError(
            _UNSUPPORTED_MEDIA_TYPE,
            "unsupported_media_type",
            f"content-encoding {shown(encoding)} is not supported: send the body uncompressed",
            field="content-encoding",
        )
    given = headers.get(b"content-type", b"").decode("latin-1")
    if given.partition(";")[0].strip().lower() != "application/json":
        raise HttpError(
            _UNSUPPORTED_MEDIA_TYPE,
            "unsupported_media_type",
            f"content-type is {shown(given) if given else 'missing'}: send application/json",
        )


def _bad_json(text: str, body: bytes) -> HttpError:
    found = _AT_BYTE.fullmatch(text)
    reason, at = "it ends too early", len(body)
    if found:
        reason, at = found["reason"], int(found["byte"])
        # Here msgspec reports the position after the first of them.
        at -= reason == "trailing characters"
    line = body.count(b"\n", 0, at) + 1
    column = at - (body.rfind(b"\n", 0, at) + 1) + 1
    return HttpError(
        _BAD_REQUEST,
        "invalid",
        f"the body is not JSON: {reason} at line {line}, column {column}",
        position=at,
    )


# MERGED Converts JSON bodies to UTF-8, the encoding that JSON has between programs (RFC 8259, 8.1).
# MERGED
# MERGED Files from Windows often start with a byte-order mark or are in UTF-16. Both are clear, so that they
# MERGED are accepted, with or without a `charset` in the content type.

_BAD_REQUEST, _UNSUPPORTED_MEDIA_TYPE = 400, 415
_UTF_8: Final = "utf-8"
# The marks of UTF-32 start with those of UTF-16.
_MARKS: Final = (
    (codecs.BOM_UTF8, _UTF_8),
    (codecs.BOM_UTF32_LE, "utf-32"),
    (codecs.BOM_UTF32_BE, "utf-32"),
    (codecs.BOM_UTF16_LE, "utf-16"),
    (codecs.BOM_UTF16_BE, "utf-16"),
)
_CHARSET: Final = re.compile(r';[ \t]*+charset[ \t]*+=[ \t]*+"?([^";]*)', re.IGNORECASE)
_ENCODINGS: Final = {
    "": _UTF_8,
    "utf8": _UTF_8,
    "ascii": "ascii",
    "usascii": "ascii",
    "utf16": "utf-16",
    "utf16le": "utf-16-le",
    "utf16be": "utf-16-be",
    "utf32": "utf-32",
    "utf32le": "utf-32-le",
    "utf32be": "utf-32-be",
    "iso88591": "latin-1",
    "latin1": "latin-1",
    "windows1252": "cp1252",
    "cp1252": "cp1252",
}
"""Python's encodings, by the names of charsets without punctuation.

Python's own look-up is not used, because it remembers every unknown name.
"""


def to_utf8(body: bytes, content_type: str) -> bytes:
    """Return the body in UTF-8 without a byte-order mark. Raises `HttpError`.

    A byte-order mark is stronger than the charset of the content type. Bytes without either are
    returned unchanged.
    """
    if ";" not in content_type and b"\0" < body[:1] < b"\x80":
        return body
    encoding = _marked(body) or _declared(content_type)
    if encoding == _UTF_8:
        return body.removeprefix(codecs.BOM_UTF8)
    try:
        return body.decode(encoding).removeprefix("\ufeff").encode()
    except UnicodeError as error:
        raise HttpError(_BAD_REQUEST, "invalid", f"the body is not {encoding.upper()}") from error


def _marked(body: bytes) -> str:
    return next((encoding for mark, encoding in _MARKS if body.startswith(mark)), "")


def _declared(content_type: str) -> str:
    found = _CHARSET.search(content_type)
    name = found[1].strip() if found else ""
    encoding = _ENCODINGS.get(name.lower().replace("-", "").replace("_", ""))
    if encoding is None:
        raise HttpError(
            _UNSUPPORTED_MEDIA_TYPE,
            "unsupported_media_type",
            f"charset {shown(name)} is not supported: send the body in UTF-8",
            field="content-type",
        )
    return encoding


# MERGED Explains why a JSON body does not have the shape of a struct.
# MERGED
# MERGED msgspec reports the position and path only as text, in the terms of Python:
# MERGED
# MERGED     Expected `array`, got `str` - at `$.command`    ->  command: expected a list, got text

_AT_PATH: Final = re.compile(r"(?P<reason>.*?)(?: - at `(?P<path>[^`]*)`)?", re.DOTALL)
_UNKNOWN_FIELD: Final = re.compile(r"Object contains unknown field `(?P<name>.*)`", re.DOTALL)
_MISSING_FIELD: Final = re.compile(r"Object missing required field `(?P<name>.*)`", re.DOTALL)
_WRONG_CHOICE: Final = re.compile(r"Invalid enum value (?P<value>.*)", re.DOTALL)
_STEP: Final = re.compile(r"[^.\[\]]+")
_TYPE: Final = re.compile(r"`([a-z |]+)`")
_WORDS: Final = {
    "array": "a list",
    "bool": "true or false",
    "float": "a number",
    "int": "a whole number",
    "object": "an object",
    "str": "text",
}


class FieldError(NamedTuple):
    """What is wrong, and the path of the field; "" for the whole body."""

    message: str
    field: str


def explain_validation_error(text: str, shape: type[msgspec.Struct], body: bytes) -> FieldError:
    """Translate the text of a `msgspec.ValidationError` about a body."""
    found = _AT_PATH.fullmatch(text)
    reason, path = (found["reason"], found["path"] or "$") if found else (text, "$")
    path = path.removeprefix("$").removeprefix(".")
    if unknown := _UNKNOWN_FIELD.fullmatch(reason):
        field = _below(path, unknown["name"])
        hint = spelling_hint(unknown["name"], _names_at(shape, path))
        return FieldError(f"unknown field {shown(field)}: {hint}", field)
    if missing := _MISSING_FIELD.fullmatch(reason):
        field = _below(path, missing["name"])
        return FieldError(f"{field} is required", field)
    if path.endswith("[...]"):
        path = _key_with_wrong_value(path.removesuffix("[...]"), body)
    elif wrong := _WRONG_CHOICE.fullmatch(reason):
        kind = _type_at(shape, path)
        if isinstance(kind, inspect.LiteralType):
            choices = ", ".join(map(str, kind.values))
            return FieldError(f"{path}: {wrong['value']} is not one of {choices}", path)
    reason = _TYPE.sub(_in_words, reason[:1].lower() + reason[1:])
    return FieldError(f"{path or 'the body'}: {reason}", path)


def _in_words(found: re.Match[str]) -> str:
    return " or ".join(_WORDS.get(name, name) for name in found[1].split(" | "))


def _below(path: str, name: str) -> str:
    return f"{path}.{name}" if path else name


def _names_at(shape: type[msgspec.Struct], path: str) -> Sequence[str]:
    """Return the fields that an object at a path can have."""
    kind = _type_at(shape, path)
    return [one.encode_name for one in kind.fields] if isinstance(kind, inspect.StructType) else ()


def _type_at(shape: type[msgspec.Struct], path: str) -> inspect.Type | None:
    """Return the type at a path like `env_vars.args[0]`."""
    kind: inspect.Type | None = _type_of(shape)
    for step in _STEP.findall(path):
        if isinstance(kind, inspect.StructType):
            kind = next((one.type for one in kind.fields if one.encode_name == step), None)
        elif isinstance(kind, inspect.ListType | inspect.VarTupleType):
            kind = kind.item_type
        else:
            return None
    return kind


@cache
def _type_of(shape: type[msgspec.Struct]) -> inspect.Type:
    """Return the type of a body, which takes milliseconds to compute."""
    return inspect.type_info(shape)


def _key_with_wrong_value(path: str, body: bytes) -> str:
    """Return the path of the map entry that is not a text. msgspec reports only the map."""
    try:
        entries = msgspec.json.decode(body).get(path)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError):
        # The JSON after that value is malformed.
        return path
    if not isinstance(entries, dict):
        return path  # a map within another object
    wrong = next((key for key, value in entries.items() if not isinstance(value, str)), "")
    return f"{path}.{wrong}"
