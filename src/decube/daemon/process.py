"""Runs a process until a signal, or until a part of it fails.

The first SIGTERM or SIGINT drains, and the exit code is 0. The second ends the process at once.
SIGHUP reopens the log files; if the process has a terminal, SIGHUP means that it was closed, and
drains.
"""

from __future__ import annotations

import asyncio
import contextlib
import functools
import logging
import os
import signal
import socket
import sys
from typing import TYPE_CHECKING, Any, Final

from decube.kit.clock import SystemClock
from decube.kit.errors import DecubeError, Internal
from decube.kit.log_file import reopen_logs

if TYPE_CHECKING:
    from typing import NoReturn

    from decube.kit.clock import Clock

if TYPE_CHECKING:
    from collections.abc import Callable, Coroutine, Iterator, Mapping

    # Gets the events `ready`, which it sets, and `stop`, at which it ends.
    Run = Callable[[asyncio.Event, asyncio.Event], Coroutine[Any, Any, None]]

_SIGNALS: Final = (signal.SIGTERM, signal.SIGINT)
_US_PER_S = 1e6
_SYSTEM_CLOCK = SystemClock()


async def run_until_signal(run: Run) -> None:
    """Run until a signal. Raises the error of the first part that failed."""
    stop = asyncio.Event()
    ready = asyncio.Event()
    node = asyncio.create_task(run(ready, stop), name="node")

    def on_signal(number: int) -> None:
        if stop.is_set():
            # No acknowledged write is lost, because the log is synced before.
            logging.shutdown()
            sys.stdout.flush()
            os._exit(128 + number)
        notify("STOPPING=1")
        stop.set()
        if not ready.is_set():
            node.cancel()

    handlers: dict[signal.Signals, Callable[[], None]]
    handlers = {number: functools.partial(on_signal, number) for number in _SIGNALS}
    on_terminal = sys.stdout.isatty()
    handlers[signal.SIGHUP] = handlers[signal.SIGTERM] if on_terminal else reopen_logs
    with _handled(handlers):
        try:
            await node
        except asyncio.CancelledError:
            if not stop.is_set():
                raise
        except BaseExceptionGroup as group:
            raise _cause(group) from group


@contextlib.contextmanager
def _handled(handlers: Mapping[signal.Signals, Callable[[], None]]) -> Iterator[None]:
    loop = asyncio.get_running_loop()
    for number, handler in handlers.items():
        loop.add_signal_handler(number, handler)
    try:
        yield
    finally:
        for number in handlers:
            with contextlib.suppress(ValueError):
                loop.remove_signal_handler(number)


def _cause(group: BaseExceptionGroup[BaseException]) -> BaseException:
    """Return the error of the first task that failed. A defect becomes `Internal`."""
    first = group.exceptions[0]
    while isinstance(first, BaseExceptionGroup):
        first = first.exceptions[0]
    if isinstance(first, DecubeError):
        return first
    return Internal(f"a part of the server failed: {first!r}")


def notify(state: str) -> None:
    """Send a state such as `READY=1`, if there is a listener at NOTIFY_SOCKET."""
    path = os.environ.get("NOTIFY_SOCKET", "")
    if not path.startswith(("/", "@")):
        return
    address = "\0" + path[1:] if path.startswith("@") else path
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM | socket.SOCK_CLOEXEC) as channel:
        try:
            channel.sendto(state.encode(), address)
        except OSError:
            return


def watchdog_interval_s() -> float:
    """Return the maximum time between messages to the watchdog, 0 without a watchdog."""
    watched, interval = os.environ.get("WATCHDOG_PID", ""), os.environ.get("WATCHDOG_USEC", "")
    if not interval.isdecimal() or watched not in ("", str(os.getpid())):
        return 0.0
    return int(interval) / _US_PER_S


async def ping_watchdog(interval_s: float, clock: Clock = _SYSTEM_CLOCK) -> NoReturn:
    """Send messages to the watchdog until cancelled, twice in each interval."""
    while True:
        notify("WATCHDOG=1")
        await clock.sleep(interval_s / 2)
