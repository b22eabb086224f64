"""Builds the Litestar application from the routes of all parts, and its fast path."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Any, Final

from litestar import Litestar, Request
from litestar.handlers import HTTPRouteHandler
from litestar.types import ASGIApp, Scope

from decube.kit.errors import require
from decube.serving.rest.bodies import validate_media_type
from decube.serving.rest.error_responses import (
    allowed_methods,
    exception_handler,
    handler_error_response,
)
from decube.serving.rest.errors import HttpError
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

    from litestar.types import HTTPScope, Method, Receive, Send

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
    app = Litestar(
        _litestar_handlers(endpoints, access),
        exception_handlers={Exception: exception_handler(options.body_bytes_max)},
        openapi_config=None,
        logging_config=None,
        request_max_body_size=options.body_bytes_max,
    )
    return app, FastPath(endpoints, access, options.body_bytes_max)


def _litestar_handlers(endpoints: Iterable[Endpoint], access: RestAccess) -> list[HTTPRouteHandler]:
    """Return the handlers for Litestar, which matches path and method, and reads the body.

    Paths with the same methods share a handler, because each one takes a millisecond of the start.
    """
    by_template: dict[str, dict[str, Endpoint]] = {}
    for endpoint in endpoints:
        route = endpoint.route
        by_method = by_template.setdefault(route.path.replace(":path}", "}"), {})
        require(route.method not in by_method, f"{route.method} {route.path} has one handler")
        by_method[route.method] = endpoint

    async def handle(request: Request[Any, Any, Any]) -> ASGIApp:
        by_method = by_template[request.scope["path_template"]]
        if request.method == "OPTIONS":
            allowed = allowed_methods((*by_method, "OPTIONS"))
            return Response(_NO_CONTENT, b"", ((b"allow", allowed.encode()),))
        return await _call_endpoint(by_method[request.method], request, access)

    paths: dict[frozenset[Method], list[str]] = {}
    for by_method in by_template.values():
        routes = [endpoint.route for endpoint in by_method.values()]
        methods = frozenset(route.method for route in routes)
        paths.setdefault(methods, []).append(_PARAMETER.sub(r"{\1:str}", routes[0].path))
    # The response sets its own status.
    return [
        HTTPRouteHandler(group, http_method=[*methods, "OPTIONS"], status_code=200)(handle)
        for methods, group in paths.items()
    ]


async def _call_endpoint(
    endpoint: Endpoint, request: Request[Any, Any, Any], access: RestAccess
) -> ASGIApp:
    """Authorize a request, and only then read its body and call the endpoint."""
    request.scope["state"][ENDPOINT_KEY] = endpoint
    await access.authorize(request)
    if endpoint.route.method != "GET":
        _validate_headers(request.scope)
        await access.keep_body(request)
    return await endpoint.handle(request.scope, await request.body() if endpoint.body_type else b"")


def _validate_headers(scope: Scope) -> None:
    """Validate the headers of a write, after routing and before its body is read."""
    headers, endpoint = headers_of(scope), endpoint_of(scope)
    if (IF_MATCH in headers or IF_NONE_MATCH in headers) and not endpoint.route.conditional:
        reject_unsupported_preconditions(scope, endpoint.route.method)
    # `Expect: 100-continue` asks for an error before the body is sent (RFC 9110, 10.1.1).
    if b"expect" in headers and endpoint.body_type is not None:
        validate_media_type(headers)


class FastPath:
    """Serves the routes marked `fast_path` directly, to avoid Litestar's per-request cost.

    The checks are the same as for other routes. Litestar still serves other forms of the path,
    preconditions, `Expect`, oversized bodies, and bodies that the audit log records.
    """

    def __init__(
        self, endpoints: Iterable[Endpoint], access: RestAccess, body_bytes_max: int
    ) -> None:
        self._access = access
        self._body_bytes_max = body_bytes_max
        self._routes = [
            (re.compile(_PARAMETER.sub(r"(?P<\1>[^/]+)", endpoint.route.path)), endpoint)
            for endpoint in endpoints
            if endpoint.route.fast_path
        ]

    def find(self, scope: HTTPScope, headers: Mapping[bytes, bytes]) -> ASGIApp | None:
        """Return the application for a request, or None if Litestar must serve it."""
        if scope["method"] != "POST":
            return None
        for pattern, endpoint in self._routes:
            if (match := pattern.fullmatch(scope["path"])) is None:
                continue
            size = headers.get(b"content-length", b"")
            is_small_enough = size.isdigit() and int(size) <= self._body_bytes_max
            is_plain = is_small_enough and _HEADERS_FOR_LITESTAR.isdisjoint(headers)
            if not is_plain or self._access.audits_bodies:
                return None
            scope["path_params"] = match.groupdict()
            scope["path_template"] = endpoint.route.path
            scope["state"][ENDPOINT_KEY] = endpoint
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
