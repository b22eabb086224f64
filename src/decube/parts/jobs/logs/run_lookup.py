"""What logs need to know about runs."""

from __future__ import annotations

from types import MappingProxyType
from typing import TYPE_CHECKING, Final, NamedTuple, Protocol

from decube.parts.jobs.runs.states import is_finished

if TYPE_CHECKING:
    from collections.abc import Mapping

    from decube.parts.jobs.runs.storage import RunRows

_NO_EXECUTORS: Final[Mapping[int, str]] = MappingProxyType({})


class RunState(NamedTuple):
    """The latest attempt of a run, 0 before the first one, and whether there will be no other.

    `server` is the `node.id` of the server that the executor used last, "" if it is not known.
    `log_bytes_max` is the limit that the job sets, 0 without one. `executors` has the executor
    of each known attempt.
    """

    attempt: int
    is_over: bool
    server: str = ""
    log_bytes_max: int = 0
    executors: Mapping[int, str] = _NO_EXECUTORS


class RunLookup(Protocol):
    """The runs of all servers."""

    async def state(self, run_id: str) -> RunState:
        """Return the state of a run. Raises `NotFound` and `Invalid`."""
        ...


class StoredRuns:
    """Reads the state of each run from the store."""

    def __init__(self, rows: RunRows) -> None:
        self._rows = rows

    async def state(self, run_id: str) -> RunState:
        """Read a run; see `RunLookup.state`."""
        run = await self._rows.get(run_id)
        status = run.status
        # After an attempt, `status` can have its number without its executor.
        earlier = {attempt.number: attempt.executor for attempt in status.attempts}
        return RunState(
            status.attempt,
            is_finished(run),
            status.server,
            run.spec.task.log_bytes_max,
            {status.attempt: status.executor, **earlier},
        )
