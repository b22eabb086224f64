"""Follows a long operation to its end, and shows its progress on standard error.

A feature's command reads its own record, for the details of the result, and describes it as an
`OperationStatus`. Steps and stalls are printed as lines, and a terminal also gets a progress bar.
"""

import sys
from collections.abc import Awaitable, Callable
from contextlib import nullcontext
from typing import Final

from decube.cli.terminal.output import format_size
from decube.cli.terminal.progress import progress_bar
from decube.cli.terminal.table import escape_controls
from decube.client.kubernetes.errors import TRANSIENT_ERRORS
from decube.kit.clock import SystemClock
from decube.model.operations import OperationStatus

_RETRY_S: Final = 1.0
_OUTAGE_S_MAX: Final = 300.0
_LINE_INTERVAL_S: Final = 15.0
"""Between two lines about a transfer, where no bar can be drawn."""


async def follow_operation[T](
    current: T,
    read_next: Callable[[], Awaitable[T]],
    describe: Callable[[T], OperationStatus],
    *,
    title: str = "",
    has_bar: bool = True,
) -> T:
    """Return a record when its operation is no longer active, also after a failover.

    `read_next` gives it a moment to change, as the routes do with `wait`. Raises its errors, but
    those of an outage only after five minutes. `title` replaces the kind and id before each step.
    """
    status = describe(current)
    lines = _ProgressLines(title or status.title)
    command = status.command or f"decube status operations show {status.id}"
    bar = progress_bar(status.title, in_bytes=status.unit == "bytes")
    with bar if has_bar else nullcontext(lambda _done, _total: None) as show:
        while status.is_active:
            lines.print_news(status)
            show(status.done, status.total or None)
            current = await repeat_in_outage(read_next, f"it may still run: see `{command}`")
            status = describe(current)
    return current


async def repeat_in_outage[T](request: Callable[[], Awaitable[T]], hint: str) -> T:
    """Repeat a request while the servers restart or elect a leader. `hint` is for giving up."""
    clock = SystemClock()
    deadline_s = clock.monotonic_s() + _OUTAGE_S_MAX
    while True:
        try:
            return await request()
        except TRANSIENT_ERRORS as error:
            if clock.monotonic_s() > deadline_s:
                error.details = {"hint": hint}
                raise
            await clock.sleep(_RETRY_S)


class _ProgressLines:
    def __init__(self, title: str) -> None:
        self._title, self._clock = title, SystemClock()
        self._step = self._stall = ""
        self._line_at_s = self._clock.monotonic_s() + _LINE_INTERVAL_S

    def print_news(self, status: OperationStatus) -> None:
        if status.step not in ("", self._step):
            self._step = status.step
            _print(f"{self._title}: {status.step}")
        if status.stall != self._stall:
            self._stall = status.stall
            state = f"does not advance: {status.stall}" if status.stall else "advances again"
            _print(f"{status.title} {state}")
        is_due = self._clock.monotonic_s() > self._line_at_s and not sys.stderr.isatty()
        if is_due and status.unit == "bytes" and status.total:
            self._line_at_s = self._clock.monotonic_s() + _LINE_INTERVAL_S
            _print(f"{self._title}: {format_size(status.done)} of {format_size(status.total)}")


def _print(line: str) -> None:
    print(escape_controls(line), file=sys.stderr, flush=True)
