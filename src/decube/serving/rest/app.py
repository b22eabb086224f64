"""The REST application: the routes of all parts, and one translation of errors."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Any, Final, NamedTuple, cast

from litestar import Litestar, Request, route
from litestar.types import ASGIApp

from decube.kit.errors import require
from decube.serving.rest.bodies import refuse_before_body
from decube.serving.rest.errors import HttpError, exception_handler, handler_error_response
from decube.serving.rest.headers import headers_of
from decube.serving.rest.openapi.docs_page import DocsRoutes
from decube.serving.rest.permissions import PERMISSION
from decube.serving.rest.preconditions import IF_MATCH, IF_NONE_MATCH, refuse_unchecked
from decube.serving.rest.responses import Response
from decube.serving.rest.routes import RestRoutes

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence

    from litestar.handlers import HTTPRouteHandler
    from litestar.types import HTTPScope, Receive, Scope, Send

    from decube.serving.rest.access import RestAccess
    from decube.serving.rest.dependencies import RestOptions

_READS: Final = frozenset({"GET", "OPTIONS"})


def create_app(
    routes: Sequence[RestRoutes], options: RestOptions, version: str, access: RestAccess
) -> Litestar:
    """Make the application. `version` is the product's, for the OpenAPI document."""
    docs = RestRoutes(DocsRoutes(version, routes))
    handlers = [handler for part in (*routes, docs) for handler in part.handlers]

    async def check_write(request: Request[Any, Any, Any]) -> None:
        await access.authorize(request)
        _check_headers(request)
        await access.keep_body(request)

    for handler in handlers:
        require(PERMISSION in handler.opt, f"{handler.paths} declares no permission")
        is_read = handler.http_methods & _READS
        handler.before_request = access.authorize if is_read else check_write
    handlers = with_options(handlers)
    return Litestar(
        handlers,
        exception_handlers={Exception: exception_handler(options.body_bytes_max)},
        openapi_config=None,
        logging_config=None,
        request_max_body_size=options.body_bytes_max,
    )


def _check_headers(request: Request[Any, Any, Any]) -> None:
    """Refuse a write by its headers, after its route is found and before its body is read.

    The framework's guards would do the same, but it copies the handler for each of them.
    """
    headers = headers_of(request.scope)
    if IF_MATCH in headers or IF_NONE_MATCH in headers:
        refuse_unchecked(request)
    if b"expect" in headers:
        refuse_before_body(request)


# MERGED Responses to OPTIONS, which name the methods of a path.
# MERGED
# MERGED The framework has its own, but they name only the methods of a path's first handler, without HEAD.

_NO_CONTENT = 204


def with_options(handlers: Iterable[HTTPRouteHandler]) -> list[HTTPRouteHandler]:
    """Return the handlers, preceded by one for OPTIONS on each of their paths."""
    handlers = list(handlers)
    methods: dict[str, list[str]] = {}
    for handler in handlers:
        for path in handler.paths:
            methods.setdefault(path, []).extend(sorted(handler.http_methods))
    # The framework makes its own for a path unless it sees these first.
    return [_options(path, names) for path, names in methods.items()] + handlers


def _options(path: str, methods: list[str]) -> HTTPRouteHandler:
    names = ", ".join((*methods, "OPTIONS")).replace("GET", "GET, HEAD")
    header = (b"allow", names.encode())

    async def options() -> ASGIApp:
        return Response(_NO_CONTENT, b"", (header,))

    # The framework accepts no 204 from a handler that returns an application: `Response` sets it.
    return route(path, http_method=["OPTIONS"], status_code=200)(options)


# MERGED Serves busy routes without the framework, which takes as long as their handlers.
# MERGED
# MERGED A handler with `IS_DIRECT` in its options gets the scope and the body, and returns the response. The
# MERGED checks are those of all routes. The framework still serves requests that need more of it: another
# MERGED method or form of the path, a condition, `Expect`, a body that is too large, or one for the audit
# MERGED log.

_DIRECT: Final = "direct"
IS_DIRECT: Final = {_DIRECT: True}
"""The option for a handler of POST requests that are served without the framework."""
_PARAMETER: Final = re.compile(r"\{(\w+):str\}")
_NEEDS_FRAMEWORK: Final = frozenset({b"expect", b"if-match", b"if-none-match"})
_BAD_REQUEST: Final = 400


class _Route(NamedTuple):
    path: re.Pattern[str]
    template: str
    handler: HTTPRouteHandler


class FastPath:
    """The direct ones of some handlers."""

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
        """Return the application for a request; None if the framework must serve it."""
        if scope["method"] != "POST":
            return None
        for path, template, handler in self._routes:
            if (found := path.fullmatch(scope["path"])) is None:
                continue
            size = headers.get(b"content-length", b"")
            has_room = size.isdigit() and int(size) <= self._body_bytes_max
            is_plain = has_room and _NEEDS_FRAMEWORK.isdisjoint(headers)
            if not is_plain or self._access.keeps_bodies:
                return None
            scope["path_params"] = found.groupdict()
            scope["path_template"] = template
            scope["route_handler"] = handler
            return self._serve
        return None

    async def _serve(self, scope: Scope, receive: Receive, send: Send) -> None:
        handler = cast("HTTPRouteHandler", scope["route_handler"])
        handle = cast("Callable[[Scope, bytes], Awaitable[ASGIApp]]", handler.fn)
        try:
            await self._access.authorize(Request(scope))
            answer = await handle(scope, await _body(receive))
        except Exception as error:  # noqa: BLE001 - the root of the request
            answer = handler_error_response(scope, error, self._body_bytes_max)
        await answer(scope, receive, send)


async def _body(receive: Receive) -> bytes:
    """Read a body, whose size the server has checked."""
    pieces = []
    while True:
        message = await receive()
        if message["type"] != "http.request":
            raise HttpError(_BAD_REQUEST, "invalid", "the client disconnected within its request")
        pieces.append(message["body"])
        if not message["more_body"]:
            return b"".join(pieces)
