"""The worker loop of a controller, like controller-runtime's `Controller`.

A reconcile function gets a key, never an event. It reads the actual state, compares it with the
desired state, and closes the gap with conditional writes. So it is safe to call again after an
error, a restart or a missed event.

    counts = ReconcileLoop("object-counts", count, clock=clock)
    counts.add("pods")
    tasks.create_task(counts.run())

An error never ends the loop: the key is requeued with exponential backoff. Up to `workers` keys are
reconciled concurrently, but each key by only one worker at a time.
"""

from __future__ import annotations

import asyncio
from functools import partial
from typing import TYPE_CHECKING

import structlog

from decube.kit.backoff import Backoff, BackoffPolicy
from decube.kit.clock import Clock, SystemClock
from decube.kit.errors import Closed, DecubeError, Denied, Unavailable
from decube.kit.tasks import is_being_cancelled
from decube.reconcile.queue import WorkQueue
from decube.reconcile.supervisor import ControllerStatus

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable


RETRIES = BackoffPolicy(initial_s=0.1, max_s=60.0)
_SYSTEM_CLOCK = SystemClock()
_log = structlog.get_logger("decube.reconcile")


class DeniedWithTimer(Denied):
    """A write was denied. The retry follows after `requeue_after_s` if the backoff is longer."""

    def __init__(self, message: str, requeue_after_s: float) -> None:
        super().__init__(message)
        self.requeue_after_s = requeue_after_s


class ReconcileLoop[K]:
    """Calls a reconcile function for the keys in a work queue.

    The function returns a requeue delay in seconds, or None. If it raises `Closed`, the store is
    closed and `run` returns. `status` receives the metrics and the failing keys.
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
        self.queue: WorkQueue[K] = WorkQueue(clock)
        # Only keys whose last reconciliation failed.
        self._backoffs: dict[K, Backoff] = {}

    def add(self, key: K, *, after_s: float = 0.0) -> None:
        """Add a key to the work queue, optionally after a delay."""
        self.queue.add(key, after_s=after_s)

    async def run(self) -> None:
        """Reconcile queued keys, `workers` at a time, until cancelled or the store is closed."""
        self._status.queue_depth = self.queue.depth
        # A task for each key instead of each worker: most controllers are idle most of the time.
        free_workers = asyncio.Semaphore(self._workers)

        def finish(key: K, _: asyncio.Task[None]) -> None:
            self.queue.done(key)
            free_workers.release()

        try:
            async with asyncio.TaskGroup() as tasks:
                while True:
                    await free_workers.acquire()
                    key = await self.queue.take()
                    task = tasks.create_task(self._process_key(key), name=self._name)
                    task.add_done_callback(partial(finish, key))
        except* Closed:
            pass

    async def _process_key(self, key: K) -> None:
        started_s = self._clock.monotonic_s()
        try:
            requeue_after_s = await self._reconcile(key)
        except Closed:
            raise
        except asyncio.CancelledError as error:
            if is_being_cancelled():
                raise
            requeue_after_s = self._handle_error(key, error)  # an awaited task was cancelled
        except Exception as error:  # noqa: BLE001 - one key must not stop the controller
            requeue_after_s = self._handle_error(key, error)
        else:
            self._backoffs.pop(key, None)
            self._status.record_success(key)
        self._status.record_duration(self._clock.monotonic_s() - started_s)
        if requeue_after_s is not None:
            self.queue.add(key, after_s=requeue_after_s)

    def _handle_error(self, key: K, error: BaseException) -> float:
        """Record and log an error, and return the backoff before the retry."""
        self._status.record_error(key, error)
        backoff = self._backoffs.setdefault(key, Backoff(self._retries, clock=self._clock))
        retry_s = backoff.next_delay_s()
        if isinstance(error, DeniedWithTimer):
            retry_s = min(retry_s, error.requeue_after_s)
        log_fields = {"controller": self._name, "key": str(key), "retry_s": round(retry_s, 1)}
        if isinstance(error, Unavailable):
            # An outage affects all controllers, and the store already logs it.
            _log.debug("cannot reconcile now", error=error.message, **log_fields)
        elif isinstance(error, DecubeError):
            _log.warning("cannot reconcile", error=error.message, **log_fields)
        else:
            _log.error("reconciling failed", exc_info=error, **log_fields)
        return retry_s
