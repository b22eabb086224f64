"""The endpoints of one cluster, of which one at a time is used.

A caller asks for an endpoint that is connected, and reports when it failed. The next endpoint then
takes over for all callers. No call is sent on a channel that is not connected: a write that could
not be sent therefore differs from a write whose outcome is unknown.
"""

from __future__ import annotations

import asyncio
from operator import attrgetter
from typing import TYPE_CHECKING, Final

from decube.kit.backoff import Backoff
from decube.kit.errors import NOT_SENT, Closed, Unavailable
from decube.kit.grpc.transport import Transport
from decube.store.remote.member import Member
from decube.store.remote.options import Endpoint, TlsOptions
from decube.store.remote.tls import ConnectionCertificates

if TYPE_CHECKING:
    from collections.abc import Awaitable

    from decube.kit.clock import Clock
    from decube.store.remote.options import RemoteOptions

_CONNECT_COUNT: Final = attrgetter("connect_count")


class Connection:
    """Selects the endpoint to use. Created and closed by the store, on its event loop."""

    def __init__(self, options: RemoteOptions, clock: Clock) -> None:
        self._options = options
        self._clock = clock
        endpoints = [Endpoint.parse(text) for text in options.endpoints]
        has_tls = options.tls is not None or any(endpoint.tls for endpoint in endpoints)
        certificates = ConnectionCertificates(options.tls or TlsOptions()) if has_tls else None
        self._transport = Transport("the store")
        self._members = tuple(
            Member(
                endpoint,
                certificates if endpoint.tls or options.tls is not None else None,
                self._transport,
                options,
                clock,
            )
            for endpoint in endpoints
        )
        self._current = 0
        self._reads_elsewhere: set[asyncio.Timeout] = set()
        self.closed = False

    @property
    def connect_count(self) -> int:
        """The number of connections that were opened so far, to any endpoint."""
        return sum(map(_CONNECT_COUNT, self._members))

    async def wait_for_connected_member(self, deadline_s: float) -> Member:
        """Return a connected member. Raises `Unavailable` at the deadline; see `patient`."""
        backoff: Backoff | None = None
        while True:
            for _ in self._members:
                self._require_open()
                member = self._members[self._current]
                if member.is_connected or await self._connect(member, deadline_s):
                    return member
                self.fail_over(member)
            self._require_open()
            left_s = deadline_s - self._clock.monotonic_s()
            if left_s <= 0 or not self._options.patient:
                raise Unavailable(f"no endpoint responds: {self._describe()}", reason=NOT_SENT)
            backoff = backoff or Backoff(self._options.backoff, clock=self._clock)
            await self._clock.sleep(min(backoff.next_delay_s(), left_s))

    def fail_over(self, member: Member) -> None:
        """Select the next endpoint, unless another caller has done so already."""
        member.session.forget()
        if self._members[self._current] is member:
            self._current = (self._current + 1) % len(self._members)

    @property
    def unused_first_member(self) -> Member | None:
        """The first endpoint, if calls or watches use another."""
        return self._members[0] if self._current or self._reads_elsewhere else None

    def fail_back(self) -> None:
        """Select the first endpoint, and interrupt the watches that wait on another."""
        self._current = 0
        while self._reads_elsewhere:
            self._reads_elsewhere.pop().reschedule(0)

    async def until_fail_back[Result](self, member: Member, read: Awaitable[Result]) -> Result:
        """Wait for a read from a member's stream. Raises `TimeoutError` at `fail_back`."""
        if member is self._members[0]:
            return await read
        async with asyncio.timeout(None) as timeout:
            self._reads_elsewhere.add(timeout)
            try:
                return await read
            finally:
                self._reads_elsewhere.discard(timeout)

    async def close(self) -> None:
        """Close the connections; calls in progress raise `Closed`."""
        self.closed = True
        self._transport.close()
        for member in self._members:
            await member.wait_until_closed()

    async def _connect(self, member: Member, deadline_s: float) -> bool:
        left_s = max(0.0, deadline_s - self._clock.monotonic_s())
        return await member.wait_until_connected(min(left_s, self._options.connect_timeout_s))

    def _require_open(self) -> None:
        if self.closed:
            raise Closed("the store is closed", reason=NOT_SENT)

    def _describe(self) -> str:
        """List the endpoints, each with the reason why it is not connected."""
        return ", ".join(
            f"{text} ({member.connect_error or 'timed out'})"
            for text, member in zip(self._options.endpoints, self._members, strict=True)
        )
