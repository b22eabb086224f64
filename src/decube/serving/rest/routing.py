"""Declares REST routes. Everything about a route stands in one place, at its handler.

    @post("/api/v1/leases/{id}/renew", needs("update", "leases", name="id"), errors=(404,))
    async def renew_lease(self, lease_id: LeaseId, body: LeaseRenewal) -> LeaseGranted:
        '''Renew a lease.'''

The signature tells how to parse a request, as in FastAPI:

* `scope` receives the ASGI scope.
* `caller` receives the user, below `/decube/v1/`; see `cluster_routes`. The API server's own
  handlers can also take its `request`.
* `body` receives the JSON body as a struct, or the raw body as `bytes`. With `| None`, an empty
  body is allowed.
* Each other argument is a path or query parameter; see `parameters`.
* A returned struct is sent as JSON. For other responses, return an ASGI application.

The OpenAPI document is derived from the same declaration: the operation id from the name of the
handler, summary and description from its docstring, and the schemas from its types.
"""

from __future__ import annotations

import asyncio
from dataclasses import KW_ONLY, dataclass
from functools import cache, cached_property, partial
from types import NoneType, UnionType
from typing import (
    TYPE_CHECKING,
    Annotated,
    Any,
    Final,
    Literal,
    NamedTuple,
    Union,
    cast,
    get_args,
    get_origin,
    get_type_hints,
)

import msgspec

from decube.kit.errors import require
from decube.serving.rest.bodies import BodyReader
from decube.serving.rest.parameters import (
    Parameter,
    ParsedQuery,
    Path,
    Query,
    parse_boolean,
    parse_count,
    parse_query,
)
from decube.serving.rest.responses import json_response

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Iterator, Mapping

    from decube.access.permissions import Attributes, Permission
    from decube.serving.open_streams import Revocation
    from decube.serving.rest.asgi import ASGIApp, Scope
    from decube.serving.rest.parameters import Schema
    from decube.serving.rest.permissions import RoutePermission
    from decube.serving.rest.request import Request
    from decube.serving.rest.streams import Drain

    Handler = Callable[..., Awaitable[object]]


STORE_ERRORS: Final = (429, 503)
"""The error statuses of every route that uses the store."""

ENDPOINT_KEY: Final = "decube.endpoint"
"""Key of the `Endpoint` in the state of the ASGI scope."""

_QUERY_KEY: Final = "decube.query"
_NO_QUERY: Final = ParsedQuery({})
_CONTEXT_KEYWORDS: Final = ("scope", "caller", "request")
_ROUTES_ATTRIBUTE: Final = "__routes__"
_PARSERS: Final[Mapping[type, Callable[[str, str], object]]] = {
    bool: parse_boolean,
    int: parse_count,
}


@dataclass(frozen=True, slots=True)
class Route:
    """The declaration of a route: a decorator, created by `get`, `post`, `put` or `delete`."""

    method: Literal["GET", "HEAD", "POST", "PUT", "DELETE"]
    path: str
    """With parameters like `{id}`; `{file:path}` also matches slashes."""
    permission: RoutePermission
    _: KW_ONLY
    status: int = 200
    other_statuses: tuple[int, ...] = ()
    """Further statuses with the same content as `status`."""
    errors: tuple[int, ...] = ()
    """Error statuses, apart from those of all routes, of JSON bodies and of preconditions."""
    response: type | Mapping[str, type | Schema] | None = None
    """For a handler that returns an application: the JSON type, or the schemas by media type."""
    example: Mapping[str, object] | None = None
    """A JSON body that works when it is sent unchanged. The page `/docs` offers it."""
    binary_body: bool = False
    """Whether the request body is `application/octet-stream`."""
    deferred_body: type | UnionType | None = None
    """The type of a JSON body that the handler reads from its `caller`, after its own checks."""
    body_bytes_max: int = 3 << 20
    """Below `/decube/v1/`. The other routes have the limit of the REST port."""
    seat: Literal["until-response", "until-handler", "none"] = "until-response"
    """Below `/decube/v1/`: how long a request has a seat of Kubernetes' flow control.

    A handler that mostly waits gets none of it. What agents need to keep running needs no seat.
    """
    etag: bool = False
    """Whether the response has an ETag."""
    conditional: bool = False
    """Whether the handler of a write evaluates `If-Match` and `If-None-Match`."""
    operation_id: str = ""
    """By default the name of the handler, in camel case."""
    documented: bool = True
    """Whether the OpenAPI document contains the route."""
    ignores_query: bool = False
    """Whether to skip parsing the query string, so that any parameter is accepted."""

    @property
    def template(self) -> str:
        """The path as OpenAPI spells it: `{file}` instead of `{file:path}`."""
        return self.path.replace(":path}", "}")

    def __call__[H: Handler](self, handler: H) -> H:
        """Declare that a method handles this route. Decorators can be stacked."""
        setattr(handler, _ROUTES_ATTRIBUTE, (self, *getattr(handler, _ROUTES_ATTRIBUTE, ())))
        return handler

    def bind(self, handler: Handler, **fixed_arguments: object) -> Endpoint:
        """Return the endpoint of a route that is built at run time, such as one for each kind."""
        return Endpoint(self, handler, fixed_arguments)


get: Final = partial(Route, "GET")
head: Final = partial(Route, "HEAD")
post: Final = partial(Route, "POST")
put: Final = partial(Route, "PUT")
delete: Final = partial(Route, "DELETE")


class Argument(NamedTuple):
    """An argument of a handler that receives a path or query parameter."""

    keyword: str
    name: str
    """The name in the URL."""
    type: type
    parameter: Parameter

    def parse(self, value: str) -> object:
        """Parse the value of a query parameter. Raises `Invalid`."""
        if self.type is str and self.parameter.parse is None:
            return value.strip() if self.parameter.strip else value
        parse = self.parameter.parse or _PARSERS[self.type]
        return parse(self.name, value.strip())


class HandlerSignature:
    """What a handler's annotations declare. It parses requests into the handler's arguments."""

    def __init__(
        self, route: Route, handler: Handler, fixed_arguments: Mapping[str, object]
    ) -> None:
        self._route = route
        self._fixed_arguments = fixed_arguments
        hints = dict(_type_hints(getattr(handler, "__func__", handler)))
        self.return_type: Any = hints.pop("return")
        self.context_keywords = [name for name in _CONTEXT_KEYWORDS if hints.pop(name, None)]
        body_hint = hints.pop("body", None)
        self.body_type: Any = _unwrap_optional(body_hint)
        self.is_body_optional = self.body_type is not body_hint
        has_json_body = self.body_type not in (None, bytes)
        self._body_reader = BodyReader(self.body_type) if has_json_body else None
        self.arguments = [
            _argument(route, keyword, hint)
            for keyword, hint in hints.items()
            if keyword not in fixed_arguments
        ]
        self._path_keywords: dict[str, str] = {}
        self.query_keywords: dict[str, str] = {}
        self._query_parsers: dict[str, Callable[[str], object]] = {}
        for argument in self.arguments:
            if isinstance(argument.parameter, Path):
                self._path_keywords[argument.name] = argument.keyword
            else:
                self.query_keywords[argument.name] = argument.keyword
                self._query_parsers[argument.name] = argument.parse

    def query_of(self, scope: Scope) -> ParsedQuery:
        """Parse the query of a request once, so that authorization sees what the handler gets."""
        if self._route.ignores_query or not scope["query_string"]:
            return _NO_QUERY
        state = scope["state"]
        query: ParsedQuery | None = state.get(_QUERY_KEY)
        if query is None:
            query = state[_QUERY_KEY] = parse_query(scope, self._query_parsers)
        return query

    async def parse(self, scope: Scope, body: bytes) -> dict[str, object]:
        """Return the handler's keyword arguments for a request."""
        arguments = dict(self._fixed_arguments)
        if "scope" in self.context_keywords:
            arguments["scope"] = scope
        for name, keyword in self._path_keywords.items():
            arguments[keyword] = scope["path_params"][name]
        for name, value in self.query_of(scope).validated().items():
            arguments[self.query_keywords[name]] = value
        if self.body_type is bytes:
            arguments["body"] = body
        elif self._body_reader is not None:
            is_omitted = self.is_body_optional and not body
            arguments["body"] = (
                None if is_omitted else await self._body_reader.read_large(scope, body)
            )
        return arguments


class Endpoint:
    """A route with its handler."""

    def __init__(
        self, route: Route, handler: Handler, fixed_arguments: Mapping[str, object]
    ) -> None:
        self.route = route
        self.handler = handler
        self._fixed_arguments = fixed_arguments

    @cached_property
    def signature(self) -> HandlerSignature:
        """Evaluated on first use, because that of every route would delay the server's start."""
        return HandlerSignature(self.route, self.handler, self._fixed_arguments)

    async def locate(self, request: Request, declared: Attributes) -> Attributes:  # noqa: ARG002
        """Return what to authorize. A subclass can look up the namespace of the object."""
        return declared

    async def handle(self, scope: Scope, body: bytes = b"") -> ASGIApp:
        """Parse a request, call the handler, and return its response."""
        arguments = await self.signature.parse(scope, body)
        result = await self.handler(**arguments)
        if not isinstance(result, msgspec.Struct):
            return cast("ASGIApp", result)
        return json_response(self.route.status, result)


class RestRoutes:
    """The REST routes of a part: objects with decorated handlers, or endpoints from `Route.bind`.

    `refine_schemas` adds constraints that the types do not express to the OpenAPI schemas, such as
    patterns of names. Request bodies for paths that end with one of `streamed_suffixes` can have
    any size and duration. `mounts` are ASGI applications by path prefix, which authenticate and
    authorize requests themselves.
    """

    def __init__(
        self,
        *routes: object,
        refine_schemas: Callable[[dict[str, Schema]], None] | None = None,
        streamed_suffixes: tuple[bytes, ...] = (),
        mounts: Mapping[str, ASGIApp] | None = None,
    ) -> None:
        self.endpoints = [
            endpoint
            for source in routes
            for endpoint in ((source,) if isinstance(source, Endpoint) else endpoints_of(source))
        ]
        self.refine_schemas = refine_schemas
        self.streamed_suffixes = streamed_suffixes
        self.mounts = mounts or {}


async def _always_allowed(_: Scope) -> None:
    """Accept any request; the default without access control."""


def _never_revoked(_: Scope) -> Revocation:
    """Return a future that never completes: without access control no stream is revoked."""
    return asyncio.get_running_loop().create_future()


@dataclass(frozen=True, slots=True, kw_only=True)
class RestStreams:
    """What long-running responses need: the signals that end them, and the bookmark interval.

    A handler that has waited calls `recheck` before it responds, which raises `Unauthenticated` or
    `Denied` if the user has lost access. Chunks of a stream are rechecked automatically, but an
    idle stream must also await `revocation_of`; see `serving.open_streams`.
    """

    drain: Drain
    bookmark_interval_s: float
    recheck: Callable[[Scope], Awaitable[None]] = _always_allowed
    revocation_of: Callable[[Scope], Revocation] = _never_revoked


def endpoint_of(scope: Scope) -> Endpoint:
    """Return the endpoint that a request was routed to."""
    endpoint: Endpoint = scope["state"][ENDPOINT_KEY]
    return endpoint


def endpoints_of(instance: object) -> Iterator[Endpoint]:
    """Yield an endpoint for each route that decorates a method of an object, in source order."""
    for name, member in vars(type(instance)).items():
        for route in getattr(member, _ROUTES_ATTRIBUTE, ()):
            yield route.bind(getattr(instance, name))


def permission_of(handler: Handler) -> Permission:
    """Return the permission that the route of a handler declares."""
    route: Route = getattr(handler, _ROUTES_ATTRIBUTE)[0]
    return route.permission.permission


@cache
def _type_hints(function: Handler) -> Mapping[str, Any]:
    """Evaluate the annotations of a function once: it is slow, and many routes share one."""
    return get_type_hints(function, include_extras=True)


def _argument(route: Route, keyword: str, hint: Any) -> Argument:  # noqa: ANN401 - an annotation
    """Return the declaration of an argument. Without `Annotated`, the path decides its location."""
    hint = _unwrap_optional(hint)
    if get_origin(hint) is Annotated:
        hint, parameter = get_args(hint)
    else:
        parameter = Path() if _has_path_parameter(route, keyword) else Query()
    name = parameter.name or keyword
    is_declared_in_path = isinstance(parameter, Path)
    require(is_declared_in_path == _has_path_parameter(route, name), f"{name} fits {route.path}")
    return Argument(keyword, name, hint, parameter)


def _has_path_parameter(route: Route, name: str) -> bool:
    return f"{{{name}}}" in route.path or f"{{{name}:" in route.path


def _unwrap_optional(hint: Any) -> Any:  # noqa: ANN401 - an annotation
    """Return `T` for the annotation `T | None`."""
    if get_origin(hint) not in (Union, UnionType):
        return hint
    return next(member for member in get_args(hint) if member is not NoneType)
