"""Authenticates every request to a route of jobs, before its query and its body are parsed."""

from __future__ import annotations

from typing import TYPE_CHECKING

from decube.serving.rest.routing import Endpoint, endpoints_of

if TYPE_CHECKING:
    from collections.abc import Callable

    from decube.serving.rest.asgi import ASGIApp, Scope


def authenticated(authenticate: Callable[[Scope], object], *routes: object) -> list[Endpoint]:
    """Return the endpoints of objects with decorated handlers, each guarded by `authenticate`.

    `authenticate` raises to reject a request. Otherwise `user_of(scope)` is the request's user.
    """
    return [
        _AuthenticatedEndpoint(endpoint, authenticate)
        for handlers in routes
        for endpoint in endpoints_of(handlers)
    ]


class _AuthenticatedEndpoint(Endpoint):
    def __init__(self, endpoint: Endpoint, authenticate: Callable[[Scope], object]) -> None:
        super().__init__(endpoint.route, endpoint.handler, {})
        self._authenticate = authenticate

    async def handle(self, scope: Scope, body: bytes = b"") -> ASGIApp:
        self._authenticate(scope)
        return await super().handle(scope, body)
