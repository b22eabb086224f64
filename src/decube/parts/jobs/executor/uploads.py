"""Uploads logs while they grow: many logs with one request, the first bytes of each at once.

The answer to the end of a log can take a second, until the server has saved it. So ends have
requests of their own, of which several can wait. The more wait, the more ends the next one
collects, so that one is always left. A slow server delays only the upload, because the logs are on
the disk.
"""

from __future__ import annotations

import asyncio
import contextlib
import math
import os
from typing import TYPE_CHECKING, Final

import structlog

from decube.kit.backoff import Backoff
from decube.kit.boot_clock import boot_s
from decube.kit.errors import (
    Conflict,
    DecubeError,
    Exhausted,
    NotLeader,
    TooLarge,
    Unavailable,
    system_reason,
)
from decube.parts.jobs.protocol import LogAppend

if TYPE_CHECKING:
    from collections.abc import Callable

    from decube.parts.jobs.executor.attempts import Attempt
    from decube.parts.jobs.executor.client import Server
    from decube.parts.jobs.protocol import LogOutcome

_PIECE_BYTES: Final = 1 << 18
_PIECE_BYTES_MIN: Final = 1 << 10
_REQUEST_BYTES: Final = 1 << 19
_LOGS_MAX: Final = 500
_REQUESTS_MAX: Final = (1, 8)
"""The number of concurrent requests without and with ends."""
_END_PAUSE_S: Final = 1 / 32
"""The time between two requests with ends, for each one that waits: a second for all of them."""
_PAUSE_FACTOR: Final = 10
"""A log that always grows is in requests for at most a tenth of the time."""
_PAUSE_S_MAX: Final = 1.0
_LATER: Final = frozenset(kind.code for kind in (Unavailable, Exhausted, NotLeader))
_log = structlog.get_logger("decube.executor")


class Uploads:
    """Uploads the logs of an executor.

    `ending` gets an attempt before its last bytes are sent, and `done` when the server has saved
    them.
    """

    def __init__(
        self, server: Server, ending: Callable[[Attempt], None], done: Callable[[Attempt], None]
    ) -> None:
        self._server = server
        self._ending = ending
        self._done = done
        self._waiting: dict[Attempt, None] = {}
        self._sending: set[Attempt] = set()
        # The number of requests without and with ends.
        self._requests = [0, 0]
        self._request_bytes = _REQUEST_BYTES
        self._changed = asyncio.Event()
        self._backoff = Backoff()
        self._retry_at_s = 0.0
        self._next_end_s = 0.0

    def changed(self, attempt: Attempt) -> None:
        """Take notice that a log has grown or is complete."""
        if attempt.needs_upload and attempt not in self._sending:
            self._waiting[attempt] = None
            self._changed.set()

    async def run(self) -> None:
        """Upload logs until cancelled."""
        async with asyncio.TaskGroup() as tasks:
            while True:
                self._changed.clear()
                next_s = self._retry_at_s
                if boot_s() >= next_s:
                    chosen, next_s = self._choose()
                    for is_end, attempts in enumerate(chosen):
                        if attempts and self._requests[is_end] < _REQUESTS_MAX[is_end]:
                            appends = self._appends(attempts)
                            self._sending |= appends.keys()
                            self._requests[is_end] += 1
                            tasks.create_task(self._send(appends, is_end), name="upload-logs")
                    if chosen[1]:
                        self._next_end_s = boot_s() + self._requests[1] * _END_PAUSE_S
                await self._wait_until(next_s)

    async def _wait_until(self, moment_s: float) -> None:
        """Wait for a change, or for a time since the boot."""
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(None if math.isinf(moment_s) else moment_s - boot_s()):
                await self._changed.wait()

    def _choose(self) -> tuple[tuple[list[Attempt], list[Attempt]], float]:
        """Return the growing and the ended logs that are due, and when the next one is."""
        growing, ended, next_s, now_s = [], [], math.inf, boot_s()
        for attempt in self._waiting:
            if attempt.end is not None and attempt.unsent_bytes <= _PIECE_BYTES:
                if now_s >= self._next_end_s:
                    ended.append(attempt)
                else:
                    next_s = min(next_s, self._next_end_s)
            elif now_s >= attempt.upload_at_s or attempt.unsent_bytes >= _PIECE_BYTES:
                growing.append(attempt)
            else:
                next_s = min(next_s, attempt.upload_at_s)
        return (growing, ended), next_s

    def _appends(self, attempts: list[Attempt]) -> dict[Attempt, LogAppend]:
        """Read what fits into a request. Logs that cannot be read are given up."""
        appends: dict[Attempt, LogAppend] = {}
        room = self._request_bytes
        for attempt in attempts[:_LOGS_MAX]:
            if room <= 0:
                break
            del self._waiting[attempt]
            size = min(attempt.unsent_bytes, _PIECE_BYTES, room)
            is_end = attempt.end is not None and size == attempt.unsent_bytes
            if is_end:
                self._ending(attempt)
            try:
                content = _read(attempt.log, attempt.sent_bytes, size)
            except OSError as error:
                self._give_up(attempt, system_reason(error))
                continue
            appends[attempt] = LogAppend(
                run=attempt.id.run,
                attempt=attempt.id.attempt,
                offset=attempt.sent_bytes,
                content=content,
                end=is_end,
            )
            room -= size
        return appends

    async def _send(self, appends: dict[Attempt, LogAppend], kind: int) -> None:
        began_s = boot_s()
        try:
            outcomes = await self._server.append_logs(list(appends.values()))
        except TooLarge:
            self._request_bytes = max(_PIECE_BYTES_MIN, self._request_bytes // 2)
        except DecubeError as error:
            self._retry_later(error.message)
        else:
            self._retry_at_s = 0.0
            self._backoff.reset()
            for (attempt, append), outcome in zip(appends.items(), outcomes, strict=True):
                self._take(attempt, append, outcome)
        finally:
            self._requests[kind] -= 1
            self._sending -= appends.keys()
            self._changed.set()
        pause_s = min((boot_s() - began_s) * _PAUSE_FACTOR, _PAUSE_S_MAX)
        for attempt in appends:
            attempt.upload_at_s = boot_s() + pause_s
            self.changed(attempt)

    def _take(self, attempt: Attempt, append: LogAppend, outcome: LogOutcome) -> None:
        """Take the server's answer about one log."""
        if outcome.code in _LATER:
            self._retry_later(outcome.message)
        elif outcome.code not in ("", Conflict.code):
            self._give_up(attempt, outcome.message)
        elif outcome.code and append.content and outcome.offset == append.offset:
            self._give_up(attempt, outcome.message)  # it has ended
        else:
            attempt.sent_bytes, attempt.is_sent_certain = outcome.offset, True
            if append.end and not outcome.code:
                attempt.is_log_done = True
                self._done(attempt)

    def _retry_later(self, reason: str) -> None:
        if boot_s() >= self._retry_at_s:
            _log.warning("cannot upload logs yet", error=reason)
            self._retry_at_s = boot_s() + self._backoff.next_delay_s()

    def _give_up(self, attempt: Attempt, reason: str) -> None:
        _log.warning("a log is incomplete", run=attempt.id.run, error=reason)
        attempt.is_log_done = True
        self._done(attempt)


def _read(path: str, offset: int, size: int) -> bytes:
    """Return a part of a file. Raises `OSError`."""
    if not size:
        return b""
    file = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
    try:
        return os.pread(file, size, offset)
    finally:
        os.close(file)
