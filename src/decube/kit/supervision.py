"""Restarts a background task with backoff after an unexpected error.

A bug in one task must not end the process. Only `StartFailure` does: a task raises it when
restarting the process is the remedy.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple, Protocol

import structlog

from decube.kit.backoff import Backoff, BackoffPolicy
from decube.kit.clock import SystemClock
from decube.kit.exit_codes import StartFailure
from decube.kit.tasks import first_error

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from decube.kit.clock import Clock

_RESTARTS: Final = BackoffPolicy(initial_s=1.0, max_s=60.0)
_SYSTEM_CLOCK: Final = SystemClock()
_log = structlog.get_logger("decube.daemon")


class Task(Protocol):
    """A named background task that can be restarted."""

    @property
    def name(self) -> str:
        """The name in logs."""
        ...

    @property
    def run(self) -> Callable[[], Awaitable[None]]:
        """Run the task until it finishes or is cancelled."""
        ...


class NamedTask(NamedTuple):
    """A `Task` that is only a name and a function."""

    name: str
    run: Callable[[], Awaitable[None]]


async def run_supervised(
    task: Task, clock: Clock = _SYSTEM_CLOCK, *, on_failure: Callable[[str], None] | None = None
) -> None:
    """Run a task until it ends by itself or is cancelled. Raises `StartFailure` from the task.

    `on_failure` gets a message about each other error.
    """
    backoff = Backoff(_RESTARTS, clock=clock)
    while True:
        started_s = clock.monotonic_s()
        try:
            await task.run()
        except StartFailure:
            raise
        except Exception as error:  # noqa: BLE001 - the root of a task, which logs it
            if on_failure is not None:
                on_failure(f"the task {task.name} failed and restarts: {first_error(error)!r}")
            if clock.monotonic_s() - started_s > _RESTARTS.max_s:
                backoff.reset()
            delay_s = backoff.next_delay_s()
            _log.exception(
                "a background task failed and starts again", task=task.name, delay_s=round(delay_s)
            )
            await clock.sleep(delay_s)
        else:
            return
