"""Keeps the links and redirects of a proxied web server below the path of the proxy.

    /docs  ->  /api/v1/namespaces/default/pods/web/proxy/docs

Follows upstream's `proxy.Transport`. A pod controls the HTML, so each pattern reads it in linear
time: it is possessive, and matches to the end of the input if a delimiter is missing.
"""

from __future__ import annotations

import html
import re
import zlib
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from decube.kit.http.decompression import decompress
from decube.kit.http.negotiation import GZIP_WINDOW_BITS
from decube.kit.offload import offload

if TYPE_CHECKING:
    from collections.abc import Mapping

    from decube.apiserver.http.responses import Headers
    from decube.serving.rest.asgi import Message, Send


HTML_BYTES_MAX: Final = 4 << 20
"""A larger page passes unchanged."""
_URL_ATTRIBUTES: Final[Mapping[bytes, tuple[bytes, ...]]] = {
    **dict.fromkeys((b"a", b"area", b"base", b"link"), (b"href",)),
    **dict.fromkeys((b"audio", b"embed", b"script", b"source"), (b"src",)),
    **dict.fromkeys((b"blockquote", b"del", b"ins", b"q"), (b"cite",)),
    **dict.fromkeys((b"frame", b"iframe"), (b"longdesc", b"src")),
    b"applet": (b"codebase",),
    b"body": (b"background",),
    b"button": (b"formaction",),
    b"command": (b"icon",),
    b"form": (b"action",),
    b"head": (b"profile",),
    b"html": (b"manifest",),
    b"img": (b"longdesc", b"src", b"usemap"),
    b"input": (b"src", b"usemap", b"formaction"),
    b"object": (b"classid", b"codebase", b"data", b"usemap"),
    b"video": (b"poster", b"src"),
}
_COMMENT_OR_TAG: Final = re.compile(
    rb"""<!--.*?(?:-->|\Z)|<([a-zA-Z][^\s/>]*+)((?:=\s*+(?:"[^"]*+"?|'[^']*+'?)|[^>])*+)""",
    re.DOTALL,
)
_ATTRIBUTE: Final = re.compile(
    rb"""([^\s=/]++)(?:\s*+=\s*+(?:"([^"]*+)"?|'([^']*+)'?|(\S*+)))?""",
)
_RAW_TEXT_ENDS: Final = {
    tag: re.compile(rb"</%b|\Z" % tag, re.IGNORECASE)
    for tag in (b"script", b"style", b"textarea", b"title")
}
_ORIGIN: Final = re.compile(rb"(?:https?:)?//([^/?#]*+)", re.IGNORECASE)
_CORS_HEADERS: Final = frozenset(
    b"access-control-allow-" + name for name in (b"credentials", b"headers", b"methods", b"origin")
)
_ENCODING_HEADERS: Final = (b"content-encoding", b"content-length")
_BYTES_PER_TAG: Final = 20
"""Estimates the cost of a page, so that a large one does not hold up other requests."""
_WINDOW_BITS: Final[Mapping[bytes, int]] = {b"gzip": GZIP_WINDOW_BITS, b"deflate": zlib.MAX_WBITS}


class LinkRewriter(NamedTuple):
    """Prepends the proxy's `prefix` to absolute paths, and to URLs of the backend's `hosts`."""

    prefix: bytes
    hosts: frozenset[bytes]

    def rewrite_url(self, url: bytes) -> bytes:
        """Rewrite a backend's link so that it goes through the API server's proxy."""
        if origin := _ORIGIN.match(url):
            if origin[1] not in self.hosts:
                return url
            url = b"/" + url[origin.end() :].removeprefix(b"/")
        is_outside = url.startswith(b"/") and not url.startswith(self.prefix)
        return self.prefix + url if is_outside else url

    def rewrite_html(self, page: bytes) -> bytes:
        """Rewrite the URLs in the attributes of a page, and keep all other bytes."""
        escaped = self._replace(prefix=html.escape(self.prefix.decode("latin-1")).encode("latin-1"))
        parts: list[bytes] = []
        copied = position = 0
        while tag := _COMMENT_OR_TAG.search(page, position):
            name, position = (tag[1] or b"").lower(), tag.end()
            names = _URL_ATTRIBUTES.get(name, ())
            for attribute in _ATTRIBUTE.finditer(page, *tag.span(2)) if names else ():
                value = attribute.lastindex or 1
                if value > 1 and attribute[1].lower() in names:
                    start, end = attribute.span(value)
                    parts += (page[copied:start], escaped.rewrite_url(page[start:end]))
                    copied = end
            if name in _RAW_TEXT_ENDS and (closing := _RAW_TEXT_ENDS[name].search(page, position)):
                position = closing.start()
        return b"".join([*parts, page[copied:]])


class LinkRewritingAsgiSender:
    """An ASGI `send` that rewrites `Location` and HTML, and removes the backend's CORS headers."""

    def __init__(self, send: Send, rewriter: LinkRewriter) -> None:
        self._send = send
        self._rewriter = rewriter
        self._html_start: dict[str, Any] | None = None
        """The start of a response, held back while its HTML is collected."""
        self._html = bytearray()

    async def send(self, message: Message) -> None:
        """Forward an ASGI message, or buffer it if it is part of an HTML page to rewrite."""
        if message["type"] == "http.response.start":
            headers = self._rewrite_location_and_strip_cors(message["headers"])
            message = {**message, "headers": headers}
            if _is_complete_html_response(message["status"], dict(headers)):
                self._html_start = message
                return
        elif (start := self._html_start) is not None:
            self._html += message["body"]
            if message.get("more_body") and len(self._html) <= HTML_BYTES_MAX:
                return
            body, self._html_start = bytes(self._html), None
            self._html.clear()
            if body and not message.get("more_body"):
                start["headers"], body = await self._rewrite_links_in_html_body(
                    start["headers"], body
                )
            await self._send(start)
            message = {**message, "body": body}
        await self._send(message)

    def _rewrite_location_and_strip_cors(self, headers: Headers) -> Headers:
        return [
            (name, self._rewriter.rewrite_url(value) if name == b"location" else value)
            for field, value in headers
            if (name := field.lower()) not in _CORS_HEADERS
        ]

    async def _rewrite_links_in_html_body(
        self, headers: Headers, body: bytes
    ) -> tuple[Headers, bytes]:
        """Decompress a proxied HTML page, rewrite its links, and return its headers and body.

        Returns both unchanged if the body cannot be decompressed.
        """
        encoding = dict(headers).get(b"content-encoding", b"").lower()
        page = _decompress_response_body(body, encoding) if encoding else body
        if page is None:
            return headers, body
        kept = [field for field in headers if field[0] not in _ENCODING_HEADERS]
        return kept, await offload(len(page) // _BYTES_PER_TAG, self._rewriter.rewrite_html, page)


def _is_complete_html_response(status: int, headers: Mapping[bytes, bytes]) -> bool:
    media_type = headers.get(b"content-type", b"").partition(b";")[0].strip().lower()
    return media_type == b"text/html" and status not in (101, 206)


def _decompress_response_body(body: bytes, encoding: bytes) -> bytes | None:
    """Decompress a body; None for an unknown encoding, corrupt data, or over `HTML_BYTES_MAX`."""
    if encoding not in _WINDOW_BITS:
        return None
    try:
        return decompress(body, HTML_BYTES_MAX, _WINDOW_BITS[encoding])
    except ValueError:
        return None
