"""What a part adds to the server: REST routes, gRPC calls and background tasks.

`part.py` of each part has a subclass of `Part`. The daemon makes one of each enabled part, after
the etcd port is open. Routes are imported with the part; calls only when the gRPC API is enabled,
because importing grpcio takes a quarter of a second.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

from decube.access.users import ANONYMOUS, User

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

if TYPE_CHECKING:
    from collections.abc import (
        AsyncIterator,
        Awaitable,
        Callable,
        Coroutine,
        Mapping,
        Sequence,
    )

    from grpc.aio import ServicerContext

    from decube.access.permissions import Permission
    from decube.serving.rest.routes import RestRoutes, RestStreams

    Call = Callable[[Any], Awaitable[Any]]
    CallWithContext = Callable[[Any, ServicerContext[Any, Any]], Awaitable[Any]]
    CallWithCaller = Callable[[Any, "Caller"], Awaitable[Any]]
    Stream = Callable[[Any, "Caller"], AsyncIterator[Any]]
    FindToken = Callable[[str, str], Awaitable[str]]


@dataclass(frozen=True, slots=True, kw_only=True)
class GrpcCall:
    """The function that answers a call, and the permission that the call needs.

    `namespace` and `name` are the fields of the request that place the object, such as
    `pod.namespace`. With `gets_context` the function also gets the call's context, and with
    `gets_caller` its `Caller`. That of a call with a stream of responses is a `Stream`. `name` can
    also be a function of the request.

    `token` is the field with the token of clients that send no metadata. With `find_token`, the
    field only names the client, and the function returns the token for this name and IP address.
    """

    run: Call | CallWithContext | CallWithCaller | Stream
    permission: Permission
    namespace: str = ""
    name: str | Callable[[Any], str] = ""
    gets_context: bool = False
    gets_caller: bool = False
    token: str = ""
    find_token: FindToken | None = None


@dataclass(frozen=True, slots=True)
class Task:
    """A background task. It runs until it is cancelled, and starts again if it raises.

    Only `StartFailure` stops the server.
    """

    name: str
    run: Callable[[], Coroutine[Any, Any, None]]


class Part:
    """A part that adds nothing. Subclasses override what they have."""

    def rest(self, streams: RestStreams) -> RestRoutes | None:  # noqa: ARG002
        """Return the REST routes. Called once, before the server listens."""
        return None

    def grpc(self) -> Mapping[str, GrpcCall]:
        """Return the gRPC calls by name, such as `CreatePod` or, of another service, `Jobs/Get`.

        Called once, in a thread, as it may import grpcio.
        """
        return {}

    def tasks(self) -> Sequence[Task]:
        """Return the background tasks, which start when all listeners are open."""
        return ()

    async def wait_until_ready(self) -> None:
        """Return when clients can use the part, or after a limited time. The tasks run."""

    async def close(self) -> None:
        """End requests that wait for the part's own work. Called while the listeners drain."""


# MERGED Who sends a gRPC call.


@dataclass(slots=True)
class Caller:
    """The user of a call, for its function and the audit log.

    Without access control, `user` is nobody in particular, unless the function sets it.
    `authorization` is what the caller presented, "" if nothing. `address` has no port. A call that
    waited awaits `recheck` before it responds. That raises if its token or permission has ended.
    """

    authorization: str
    address: str
    recheck: Callable[[], Awaitable[None]]
    user: User = ANONYMOUS

    def __repr__(self) -> str:
        return f"Caller(user={self.user.name!r}, address={self.address!r})"
