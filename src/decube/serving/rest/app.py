"""Builds the Litestar application from the routes of all parts, and its fast path."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Any, Final

from litestar import Litestar, Request
from litestar.handlers import HTTPRouteHandler
from litestar.params import RawBody
from litestar.types import ASGIApp, Scope

from decube.serving.rest.bodies import validate_media_type
from decube.serving.rest.errors import HttpError, exception_handler, handler_error_response
from decube.serving.rest.headers import headers_of
from decube.serving.rest.openapi.docs_page import DocsRoutes
from decube.serving.rest.preconditions import (
    IF_MATCH,
    IF_NONE_MATCH,
    reject_unsupported_preconditions,
)
from decube.serving.rest.responses import Response
from decube.serving.rest.routing import ENDPOINT_KEY, Endpoint, RestRoutes, endpoint_of

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping, Sequence

    from litestar.types import HTTPScope, Receive, Send

    from decube.serving.rest.access import RestAccess
    from decube.serving.rest.dependencies import RestOptions

_NO_CONTENT = 204
_PARAMETER: Final = re.compile(r"\{(\w+)\}")
_HEADERS_FOR_LITESTAR: Final = frozenset({b"expect", b"if-match", b"if-none-match"})
_BAD_REQUEST: Final = 400


def create_app(
    routes: Sequence[RestRoutes], options: RestOptions, version: str, access: RestAccess
) -> tuple[Litestar, FastPath]:
    """Create the Litestar application, and the router that bypasses it for hot routes."""
    docs = RestRoutes(DocsRoutes(version, routes))
    endpoints = [endpoint for part in (*routes, docs) for endpoint in part.endpoints]
    handlers = {endpoint: _make_litestar_handler(endpoint, access) for endpoint in endpoints}
    app = Litestar(
        _with_options_handlers(handlers.values()),
        exception_handlers={Exception: exception_handler(options.body_bytes_max)},
        openapi_config=None,
        logging_config=None,
        request_max_body_size=options.body_bytes_max,
    )
    return app, FastPath(handlers, access, options.body_bytes_max)


def _make_litestar_handler(endpoint: Endpoint, access: RestAccess) -> HTTPRouteHandler:
    """Wrap an endpoint for Litestar, which matches the path and reads the body."""

    async def before_write(request: Request[Any, Any, Any]) -> None:
        await access.authorize(request)
        _validate_headers(request.scope)
        await access.keep_body(request)

    async def with_body(scope: Scope, body: RawBody) -> ASGIApp:
        return await endpoint.handle(scope, body)

    async def without_body(scope: Scope) -> ASGIApp:
        return await endpoint.handle(scope)

    route = endpoint.route
    handler = HTTPRouteHandler(
        _PARAMETER.sub(r"{\1:str}", route.path),
        http_method=route.method,
        # The response sets its own status.
        status_code=200,
        opt={ENDPOINT_KEY: endpoint},
        before_request=access.authorize if route.method == "GET" else before_write,
    )
    return handler(with_body if endpoint.body_type else without_body)


def _validate_headers(scope: Scope) -> None:
    """Validate the headers of a write, after routing and before its body is read.

    Litestar's guards could do this, but it copies the handler for each guard.
    """
    headers, endpoint = headers_of(scope), endpoint_of(scope)
    if (IF_MATCH in headers or IF_NONE_MATCH in headers) and not endpoint.route.conditional:
        reject_unsupported_preconditions(scope, endpoint.route.method)
    # `Expect: 100-continue` asks for an error before the body is sent (RFC 9110, 10.1.1).
    if b"expect" in headers and endpoint.body_type is not None:
        validate_media_type(headers)


def _with_options_handlers(handlers: Iterable[HTTPRouteHandler]) -> list[HTTPRouteHandler]:
    """Return the handlers, preceded by an OPTIONS handler for each of their paths.

    Litestar's own lists only the methods of a path's first handler, and never HEAD.
    """
    handlers = list(handlers)
    methods: dict[str, list[str]] = {}
    for handler in handlers:
        for path in handler.paths:
            methods.setdefault(path, []).extend(sorted(handler.http_methods))
    # Litestar creates its own for a path unless it sees these first.
    return [_options_handler(path, names) for path, names in methods.items()] + handlers


def _options_handler(path: str, methods: list[str]) -> HTTPRouteHandler:
    names = ", ".join((*methods, "OPTIONS")).replace("GET", "GET, HEAD")
    header = (b"allow", names.encode())

    async def options() -> ASGIApp:
        return Response(_NO_CONTENT, b"", (header,))

    # Litestar accepts no 204 from a handler that returns an application: `Response` sets it.
    return HTTPRouteHandler(path, http_method=["OPTIONS"], status_code=200)(options)


class FastPath:
    """Serves the routes marked `fast_path` directly, to avoid Litestar's per-request cost.

    The checks are the same as for other routes. Litestar still serves other forms of the path,
    preconditions, `Expect`, oversized bodies, and bodies that the audit log records.
    """

    def __init__(
        self, handlers: Mapping[Endpoint, HTTPRouteHandler], access: RestAccess, body_bytes_max: int
    ) -> None:
        self._access = access
        self._body_bytes_max = body_bytes_max
        self._routes = [
            (re.compile(_PARAMETER.sub(r"(?P<\1>[^/]+)", route.path)), route.path, handler)
            for endpoint, handler in handlers.items()
            if (route := endpoint.route).fast_path
        ]

    def find(self, scope: HTTPScope, headers: Mapping[bytes, bytes]) -> ASGIApp | None:
        """Return the application for a request, or None if Litestar must serve it."""
        if scope["method"] != "POST":
            return None
        for pattern, template, handler in self._routes:
            if (match := pattern.fullmatch(scope["path"])) is None:
                continue
            size = headers.get(b"content-length", b"")
            is_small_enough = size.isdigit() and int(size) <= self._body_bytes_max
            is_plain = is_small_enough and _HEADERS_FOR_LITESTAR.isdisjoint(headers)
            if not is_plain or self._access.audits_bodies:
                return None
            scope["path_params"] = match.groupdict()
            scope["path_template"] = template
            scope["route_handler"] = handler
            return self._serve_request
        return None

    async def _serve_request(self, scope: Scope, receive: Receive, send: Send) -> None:
        try:
            await self._access.authorize(Request(scope))
            response = await endpoint_of(scope).handle(scope, await _read_body(receive))
        except Exception as error:  # noqa: BLE001 - the root of the request
            response = handler_error_response(scope, error, self._body_bytes_max)
        await response(scope, receive, send)


async def _read_body(receive: Receive) -> bytes:
    """Read a body, whose size the server has checked."""
    chunks = []
    while True:
        message = await receive()
        if message["type"] != "http.request":
            raise HttpError(_BAD_REQUEST, "invalid", "the client disconnected within its request")
        chunks.append(message["body"])
        if not message["more_body"]:
            return b"".join(chunks)
