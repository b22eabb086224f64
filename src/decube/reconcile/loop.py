"""Runs one controller: calls its function for each key until the world is as it should be.

A reconcile function gets a key, never an event. It reads the current state, plans the difference to
the wanted state, applies it with conditional writes, and may be called again at any time. This
makes it safe to repeat after an error, a restart, or a missed event.

    counts = Controller("object-counts", count, clock=clock)
    counts.add("pods")
    tasks.create_task(counts.run())

An error never ends the loop: the key is tried again, later each time. One key is reconciled by one
worker at a time, different keys by up to `workers`.
"""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Generic, TypeVar

import structlog

from decube.kit.backoff import Backoff, BackoffPolicy
from decube.kit.cancellation import is_being_cancelled
from decube.kit.clock import SystemClock
from decube.kit.errors import Closed, DecubeError, Unavailable
from decube.reconcile.queue import WorkQueue
from decube.reconcile.supervisor import ControllerStatus

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from decube.kit.clock import Clock

K = TypeVar("K")

RETRIES = BackoffPolicy(initial_s=0.1, max_s=60.0)
_SYSTEM_CLOCK = SystemClock()
_log = structlog.get_logger("decube.reconcile")


class ReconcileLoop(Generic[K]):
    """A reconcile function with its queue.

    The function returns the seconds until the key is reconciled again without being added, or None.
    `Closed` ends `run`: the store is closed, so nothing can be reconciled any more.
    """

    def __init__(  # noqa: PLR0913 - options with defaults
        self,
        name: str,
        reconcile: Callable[[K], Awaitable[float | None]],
        *,
        workers: int = 1,
        retries: BackoffPolicy = RETRIES,
        clock: Clock = _SYSTEM_CLOCK,
        status: ControllerStatus | None = None,
    ) -> None:
        self._status = status or ControllerStatus()
        self._name = name
        self._reconcile = reconcile
        self._workers = workers
        self._retries = retries
        self._clock = clock
        self._queue: WorkQueue[K] = WorkQueue(clock)
        # Only keys whose last try failed.
        self._backoffs: dict[K, Backoff] = {}

    def add(self, key: K, *, after_s: float = 0.0) -> None:
        """Have a key reconciled soon, or after a delay in which more changes can arrive."""
        self._queue.add(key, after_s=after_s)

    async def run(self) -> None:
        """Reconcile until cancelled, or until the store is closed."""
        async with asyncio.TaskGroup() as tasks:
            workers = [
                tasks.create_task(self._work(), name=f"{self._name}-{number}")
                for number in range(self._workers)
            ]
            await asyncio.wait(workers, return_when=asyncio.FIRST_COMPLETED)
            for worker in workers:
                worker.cancel()

    async def _work(self) -> None:
        while True:
            key = await self._queue.take()
            try:
                again_s = await self._reconcile(key)
            except Closed:
                return
            except asyncio.CancelledError as error:
                if is_being_cancelled():
                    raise
                again_s = self._failed(key, error)  # something that the function awaited ended
            except Exception as error:  # noqa: BLE001 - the root of all controllers
                again_s = self._failed(key, error)
            else:
                self._backoffs.pop(key, None)
                self._status.record_success(key)
            finally:
                self._queue.done(key)
            if again_s is not None:
                self._queue.add(key, after_s=again_s)
            # A function that only reads a cache never waits: other tasks must run in between.
            await asyncio.sleep(0)

    def _failed(self, key: K, error: BaseException) -> float:
        """Log a failure and return the delay before the next try."""
        self._status.record_error(key, error)
        backoff = self._backoffs.setdefault(key, Backoff(self._retries, clock=self._clock))
        retry_s = backoff.next_delay_s()
        facts = {"controller": self._name, "key": str(key), "retry_s": round(retry_s, 1)}
        if isinstance(error, Unavailable):
            # An outage concerns all controllers, and the store's own log entries report it.
            _log.debug("cannot reconcile now", error=error.message, **facts)
        elif isinstance(error, DecubeError):
            _log.warning("cannot reconcile", error=error.message, **facts)
        else:
            _log.error("reconciling failed", exc_info=error, **facts)
        return retry_s
