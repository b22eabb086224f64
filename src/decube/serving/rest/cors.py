"""Cross-origin requests: which web pages may call the API (https://fetch.spec.whatwg.org/#http-cors-protocol).

A browser sends a preflight before a request that a link or form could not send. The response to the
preflight lists the allowed methods and headers. An error in it names the setting that
allows the request; browsers show it to developers in their network panel.
"""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Final

from decube.model.names import quoted
from decube.serving.rest.errors import HttpError
from decube.serving.rest.responses import Headers, Response

if TYPE_CHECKING:
    from collections.abc import Mapping


_METHODS: Final = ("GET", "HEAD", "POST", "PUT", "DELETE")
_ALWAYS_ALLOWED: Final = frozenset({"accept", "accept-language", "content-language"})
_EXPOSED: Final = b"ETag, Retry-After, X-Request-ID"
_PREFLIGHT_MAX_AGE_S: Final = 600
_VARY: Final = (b"vary", b"Origin")
_NO_CONTENT, _BAD_REQUEST = 204, 400


class Cors:
    """The CORS policy: allowed origins and request headers. `*` is a wildcard."""

    def __init__(self, origins: tuple[str, ...], headers: tuple[str, ...]) -> None:
        self._is_any = "*" in origins
        patterns = (re.escape(origin).replace(r"\*", ".*") for origin in origins)
        self._origins = re.compile("|".join(patterns)) if origins else None
        self._headers = frozenset(map(str.lower, headers))
        # A cache must not give one origin the response to another.
        self._vary: Headers = (_VARY,) if origins and not self._is_any else ()

    def headers_for(self, origin: bytes | None) -> Headers:
        """Return the headers of every response to a request from this origin."""
        if origin is None or not self.allows(origin):
            return self._vary
        allowed = b"*" if self._is_any else origin
        return (
            (b"access-control-allow-origin", allowed),
            (b"access-control-expose-headers", _EXPOSED),
            *self._vary,
        )

    def preflight(self, headers: Mapping[bytes, bytes]) -> Response | None:
        """Return the response to a preflight request, or None for another OPTIONS.

        Raises `HttpError`.
        """
        if self._origins is None or b"origin" not in headers:
            return None
        method = headers.get(b"access-control-request-method")
        if method is None:
            return None
        if not self.allows(headers[b"origin"]):
            origin = quoted(headers[b"origin"].decode("latin-1"))
            raise _preflight_error(f"origin {origin} is not in api.rest.cors_origins", "Origin")
        if method.decode("latin-1") not in _METHODS:
            raise _preflight_error(
                f"method {quoted(method.decode('latin-1'))} is not one of {', '.join(_METHODS)}",
                "Access-Control-Request-Method",
            )
        names = self._allowed_headers(headers.get(b"access-control-request-headers", b""))
        return Response(
            _NO_CONTENT,
            b"",
            (
                (b"access-control-allow-methods", ", ".join(_METHODS).encode()),
                (b"access-control-allow-headers", ", ".join(names).encode("latin-1")),
                (b"access-control-max-age", b"%d" % _PREFLIGHT_MAX_AGE_S),
            ),
        )

    def allows(self, origin: bytes) -> bool:
        """Return whether an origin is allowed."""
        return self._is_any or (
            self._origins is not None
            and self._origins.fullmatch(origin.decode("latin-1")) is not None
        )

    def _allowed_headers(self, requested: bytes) -> list[str]:
        """Return the names of all allowed headers, in lower case."""
        names = {name.strip().lower() for name in requested.decode("latin-1").split(",")} - {""}
        if "*" in self._headers:
            return sorted(names)
        if forbidden := sorted(names - self._headers - _ALWAYS_ALLOWED):
            raise _preflight_error(
                f"header {quoted(forbidden[0])} is not in api.rest.cors_headers",
                "Access-Control-Request-Headers",
            )
        return sorted(self._headers)


def _preflight_error(reason: str, field: str) -> HttpError:
    return HttpError(_BAD_REQUEST, "invalid", f"web pages may not send this: {reason}", field=field)
