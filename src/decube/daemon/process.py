"""The life cycle of a daemon process: signals, and notifications to systemd.

The first SIGTERM or SIGINT drains, and the exit code is 0. The second ends the process at once.
SIGHUP reopens the log files; on a terminal it means that the terminal was closed, and drains.
"""

from __future__ import annotations

import asyncio
import contextlib
import functools
import logging
import os
import signal
import sys
from typing import TYPE_CHECKING, Any, Final, NoReturn

from decube.kit.clock import Clock, SystemClock
from decube.kit.errors import DecubeError, Internal
from decube.kit.log_file import reopen_logs
from decube.kit.process.open_files import raise_open_file_limit
from decube.kit.process.service_manager import notify_systemd
from decube.kit.tasks import first_error

if TYPE_CHECKING:
    from collections.abc import Callable, Coroutine, Iterator, Mapping

    # Gets the events `ready`, which it sets, and `stop`, at which it ends.
    Run = Callable[[asyncio.Event, asyncio.Event], Coroutine[Any, Any, None]]

_SIGNALS: Final = (signal.SIGTERM, signal.SIGINT)
_US_PER_S = 1e6
_SYSTEM_CLOCK = SystemClock()


async def run_until_signal(run: Run) -> None:
    """Run until a signal. Raises the error of the first part that failed."""
    raise_open_file_limit()
    stop = asyncio.Event()
    ready = asyncio.Event()
    node = asyncio.create_task(run(ready, stop), name="node")

    def on_signal(signal_number: int) -> None:
        if stop.is_set():
            # No acknowledged write is lost, because the log is synced before.
            logging.shutdown()
            sys.stdout.flush()
            os._exit(128 + signal_number)
        notify_systemd("STOPPING=1")
        stop.set()
        if not ready.is_set():
            node.cancel()

    handlers: dict[signal.Signals, Callable[[], None]]
    handlers = {
        signal_number: functools.partial(on_signal, signal_number) for signal_number in _SIGNALS
    }
    on_terminal = sys.stdout.isatty()
    handlers[signal.SIGHUP] = handlers[signal.SIGTERM] if on_terminal else reopen_logs
    with _handle_signals(handlers):
        try:
            await node
        except asyncio.CancelledError:
            if not stop.is_set():
                raise
        except BaseExceptionGroup as group:
            raise _first_task_error(group) from group


def watchdog_interval_s() -> float:
    """Return the maximum time between messages to the watchdog, 0 without a watchdog."""
    watched_pid, interval = os.environ.get("WATCHDOG_PID", ""), os.environ.get("WATCHDOG_USEC", "")
    if not interval.isdecimal() or watched_pid not in ("", str(os.getpid())):
        return 0.0
    return int(interval) / _US_PER_S


async def ping_watchdog(interval_s: float, clock: Clock = _SYSTEM_CLOCK) -> NoReturn:
    """Ping systemd's watchdog until cancelled, to show that the event loop runs."""
    while True:
        notify_systemd("WATCHDOG=1")
        await clock.sleep(interval_s / 2)


@contextlib.contextmanager
def _handle_signals(handlers: Mapping[signal.Signals, Callable[[], None]]) -> Iterator[None]:
    loop = asyncio.get_running_loop()
    for signal_number, handler in handlers.items():
        loop.add_signal_handler(signal_number, handler)
    try:
        yield
    finally:
        for signal_number in handlers:
            with contextlib.suppress(ValueError):
                loop.remove_signal_handler(signal_number)


def _first_task_error(group: BaseExceptionGroup[BaseException]) -> BaseException:
    """Return the error of the first task that failed. An unexpected one becomes `Internal`."""
    first = first_error(group)
    if isinstance(first, DecubeError):
        return first
    return Internal(f"a part of the server failed: {first!r}")
