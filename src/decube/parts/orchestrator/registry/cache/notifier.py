"""Wakes clients that wait for changes: thousands of them, without delaying other requests.

A change can concern hundreds of clients. They are woken a few at a time, and between them the event
loop serves other requests. What changes before their turn reaches them together.
"""

from __future__ import annotations

import asyncio
from collections import deque
from typing import Final

_TOGETHER: Final = 8


class Turns:
    """The clients to wake, in order."""

    def __init__(self) -> None:
        self._waiting: deque[asyncio.Future[None]] = deque()

    def add(self, client: asyncio.Future[None]) -> None:
        """Wake a client when it is its turn."""
        self._waiting.append(client)
        if len(self._waiting) == 1:
            client.get_loop().call_soon(self._wake)

    def _wake(self) -> None:
        for _ in range(min(_TOGETHER, len(self._waiting))):
            _finish(self._waiting.popleft())
        if self._waiting:
            self._waiting[0].get_loop().call_soon(self._wake)


class Bell:
    """Tells one client that something has happened since it last looked."""

    __slots__ = ("_client", "_has_rung", "_timer", "_timer_s", "_turns")

    def __init__(self, turns: Turns) -> None:
        self._turns = turns
        self._has_rung = False
        self._client: asyncio.Future[None] | None = None
        self._timer: asyncio.TimerHandle | None = None
        self._timer_s = 0.0

    def ring(self) -> None:
        """Wake the client, or let its next `wait` return at once."""
        if not self._has_rung:
            self._has_rung = True
            if self._client is not None:
                self._turns.add(self._client)

    async def wait(self, timeout_s: float) -> bool:
        """Return whether it has rung, as soon as it has or after a time."""
        loop = asyncio.get_running_loop()
        until_s = loop.time() + timeout_s
        while not self._has_rung and loop.time() < until_s:
            self._client = loop.create_future()
            self._set_timer(loop, until_s)
            try:
                await self._client
            except asyncio.CancelledError:
                self._stop_timer()
                raise
            finally:
                self._client = None
        has_rung, self._has_rung = self._has_rung, False
        return has_rung

    def _set_timer(self, loop: asyncio.AbstractEventLoop, until_s: float) -> None:
        """Wake the client at a time. An earlier timer stays: most of them see a change first."""
        if self._timer is None or self._timer_s > until_s:
            self._stop_timer()
            self._timer, self._timer_s = loop.call_at(until_s, self._on_time), until_s

    def _on_time(self) -> None:
        self._timer = None
        if self._client is not None:
            _finish(self._client)

    def _stop_timer(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None


def _finish(client: asyncio.Future[None]) -> None:
    if not client.done():
        client.set_result(None)
