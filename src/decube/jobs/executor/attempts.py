"""The executor's state of one attempt, and the final status report for it."""

from __future__ import annotations

import os
from typing import TYPE_CHECKING, Final

from decube.jobs.executor.runtimes.interface import parse_attempt_key
from decube.jobs.protocol import AttemptId, Report, ReportedState
from decube.kit.boot_clock import timestamp

if TYPE_CHECKING:
    from decube.jobs.executor.supervisor.protocol import AttemptResult, EndCause

_STATES: Final[dict[EndCause, ReportedState]] = {
    "timeout": "TIMED_OUT",
    "cancelled": "CANCELLED",
    "stopped": "LOST",
    "not_started": "PENDING",
    "vanished": "FAILED",
}
_REASONS: Final[dict[EndCause, str]] = {
    "timeout": "it was stopped after its timeout",
    "vanished": "its result is unknown, because the executor's machine or supervisor restarted",
}


class LocalAttempt:
    """The executor's state of one attempt: its result, and the progress of its log upload.

    The local log has `log_bytes`, of which the server has `sent_bytes`; that is an estimate until
    `is_sent_certain`. It is the file `log`, followed by `log_tail`. `log_problem` says why its
    upload was given up. A dropped attempt is stale: it is stopped, and its result is not reported.
    `is_settled` is set once the server has accepted the final report.
    """

    __slots__ = (
        "id",
        "is_dropped",
        "is_log_done",
        "is_reported",
        "is_sent_certain",
        "is_settled",
        "is_urgent",
        "job",
        "keep",
        "log",
        "log_bytes",
        "log_problem",
        "log_tail",
        "result",
        "sent_bytes",
        "started_at",
        "upload_at_s",
    )

    def __init__(self, key: str) -> None:
        self.id = AttemptId(*parse_attempt_key(key))
        self.started_at = ""
        self.job = ""
        self.keep = False
        self.is_urgent = False
        self.result: AttemptResult | None = None
        self.log = ""
        self.log_bytes = 0
        self.log_tail = b""
        self.log_problem = ""
        self.sent_bytes = 0
        self.is_sent_certain = True
        self.upload_at_s = 0.0
        self.is_log_done = False
        self.is_dropped = False
        self.is_reported = False
        self.is_settled = False

    @property
    def unsent_bytes(self) -> int:
        """The number of log bytes that are not uploaded yet."""
        return max(0, self.log_bytes - self.sent_bytes)

    @property
    def needs_upload(self) -> bool:
        """Whether the server may still lack part of this attempt's log, or its end marker."""
        is_up_to_date = self.result is None and self.is_sent_certain and not self.unsent_bytes
        return not self.is_log_done and not is_up_to_date

    @property
    def has_urgent_result(self) -> bool:
        """Whether the attempt has ended, and other runs wait for its result."""
        return self.is_urgent and self.result is not None

    @property
    def is_lost(self) -> bool:
        """Whether the attempt ended without a result, so the job's `on_lost` policy applies."""
        result = self.result
        if result is None:
            return False
        return result["cause"] == "lease" or (result["cause"] == "vanished" and not result["keep"])

    def ended(self, result: AttemptResult, log: str) -> None:
        """Record the attempt's result, and the final size of its log."""
        self.result, self.log = result, log or self.log
        self.log_tail = result.get("log_tail", "").encode("latin-1")
        self.log_bytes = result["log_bytes"] + len(self.log_tail)

    def read_unsent(self, size: int) -> bytes:
        """Read the next bytes of the log to upload. Raises `OSError`."""
        start, file_bytes = self.sent_bytes, self.log_bytes - len(self.log_tail)
        content = b""
        if size and start < file_bytes:
            file = os.open(self.log, os.O_RDONLY | os.O_CLOEXEC)
            try:
                content = os.pread(file, min(size, file_bytes - start), start)
            finally:
                os.close(file)
        return content + self.log_tail[max(0, start - file_bytes) :][: size - len(content)]

    def running_report(self) -> Report:
        """Return the RUNNING report for this attempt."""
        return Report(
            run=self.id.run, attempt=self.id.attempt, state="RUNNING", started_at=self.started_at
        )


def final_report(attempt: AttemptId, result: AttemptResult) -> Report:
    """Convert the runtime's result of an attempt to its final status report."""
    cause, exit_code = result["cause"], result["exit_code"]
    state = _STATES.get(cause) or ("SUCCEEDED" if exit_code == 0 else "FAILED")
    if state == "PENDING":
        return Report(run=attempt.run, attempt=attempt.attempt, state=state)
    return Report(
        run=attempt.run,
        attempt=attempt.attempt,
        state=state,
        started_at=result["started_at"],
        finished_at=result["finished_at"] or timestamp(),
        exit_code=exit_code,
        reason=_REASONS.get(cause) or result["reason"],
    )
