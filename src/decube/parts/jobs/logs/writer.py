"""Executors append to logs.

Appended bytes are visible at once, and saved within a second together with those of all other runs.
The answer to the end of a log waits for that. Until then an executor keeps its copy: after a crash
of the server, or at another server, it gets a `Conflict` with the offset at which to continue.

Memory has only what is not saved yet, about `UNSAVED_BYTES_MAX`. Further appends wait.
"""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Final
from weakref import WeakValueDictionary

import structlog

from decube.kit.backoff import Backoff, BackoffPolicy
from decube.kit.errors import Conflict, DecubeError, Denied, Unauthenticated, Unavailable
from decube.parts.jobs.logs.blocks import CUT, ENDED, LogId, Piece
from decube.parts.jobs.logs.storage import Extent

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

    from decube.kit.clock import Clock
    from decube.parts.jobs.logs.run_lookup import RunLookup
    from decube.parts.jobs.logs.storage import Block, SavedLogs

SAVE_INTERVAL_S: Final = 1.0
SAVE_BYTES: Final = 4 << 20
"""With this number of unsaved bytes, the next save does not wait."""
UNSAVED_BYTES_MAX: Final = 16 << 20
SAVE_S_MAX: Final = 10.0
CLOSE_S_MAX: Final = 5.0
UNCHECKED_BYTES: Final = 64 << 10
"""The limit of a job is looked up only for a longer log."""
IDLE_S_MAX: Final = 600.0
ENDED_S_MAX: Final = 15.0
"""The time in which a repeated append does not need the location."""
_RETRIES: Final = BackoffPolicy(initial_s=0.5, max_s=10.0)
NOTE: Final = "\n[DeCube: the log is longer than {limit} bytes, the rest was not kept]\n"
_log = structlog.get_logger("decube.jobs.logs")


class Appending:
    """The logs that this server accepts. `run` is the background task that saves them.

    `on_saved` gets the new blocks.
    """

    def __init__(
        self,
        saved: SavedLogs,
        runs: RunLookup,
        clock: Clock,
        log_bytes_max: int,
        on_saved: Callable[[Iterable[Block]], None],
    ) -> None:
        self._saved = saved
        self._runs = runs
        self._clock = clock
        self._log_bytes_max = log_bytes_max
        self._on_saved = on_saved
        self._logs: dict[LogId, ActiveLog] = {}
        self._changes: WeakValueDictionary[LogId, asyncio.Event] = WeakValueDictionary()
        self._unsaved: dict[LogId, ActiveLog] = {}
        self._unsaved_bytes = 0
        self._saving = asyncio.Lock()
        self._next_save = asyncio.Event()
        self._is_wanted = asyncio.Event()
        self._is_urgent = asyncio.Event()
        self._is_closed = False
        self._forget_at_s = 0.0

    def find(self, log_id: LogId) -> ActiveLog | None:
        """Return a log that an executor recently appended to here."""
        return self._logs.get(log_id)

    def change_of(self, log_id: LogId) -> asyncio.Event:
        """Return an event that happens at the next append to a log."""
        event = self._changes.get(log_id)
        if event is None:
            event = self._changes[log_id] = asyncio.Event()
        return event

    async def append(
        self,
        log_id: LogId,
        offset: int,
        content: bytes,
        *,
        is_end: bool = False,
        executor: str = "",
    ) -> int:
        """Append to a log, and return the offset at which the executor continues.

        With `executor`, raises `Denied` unless the attempt is one of this executor.

        Bytes before the end of the log are ignored. Raises `Conflict` for a gap, with the `offset`
        at which to continue, and `Unavailable` if nothing can be saved at the moment.
        """
        await self._wait_for_room()
        log = self._logs.get(log_id)
        if executor and (log is None or log.executor != executor):
            await self._check_executor(log_id, executor)
            log = self._logs.get(log_id)
        if log is None or (offset > log.end and log.is_saved):
            log = await self._open(log_id, offset)
        log.executor = executor
        if not log.limit and offset + len(content) > UNCHECKED_BYTES:
            wanted = (await self._runs.state(str(log_id.run))).log_bytes_max
            log.limit = min(wanted or self._log_bytes_max, self._log_bytes_max)
        end = log.end
        received = log.append(offset, content, log.limit or self._log_bytes_max, is_end=is_end)
        log.touched_s = self._clock.monotonic_s()
        if log.is_saved:
            return received
        self._unsaved_bytes += log.end - end
        self._unsaved[log_id] = log
        self._is_wanted.set()
        if self._unsaved_bytes > SAVE_BYTES:
            self._is_urgent.set()
        if change := self._changes.pop(log_id, None):
            change.set()
        if is_end:
            await self._wait_until(lambda: log.is_saved)
        return received

    async def _check_executor(self, log_id: LogId, executor: str) -> None:
        """Raise `Denied` if another executor has the attempt."""
        run, attempt = log_id
        if (await self._runs.state(str(run))).executors.get(attempt) != executor:
            raise Denied(f"attempt {attempt} of run {run} does not belong to executor {executor}")

    async def _open(self, log_id: LogId, offset: int) -> ActiveLog:
        """Return a log that is new here. Another server, or an earlier process, may have a part."""
        known = Extent(0, 0)
        if offset:
            try:
                known = await self._saved.latest_extent(log_id)
            except (Denied, Unauthenticated) as error:
                # The executor would take it for a refusal of its own credentials.
                raise Unavailable(f"cannot continue the log: {error.message}") from error
        log = self._logs.get(log_id)
        if log is None or (log.is_saved and log.end < known.end):
            log = self._logs[log_id] = ActiveLog(log_id, known)
        return log

    async def _wait_for_room(self) -> None:
        if self._unsaved_bytes > UNSAVED_BYTES_MAX:
            await self._wait_until(lambda: self._unsaved_bytes <= UNSAVED_BYTES_MAX)
        if self._is_closed:
            raise Unavailable("the server is stopping: append to the log again later")

    async def _wait_until(self, is_true: Callable[[], bool]) -> None:
        """Wait for a state that a save brings. Raises `Unavailable`."""
        try:
            async with asyncio.timeout(SAVE_S_MAX):
                while not is_true():
                    await self._next_save.wait()
        except TimeoutError:
            raise Unavailable(
                f"logs cannot be saved in {self._saved.location.url} at the moment: try again",
                hint="the server's log has the reason",
            ) from None

    async def run(self) -> None:
        """Save what is appended, until cancelled."""
        backoff = Backoff(_RETRIES, clock=self._clock)
        while True:
            await self._is_wanted.wait()
            await self._pause()
            try:
                await self.save()
                backoff.reset()
            except DecubeError as error:
                _log.warning("cannot save logs of runs", error=error.message)
                await backoff.pause()
            self._forget_idle()

    async def _pause(self) -> None:
        """Wait for more to save, but not with many bytes in memory."""
        ends = [
            asyncio.ensure_future(self._clock.sleep(SAVE_INTERVAL_S)),
            asyncio.ensure_future(self._is_urgent.wait()),
        ]
        try:
            await asyncio.wait(ends, return_when=asyncio.FIRST_COMPLETED)
        finally:
            for end in ends:
                end.cancel()

    async def save(self) -> None:
        """Save all that was appended. Raises the errors of a location, and keeps it then."""
        async with self._saving:
            self._is_wanted.clear()
            self._is_urgent.clear()
            logs, self._unsaved = self._unsaved, {}
            pieces = [logs[log_id].unsaved() for log_id in sorted(logs)]
            if not pieces:
                return
            try:
                blocks = await self._saved.save(pieces)
            except BaseException:
                self._unsaved = {**logs, **self._unsaved}
                self._is_wanted.set()
                raise
            for piece in pieces:
                logs[piece.log].confirm(piece)
                self._unsaved_bytes -= len(piece.content)
        self._on_saved(blocks)
        self._next_save.set()
        self._next_save = asyncio.Event()

    def _forget_idle(self) -> None:
        """Drop saved logs without recent appends. Another append finds them in the location."""
        now_s = self._clock.monotonic_s()
        if now_s < self._forget_at_s:
            return
        self._forget_at_s = now_s + ENDED_S_MAX / 3
        idle = [
            log_id
            for log_id, log in self._logs.items()
            if log.is_saved
            and now_s - log.touched_s > (ENDED_S_MAX if log.marks & ENDED else IDLE_S_MAX)
        ]
        for log_id in idle:
            del self._logs[log_id]

    async def close(self) -> None:
        """Save everything, and refuse further appends."""
        self._is_closed = True
        try:
            async with asyncio.timeout(CLOSE_S_MAX):
                await self.save()
        except (DecubeError, TimeoutError) as error:
            reason = error.message if isinstance(error, DecubeError) else "no answer in time"
            _log.warning("the last lines of logs are not saved", error=reason)


# MERGED The log of an attempt that an executor appends to, with the bytes that are not saved yet.


class ActiveLog:
    """One log; `end` is its length. The bytes before `saved` are in the location.

    `limit` is 0 until it is known. `executor` is the one that appends, if it was checked.
    """

    __slots__ = (
        "_is_marked",
        "_unsaved",
        "executor",
        "id",
        "limit",
        "marks",
        "saved",
        "touched_s",
    )

    def __init__(self, log: LogId, known: Extent) -> None:
        self.id = log
        self.saved, self.marks = known
        self.limit = 0
        self.executor = ""
        self.touched_s = 0.0
        self._is_marked = True
        self._unsaved = bytearray()

    @property
    def end(self) -> int:
        """The number of bytes that readers can get."""
        return self.saved + len(self._unsaved)

    @property
    def is_saved(self) -> bool:
        """Whether the location has all bytes and marks."""
        return self._is_marked and not self._unsaved

    def append(self, offset: int, content: bytes, limit: int, *, is_end: bool) -> int:
        """Add what is new, and return the offset at which the executor continues.

        Raises `Conflict` for a gap, or for new bytes after the end. Its `offset` is where to
        continue. After the size limit, bytes are accepted but not kept.
        """
        end = self.end
        if not self.marks & CUT:
            if offset > end:
                raise self._conflict(f"has only {end} bytes")
            fresh = content[end - offset :]
            if fresh and self.marks & ENDED:
                raise self._conflict("has ended")
            if end + len(fresh) > limit:
                fresh = fresh[: max(0, limit - end)] + NOTE.format(limit=limit).encode()
                self._mark(CUT)
            self._unsaved += fresh
        if is_end:
            self._mark(ENDED)
        return offset + len(content) if self.marks & CUT else self.end

    def _mark(self, mark: int) -> None:
        if not self.marks & mark:
            self.marks |= mark
            self._is_marked = False

    def _conflict(self, reason: str) -> Conflict:
        run, attempt = self.id
        return Conflict(f"the log of attempt {attempt} of run {run} {reason}", offset=self.end)

    def read(self, offset: int, limit: int) -> bytes:
        """Return bytes that are not saved yet."""
        start = offset - self.saved
        return bytes(self._unsaved[start : start + limit])

    def unsaved(self) -> Piece:
        """Return what to save."""
        return Piece(self.id, self.saved, bytes(self._unsaved), self.marks)

    def confirm(self, piece: Piece) -> None:
        """Drop what was saved."""
        del self._unsaved[: len(piece.content)]
        self.saved += len(piece.content)
        self._is_marked = self.marks == piece.marks
