"""Writes the audit log in its own thread.

`record` only queues an entry. The thread encodes and writes entries in batches, because waking it
for each entry would cost the requests more than the entry itself:

    record, record, record ...  ->  queue  ->  thread: wait a moment, encode, one write

If the queue is full, entries are lost; if the disk rejects a write, the thread repeats it until it
succeeds, and the queue fills. The audit log itself, the normal log and a metric have the number of
lost entries. The server's health reports a failing write.
"""

from __future__ import annotations

import sys
import threading
from collections import deque
from contextlib import suppress
from errno import EBADF
from pathlib import Path
from typing import TYPE_CHECKING, Final, Protocol

import structlog
from msgspec.structs import replace
from prometheus_client.core import CounterMetricFamily
from prometheus_client.registry import Collector

from decube.access.audit.entries import AuditEntry, encode_entry, encode_notice, encode_size
from decube.access.audit.policy import Level, default_policy, read_policy
from decube.kit.clock import SystemClock
from decube.kit.errors import Invalid, system_reason
from decube.kit.log_file import RotatedFile, Rotation, other_logs

if TYPE_CHECKING:
    from collections.abc import Iterator
    from datetime import datetime

    from prometheus_client import CollectorRegistry, Metric

    from decube.access.audit.policy import AuditPolicy
    from decube.access.permissions import Attributes
    from decube.access.users import User
    from decube.config.sections.access import AuditSettings
    from decube.kit.clock import Clock

ENTRIES_WAITING_MAX: Final = 20_000
BODY_BYTES_MAX: Final = 16 << 10
BODY_BYTES_WAITING_MAX: Final = 64 << 20
BATCH_ENTRIES_MAX: Final = 200
"""The batch size. Encoding more would hold the GIL for too long."""
BATCH_S: Final = 0.05
RETRY_S: Final = 1.0
CLOSE_S_MAX: Final = 10.0
_SYSTEM_CLOCK: Final = SystemClock()
_log = structlog.get_logger("decube.access")
FILE_NAME: Final = "audit.log"
_DAY_S: Final = 24 * 60 * 60


class AuditOutput(Protocol):
    """The destination of audit lines, such as `kit.log_file.RotatedFile`."""

    def write(self, lines: bytes) -> None:
        """Append whole lines. Raises `OSError`, after which the call can be retried."""
        ...

    def reopen(self) -> None:
        """Open the audit log file again, which may have been moved by log rotation."""
        ...

    def close(self) -> None:
        """Close the audit log file."""
        ...


class StandardOutput:
    """An `AuditOutput` on stdout, which it shares with the server's log."""

    def write(self, lines: bytes) -> None:
        """Write whole audit lines to stdout in one call."""
        try:
            sys.stdout.buffer.write(lines)
            sys.stdout.buffer.flush()
        except ValueError as error:
            raise OSError(EBADF, "standard output is closed") from error

    def reopen(self) -> None:
        """Do nothing: stdout is not rotated."""

    def close(self) -> None:
        """Do nothing: stdout stays open, because the server's log uses it too."""


class AuditLog:
    """The audit log. `close` blocks; all other methods are for the event loop."""

    Entry = AuditEntry
    """For callers that import this module only while there is a log."""

    def __init__(
        self,
        output: AuditOutput,
        policy: AuditPolicy,
        *,
        body_bytes_max: int = BODY_BYTES_MAX,
        clock: Clock = _SYSTEM_CLOCK,
    ) -> None:
        self._output = output
        self._policy = policy
        self.body_bytes_max = body_bytes_max
        self._clock = clock
        self._queue: deque[tuple[datetime, AuditEntry]] = deque()
        # The bytes of bodies queued and dequeued. Only one thread changes each counter.
        self._bytes_queued = self._bytes_taken = 0
        self._is_awake = False
        self._wake = threading.Event()
        self._closing = threading.Event()
        self._reopens = False
        self._not_queued = self._not_written = self._lost_reported = 0
        self.has_bodies = policy.has_bodies
        """Whether the bodies of some requests are logged."""
        self.entries_written = 0
        self.problem = ""
        """Why the log cannot be written at present, or ""."""
        self._thread = threading.Thread(target=self._write_loop, name="decube-audit", daemon=True)
        self._thread.start()

    @property
    def entries_lost(self) -> int:
        """The number of audit entries that were dropped instead of written."""
        return self._not_queued + self._not_written

    def has_request_body(self, user: User, action: Attributes) -> bool:
        """Return whether a request's body is logged. Other bodies need not be buffered."""
        return self.has_bodies and self._policy.level_of(user, action) >= Level.REQUEST

    def has_response_body(self, user: User, action: Attributes) -> bool:
        """Return whether the body of a response is logged."""
        return self.has_bodies and self._policy.level_of(user, action) >= Level.REQUEST_RESPONSE

    def record(self, entry: AuditEntry) -> None:
        """Queue an audit entry for writing. If the queue is full, count it as lost."""
        if len(self._queue) >= ENTRIES_WAITING_MAX or self._closing.is_set():
            if self.entries_lost == self._lost_reported:
                _log.warning("the audit log cannot be written in time: entries are lost")
            self._not_queued += 1
            return
        if entry.request_body or entry.response_body:
            entry = self._limit_bodies(entry)
        self._queue.append((self._clock.now(), entry))
        if not self._is_awake:
            self._is_awake = True
            self._wake.set()

    def reopen(self) -> None:
        """Reopen the file after it was moved, as SIGHUP requests."""
        self._reopens = True
        self._wake.set()

    def close(self) -> None:
        """Flush the queued entries, with a timeout, and close the file."""
        self._closing.set()
        self._wake.set()
        self._thread.join(CLOSE_S_MAX)
        if lost := self.entries_lost - self._lost_reported + len(self._queue):
            _log.error("audit entries were lost at the end", entries=lost)

    def _limit_bodies(self, entry: AuditEntry) -> AuditEntry:
        """Replace an audit entry's bodies by their sizes if they or the queue are too large."""
        bodies = (entry.request_body, entry.response_body)
        has_room = self._bytes_queued - self._bytes_taken < BODY_BYTES_WAITING_MAX
        request, response = (
            body if has_room and len(body) <= self.body_bytes_max else encode_size(body)
            for body in bodies
        )
        self._bytes_queued += len(request) + len(response)
        return replace(entry, request_body=request, response_body=response)

    def _write_loop(self) -> None:
        """Write entries in order until `close`. Runs in the thread."""
        is_closing = False
        while not is_closing:
            self._wake.wait()
            # Let a batch accumulate.
            is_closing = self._closing.wait(BATCH_S)
            self._wake.clear()
            self._is_awake = False
            if self._reopens:
                self._reopens = False
                # The next write reports an error.
                with suppress(OSError):
                    self._output.reopen()
            self._drain_queue()
        self._output.close()

    def _drain_queue(self) -> None:
        for _ in range(-(-len(self._queue) // BATCH_ENTRIES_MAX)):
            taken = min(len(self._queue), BATCH_ENTRIES_MAX)
            lines = [self._encode_queued_entry(*self._queue.popleft()) for _ in range(taken)]
            lines = [line for line in lines if line]
            if self._write_with_retries(lines):
                self.entries_written += len(lines)
            else:
                self._not_written += len(lines)
        if lost := self.entries_lost - self._lost_reported:
            notice = encode_notice(self._clock.now(), "audit entries were lost", entries=lost)
            if self._write_with_retries([notice]):
                self._lost_reported += lost
                _log.warning("audit entries were lost", entries=lost)

    def _encode_queued_entry(self, timestamp: datetime, entry: AuditEntry) -> bytes:
        self._bytes_taken += len(entry.request_body) + len(entry.response_body)
        try:
            level = self._policy.level_of(entry.user, entry.action, entry.stage)
            return b"" if level is Level.NONE else encode_entry(timestamp, entry, level)
        except Exception:  # noqa: BLE001 - one entry must not end the log
            self._not_written += 1
            _log.exception("an audit entry cannot be written", request_id=entry.request_id)
            return b""

    def _write_with_retries(self, lines: list[bytes]) -> bool:
        """Write lines, retrying until it succeeds or the log is closing."""
        text = b"".join(line + b"\n" for line in lines)
        while text:
            is_last = self._closing.is_set()
            try:
                self._output.write(text)
                self.problem = ""
                break
            except OSError as error:
                reason = system_reason(error)
                if not self.problem:
                    _log.warning("cannot write the audit log", error=reason)
                self.problem = f"cannot write the audit log (access.audit.output): {reason}"
                if is_last:
                    return False
            self._closing.wait(RETRY_S)
        return True


def open_audit_log(
    settings: AuditSettings, data_directory: Path, metrics: CollectorRegistry
) -> AuditLog:
    """Open the log and start its thread. Raises `Invalid` for a wrong file or policy."""
    policy = (
        read_policy(Path(settings.policy_file))
        if settings.policy_file
        else default_policy(settings.level)
    )
    log = AuditLog(
        _open_audit_output(settings, data_directory), policy, body_bytes_max=settings.max_body_bytes
    )
    metrics.register(_AuditCollector(log))
    other_logs.add(log)
    return log


def _open_audit_output(settings: AuditSettings, data_directory: Path) -> AuditOutput:
    if settings.output == "stdout":
        return StandardOutput()
    is_default = settings.output == "auto"
    path = data_directory / FILE_NAME if is_default else Path(settings.output)
    rotation = Rotation(
        max_size_bytes=settings.max_size << 20,
        backups_max=settings.max_backups,
        age_s_max=settings.max_age * _DAY_S,
    )
    try:
        return RotatedFile(path, rotation)
    except OSError as error:
        raise Invalid(
            f"cannot write the audit log {path}: {system_reason(error)}",
            field="access.audit.output",
            hint="create its directory, or select another file or stdout with access.audit.output",
        ) from error


class _AuditCollector(Collector):
    """Exports the counts of written and lost entries to Prometheus."""

    def __init__(self, log: AuditLog) -> None:
        self._log = log

    def collect(self) -> Iterator[Metric]:
        """Yield the counters of written and lost audit entries."""
        help_ = "Entries of the audit log that were written"
        yield CounterMetricFamily("decube_audit_entries", help_, value=self._log.entries_written)
        help_ = "Entries of the audit log that were lost"
        yield CounterMetricFamily("decube_audit_entries_lost", help_, value=self._log.entries_lost)
