"""One member of an etcd cluster: its connection, and what its version guarantees."""

from __future__ import annotations

import asyncio
import math
from typing import TYPE_CHECKING, Final

from decube.kit.errors import Closed
from decube.kit.grpc.status import RpcError, StatusCode
from decube.kit.grpc.transport import Call, ConnectOptions
from decube.store.remote import messages as rpc
from decube.store.remote import methods
from decube.store.remote.session import NO_METADATA, Session

if TYPE_CHECKING:
    from collections.abc import Mapping
    from contextlib import AbstractContextManager

    from decube import _native
    from decube.kit.clock import Clock
    from decube.kit.grpc.transport import Stream, Transport
    from decube.store.remote.methods import Method
    from decube.store.remote.options import Endpoint, Metadata, RemoteOptions
    from decube.store.remote.tls import ConnectionCertificates


# The first patch release of a minor version whose responses to progress requests do not overtake
# events (https://github.com/etcd-io/etcd/issues/15220). Later minor versions have no such bug.
_PROGRESS_PATCH_MIN: Final[Mapping[tuple[int, int], int]] = {(3, 4): 25, (3, 5): 8}
_PROGRESS_MINOR_MIN: Final = (3, 4)
_DECUBE_VERSION: Final = "decube-version"


class Member:
    """One endpoint. It connects on demand; streams continue on a connection that was replaced."""

    def __init__(
        self,
        endpoint: Endpoint,
        certificates: ConnectionCertificates | None,
        transport: Transport,
        options: RemoteOptions,
        clock: Clock,
    ) -> None:
        self.endpoint = endpoint
        self.session = Session(endpoint, options, clock, self._authenticate)
        self.connect_error = ""
        """Why the last attempt to connect failed; empty if it succeeded."""
        self.connect_count = 0
        self._certificates = certificates
        self._transport = transport
        self._options = options
        self._clock = clock
        self._channel: _native.GrpcChannel | None = None
        self._connecting: asyncio.Task[None] | None = None
        self._next_attempt_s = -math.inf

    @property
    def is_connected(self) -> bool:
        """Whether its connection accepts new calls."""
        return self._channel is not None and self._channel.is_ready

    async def wait_until_connected(self, timeout_s: float) -> bool:
        """Connect if necessary, and return whether that succeeded in time.

        All callers share one attempt. It outlives them, because a name server can be slow.
        """
        if self.is_connected:
            return True
        if self._connecting is None or self._connecting.done():
            if self._clock.monotonic_s() < self._next_attempt_s:
                return False
            self._connecting = asyncio.create_task(self._connect(), name="decube remote connect")
        await asyncio.wait([self._connecting], timeout=timeout_s)
        return self.is_connected

    async def wait_until_closed(self) -> None:
        """Wait for an attempt to connect, which ends when the transport is closed."""
        if self._connecting is not None:
            await asyncio.wait([self._connecting])

    async def unary[Request, Response](
        self,
        method: Method[Request, Response],
        request: Request,
        metadata: Metadata,
        timeout_s: float | None = None,
    ) -> Response:
        """Make one call. Raises `RpcError` and `Closed`."""
        call = Call(method.path, method.encode(request), metadata, timeout_s)
        response, _ = await self._transport.unary(self._require_channel(), call, method.decode)
        return response

    async def repeat[Request, Response](
        self,
        method: Method[Request, Response],
        request: Request,
        metadata: Metadata,
        timeout_s: float,
        count: int,
    ) -> None:
        """Make the same call many times; see `Transport.repeat`."""
        call = Call(method.path, method.encode(request), metadata, timeout_s)
        await self._transport.repeat(self._require_channel(), call, count)

    def stream[Request, Response](
        self,
        method: Method[Request, Response],
        request: Request,
        metadata: Metadata,
        timeout_s: float | None = None,
    ) -> AbstractContextManager[Stream[Response]]:
        """Open a stream with its first request."""
        call = Call(method.path, method.encode(request), metadata, timeout_s)
        return self._transport.stream(self._require_channel(), call, method.decode)

    async def status(
        self, metadata: Metadata, timeout_s: float | None = None
    ) -> tuple[rpc.StatusResponse, str]:
        """Return the member's status, and its product with the version."""
        method = methods.STATUS
        call = Call(method.path, method.encode(rpc.StatusRequest()), metadata, timeout_s)
        status, headers = await self._transport.unary(self._require_channel(), call, method.decode)
        # DeCube's `version` is that of the etcd whose behaviour it has.
        own = dict(headers).get(_DECUBE_VERSION)
        return status, f"etcd {status.version}" if own is None else f"DeCube {own}"

    async def _connect(self) -> None:
        host, port = self.endpoint.address
        options = self._options
        connect_options = ConnectOptions(
            host=host,
            port=port,
            tls=self._certificates.current_connector() if self._certificates else None,
            server_name=options.tls.server_name if options.tls else None,
            timeout_s=options.connect_timeout_s,
            keep_alive_interval_s=options.keep_alive_interval_s,
            keep_alive_timeout_s=options.keep_alive_timeout_s,
        )
        try:
            self._channel = await self._transport.connect(connect_options)
        except (RpcError, Closed) as error:
            self.connect_error = error.message
            self._next_attempt_s = self._clock.monotonic_s() + options.backoff.initial_s
        else:
            self.connect_error = ""
            self.connect_count += 1

    async def _authenticate(self, request: rpc.AuthenticateRequest) -> rpc.AuthenticateResponse:
        return await self.unary(methods.AUTHENTICATE, request, NO_METADATA)

    def _require_channel(self) -> _native.GrpcChannel:
        if self._channel is None:
            raise RpcError(StatusCode.UNAVAILABLE, "not connected", maybe_sent=False)
        return self._channel


def version_orders_watch_progress(version: str) -> bool:
    """Return whether a server version orders watch progress after events; False if unknown."""
    try:
        major, minor, patch = (int(part) for part in version.partition("-")[0].split("."))
    except ValueError:
        return False
    if (major, minor) < _PROGRESS_MINOR_MIN:
        return False
    return patch >= _PROGRESS_PATCH_MIN.get((major, minor), 0)
