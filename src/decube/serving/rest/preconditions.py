"""Conditional requests: `If-Match`, `If-None-Match` (RFC 9110, section 13) and `resource_version`.

The ETag of an object is its resource version. For a GET, `ConditionalRead` replaces the response:
412 if `If-Match` lists other tags, then 304 if `If-None-Match` lists this one. A write route
declares `conditional` and uses `WriteCondition`, because check and write must be atomic. On other
write routes, a precondition that cannot hold is rejected. Dates are ignored: no resource has a
modification date.

Proxies that compress a response alter its tag: nginx sends `W/"12"`, Apache and Caddy send
`"12-gzip"`. The tag identifies a version of the object, not its encoding, so both match `"12"`.
"""

from __future__ import annotations

import re
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Final, cast

from decube.kit.errors import Conflict, Invalid, NotFound
from decube.model.metadata import parse_resource_version
from decube.model.names import quoted
from decube.objects.objects import ATTEMPTS_MAX
from decube.serving.rest.errors import HttpError, error_body
from decube.serving.rest.headers import headers_of
from decube.serving.rest.responses import Header, Response

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Mapping

    from decube.model.metadata import Resource
    from decube.serving.rest.asgi import Message, Receive, Scope, Send

IF_MATCH: Final = b"if-match"
IF_NONE_MATCH: Final = b"if-none-match"

_OK, _NOT_MODIFIED, _BAD_REQUEST, _PRECONDITION_FAILED = 200, 304, 400, 412
_ANY: Final = b"*"
# Digits without quotes are not an ETag, but people type them. `*+` gives no spaces back, so that a
# long value takes no longer than its length.
_ELEMENT: Final = re.compile(
    rb'[ \t]*+(?:(?:W/)?"(?P<tag>[\x21\x23-\x7e\x80-\xff]*)"|(?P<bare>[0-9]+))?[ \t]*+(?:,|$)'
)
_ENCODING: Final = re.compile(r"-(gzip|br|zstd|deflate)\Z")
_KEPT_WHEN_NOT_MODIFIED: Final = frozenset(
    {b"etag", b"cache-control", b"content-location", b"expires", b"vary"}
)
_ABSENT = "0"
"""A version that no stored object has."""


class ETags:
    """The value of `If-Match` or `If-None-Match`: a set of ETags, or `*`."""

    __slots__ = ("is_any", "values")

    def __init__(self, field: bytes, value: bytes) -> None:
        """Read the value. Raises `HttpError`."""
        self.is_any = value.strip() == _ANY
        self.values = frozenset[str]() if self.is_any else _parse_etags(field, value)

    def match(self, tag: str) -> bool:
        """Return whether an unquoted ETag matches."""
        return self.is_any or tag in self.values


def etag_header(resource_version: str) -> Header:
    """Return the `ETag` header of an object."""
    return b"etag", f'"{resource_version}"'.encode()


def read_tags(headers: Mapping[bytes, bytes], field: bytes) -> ETags | None:
    """Return the tags of a header field, or None if it is absent. Raises `HttpError`."""
    value = headers.get(field)
    return None if value is None else ETags(field, value)


def _parse_etags(field: bytes, value: bytes) -> frozenset[str]:
    tags: set[str] = set()
    position = 0
    while position < len(value):
        element = _ELEMENT.match(value, position)
        if element is None:
            raise _malformed_etag_error(field, value)
        tag = element["bare"] if element["tag"] is None else element["tag"]
        if tag is not None:
            tags.add(_ENCODING.sub("", tag.decode("latin-1")))
        position = element.end()
    if not tags:
        raise _malformed_etag_error(field, value)
    return frozenset(tags)


def _malformed_etag_error(field: bytes, value: bytes) -> HttpError:
    name = "If-Match" if field == IF_MATCH else "If-None-Match"
    text = quoted(value.decode("latin-1"))
    message = f'{name} {text} is not a list of ETags like "12", nor *'
    return HttpError(_BAD_REQUEST, "invalid", message, field=name)


def reject_unsupported_preconditions(scope: Scope, method: str) -> None:
    """Reject a write whose route cannot evaluate its precondition. Raises `HttpError`."""
    headers = headers_of(scope)
    expected = read_tags(headers, IF_MATCH)
    excluded = read_tags(headers, IF_NONE_MATCH)
    if expected is not None and not expected.is_any:
        raise precondition_failed("If-Match cannot be met: this resource has no ETag")
    # A POST or PUT without ETags only creates, which is the meaning of `*`.
    if method == "DELETE" and excluded is not None and excluded.is_any:
        raise precondition_failed("If-None-Match: * allows no deletion")


def precondition_failed(message: str, **details: object) -> HttpError:
    """Return the error for a request whose precondition, such as `If-Match`, failed."""
    return HttpError(_PRECONDITION_FAILED, "precondition_failed", message, **details)


class ConditionalRead:
    """Sends the response to a GET, or 304 or 412 in its place."""

    def __init__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Read the conditions. Raises `HttpError`."""
        headers = headers_of(scope)
        self._expected = read_tags(headers, IF_MATCH)
        self._cached = read_tags(headers, IF_NONE_MATCH)
        self._scope, self._receive, self._send = scope, receive, send
        self._is_replaced = False

    async def send(self, message: Message) -> None:
        """Send a message of the response, unless another response replaces it."""
        if message["type"] == "http.response.start" and message["status"] == _OK:
            response = self._replacement_response(cast("Any", message)["headers"])
            if response is not None:
                self._is_replaced = True
                await response(self._scope, self._receive, self._send)
        if not self._is_replaced:
            await self._send(message)

    def _replacement_response(self, headers: list[tuple[bytes, bytes]]) -> Response | None:
        etag = next((value for name, value in headers if name == b"etag"), None)
        if etag is None:
            return None
        tag = etag.decode("latin-1").strip('"')
        if self._expected is not None and not self._expected.match(tag):
            text = f"the ETag is {etag.decode('latin-1')}, which If-Match does not name"
            return Response(_PRECONDITION_FAILED, error_body("precondition_failed", text))
        if self._cached is not None and self._cached.match(tag):
            kept = [header for header in headers if header[0] in _KEPT_WHEN_NOT_MODIFIED]
            return Response(_NOT_MODIFIED, b"", kept)
        return None


@dataclass(frozen=True, slots=True)
class WriteCondition:
    """The resource versions that a write requires, and those that it excludes.

    The store compares a single version within the write's transaction. Any other condition is
    evaluated against the current version, and the write is conditional on that version. After a
    conflict, the evaluation is repeated.
    """

    expected: frozenset[str] | None
    excluded: ETags | None

    async def write[Result](
        self,
        noun: str,
        read: Callable[[], Awaitable[Resource]],
        write: Callable[[str], Awaitable[Result]],
    ) -> Result:
        """Write if the condition holds. `write` receives the required version, "" for any.

        `read` returns the current object or raises `NotFound`. This raises `Conflict` for
        `expected` and `HttpError` (412) for `excluded`.
        """
        if self.excluded is None and (self.expected is None or len(self.expected) == 1):
            return await write("".join(self.expected or ()))
        for _ in range(ATTEMPTS_MAX):
            current = await _read_resource_version(read)
            if self.expected is not None and current not in (*self.expected, _ABSENT):
                return await write(max(self.expected, key=int))
            if self.excluded is not None and current != _ABSENT and self.excluded.match(current):
                raise precondition_failed(
                    f"the {noun} exists at resource version {current}, which "
                    "If-None-Match excludes",
                    resource_version=current,
                )
            try:
                return await write(current)
            except Conflict:
                if self.expected is not None:
                    raise
        raise Conflict(f"other writers changed the {noun} {ATTEMPTS_MAX} times: try again")


def read_condition(scope: Scope, *versions: str) -> WriteCondition:
    """Parse the preconditions of a request. `versions` come from its query and body."""
    headers = headers_of(scope)
    tags = read_tags(headers, IF_MATCH)
    expected = None
    if tags is not None and not tags.is_any:
        expected = frozenset(tag for tag in tags.values if tag.isascii() and tag.isdigit())
        if not expected:
            raise Invalid('If-Match has no ETag of an object, like "12"', field="If-Match")
    given_versions = frozenset(
        str(parse_resource_version(version)) for version in versions if version
    )
    if len(given_versions) > 1 or (expected is not None and not given_versions <= expected):
        differing = ", ".join(sorted(given_versions | (expected or frozenset())))
        raise Invalid(
            f"resource_version and If-Match differ: {differing}", field="resource_version"
        )
    return WriteCondition(given_versions or expected, read_tags(headers, IF_NONE_MATCH))


async def _read_resource_version(read: Callable[[], Awaitable[Resource]]) -> str:
    try:
        return str((await read()).metadata.resource_version)
    except NotFound:
        return _ABSENT
