"""Uploads logs as they grow: many logs per request, and the first bytes of each without delay.

The response to a log's last chunk can take a second, until the server has flushed it. So last
chunks have their own requests, several of which can be in flight. The more are in flight, the
longer the next one collects, so that one is always available. A slow server delays only the upload,
because the logs are spooled on disk.
"""

from __future__ import annotations

import asyncio
import math
from typing import TYPE_CHECKING, Final

import structlog

from decube.jobs.protocol import LogAppend, LogOutcome
from decube.kit.backoff import Backoff
from decube.kit.boot_clock import seconds_since_boot
from decube.kit.errors import (
    Conflict,
    DecubeError,
    Exhausted,
    NotFound,
    NotLeader,
    TooLarge,
    Unavailable,
    system_reason,
)
from decube.kit.tasks import wait_at_most

if TYPE_CHECKING:
    from collections.abc import Callable

    from decube.jobs.executor.attempts import LocalAttempt
    from decube.jobs.executor.client import ExecutorClient

_CHUNK_BYTES: Final = 1 << 18
_REQUEST_BYTES_MIN: Final = 1 << 10
_REQUEST_BYTES: Final = 1 << 19
_QUICK_REQUEST_S: Final = 2.0
"""Requests halve after a slow failure, as on a slow link, and double after a quick success."""
_LOGS_MAX: Final = 500
_REQUESTS_MAX: Final = (1, 8)
"""The maximum concurrent requests for growing logs, and for last chunks."""
_END_PAUSE_S: Final = 1 / 32
"""The pause between requests with last chunks, per such request in flight: a second in total."""
_PAUSE_FACTOR: Final = 10
"""A log that grows constantly is being uploaded at most a tenth of the time."""
_PAUSE_S_MAX: Final = 1.0
_RETRYABLE_CODES: Final = frozenset(kind.code for kind in (Unavailable, Exhausted, NotLeader))
_log = structlog.get_logger("decube.executor")


class LogUploader:
    """Uploads the local log files of an executor's jobs to the server.

    `ending` is called just before an attempt's last chunk is sent, and `done` once the server has
    stored it. Last chunks are paced, because their responses wait for the disk. So the rest of an
    urgent attempt's log is sent as if it still grew, and `ending` is called as soon as it is there.
    """

    def __init__(
        self,
        client: ExecutorClient,
        ending: Callable[[LocalAttempt], None],
        done: Callable[[LocalAttempt], None],
    ) -> None:
        self._client = client
        self._ending = ending
        self._done = done
        self._waiting: dict[LocalAttempt, None] = {}
        self._sending: set[LocalAttempt] = set()
        # The requests in flight for growing logs, and for last chunks.
        self._requests = [0, 0]
        self._request_bytes = self._request_bytes_max = _REQUEST_BYTES
        self._changed = asyncio.Event()
        self._backoff = Backoff()
        self._retry_at_s = 0.0
        self._next_end_s = 0.0

    def changed(self, attempt: LocalAttempt) -> None:
        """Schedule an upload for a log that has grown or ended."""
        if attempt.has_urgent_result and not attempt.unsent_bytes:
            self._ending(attempt)
        if attempt.needs_upload and attempt not in self._sending:
            self._waiting[attempt] = None
            self._changed.set()

    async def run(self) -> None:
        """Upload logs until cancelled."""
        async with asyncio.TaskGroup() as tasks:
            while True:
                self._changed.clear()
                next_s = self._retry_at_s
                if seconds_since_boot() >= next_s:
                    due, next_s = self._logs_due_for_upload()
                    for is_end, attempts in enumerate(due):
                        if attempts and self._requests[is_end] < _REQUESTS_MAX[is_end]:
                            appends = self._read_chunks(attempts, may_end=bool(is_end))
                            self._sending |= appends.keys()
                            self._requests[is_end] += 1
                            tasks.create_task(self._send_logs(appends, is_end), name="upload-logs")
                    if due[1]:
                        self._next_end_s = seconds_since_boot() + self._requests[1] * _END_PAUSE_S
                await self._wait_for_log_change(next_s)

    async def _wait_for_log_change(self, deadline_s: float) -> None:
        """Wait until a log changes, or until a deadline in seconds since boot."""
        await wait_at_most(
            self._changed.wait(),
            None if math.isinf(deadline_s) else deadline_s - seconds_since_boot(),
        )

    def _logs_due_for_upload(self) -> tuple[tuple[list[LocalAttempt], list[LocalAttempt]], float]:
        """Return the logs of running and of ended jobs to upload now, and when more are due."""
        growing, ended, next_s, now_s = [], [], math.inf, seconds_since_boot()
        for attempt in self._waiting:
            if attempt.has_urgent_result and attempt.unsent_bytes:
                growing.append(attempt)
            elif attempt.result is not None and attempt.unsent_bytes <= _CHUNK_BYTES:
                if now_s >= self._next_end_s:
                    ended.append(attempt)
                else:
                    next_s = min(next_s, self._next_end_s)
            elif now_s >= attempt.upload_at_s or attempt.unsent_bytes >= _CHUNK_BYTES:
                growing.append(attempt)
            else:
                next_s = min(next_s, attempt.upload_at_s)
        return (growing, ended), next_s

    def _read_chunks(
        self, attempts: list[LocalAttempt], *, may_end: bool
    ) -> dict[LocalAttempt, LogAppend]:
        """Read as many log chunks as fit in one upload request. Unreadable logs are abandoned."""
        appends: dict[LocalAttempt, LogAppend] = {}
        room = self._request_bytes
        for attempt in attempts[:_LOGS_MAX]:
            if room <= 0:
                break
            del self._waiting[attempt]
            size = min(attempt.unsent_bytes, _CHUNK_BYTES, room)
            is_end = may_end and size == attempt.unsent_bytes
            try:
                content = attempt.read_unsent(size)
            except OSError as error:
                self._abandon_log(attempt, system_reason(error))
                continue
            if is_end:
                self._ending(attempt)
            appends[attempt] = LogAppend(
                run=attempt.id.run,
                attempt=attempt.id.attempt,
                offset=attempt.sent_bytes,
                content=content,
                end=is_end,
            )
            room -= size
        return appends

    async def _send_logs(self, appends: dict[LocalAttempt, LogAppend], kind: int) -> None:
        began_s = seconds_since_boot()
        try:
            outcomes = await self._client.append_logs(list(appends.values()))
        except DecubeError as error:
            if isinstance(error, TooLarge) and self._request_bytes_max > _REQUEST_BYTES_MIN:
                self._request_bytes_max //= 2
            else:
                self._back_off_uploads(error.message)
            if isinstance(error, TooLarge) or seconds_since_boot() - began_s >= _QUICK_REQUEST_S:
                self._request_bytes = max(self._request_bytes // 2, _REQUEST_BYTES_MIN)
        else:
            if seconds_since_boot() - began_s < _QUICK_REQUEST_S:
                self._request_bytes = min(self._request_bytes * 2, self._request_bytes_max)
            self._retry_at_s = 0.0
            for (attempt, append), outcome in zip(appends.items(), outcomes, strict=True):
                self._handle_upload_outcome(attempt, append, outcome)
            if not self._retry_at_s:  # no log has to be retried
                self._backoff.reset()
        finally:
            self._requests[kind] -= 1
            self._sending -= appends.keys()
            self._changed.set()
        pause_s = min((seconds_since_boot() - began_s) * _PAUSE_FACTOR, _PAUSE_S_MAX)
        for attempt in appends:
            attempt.upload_at_s = seconds_since_boot() + pause_s
            self.changed(attempt)

    def _handle_upload_outcome(
        self, attempt: LocalAttempt, append: LogAppend, outcome: LogOutcome
    ) -> None:
        """Handle the server's response to one uploaded log chunk."""
        # After a rollback of the store, the executor's next registration recreates its runs.
        may_be_recreated = not attempt.is_dropped and not attempt.is_settled
        if outcome.code in _RETRYABLE_CODES or (outcome.code == NotFound.code and may_be_recreated):
            self._back_off_uploads(outcome.message)
        elif outcome.code not in ("", Conflict.code):
            self._abandon_log(attempt, outcome.message)
        elif outcome.code and append.content and outcome.offset == append.offset:
            self._abandon_log(attempt, outcome.message)  # the log has already ended on the server
        else:
            attempt.sent_bytes, attempt.is_sent_certain = outcome.offset, True
            if append.end and not outcome.code:
                attempt.is_log_done = True
                self._done(attempt)

    def _back_off_uploads(self, reason: str) -> None:
        if seconds_since_boot() >= self._retry_at_s:
            _log.warning("cannot upload logs yet", error=reason)
            self._retry_at_s = seconds_since_boot() + self._backoff.next_delay_s()

    def _abandon_log(self, attempt: LocalAttempt, reason: str) -> None:
        _log.warning("a log is incomplete", run=attempt.id.run, error=reason)
        attempt.is_log_done, attempt.log_problem = True, reason
        self._done(attempt)
