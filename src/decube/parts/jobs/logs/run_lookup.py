"""Looks up the state of a run, as far as its logs depend on it."""

from __future__ import annotations

from datetime import datetime
from types import MappingProxyType
from typing import TYPE_CHECKING, Final, NamedTuple, Protocol

from decube.parts.jobs.runs.states import is_finished

if TYPE_CHECKING:
    from collections.abc import Mapping

    from decube.parts.jobs.runs.storage import RunStorage

_NO_EXECUTORS: Final[Mapping[int, str]] = MappingProxyType({})


class RunState(NamedTuple):
    """A run's latest attempt (0 before the first), and whether the run has finished.

    `server` is the `node.id` of the server that its executor used last, or "". `log_bytes_max` is
    the job's log limit, or 0. `executors` maps attempt numbers to executor names.
    `exited_at` is when the run finished, if its job returned an exit code.
    """

    attempt: int
    is_over: bool
    server: str = ""
    log_bytes_max: int = 0
    executors: Mapping[int, str] = _NO_EXECUTORS
    exited_at: datetime | None = None


class RunLookup(Protocol):
    """Looks up the state of any run in the cluster."""

    async def state(self, run_id: str) -> RunState:
        """Return the state of a run. Raises `NotFound` and `Invalid`."""
        ...


class StoredRunLookup:
    """The `RunLookup` that reads runs from the store."""

    def __init__(self, storage: RunStorage) -> None:
        self._storage = storage

    async def state(self, run_id: str) -> RunState:
        """Read the state of a run. Raises `NotFound` and `Invalid`."""
        run = await self._storage.get(run_id)
        status = run.status
        # After an attempt, `status` can have its number without its executor.
        earlier = {attempt.number: attempt.executor for attempt in status.attempts}
        has_exited = status.exit_code is not None and status.finished_at
        return RunState(
            status.attempt,
            is_finished(run),
            status.server,
            run.spec.task.log_bytes_max,
            {status.attempt: status.executor, **earlier},
            datetime.fromisoformat(status.finished_at) if has_exited else None,
        )
