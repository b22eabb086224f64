"""Forwards etcd's log file to the manager's log.

etcd appends JSON lines to the file. Other lines, such as the stack trace of a panic, are forwarded
as text. The file is truncated when it gets large; etcd keeps appending to it.

While a member is down, the others warn about it several times a second. A warning that was already
logged in the last minute is therefore demoted to the debug level.
"""

from __future__ import annotations

import os
import re
from collections import deque
from typing import TYPE_CHECKING, Any, Final

import msgspec
import structlog

from decube.kit.clock import Clock, SystemClock

if TYPE_CHECKING:
    from pathlib import Path


FILE_BYTES_MAX: Final = 16 << 20
LINE_BYTES_MAX: Final = 64 << 10
LINES_KEPT: Final = 20
REPEATED_AFTER_S: Final = 60.0
_READ_BYTES_MAX: Final = 1 << 20
_LEVELS: Final = {
    "debug": "debug",
    "info": "info",
    "warn": "warning",
    "error": "error",
    "dpanic": "critical",
    "panic": "critical",
    "fatal": "critical",
}
# etcd's warnings and errors that the manager's normal operation causes.
_EXPECTED: Final = (
    "Running http and grpc server on single port",
    "found invalid file under data directory",
    "rejecting promote learner: learner is not ready",
    "failed to promote a member",
    "simple token is not cryptographically signed",
    # A new member has no data at first, and several join at the same time.
    "Failed to detect schema version",
    "failed to update storage version",
    "Validation on configuration change failed",
    "rejecting member add request",
)
_CERTIFICATE_ERROR: Final = re.compile(r"x509: .{1,160}?(?=: | \(|$)")
_SYSTEM_CLOCK: Final = SystemClock()
_log = structlog.get_logger("etcd")


class LogForwarder:
    """Tails etcd's log file. Call `forward` regularly."""

    def __init__(self, path: Path, clock: Clock = _SYSTEM_CLOCK) -> None:
        self._path = path
        self._clock = clock
        self._logged_s: dict[str, float] = {}
        self._partial_line = b""
        self._stopping = False
        # Skip the lines that an earlier manager has already forwarded.
        try:
            self._position = path.stat().st_size
        except OSError:
            self._position = 0
        self._is_trace = False
        # The latest warnings, errors and non-JSON lines, without stack traces.
        self.recent_errors: deque[str] = deque(maxlen=LINES_KEPT)
        # Why etcd last rejected a certificate.
        self.certificate_error = ""

    def forward(self, *, stopping: bool = False) -> None:
        """Copy etcd's new log lines to the manager's log; at debug level if `stopping`."""
        self._stopping = stopping
        try:
            with self._path.open("rb+") as file:
                size = os.fstat(file.fileno()).st_size
                self._position = min(self._position, size)
                while self._position < size:
                    file.seek(self._position)
                    piece = file.read(_READ_BYTES_MAX)
                    if not piece:
                        break
                    self._position += len(piece)
                    self._forward_complete_lines(piece)
                if self._position >= FILE_BYTES_MAX:
                    file.truncate(0)
                    self._position = 0
        except OSError:
            return

    def _forward_complete_lines(self, piece: bytes) -> None:
        *lines, self._partial_line = (self._partial_line + piece).split(b"\n")
        if len(self._partial_line) > LINE_BYTES_MAX:
            lines.append(self._partial_line)
            self._partial_line = b""
        for line in lines:
            if line.strip():
                self._log(line)

    def _log(self, line: bytes) -> None:
        try:
            fields: dict[str, Any] = msgspec.json.decode(line, type=dict[str, Any])
        except msgspec.DecodeError:
            text = line[:LINE_BYTES_MAX].decode(errors="replace")
            self._is_trace |= text.startswith("goroutine ")
            if not self._is_trace:
                self.recent_errors.append(text)
            _log.warning(text)
            return
        self._is_trace = False
        level = _LEVELS.get(str(fields.pop("level", "info")), "info")
        message = str(fields.pop("msg", ""))
        if rejection := _CERTIFICATE_ERROR.search(str(fields.get("error", ""))):
            self.certificate_error = rejection[0].strip()
        if (
            self._stopping
            or message.startswith(_EXPECTED)
            or (level == "warning" and self._was_logged_recently(message))
        ):
            level = "debug"
        if level not in ("debug", "info"):
            self.recent_errors.append(message + _format_error_suffix(fields))
        details = {
            name: value
            for name, value in fields.items()
            if name not in ("ts", "caller", "event", "logger", "stacktrace")
        }
        getattr(_log, level)(message, **details)

    def _was_logged_recently(self, message: str) -> bool:
        now_s = self._clock.monotonic_s()
        recent = {
            logged: logged_s
            for logged, logged_s in self._logged_s.items()
            if now_s - logged_s < REPEATED_AFTER_S
        }
        self._logged_s = recent
        if message in recent:
            return True
        recent[message] = now_s
        return False


def _format_error_suffix(fields: dict[str, Any]) -> str:
    error = fields.get("error")
    return f": {error}" if error else ""
