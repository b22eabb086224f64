"""Builds the Litestar application from the routes of all parts, and its fast path."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Any, Final, NamedTuple, cast

from litestar import Litestar, Request, route
from litestar.types import ASGIApp

from decube.kit.errors import require
from decube.serving.rest.bodies import validate_before_body
from decube.serving.rest.errors import HttpError, exception_handler, handler_error_response
from decube.serving.rest.headers import headers_of
from decube.serving.rest.openapi.docs_page import DocsRoutes
from decube.serving.rest.permissions import PERMISSION
from decube.serving.rest.preconditions import (
    IF_MATCH,
    IF_NONE_MATCH,
    reject_unsupported_preconditions,
)
from decube.serving.rest.responses import Response
from decube.serving.rest.routes import RestRoutes

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence

    from litestar.handlers import HTTPRouteHandler
    from litestar.types import HTTPScope, Receive, Scope, Send

    from decube.serving.rest.access import RestAccess
    from decube.serving.rest.dependencies import RestOptions

_READS: Final = frozenset({"GET", "OPTIONS"})
_NO_CONTENT = 204
_DIRECT: Final = "direct"
IS_DIRECT: Final = {_DIRECT: True}
"""The option for a handler of POST requests that are served without the framework."""
_PARAMETER: Final = re.compile(r"\{(\w+):str\}")
_HEADERS_FOR_LITESTAR: Final = frozenset({b"expect", b"if-match", b"if-none-match"})
_BAD_REQUEST: Final = 400


def create_app(
    routes: Sequence[RestRoutes], options: RestOptions, version: str, access: RestAccess
) -> Litestar:
    """Create the Litestar application. `version` appears in the OpenAPI document."""
    docs = RestRoutes(DocsRoutes(version, routes))
    handlers = [handler for part in (*routes, docs) for handler in part.handlers]

    async def check_write(request: Request[Any, Any, Any]) -> None:
        await access.authorize(request)
        _validate_headers(request)
        await access.keep_body(request)

    for handler in handlers:
        require(PERMISSION in handler.opt, f"{handler.paths} declares no permission")
        is_read = handler.http_methods & _READS
        handler.before_request = access.authorize if is_read else check_write
    handlers = _with_options_handlers(handlers)
    return Litestar(
        handlers,
        exception_handlers={Exception: exception_handler(options.body_bytes_max)},
        openapi_config=None,
        logging_config=None,
        request_max_body_size=options.body_bytes_max,
    )


def _validate_headers(request: Request[Any, Any, Any]) -> None:
    """Validate the headers of a write, after routing and before its body is read.

    Litestar's guards could do this, but it copies the handler for each guard.
    """
    headers = headers_of(request.scope)
    if IF_MATCH in headers or IF_NONE_MATCH in headers:
        reject_unsupported_preconditions(request)
    if b"expect" in headers:
        validate_before_body(request)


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
    return route(path, http_method=["OPTIONS"], status_code=200)(options)


class _Route(NamedTuple):
    path: re.Pattern[str]
    template: str
    handler: HTTPRouteHandler


class FastPath:
    """Serves the routes with `fast_path` without Litestar, which costs as much as their handlers.

    The checks are the same as for other routes. Litestar still serves other forms of the path,
    preconditions, `Expect`, oversized bodies, and bodies that the audit log records.
    """

    def __init__(
        self, handlers: Iterable[HTTPRouteHandler], access: RestAccess, body_bytes_max: int
    ) -> None:
        self._access = access
        self._body_bytes_max = body_bytes_max
        self._routes = [
            _Route(
                re.compile(_PARAMETER.sub(r"(?P<\1>[^/]+)", path)),
                _PARAMETER.sub(r"{\1}", path),
                handler,
            )
            for handler in handlers
            if _DIRECT in handler.opt
            for path in handler.paths
        ]

    def find(self, scope: HTTPScope, headers: Mapping[bytes, bytes]) -> ASGIApp | None:
        """Return the application for a request, or None if Litestar must serve it."""
        if scope["method"] != "POST":
            return None
        for path, template, handler in self._routes:
            if (match := path.fullmatch(scope["path"])) is None:
                continue
            size = headers.get(b"content-length", b"")
            is_small_enough = size.isdigit() and int(size) <= self._body_bytes_max
            is_plain = is_small_enough and _HEADERS_FOR_LITESTAR.isdisjoint(headers)
            if not is_plain or self._access.audits_bodies:
                return None
            scope["path_params"] = match.groupdict()
            scope["path_template"] = template
            scope["route_handler"] = handler
            return self._serve
        return None

    async def _serve(self, scope: Scope, receive: Receive, send: Send) -> None:
        handler = cast("HTTPRouteHandler", scope["route_handler"])
        handle = cast("Callable[[Scope, bytes], Awaitable[ASGIApp]]", handler.fn)
        try:
            await self._access.authorize(Request(scope))
            response = await handle(scope, await _read_body(receive))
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
