"""The REST routes of one part, with their description for the OpenAPI document."""

from __future__ import annotations

import asyncio
import re
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from litestar.handlers import HTTPRouteHandler
from litestar.params import RawBody
from litestar.types import ASGIApp, Scope

from decube.serving.rest.routing import Endpoint, endpoints_of

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Mapping, Sequence

    from decube.serving.open_streams import Revocation
    from decube.serving.rest.operations import Operation
    from decube.serving.rest.parameters import Schema
    from decube.serving.rest.streams import Drain

    AddRules = Callable[[dict[str, Schema], Schema], None]


def no_rules(schemas: dict[str, Schema], annotations: Schema) -> None:
    """Add nothing to the schemas."""


async def always_allowed(_: Scope) -> None:
    """Accept any request; the default without access control."""


def never_revoked(_: Scope) -> Revocation:
    """Return a revocation that never resolves; the default without access control."""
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
    recheck: Callable[[Scope], Awaitable[None]] = always_allowed
    revocation_of: Callable[[Scope], Revocation] = never_revoked


@dataclass(frozen=True, slots=True, kw_only=True)
class Description:
    """Operations, their parameters by name, and the types of their bodies.

    `add_rules` adds the rules that the types do not express to the schemas, such as patterns of
    names. Its second argument is the schema of annotations.
    """

    operations: Sequence[Operation]
    parameters: Mapping[str, Schema] = field(default_factory=dict)
    types: Sequence[type]
    add_rules: AddRules = no_rules


def joined(*descriptions: Description) -> Description:
    """Return the description of all routes of a part that has several areas."""

    def add_rules(schemas: dict[str, Schema], annotations: Schema) -> None:
        for one in descriptions:
            one.add_rules(schemas, annotations)

    return Description(
        operations=[operation for one in descriptions for operation in one.operations],
        parameters={
            name: schema for one in descriptions for name, schema in one.parameters.items()
        },
        types=list(dict.fromkeys(each for one in descriptions for each in one.types)),
        add_rules=add_rules,
    )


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
        handlers: Sequence[HTTPRouteHandler] = (),
        description: Description | None = None,
    ) -> None:
        self.endpoints = [
            endpoint
            for source in routes
            for endpoint in ((source,) if isinstance(source, Endpoint) else endpoints_of(source))
        ]
        self.refine_schemas = refine_schemas
        self.streamed_suffixes = streamed_suffixes
        self.mounts = mounts or {}
        self.handlers = [*handlers, *map(litestar_handler, self.endpoints)]
        self.description = description


def litestar_handler(endpoint: Endpoint) -> HTTPRouteHandler:
    """Wrap an endpoint for Litestar, which matches the path and reads the body."""

    async def with_body(scope: Scope, body: RawBody) -> ASGIApp:
        return await endpoint.handle(scope, body)

    async def without_body(scope: Scope) -> ASGIApp:
        return await endpoint.handle(scope)

    route = endpoint.route
    options: dict[str, object] = {**route.needs, "checks_conditions": route.conditional}
    if route.fast_path:
        options["direct"] = True
    path = re.sub(r"\{(\w+)\}", r"{\1:str}", route.path)
    # The response sets its own status.
    handler = HTTPRouteHandler(path, http_method=route.method, status_code=200, opt=options)  # type: ignore[arg-type]
    return handler(with_body if endpoint.body_type else without_body)
