"""Selects the endpoint of a request by its path and method, authorizes it, and calls it.

Paths form a tree of segments. A literal segment wins over a parameter, without backtracking. Empty
segments are ignored, so `/a//b/` is `/a/b`. Only a parameter like `{file:path}` has slashes.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Final

from decube.kit.errors import require
from decube.serving.rest.bodies import validate_media_type
from decube.serving.rest.error_responses import (
    allowed_methods,
    handler_error_response,
    method_not_allowed_response,
)
from decube.serving.rest.errors import HttpError
from decube.serving.rest.headers import headers_of
from decube.serving.rest.openapi.docs_page import DocsRoutes
from decube.serving.rest.preconditions import (
    IF_MATCH,
    IF_NONE_MATCH,
    reject_unsupported_preconditions,
)
from decube.serving.rest.request import Request
from decube.serving.rest.responses import Response
from decube.serving.rest.routing import ENDPOINT_KEY, Endpoint, RestRoutes, endpoint_of
from decube.serving.rest.transport.connection import stream_body

if TYPE_CHECKING:
    from collections.abc import Sequence

    from decube.serving.rest.access import RestAccess
    from decube.serving.rest.asgi import ASGIApp, Message, Receive, Scope, Send
    from decube.serving.rest.dependencies import RestOptions

_NO_CONTENT: Final = 204
_NOT_FOUND: Final = 404


@dataclass(slots=True)
class _PathNode:
    """A prefix of paths, with the endpoints of the path that ends here."""

    literals: dict[str, _PathNode] = field(default_factory=dict)
    parameter: _PathNode | None = None
    takes_rest: bool = False
    """Whether this node is a parameter like `{file:path}`."""
    template: str = ""
    parameter_names: tuple[str, ...] = ()
    endpoints: dict[str, Endpoint] = field(default_factory=dict)


class Router:
    """The ASGI application with the routes of all parts, and those of the API's documentation."""

    def __init__(
        self, routes: Sequence[RestRoutes], options: RestOptions, version: str, access: RestAccess
    ) -> None:
        docs = RestRoutes(DocsRoutes(version, routes))
        self.endpoints = [endpoint for part in (*routes, docs) for endpoint in part.endpoints]
        self._access = access
        self._body_bytes_max = options.body_bytes_max
        self._root = _PathNode()
        for endpoint in self.endpoints:
            self._add(endpoint)

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Serve one request. An error becomes its response, unless that has started."""
        has_started = False

        async def send_and_track(message: Message) -> None:
            nonlocal has_started
            has_started = True
            await send(message)

        try:
            response = await self._dispatch(scope, receive)
            await response(scope, receive, send_and_track)
        except Exception as error:
            if has_started:  # The server logs this, and closes the connection.
                raise RuntimeError("a response failed after its start") from error
            await handler_error_response(scope, error)(scope, receive, send)

    async def _dispatch(self, scope: Scope, receive: Receive) -> ASGIApp:
        """Authorize a request, and only then read its body and call the endpoint."""
        segments = _split(scope["path"])
        node, values = self._match(segments)
        if not node.takes_rest and b"%2f" in scope["raw_path"].lower():
            # Otherwise the name `a/` would select `a`.
            raise HttpError(_NOT_FOUND, "unknown_route", "a name in a path cannot contain a slash")
        endpoint = node.endpoints.get(scope["method"])
        if endpoint is None and scope["method"] != "OPTIONS":
            return method_not_allowed_response(node.endpoints)
        scope["path"], scope["path_template"] = "/" + "/".join(segments), node.template
        if endpoint is None:
            return Response(
                _NO_CONTENT, b"", ((b"allow", allowed_methods(node.endpoints).encode()),)
            )
        scope["path_params"] = dict(zip(node.parameter_names, values, strict=True))
        scope["state"][ENDPOINT_KEY] = endpoint
        request = Request(scope, receive, self._body_bytes_max)
        await self._access.authorize(request)
        if endpoint.route.method != "GET":
            _validate_headers(scope)
            await self._access.keep_body(request)
            if endpoint.signature.body_type is None:  # The handler streams it, if it has one.
                stream_body(scope)
        return await endpoint.handle(
            scope, await request.body() if endpoint.signature.body_type else b""
        )

    def _match(self, segments: Sequence[str]) -> tuple[_PathNode, list[str]]:
        """Return the node of a path, and the values of its parameters. Raises `HttpError`."""
        node, values = self._root, []
        for index, segment in enumerate(segments):
            if (literal := node.literals.get(segment)) is not None:
                node = literal
            elif node.parameter is None:
                raise _unknown_route()
            elif (node := node.parameter).takes_rest:
                values.append("/" + "/".join(segments[index:]))
                break
            else:
                values.append(segment)
        if not node.endpoints:
            raise _unknown_route()
        return node, values

    def _add(self, endpoint: Endpoint) -> None:
        route, node, names = endpoint.route, self._root, []
        is_by_role = route.permission.kind == "role" and route.permission.admits is None
        require(is_by_role, f"roles authorize {route.path}, which is not below /decube/v1/")
        for segment in _split(route.path):
            if segment.startswith("{"):
                name, _, kind = segment.strip("{}").partition(":")
                names.append(name)
                node.parameter = node.parameter or _PathNode(takes_rest=kind == "path")
                node = node.parameter
            else:
                node = node.literals.setdefault(segment, _PathNode())
        template = route.template
        require(node.template in ("", template), f"{route.path} is spelled like {node.template}")
        require(route.method not in node.endpoints, f"{route.method} {route.path} has one handler")
        node.template, node.parameter_names = template, tuple(names)
        node.endpoints[route.method] = endpoint


def _split(path: str) -> list[str]:
    return [segment for segment in path.split("/") if segment]


def _unknown_route() -> HttpError:
    return HttpError(
        _NOT_FOUND, "unknown_route", "there is no such route: see /docs or /openapi.json"
    )


def _validate_headers(scope: Scope) -> None:
    """Validate the headers of a write, after routing and before its body is read."""
    headers, endpoint = headers_of(scope), endpoint_of(scope)
    if (IF_MATCH in headers or IF_NONE_MATCH in headers) and not endpoint.route.conditional:
        reject_unsupported_preconditions(scope, endpoint.route.method)
    # `Expect: 100-continue` asks for an error before the body is sent (RFC 9110, 10.1.1).
    if b"expect" in headers and endpoint.signature.body_type is not None:
        validate_media_type(headers)
