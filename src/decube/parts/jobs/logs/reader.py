"""Users read logs, also while they grow.

Servers without a common location have only the logs of executors that use them. The others name the
right server.

A log is read from the memory of this server, or from the location. A follower waits for appends
here, and looks into a shared location every second, as the executor may use another server. It ends
at the end of the log. If that never comes, because the executor was lost, it ends some seconds
after the run continued with another attempt or was over.
"""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Final, NamedTuple

from decube.kit.errors import NotFound
from decube.parts.jobs.logs.blocks import ENDED, LogId
from decube.parts.jobs.logs.storage import LISTING_S_MAX

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from decube.kit.clock import Clock
    from decube.parts.jobs.logs.run_lookup import RunLookup
    from decube.parts.jobs.logs.storage import SavedLogs
    from decube.parts.jobs.logs.writer import Appending

PIECE_BYTES: Final = 256 << 10
RUN_CHECK_S: Final = 3.0
"""The time without new bytes after which a follower asks whether the run is over."""


class LogState(NamedTuple):
    """The length of a log, and whether it is complete."""

    size: int
    is_complete: bool


class Chosen(NamedTuple):
    """A log to read, and whether its run needs that attempt, or any other, no more."""

    id: LogId
    is_left: bool
    is_run_over: bool


class Reading:
    """Reads the logs of all servers that share the location."""

    def __init__(
        self, appending: Appending, saved: SavedLogs, runs: RunLookup, clock: Clock, server: str
    ) -> None:
        self._server = server
        self._appending = appending
        self._saved = saved
        self._runs = runs
        self._clock = clock

    async def choose(self, run_id: str, attempt: int = 0) -> Chosen:
        """Return the log of an attempt, or of the latest one.

        Raises `NotFound`, also for a log that only another server has, and `Invalid`.
        """
        run = await self._runs.state(run_id)
        latest = max(1, run.attempt)
        if run.is_over and attempt > latest:
            raise NotFound(f"run {run_id} ended with attempt {latest}: it has no attempt {attempt}")
        log = LogId(int(run_id), attempt or latest)
        if run.server not in ("", self._server) and run.attempt == log.attempt:
            # The run names its executor's new server only with the next report.
            is_growing_here = not run.is_over and self._appending.find(log) is not None
            if not is_growing_here:
                await self._check_is_here(log, run.server)
        is_left = run.is_over or run.attempt > log.attempt
        return Chosen(log, is_left, run.is_over)

    async def _check_is_here(self, log: LogId, server: str) -> None:
        if self._saved.is_shared or (await self.state(log)).is_complete:
            return
        raise NotFound(
            f"the log of run {log.run} is on server {server}",
            server=server,
            hint="ask that server, or set jobs.log_location to a place that all servers use",
        )

    async def state(self, log_id: LogId) -> LogState:
        """Return how long a log is; 0 if there is none yet."""
        log = self._appending.find(log_id)
        end, marks = (log.end, log.marks) if log is not None else (0, 0)
        if log is None or (self._saved.is_shared and not marks & ENDED):
            end, marks = max((end, marks), await self._saved.extent(log_id))
        return LogState(end, bool(marks & ENDED))

    async def read(self, log_id: LogId, offset: int, limit: int = PIECE_BYTES) -> bytes:
        """Read a part of a log: less than `limit` at any time, nothing only at its end."""
        log = self._appending.find(log_id)
        if log is not None and log.saved <= offset < log.end:
            return log.read(offset, limit)
        if log is not None and offset >= log.end and not self._saved.is_shared:
            return b""
        return await self._saved.read(log_id, offset, limit)

    async def pieces(self, log_id: LogId, offset: int, end: int) -> AsyncIterator[bytes]:
        """Yield the bytes up to `end`. Raises `NotFound` if the log is removed during this."""
        while offset < end:
            piece = await self.read(log_id, offset, min(PIECE_BYTES, end - offset))
            if not piece:
                raise NotFound(f"the log of run {log_id.run} was removed")
            offset += len(piece)
            yield piece

    async def follow(self, log_id: LogId, offset: int) -> AsyncIterator[bytes]:
        """Yield all bytes from `offset`, and new ones as they arrive, until the end of the log."""
        idle_since_s = self._clock.monotonic_s()
        is_left = False
        while True:
            change = self._appending.change_of(log_id)
            if piece := await self.read(log_id, offset):
                offset += len(piece)
                yield piece
                idle_since_s = self._clock.monotonic_s()
                continue
            state = await self.state(log_id)
            if state.is_complete and offset >= state.size:
                return
            if self._clock.monotonic_s() - idle_since_s >= RUN_CHECK_S:
                if is_left:
                    return
                is_left = (await self.choose(str(log_id.run), log_id.attempt)).is_left
                idle_since_s = self._clock.monotonic_s()
            await self._wait(change)

    async def _wait(self, change: asyncio.Event) -> None:
        """Wait for an append here, or for the time to look elsewhere."""
        ends = [
            asyncio.ensure_future(change.wait()),
            asyncio.ensure_future(
                self._clock.sleep(LISTING_S_MAX if self._saved.is_shared else RUN_CHECK_S)
            ),
        ]
        try:
            await asyncio.wait(ends, return_when=asyncio.FIRST_COMPLETED)
        finally:
            for end in ends:
                end.cancel()

    async def offset_of_tail(self, log_id: LogId, lines: int) -> int:
        """Return the offset at which the last lines of a log begin."""
        start = (await self.state(log_id)).size
        is_last = True
        while start and lines > 0:
            first = max(0, start - PIECE_BYTES)
            pieces = [piece async for piece in self.pieces(log_id, first, start)]
            content = b"".join(pieces)
            place = len(content)
            if is_last and content.endswith(b"\n"):
                place -= 1  # it ends the last line
            is_last = False
            while (place := content.rfind(b"\n", 0, place)) >= 0:
                lines -= 1
                if lines == 0:
                    return first + place + 1
            start = first
        return start
