"""An event loop whose time jumps to the next timer whenever no task can run.

It has no threads and no kernel state, so a process can fork between two runs of it. It opens no
connections unless they are allowed; while one is open, time passes as it really does.
"""

from __future__ import annotations

import asyncio
import selectors
from datetime import datetime, timedelta
from typing import TYPE_CHECKING, Any, Final

from decube.kit.clock import SystemClock
from decube.kit.errors import require

if TYPE_CHECKING:
    import socket
    from collections.abc import Callable

_TICK_S: Final = 1e-7
"""Each turn takes time, or a wait that rounding makes too short would repeat forever."""
_TURNS_PER_CHECK: Final = 64


class _JumpingSelector(selectors.SelectSelector):
    """Advances `now_s` instead of waiting."""

    def __init__(self, check: Callable[[], None]) -> None:
        super().__init__()
        self.now_s = 1.0  # Controllers take 0 for "never".
        self._check = check
        self._turns = 0

    def select(self, timeout: float | None = None) -> list[tuple[selectors.SelectorKey, int]]:
        self._turns += 1
        if not self._turns % _TURNS_PER_CHECK:
            self._check()
        if len(self.get_map()) > 1:  # The first is the loop's own pipe.
            start_s = SystemClock.monotonic_s()
            ready = super().select(timeout)
            self.now_s += SystemClock.monotonic_s() - start_s
            return ready
        require(timeout is not None, "all tasks of the sandbox wait for each other")
        self.now_s += max(timeout or 0, _TICK_S)
        return []


class VirtualTimeLoop(asyncio.SelectorEventLoop):
    """The loop of a sandbox. It regularly calls `check`, which can end the process."""

    def __init__(self, check: Callable[[], None], *, allows_connections: bool) -> None:
        self._jumping = _JumpingSelector(check)
        self._allows_connections = allows_connections
        super().__init__(self._jumping)

    def time(self) -> float:
        """Return the virtual time."""
        return self._jumping.now_s

    def run_in_executor(
        self, _executor: object, function: Callable[..., Any], *arguments: object
    ) -> asyncio.Future[Any]:
        """Call a function at once: a thread would not survive a fork."""
        future = self.create_future()
        try:
            future.set_result(function(*arguments))
        except Exception as error:  # noqa: BLE001 - the caller gets it
            future.set_exception(error)
        return future

    async def getaddrinfo(self, *arguments: Any, **keywords: Any) -> Any:  # noqa: ANN401
        """Resolve a name. Raises `OSError` unless connections are allowed."""
        self._require_connections()
        return await super().getaddrinfo(*arguments, **keywords)

    async def sock_connect(self, sock: socket.socket, address: Any) -> None:  # noqa: ANN401
        """Connect a socket. Raises `OSError` unless connections are allowed."""
        self._require_connections()
        await super().sock_connect(sock, address)

    def _require_connections(self) -> None:
        if not self._allows_connections:
            raise ConnectionRefusedError("a plan opens no connections")


class VirtualClock:
    """The `Clock` of a loop with virtual time. With `is_date_fixed`, only durations pass."""

    def __init__(
        self, loop: asyncio.AbstractEventLoop, start: datetime, *, is_date_fixed: bool = False
    ) -> None:
        self.monotonic_s = loop.time
        self._start, self._start_s = start, loop.time()
        self._is_date_fixed = is_date_fixed

    def now(self) -> datetime:
        """Return the virtual wall time."""
        if self._is_date_fixed:
            return self._start
        return self._start + timedelta(seconds=self.monotonic_s() - self._start_s)

    def unix_s(self) -> float:
        """Return `now` as seconds since 1970."""
        return self.now().timestamp()

    async def sleep(self, duration_s: float) -> None:
        """Wait for virtual time."""
        await asyncio.sleep(max(0.0, duration_s))
