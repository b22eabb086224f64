"""Sends RPCs to the current endpoint, and retries those for which that is safe.

Idempotent calls are retried until the deadline, as are calls that were certainly not executed (on a
learner, or without a leader). A write that was sent raises `Unavailable` instead.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.kit.backoff import Backoff
from decube.kit.errors import DecubeError, Unauthenticated, Unavailable
from decube.kit.grpc.status import RpcError
from decube.store.remote.errors import NOT_EXECUTED, translate
from decube.store.types import USER_REJECTED

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from decube.kit.clock import Clock
    from decube.store.remote.connection import Connection
    from decube.store.remote.member import Member
    from decube.store.remote.methods import Method
    from decube.store.remote.options import Metadata, RemoteOptions


# With it, a member that is cut off from its cluster rejects a call at once.
REQUIRE_LEADER: Final[Metadata] = (("hasleader", "true"),)

_ATTEMPT_S_MIN: Final = 0.25
"""A retry that times out hides the cause, and leaves the outcome of a rejected write unknown."""


class RpcCaller:
    """Sends a remote store's RPCs, with retries, failover and token renewal."""

    def __init__(self, connection: Connection, options: RemoteOptions, clock: Clock) -> None:
        self._connection = connection
        self._options = options
        self._clock = clock
        self._has_succeeded = False

    async def unary[Request, Response](
        self,
        method: Method[Request, Response],
        request: Request,
        *,
        idempotent: bool = False,
        needs_leader: bool = True,
    ) -> Response:
        """Send a request and return the response. Raises a `DecubeError`."""

        def send(member: Member, metadata: Metadata, timeout_s: float) -> Awaitable[Response]:
            if needs_leader:
                metadata += REQUIRE_LEADER
            return member.unary(method, request, metadata, timeout_s)

        return await self.run(
            send, idempotent=idempotent, request_bytes=lambda: len(method.encode(request))
        )

    async def run[Response](
        self,
        send: Callable[[Member, Metadata, float], Awaitable[Response]],
        *,
        idempotent: bool,
        request_bytes: Callable[[], int] = lambda: 0,
    ) -> Response:
        """Call `send` with a member, metadata and timeout, retrying while that is safe."""
        deadline_s = self._clock.monotonic_s() + self._options.request_timeout_s
        backoff: Backoff | None = None
        while True:
            member = await self._connection.wait_for_connected_member(deadline_s)
            try:
                response = await self._send_with_token_renewal(member, send, deadline_s)
            except RpcError as error:
                failure = translate(error, request_bytes=request_bytes())
                failure.__cause__ = error
            except DecubeError as error:
                failure = error
            else:
                self._has_succeeded = True
                return response
            if not isinstance(failure, Unavailable):
                raise self._translate_auth_error(failure)
            self._connection.fail_over(member)
            backoff = backoff or Backoff(self._options.backoff, clock=self._clock)
            delay_s = backoff.next_delay_s()
            is_retryable = idempotent or failure.details.get("reason") in NOT_EXECUTED
            left_s = self._seconds_until_deadline(deadline_s) - delay_s
            if not is_retryable or self._should_stop_retrying(backoff, left_s):
                raise failure
            await self._clock.sleep(delay_s)

    async def _send_with_token_renewal[Response](
        self,
        member: Member,
        send: Callable[[Member, Metadata, float], Awaitable[Response]],
        deadline_s: float,
    ) -> Response:
        """Send once, and again with a new token if etcd rejected the old one."""
        session = member.session
        metadata = await session.metadata(self._seconds_until_deadline(deadline_s))
        try:
            return await send(member, metadata, self._seconds_until_deadline(deadline_s))
        except RpcError as error:
            if not session.is_stale_token_error(error):
                raise
        metadata = await session.metadata(
            self._seconds_until_deadline(deadline_s), rejected=metadata
        )
        return await send(member, metadata, self._seconds_until_deadline(deadline_s))

    def _should_stop_retrying(self, backoff: Backoff, left_s: float) -> bool:
        if left_s <= min(_ATTEMPT_S_MIN, self._options.request_timeout_s / 2):
            return True
        endpoints = len(self._options.endpoints)
        return not self._options.patient and backoff.failures >= endpoints

    def _translate_auth_error(self, failure: DecubeError) -> DecubeError:
        """Turn `Unauthenticated` into `Unavailable` if etcd accepted our credentials before."""
        if not self._has_succeeded or not isinstance(failure, Unauthenticated):
            return failure
        outage = Unavailable(
            f"etcd does not accept the user of this server any more: {failure.message}",
            reason=USER_REJECTED,
        )
        outage.__cause__ = failure
        return outage

    def _seconds_until_deadline(self, deadline_s: float) -> float:
        return max(0.0, deadline_s - self._clock.monotonic_s())
