"""Cohort scheduling: tasks that become ready together run the same code one after another.

A request runs more code than the CPU's caches hold, so the next one finds none of it there. With
`await next_stage()` between its stages, all requests of a cohort but the first find each stage
cached:

    alone     decode A, validate A, encode A, decode B, validate B, encode B
    cohort    decode A, decode B, validate A, validate B, encode A, encode B

All stages run within one iteration of the event loop, so no stage waits for unrelated work, as it
would after `asyncio.sleep(0)`. While no cohort is open, `next_stage` does not suspend.
"""

from __future__ import annotations

import threading
import types
from collections import deque
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    import asyncio
    from collections.abc import Callable, Generator
    from contextvars import Context

SIZE_MAX: Final = 32
"""Further tasks do not suspend, which limits the memory and the seats that a cohort holds."""


def form_cohort(loop: asyncio.AbstractEventLoop) -> None:
    """Let the tasks that are ready now, such as those just created, advance stage by stage."""
    cohort = _current.cohort
    if cohort is None or cohort.loop is not loop:
        cohort = _current.cohort = _Cohort(loop)
    cohort.schedule_stages()


@types.coroutine
def next_stage() -> Generator[object]:
    """Let the other tasks of the cohort finish their present stage."""
    cohort = _current.cohort
    # A loop that was stopped can leave its cohort behind.
    if cohort is not None and len(cohort.waiting) < SIZE_MAX and cohort.loop.is_running():
        cohort._asyncio_future_blocking = True  # noqa: SLF001 - as `Future.__await__` does
        yield cohort


class _Cohort:
    """A future-like object (`asyncio.isfuture`) that resumes its tasks itself, not via the loop."""

    _asyncio_future_blocking = False

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self.loop = loop
        self.waiting: deque[tuple[Callable[[_Cohort], object], Context]] = deque()
        self._scheduled = 0

    def schedule_stages(self) -> None:
        """Run the later stages after the tasks that are ready now have run their first."""
        self._scheduled += 1
        self.loop.call_soon(self._run_stages)

    def _run_stages(self) -> None:
        try:
            while self.waiting:
                wake, context = self.waiting.popleft()
                context.run(wake, self)
        finally:
            self._scheduled -= 1
            if self.waiting:  # a task has raised `SystemExit` or `KeyboardInterrupt`
                self.schedule_stages()
            elif not self._scheduled and _current.cohort is self:
                _current.cohort = None

    def add_done_callback(self, wake: Callable[[_Cohort], object], *, context: Context) -> None:
        self.waiting.append((wake, context))

    def get_loop(self) -> asyncio.AbstractEventLoop:
        return self.loop

    def result(self) -> None:
        """Return nothing: a stage cannot fail."""

    def cancel(self, msg: object = None) -> bool:  # noqa: ARG002 - the signature of `Future`
        """Decline, so that the task raises `CancelledError` when its turn comes."""
        return False


class _CurrentCohort(threading.local):
    cohort: _Cohort | None = None


_current: Final = _CurrentCohort()
