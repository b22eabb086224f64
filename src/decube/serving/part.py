"""The interface of a part: a feature that adds REST routes, gRPC methods and background tasks.

Each part has a subclass of `Part` in its `part.py`. The daemon creates the enabled parts after the
etcd port is open. Routes are imported with the part; gRPC methods only if the gRPC API is enabled,
because their messages take time and memory.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Final

from decube.access.users import ANONYMOUS, User

if TYPE_CHECKING:
    import asyncio
    from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine, Mapping, Sequence

    from decube.access.permissions import Attributes, Permission
    from decube.serving.operation_source import OperationSource
    from decube.serving.problem_source import AnyProblemSource
    from decube.serving.rest.routing import RestRoutes, RestStreams

    Call = Callable[[Any], Awaitable[Any]]
    CallWithCaller = Callable[[Any, "Caller"], Awaitable[Any]]
    Stream = Callable[[Any, "Caller"], AsyncIterator[Any]]
    Locate = Callable[[Any, User, Attributes], Awaitable[Attributes]]
    FindToken = Callable[[str, str], Awaitable[str]]

CLUSTER_ROUTES_PREFIX: Final = "/decube/v1/"


@dataclass(frozen=True, slots=True)
class ClusterRoutes:
    """Routes below `/decube/v1/`, which the API server serves through every way of connecting.

    `segments` are what follows that prefix in their paths, such as `backups`. The first request for
    one calls `load`, which imports the part's `rest.py` and returns the object with the handlers.
    """

    segments: tuple[str, ...]
    load: Callable[[], object]


@dataclass(slots=True)
class Caller:
    """The client of a gRPC call, for the handler and the audit log.

    Without access control, `user` is anonymous unless the handler sets it. `authorization` is the
    metadata of that name, or "". `address` has no port. A handler that has waited awaits `recheck`
    before it responds, which raises if the token has expired or the permission was revoked.

    `stopping` is set when the server stops, and must end such a wait. A handler sets `object_name`
    to name its object in the audit log more precisely.
    """

    authorization: str
    address: str
    recheck: Callable[[], Awaitable[None]]
    stopping: asyncio.Event
    user: User = ANONYMOUS
    object_name: str = ""

    def __repr__(self) -> str:
        return f"Caller(user={self.user.name!r}, address={self.address!r})"


@dataclass(frozen=True, slots=True, kw_only=True)
class GrpcCall:
    """The handler of a gRPC method, and the permission that the method requires.

    `namespace` and `name` are the request fields that identify the object, such as `pod.namespace`;
    `name` can also be a function of the request. With `gets_caller` the handler also receives the
    `Caller`. The handler of a server-streaming method is a `Stream`.

    `token` is the request field with the token of clients that send no metadata. With `find_token`,
    that field only names the client, and `find_token` returns the token for this name and IP
    address.

    `locate` gets the request, its user and the declared attributes, and returns those to authorize.
    """

    run: Call | CallWithCaller | Stream
    permission: Permission
    namespace: str = ""
    name: str | Callable[[Any], str] = ""
    gets_caller: bool = False
    token: str = ""
    find_token: FindToken | None = None
    locate: Locate | None = None


@dataclass(frozen=True, slots=True)
class Task:
    """A background task. It runs until it is cancelled, and is restarted if it raises.

    Only `StartFailure` stops the server.
    """

    name: str
    run: Callable[[], Coroutine[Any, Any, None]]


class Part:
    """The base class of server features, which add REST routes, gRPC methods and tasks."""

    def rest_routes(self, streams: RestStreams) -> RestRoutes | None:  # noqa: ARG002
        """Return the REST routes. Called once, before the server listens."""
        return None

    def cluster_routes(self) -> Sequence[ClusterRoutes]:
        """Return the routes below `/decube/v1/`. Called once, if the orchestrator is enabled."""
        return ()

    def grpc_methods(self) -> Mapping[str, GrpcCall]:
        """Return the gRPC methods by name, such as `CreatePod`, or `Jobs/Get` in another service.

        Called at the port's first call, in a thread, as it may import modules. `method_names.py`
        in `serving/grpc` lists the same names.
        """
        return {}

    def background_tasks(self) -> Sequence[Task]:
        """Return the background tasks, which start when all listeners are open."""
        return ()

    def health_problem(self) -> str:
        """Return why this feature makes the server unhealthy, or ""."""
        return ""

    def problem_sources(self) -> Sequence[AnyProblemSource]:
        """Return what this feature contributes to `GET /api/v1/problems`."""
        return ()

    def operation_sources(self) -> Sequence[OperationSource]:
        """Return the long operations that users can list, await and cancel."""
        return ()

    async def wait_until_ready(self) -> None:
        """Wait, with a timeout, until this feature can serve clients. Its tasks are running."""

    async def close(self) -> None:
        """End requests that wait for this feature's background work, during shutdown."""
