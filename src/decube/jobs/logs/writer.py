"""Buffers the log chunks that executors append, and flushes them to storage.

Appended bytes are readable at once, and are flushed within a second, together with the bytes of all
other runs. The append that ends a log waits for the flush. Until then the executor keeps its copy:
after a server crash, or on another server, it gets a `Conflict` with the offset from which to
resend.

Other servers see only flushed bytes. For them, the start and the end of a log are flushed at once,
but on average only once a second, because each flush is a file.

Only unflushed bytes are in memory, up to about `BUFFERED_BYTES_MAX`; further appends wait.
"""

from __future__ import annotations

import asyncio
import math
from typing import TYPE_CHECKING, Final
from weakref import WeakValueDictionary

import structlog

from decube.jobs.logs.blocks import ENDED, TRUNCATED, LogChunk, LogId
from decube.jobs.logs.storage import LogBlock, LogExtent, LogStorage
from decube.kit.backoff import Backoff, BackoffPolicy
from decube.kit.errors import Conflict, DecubeError, Denied, Unauthenticated, Unavailable
from decube.kit.tasks import wait_for_any

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

    from decube.jobs.logs.run_lookup import RunLookup
    from decube.kit.clock import Clock

FLUSH_INTERVAL_S: Final = 1.0
FLUSH_THRESHOLD_BYTES: Final = 4 << 20
"""With this many buffered bytes, the next flush starts at once."""
BUFFERED_BYTES_MAX: Final = 16 << 20
FLUSH_S_MAX: Final = 10.0
CLOSE_S_MAX: Final = 5.0
LIMIT_LOOKUP_BYTES: Final = 64 << 10
"""The job's own size limit is looked up only once a log is longer than this."""
IDLE_S_MAX: Final = 600.0
ENDED_S_MAX: Final = 15.0
"""How long an ended log stays in memory, so that a repeated append needs no storage read."""
_EARLY_FLUSH_BURST_S: Final = 30 * FLUSH_INTERVAL_S
_UNHEALTHY_FAILURES_MIN: Final = 3
_UNHEALTHY_AFTER_S: Final = 60.0
"""A write to a bucket that does not respond can take ten minutes to fail."""
_RETRIES: Final = BackoffPolicy(initial_s=0.5, max_s=10.0)
TRUNCATION_NOTICE: Final = (
    "\n[DeCube: the log is longer than {limit} bytes, the rest was not kept]\n"
)
_log = structlog.get_logger("decube.jobs.logs")


class RunLogWriter:
    """Buffers the log chunks that executors upload to this server, and flushes them to storage.

    `on_saved` is called with the blocks of each flush.
    """

    def __init__(
        self,
        storage: LogStorage,
        runs: RunLookup,
        clock: Clock,
        log_bytes_max: int,
        on_saved: Callable[[Iterable[LogBlock]], None],
    ) -> None:
        self._storage = storage
        self._runs = runs
        self._clock = clock
        self._log_bytes_max = log_bytes_max
        self._on_saved = on_saved
        self._logs: dict[LogId, ActiveLog] = {}
        self._changes: WeakValueDictionary[LogId, asyncio.Event] = WeakValueDictionary()
        self._unsaved: dict[LogId, ActiveLog] = {}
        self._unsaved_bytes = 0
        self._backoff = Backoff(_RETRIES, clock=clock)
        self._flush_lock = asyncio.Lock()
        self._next_flush = asyncio.Event()
        self._has_unflushed = asyncio.Event()
        self._is_urgent = asyncio.Event()
        self._is_closed = False
        self._forget_at_s = 0.0
        self._early_flush_at_s = -math.inf
        self._overdue_at_s = math.inf

    def find(self, log_id: LogId) -> ActiveLog | None:
        """Return the in-memory state of a log that was recently appended to on this server."""
        return self._logs.get(log_id)

    def next_append(self, log_id: LogId) -> asyncio.Event:
        """Return an event that is set at the next append to a log."""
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
        """Append to a log, and return the offset of the executor's next append.

        Bytes that the log already has are ignored. Raises `Conflict` for a gap, with the `offset`
        to resend from, and `Unavailable` if storage is failing. If `executor` is given, raises
        `Denied` unless the attempt is assigned to it.
        """
        await self._wait_for_buffer_space()
        log = self._logs.get(log_id)
        if executor and (log is None or log.executor != executor):
            await self._authorize_append(log_id, executor)
            log = self._logs.get(log_id)
        if log is None or (offset > log.end and log.is_saved):
            log = await self._load_log(log_id, offset)
        log.executor = executor
        if not log.limit and offset + len(content) > LIMIT_LOOKUP_BYTES:
            job_limit = (await self._runs.state(str(log_id.run))).log_bytes_max
            log.limit = min(job_limit or self._log_bytes_max, self._log_bytes_max)
        end = log.end
        received = log.append(offset, content, log.limit or self._log_bytes_max, is_end=is_end)
        log.touched_s = self._clock.monotonic_s()
        if log.is_saved:
            return received
        self._unsaved_bytes += log.end - end
        self._unsaved[log_id] = log
        self._has_unflushed.set()
        if self._unsaved_bytes > FLUSH_THRESHOLD_BYTES:
            self._is_urgent.set()
        elif self._storage.is_shared and (is_end or not end):
            self._flush_early()
        if change := self._changes.pop(log_id, None):
            change.set()
        if is_end:
            await self._wait_for_flush_until(lambda: log.is_saved)
        return received

    def _flush_early(self) -> None:
        """Start the next flush now, if a token bucket allows it."""
        now_s = self._clock.monotonic_s()
        if now_s >= self._early_flush_at_s and not self._is_urgent.is_set():
            earliest_s = max(self._early_flush_at_s, now_s - _EARLY_FLUSH_BURST_S)
            self._early_flush_at_s = earliest_s + FLUSH_INTERVAL_S
            self._is_urgent.set()

    async def _authorize_append(self, log_id: LogId, executor: str) -> None:
        """Raise `Denied` unless the attempt is assigned to this executor."""
        run, attempt = log_id
        if not await self._runs.is_assigned(str(run), attempt, executor):
            raise Denied(f"attempt {attempt} of run {run} does not belong to executor {executor}")

    async def _load_log(self, log_id: LogId, offset: int) -> ActiveLog:
        """Load a log into memory. Another server or an earlier process may have stored a prefix."""
        extent = LogExtent(0, 0)
        if offset:
            try:
                extent = await self._storage.latest_extent(log_id)
            except (Denied, Unauthenticated) as error:
                # The executor would mistake this for a rejection of its own credentials.
                raise Unavailable(f"cannot continue the log: {error.message}") from error
        log = self._logs.get(log_id)
        if log is None or (log.is_saved and log.end < extent.end):
            log = self._logs[log_id] = ActiveLog(log_id, extent)
        return log

    async def _wait_for_buffer_space(self) -> None:
        if self._unsaved_bytes > BUFFERED_BYTES_MAX:
            await self._wait_for_flush_until(lambda: self._unsaved_bytes <= BUFFERED_BYTES_MAX)
        if self._is_closed:
            raise Unavailable("the server is stopping: append to the log again later")

    async def _wait_for_flush_until(self, condition: Callable[[], bool]) -> None:
        """Wait until a flush makes a condition true. Raises `Unavailable` after a timeout."""
        try:
            async with asyncio.timeout(FLUSH_S_MAX):
                while not condition():
                    await self._next_flush.wait()
        except TimeoutError:
            raise Unavailable(
                f"logs cannot be saved in {self._storage.location.url} at the moment: try again",
                hint="the server's log has the reason",
            ) from None

    async def run(self) -> None:
        """Flush appended bytes periodically, until cancelled."""
        while True:
            await self._has_unflushed.wait()
            await self._wait_for_flush_time()
            try:
                await self.flush()
                self._backoff.reset()
            except DecubeError as error:
                _log.warning("cannot save logs of runs", error=error.message)
                await self._backoff.pause()
            self._evict_idle_logs()

    def problem(self) -> str:
        """Return a message for health while flushes keep failing or hang, or ""."""
        is_overdue = self._clock.monotonic_s() > self._overdue_at_s
        if self._backoff.failures < _UNHEALTHY_FAILURES_MIN and not is_overdue:
            return ""
        return "logs of runs cannot be saved: check jobs.log_location and the server's log"

    async def _wait_for_flush_time(self) -> None:
        """Wait for the flush interval, or until the buffer is large."""
        await wait_for_any(self._clock.sleep(FLUSH_INTERVAL_S), self._is_urgent.wait())

    async def flush(self) -> None:
        """Write all buffered bytes to storage. On an error, keep them and raise it."""
        async with self._flush_lock:
            self._has_unflushed.clear()
            self._is_urgent.clear()
            logs, self._unsaved = self._unsaved, {}
            chunks = [logs[log_id].unsaved() for log_id in sorted(logs)]
            if not chunks:
                return
            self._overdue_at_s = min(
                self._overdue_at_s, self._clock.monotonic_s() + _UNHEALTHY_AFTER_S
            )
            try:
                blocks = await self._storage.save(chunks)
            except BaseException:
                self._unsaved = {**logs, **self._unsaved}
                self._has_unflushed.set()
                raise
            self._overdue_at_s = math.inf
            for chunk in chunks:
                logs[chunk.log].confirm(chunk)
                self._unsaved_bytes -= len(chunk.content)
        self._on_saved(blocks)
        self._next_flush.set()
        self._next_flush = asyncio.Event()

    def _evict_idle_logs(self) -> None:
        """Evict flushed logs without recent appends. A later append loads them again."""
        now_s = self._clock.monotonic_s()
        if now_s < self._forget_at_s:
            return
        self._forget_at_s = now_s + ENDED_S_MAX / 3
        idle = [
            log_id
            for log_id, log in self._logs.items()
            if log.is_saved
            and now_s - log.touched_s > (ENDED_S_MAX if log.flags & ENDED else IDLE_S_MAX)
        ]
        for log_id in idle:
            del self._logs[log_id]

    async def close(self) -> None:
        """Flush the buffers, and reject further appends."""
        self._is_closed = True
        try:
            async with asyncio.timeout(CLOSE_S_MAX):
                await self.flush()
        except (DecubeError, TimeoutError) as error:
            reason = error.message if isinstance(error, DecubeError) else "timed out"
            _log.warning("the last lines of logs are not saved", error=reason)


class ActiveLog:
    """A log that is being appended to: the bytes before `saved` are stored, the rest is buffered.

    `limit` is its size limit, 0 until that is looked up. `executor` is the verified writer, or "".
    """

    __slots__ = (
        "_are_flags_saved",
        "_unsaved",
        "executor",
        "flags",
        "id",
        "limit",
        "saved",
        "touched_s",
    )

    def __init__(self, log: LogId, extent: LogExtent) -> None:
        self.id = log
        self.saved, self.flags = extent
        self.limit = 0
        self.executor = ""
        self.touched_s = 0.0
        self._are_flags_saved = True
        self._unsaved = bytearray()

    @property
    def end(self) -> int:
        """The length of the log, including buffered bytes."""
        return self.saved + len(self._unsaved)

    @property
    def is_saved(self) -> bool:
        """Whether the whole log, including flags such as its end marker, is in storage."""
        return self._are_flags_saved and not self._unsaved

    def append(self, offset: int, content: bytes, limit: int, *, is_end: bool) -> int:
        """Buffer the new bytes of a chunk, and return the offset of the next append.

        Raises `Conflict`, with the `offset` to resend from, for a gap or for new bytes after the
        log's end. Bytes beyond the size limit are acknowledged but dropped.
        """
        end = self.end
        if not self.flags & TRUNCATED:
            if offset > end:
                raise self._conflict_error(f"has only {end} bytes")
            new_bytes = content[end - offset :]
            if new_bytes and self.flags & ENDED:
                raise self._conflict_error("has ended")
            if end + len(new_bytes) > limit:
                new_bytes = (
                    new_bytes[: max(0, limit - end)]
                    + TRUNCATION_NOTICE.format(limit=limit).encode()
                )
                self._set_flag(TRUNCATED)
            self._unsaved += new_bytes
        if is_end:
            self._set_flag(ENDED)
        return offset + len(content) if self.flags & TRUNCATED else self.end

    def _set_flag(self, flag: int) -> None:
        if not self.flags & flag:
            self.flags |= flag
            self._are_flags_saved = False

    def _conflict_error(self, reason: str) -> Conflict:
        run, attempt = self.id
        return Conflict(f"the log of attempt {attempt} of run {run} {reason}", offset=self.end)

    def read(self, offset: int, limit: int) -> bytes:
        """Read buffered bytes at a log offset."""
        start = offset - self.saved
        return bytes(self._unsaved[start : start + limit])

    def unsaved(self) -> LogChunk:
        """Return the buffered bytes as a chunk to flush."""
        return LogChunk(self.id, self.saved, bytes(self._unsaved), self.flags)

    def confirm(self, chunk: LogChunk) -> None:
        """Drop a chunk from the buffer after it was flushed."""
        del self._unsaved[: len(chunk.content)]
        self.saved += len(chunk.content)
        self._are_flags_saved = self.flags == chunk.flags
