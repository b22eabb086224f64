"""Looks up the state of a run, as far as its logs depend on it."""

from __future__ import annotations

from datetime import datetime
from types import MappingProxyType
from typing import TYPE_CHECKING, Final, NamedTuple, Protocol

from decube.jobs.runs.dispatch.queue import run_key
from decube.jobs.runs.states import is_finished
from decube.jobs.runs.visibility import require_visible_to

if TYPE_CHECKING:
    from collections.abc import Mapping

    from decube.jobs.runs.dispatch.summary import RunSummary
    from decube.jobs.runs.storage import RunStorage
    from decube.jobs.runs.types import Run
    from decube.objects.cache import Cache

_NO_EXECUTORS: Final[Mapping[int, str]] = MappingProxyType({})
_NO_LOSSES: Final[Mapping[int, datetime]] = MappingProxyType({})


class RunState(NamedTuple):
    """A run's latest attempt (0 before the first), and whether the run has finished.

    `server` is the `node.id` of the server that its executor used last, or "". `log_bytes_max` is
    the job's log limit, or 0. `executors` maps attempt numbers to executor names.
    `lost_at` says when attempts ended as lost, by a server's clock.
    """

    attempt: int
    is_over: bool
    server: str = ""
    log_bytes_max: int = 0
    executors: Mapping[int, str] = _NO_EXECUTORS
    finished_at: datetime | None = None
    has_exit_code: bool = False
    lost_at: Mapping[int, datetime] = _NO_LOSSES


class RunLookup(Protocol):
    """Looks up the state of any run in the cluster."""

    async def state(self, run_id: str) -> RunState:
        """Return the state of a run. Raises `NotFound` and `Invalid`."""
        ...

    async def is_assigned(self, run_id: str, attempt: int, executor: str) -> bool:
        """Return whether an attempt was assigned to an executor. Raises like `state`."""
        ...


class StoredRunLookup:
    """The `RunLookup` that reads runs from the store."""

    def __init__(self, storage: RunStorage, runs: Cache[RunSummary]) -> None:
        self._storage = storage
        self._runs = runs

    async def is_assigned(self, run_id: str, attempt: int, executor: str) -> bool:
        """Ask the cache first. It may be stale, because an attempt never changes its executor."""
        if entry := self._runs.get(run_key(run_id)):
            status = entry.view.status
            if (status.attempt, status.executor) == (attempt, executor):
                return True
        run = await self._storage.get(run_id)
        require_visible_to(executor, run)
        return _state_of(run).executors.get(attempt) == executor

    async def state(self, run_id: str) -> RunState:
        """Read the state of a run. Raises `NotFound` and `Invalid`."""
        return _state_of(await self._storage.get(run_id))


def _state_of(run: Run) -> RunState:
    status = run.status
    # After an attempt, `status` can have its number without its executor.
    attempts = {status.attempt: status} | {earlier.number: earlier for earlier in status.attempts}
    lost_at = {
        number: datetime.fromisoformat(attempt.finished_at)
        for number, attempt in attempts.items()
        if attempt.state == "LOST" and attempt.finished_at
    }
    # The executor's clock can be behind.
    finished_at = status.finished_at and max(status.finished_at, status.assigned_at)
    return RunState(
        status.attempt,
        is_finished(run),
        status.server,
        run.spec.task.log_bytes_max,
        {number: attempt.executor for number, attempt in attempts.items()},
        datetime.fromisoformat(finished_at) if finished_at else None,
        status.exit_code is not None,
        lost_at,
    )
