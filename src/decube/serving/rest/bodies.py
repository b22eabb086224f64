"""Reads JSON bodies into typed structs, with precise errors.

* 415: the content type is not `application/json`. This also blocks forms and plain-text requests
  from foreign web pages, which browsers send without asking.
* 400: the body is not JSON (with line and column), or a key is given twice. Readers disagree about
  which of two keys counts.
* 422: the JSON has another shape. The error has the path of the field, and the most similar name
  for an unknown one.
"""

from __future__ import annotations

import json
import re
from typing import TYPE_CHECKING, Any, Generic, TypeVar

import msgspec

from decube.kit.offload import offload, weigh
from decube.model.names import shown
from decube.serving.rest.charsets import to_utf8
from decube.serving.rest.errors import Problem
from decube.serving.rest.headers import headers_of
from decube.serving.rest.shape_errors import explain

if TYPE_CHECKING:
    from collections.abc import Mapping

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
        """Decode a body that can have long lists or maps, in a thread if so. Raises `Problem`."""
        return await offload(weigh(body) // _VALUES_PER_UNIT, self.read, scope, body)

    def read(self, scope: Scope, body: bytes) -> S:
        """Decode a body. Raises `Problem`."""
        headers = headers_of(scope)
        _check_media_type(headers)
        body = to_utf8(body, headers[b"content-type"].decode("latin-1"))
        try:
            decoded = self._decoder.decode(body)
        except msgspec.ValidationError as error:
            message, field = explain(str(error), self._shape, body)
            raise Problem(_UNPROCESSABLE, "invalid", message, field=field or "$") from error
        except UnicodeDecodeError as error:
            raise Problem(_BAD_REQUEST, "invalid", "the body is not UTF-8") from error
        except RecursionError as error:
            raise Problem(_BAD_REQUEST, "invalid", "the body is nested too deeply") from error
        except msgspec.DecodeError as error:
            raise _bad_json(str(error), body) from error
        # msgspec silently uses the last of two keys.
        try:
            _every_key_once(body.decode())
        except (RecursionError, ValueError) as error:  # in a field that the shape does not read
            raise Problem(_BAD_REQUEST, "invalid", f"the body cannot be read: {error}") from error
        return decoded


def _refuse_repeated(pairs: list[tuple[str, object]]) -> None:
    if len(dict(pairs)) == len(pairs):
        return
    seen: set[str] = set()
    for name, _ in pairs:
        if name in seen:
            raise Problem(_BAD_REQUEST, "invalid", f"{shown(name)} is given twice", field=name)
        seen.add(name)


# Only the keys matter, so numbers are not converted.
_every_key_once = json.JSONDecoder(object_pairs_hook=_refuse_repeated, parse_int=len).decode


def refuse_before_body(request: Request[Any, Any, Any]) -> None:
    """Refuse a body by its headers if the client waits for permission to send it.

    `Expect: 100-continue` requires the final response at this point (RFC 9110, 10.1.1). Raises
    `Problem`.
    """
    if "body" in request.route_handler.parsed_fn_signature.parameters:
        _check_media_type(headers_of(request.scope))


def _check_media_type(headers: Mapping[bytes, bytes]) -> None:
    encoding = headers.get(b"content-encoding", b"identity").decode("latin-1").strip()
    if encoding.lower() not in ("identity", ""):
        raise Problem(
            _UNSUPPORTED_MEDIA_TYPE,
            "unsupported_media_type",
            f"content-encoding {shown(encoding)} is not supported: send the body uncompressed",
            field="content-encoding",
        )
    given = headers.get(b"content-type", b"").decode("latin-1")
    if given.partition(";")[0].strip().lower() != "application/json":
        raise Problem(
            _UNSUPPORTED_MEDIA_TYPE,
            "unsupported_media_type",
            f"content-type is {shown(given) if given else 'missing'}: send application/json",
        )


def _bad_json(text: str, body: bytes) -> Problem:
    found = _AT_BYTE.fullmatch(text)
    reason, at = "it ends too early", len(body)
    if found:
        reason, at = found["reason"], int(found["byte"])
        # Here msgspec reports the position after the first of them.
        at -= reason == "trailing characters"
    line = body.count(b"\n", 0, at) + 1
    column = at - (body.rfind(b"\n", 0, at) + 1) + 1
    return Problem(
        _BAD_REQUEST,
        "invalid",
        f"the body is not JSON: {reason} at line {line}, column {column}",
        position=at,
    )
