"""Authenticates every request to a route of jobs, and finds the namespace that it concerns.

A route with the parameter `JobNamespace` is authorized in that namespace, and its handler passes
each name through `qualify`. A route below `/runs/{id}` is authorized in the namespace of the run.
All others need a cluster-wide permission.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Annotated, Final

import msgspec

from decube.serving.rest.access import user_of
from decube.serving.rest.bodies import to_utf8
from decube.serving.rest.headers import headers_of
from decube.serving.rest.parameters import Query
from decube.serving.rest.routing import Endpoint, endpoints_of

if TYPE_CHECKING:
    from collections.abc import Callable

    from decube.access.permissions import Attributes
    from decube.jobs.api.authorization import JobAuthorization
    from decube.serving.rest.asgi import ASGIApp, Scope
    from decube.serving.rest.request import Request

JobNamespace = Annotated[
    str, Query("The namespace of a team's object. Without it, a global one.", strip=True)
]
ListedNamespace = Annotated[
    str, Query("Those of a namespace, or with `*` all. Without it, the global ones.", strip=True)
]
_RUNS: Final = "/api/v1/runs"


class _JobField(msgspec.Struct):
    job: str = ""


_decode_job = msgspec.json.Decoder(_JobField).decode


def authenticated(
    authenticate: Callable[[Scope], object],
    *routes: object,
    authorization: JobAuthorization | None = None,
) -> list[Endpoint]:
    """Return the endpoints of objects with decorated handlers, each guarded by `authenticate`.

    `authenticate` raises to reject a request. Otherwise `user_of(scope)` is the request's user.
    Without `authorization`, all routes need cluster-wide permissions.
    """
    return [
        _JobEndpoint(endpoint, authenticate, authorization)
        for handlers in routes
        for endpoint in endpoints_of(handlers)
    ]


class _JobEndpoint(Endpoint):
    def __init__(
        self,
        endpoint: Endpoint,
        authenticate: Callable[[Scope], object],
        authorization: JobAuthorization | None,
    ) -> None:
        super().__init__(endpoint.route, endpoint.handler, {})
        self._authenticate = authenticate
        self._authorization = authorization

    async def locate(self, request: Request, declared: Attributes) -> Attributes:
        scope, route, authorization = request.scope, self.route, self._authorization
        if authorization is None:
            return declared
        user, query = user_of(scope), self.signature.query_of(scope).values
        if route.path.startswith(f"{_RUNS}/{{id}}"):
            return await authorization.for_run(user, declared, scope["path_params"]["id"])
        action = authorization.in_namespace(declared, query.get("namespace", ""))
        if route.path != _RUNS:
            return action
        if query.get("parent"):
            return await authorization.for_run(user, declared, query["parent"])
        if route.method == "POST" and authorization.may_depend_on_job(user, action):
            return authorization.for_job(user, action, await _job_in_body(request))
        return authorization.for_job(user, action, query.get("job", ""))

    async def handle(self, scope: Scope, body: bytes = b"") -> ASGIApp:
        self._authenticate(scope)
        return await super().handle(scope, body)


async def _job_in_body(request: Request) -> str:
    """Return the job of a new run. The handler rejects an invalid body."""
    content_type = headers_of(request.scope).get(b"content-type", b"").decode("latin-1")
    try:
        return _decode_job(to_utf8(await request.body(), content_type)).job
    except msgspec.DecodeError, RecursionError:
        return ""
