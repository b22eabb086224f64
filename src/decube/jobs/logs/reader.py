"""Reads and follows the logs of runs, from this server's buffer or from storage.

Servers that share no log location have only the logs of their own executors. They read the others
from their peers (`DistributedLocation`), or else name the right server.

A reader that follows a log wakes on local appends, and polls a shared location, since the executor
may use another server: every second, and more often while the run is new. It stops at the end of
the log. If that never comes because the executor was lost, it stops a few seconds after the run has
finished or begun another attempt. It does not wait at all if no upload can be on its way.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple

from decube.archives.location.distributed import DistributedLocation
from decube.config.local_files import LOGS_REMEDY
from decube.jobs.logs.blocks import ENDED, LogId
from decube.jobs.logs.storage import LISTING_S_MAX, LogStorage
from decube.jobs.runs.ids import created_at
from decube.kit.errors import NotFound
from decube.kit.tasks import wait_for_any
from decube.model.runs import missing_log_error

if TYPE_CHECKING:
    import asyncio
    from collections.abc import AsyncIterator
    from datetime import datetime

    from decube.jobs.logs.run_lookup import RunLookup, RunState
    from decube.jobs.logs.writer import RunLogWriter
    from decube.kit.clock import Clock

CHUNK_BYTES: Final = 256 << 10
RUN_POLL_INTERVAL_S: Final = 3.0
"""After this time without new bytes, a following reader checks whether the run has finished."""
_POLL_S_MIN: Final = 0.02
_LAST_FLUSH_S_MAX: Final = 3.0
"""For so long after a run's end, a read waits until another server has flushed its log."""
_LAST_UPLOAD_S_MAX: Final = 60.0
"""An executor reports an exit code without waiting for the upload of the log's last bytes."""
_UPLOAD_AFTER_LOSS_S_MAX: Final = 15.0
"""An executor that stops reports the loss, and then uploads the rest for up to 10 s."""
_OUTAGE_S_MAX: Final = 24 * 60 * 60.0
"""After an outage, a result is already old when it arrives, and its log is still on its way."""


class LogState(NamedTuple):
    """The length of a log, and whether it is complete."""

    size: int
    is_complete: bool


class SelectedLog(NamedTuple):
    """The log of one attempt, and whether that attempt and its whole run have ended."""

    id: LogId
    is_attempt_over: bool
    is_run_over: bool
    may_grow: bool
    """Whether more bytes can arrive, unless the log has its end."""
    has_exit_code: bool
    """Whether the job is known to have run, and so has had a log."""
    is_final: bool
    """Whether no bytes are expected even from an executor that returns after an outage."""


class RunLogReader:
    """Reads the logs of runs from this server's buffer, or from the log directory or bucket."""

    def __init__(
        self, writer: RunLogWriter, storage: LogStorage, runs: RunLookup, clock: Clock, server: str
    ) -> None:
        self._server = server
        self._writer = writer
        self._storage = storage
        self._runs = runs
        self._clock = clock

    async def select(self, run_id: str, attempt: int = 0) -> SelectedLog:
        """Select the log of a run's attempt, by default of the latest one.

        Raises `NotFound`, also for a log that only another server has, and `Invalid`.
        """
        run = await self._runs.state(run_id)
        latest = max(1, run.attempt)
        if run.is_over and attempt > latest:
            message = f"run {run_id} ended with attempt {latest}: it has no attempt {attempt}"
            raise NotFound(message, field="attempt")
        log = LogId(int(run_id), attempt or latest)
        if run.server not in ("", self._server) and run.attempt == log.attempt:
            # If the executor switched to this server, `run.server` changes with its next report.
            is_growing_here = not run.is_over and self._writer.find(log) is not None
            if run.is_over and run.has_exit_code and self._storage.is_shared:
                await self._wait_for_last_flush(log, run)
            if not is_growing_here:
                await self._require_log_readable_here(log, run)
        is_attempt_over = run.is_over or run.attempt > log.attempt
        has_exit_code = run.has_exit_code and run.attempt == log.attempt
        finished_s = self._seconds_since(run.finished_at)
        may_grow = not is_attempt_over or (has_exit_code and finished_s < _LAST_UPLOAD_S_MAX)
        is_final = (
            (run.is_over and not run.attempt)  # it ended in the queue
            or finished_s >= _OUTAGE_S_MAX
            or self._seconds_since(run.lost_at.get(log.attempt)) >= _UPLOAD_AFTER_LOSS_S_MAX
        )
        return SelectedLog(log, is_attempt_over, run.is_over, may_grow, has_exit_code, is_final)

    def _seconds_since(self, time: datetime | None) -> float:
        return 0.0 if time is None else (self._clock.now() - time).total_seconds()

    async def _wait_for_last_flush(self, log: LogId, run: RunState) -> None:
        """Wait briefly for the end of a log, so that whoever has seen the result gets all of it."""
        ended_s = self._clock.monotonic_s() - max(0.0, self._seconds_since(run.finished_at))
        while (age_s := self._clock.monotonic_s() - ended_s) < _LAST_FLUSH_S_MAX:
            self._storage.expire_listing(log, _POLL_S_MIN)
            if (await self.state(log)).is_complete:
                return
            await self._clock.sleep(_poll_interval_s(age_s))

    async def _require_log_readable_here(self, log: LogId, run: RunState) -> None:
        location = self._storage.location
        if isinstance(location, DistributedLocation):
            # The executor of a running job sends the whole log again to its next server.
            if (
                not run.is_over
                or (await self.state(log)).is_complete
                or location.reaches(run.server)
            ):
                return
            raise NotFound(
                f"the log of run {log.run} is on server {run.server}, which does not respond",
                server=run.server,
                hint=f"it is lost if that server is; to prevent that, {LOGS_REMEDY}",
            )
        if self._storage.is_shared or (await self.state(log)).is_complete:
            return
        raise NotFound(
            f"the log of run {log.run} is on server {run.server}",
            server=run.server,
            hint="ask that server, or set jobs.log_location to a location that all servers use",
        )

    async def state(self, log_id: LogId) -> LogState:
        """Return a log's length and whether it is complete. A missing log has length 0."""
        log = self._writer.find(log_id)
        end, flags = (log.end, log.flags) if log is not None else (0, 0)
        if log is None or (self._storage.is_shared and not flags & ENDED):
            end, flags = max((end, flags), await self._storage.extent(log_id))
        return LogState(end, bool(flags & ENDED))

    async def is_missing(self, log: SelectedLog) -> bool:
        """Return whether a job has run, but nothing of its log is stored or on its way."""
        if not log.has_exit_code or log.may_grow or any(await self.state(log.id)):
            return False
        self._storage.expire_listing(log.id, LISTING_S_MAX)  # A location may be back.
        return not any(await self.state(log.id))

    async def select_stored(self, run_id: str, attempt: int = 0) -> SelectedLog:
        """Like `select`, for protocols that cannot tell a missing log from an empty one."""
        log = await self.select(run_id, attempt)
        if await self.is_missing(log):
            raise missing_log_error(run_id)
        return log

    async def read(self, log_id: LogId, offset: int, limit: int = CHUNK_BYTES) -> bytes:
        """Read up to `limit` bytes of a run's log. The result is empty only at the log's end."""
        log = self._writer.find(log_id)
        if log is not None and log.saved <= offset < log.end:
            return log.read(offset, limit)
        if log is not None and offset >= log.end and not self._storage.is_shared:
            return b""
        return await self._storage.read(log_id, offset, limit)

    async def chunks(self, log_id: LogId, offset: int, end: int) -> AsyncIterator[bytes]:
        """Yield the bytes from `offset` to `end`. Raises `NotFound` if the log is deleted."""
        while offset < end:
            chunk = await self.read(log_id, offset, min(CHUNK_BYTES, end - offset))
            if not chunk:
                raise NotFound(f"the log of run {log_id.run} was removed")
            offset += len(chunk)
            yield chunk

    async def follow(self, log: SelectedLog, offset: int) -> AsyncIterator[bytes]:
        """Yield all bytes from `offset`, and new ones as they arrive, until the end of the log."""
        idle_since_s = self._clock.monotonic_s()
        is_last_wait = False
        while True:
            change = self._writer.next_append(log.id)
            if chunk := await self.read(log.id, offset):
                offset += len(chunk)
                yield chunk
                idle_since_s = self._clock.monotonic_s()
                continue
            state = await self.state(log.id)
            if (state.is_complete or log.is_final) and offset >= state.size:
                return
            if self._clock.monotonic_s() - idle_since_s < RUN_POLL_INTERVAL_S:
                await self._wait_for_new_output(log.id, change)
            elif is_last_wait:
                return
            else:
                log = await self.select(str(log.id.run), log.id.attempt)
                is_last_wait, idle_since_s = log.is_attempt_over, self._clock.monotonic_s()

    async def _wait_for_new_output(self, log: LogId, change: asyncio.Event) -> None:
        """Wait until a log grows on this server, or until it is time to poll storage again."""
        pause_s = LISTING_S_MAX if self._storage.is_shared else RUN_POLL_INTERVAL_S
        if may_be_elsewhere := self._storage.is_shared and self._writer.find(log) is None:
            pause_s = _poll_interval_s(abs(self._seconds_since(created_at(str(log.run)))))
        await wait_for_any(change.wait(), self._clock.sleep(pause_s))
        if may_be_elsewhere:
            self._storage.expire_listing(log, pause_s)

    async def offset_of_tail(self, log_id: LogId, lines: int) -> int:
        """Return the offset at which the last lines of a log begin."""
        start = (await self.state(log_id)).size
        is_last = True
        while start and lines > 0:
            first = max(0, start - CHUNK_BYTES)
            chunks = [chunk async for chunk in self.chunks(log_id, first, start)]
            content = b"".join(chunks)
            index = len(content)
            if is_last and content.endswith(b"\n"):
                index -= 1  # it ends the last line
            is_last = False
            if (line_ends := content.count(b"\n", 0, index)) >= lines:
                return first + len(content[:index].rsplit(b"\n", lines)[0]) + 1
            lines -= line_ends
            start = first
        return start


def _poll_interval_s(waited_s: float) -> float:
    """Return a pause that prolongs a wait by at most a quarter."""
    return min(max(waited_s / 4, _POLL_S_MIN), LISTING_S_MAX)
