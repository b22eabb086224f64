"""The attempts that an executor has, and the report about the end of one."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.kit.boot_clock import timestamp
from decube.parts.jobs.executor.runtimes.interface import split
from decube.parts.jobs.protocol import AttemptId, Report

if TYPE_CHECKING:
    from decube.parts.jobs.executor.supervisor.protocol import Cause, End
    from decube.parts.jobs.protocol import ReportedState

_STATES: Final[dict[Cause, ReportedState]] = {
    "timeout": "TIMED_OUT",
    "cancelled": "CANCELLED",
    "stopped": "LOST",
    "not_started": "PENDING",
    "vanished": "FAILED",
}
_REASONS: Final[dict[Cause, str]] = {
    "timeout": "it was stopped after its timeout",
    "vanished": "its result is not known, because the executor's machine or guard was restarted",
}


class Attempt:
    """One start of a run.

    `log_bytes` are in its log here, and `sent_bytes` of them on the server; that is a guess until
    `is_sent_certain`. A dropped attempt belongs to others.
    """

    __slots__ = (
        "end",
        "id",
        "is_dropped",
        "is_log_done",
        "is_reported",
        "is_sent_certain",
        "is_settled",
        "job",
        "keep",
        "log",
        "log_bytes",
        "sent_bytes",
        "started_at",
        "upload_at_s",
    )

    def __init__(self, text: str) -> None:
        self.id = AttemptId(*split(text))
        self.started_at = ""
        self.job = ""
        self.keep = False
        self.end: End | None = None
        self.log = ""
        self.log_bytes = 0
        self.sent_bytes = 0
        self.is_sent_certain = True
        self.upload_at_s = 0.0
        self.is_log_done = False
        self.is_dropped = False
        self.is_reported = False
        self.is_settled = False

    @property
    def unsent_bytes(self) -> int:
        """The size of the log that the server does not have."""
        return max(0, self.log_bytes - self.sent_bytes)

    @property
    def needs_upload(self) -> bool:
        """Whether the server lacks bytes, the end, or may lack bytes."""
        is_known = self.end is None and self.is_sent_certain and not self.unsent_bytes
        return not self.is_log_done and not is_known

    @property
    def is_lost(self) -> bool:
        """Whether the server must decide by the job's policy, because there is no result."""
        end = self.end
        if end is None:
            return False
        return end["cause"] == "lease" or (end["cause"] == "vanished" and not end["keep"])

    def running(self) -> Report:
        """Return the report that the job runs."""
        return Report(
            run=self.id.run, attempt=self.id.attempt, state="RUNNING", started_at=self.started_at
        )


def report_of(attempt: AttemptId, end: End) -> Report:
    """Return the report about the end of an attempt."""
    cause, exit_code = end["cause"], end["exit_code"]
    state = _STATES.get(cause) or ("SUCCEEDED" if exit_code == 0 else "FAILED")
    if state == "PENDING":
        return Report(run=attempt.run, attempt=attempt.attempt, state=state)
    return Report(
        run=attempt.run,
        attempt=attempt.attempt,
        state=state,
        started_at=end["started_at"],
        finished_at=end["finished_at"] or timestamp(),
        exit_code=exit_code,
        reason=_REASONS.get(cause) or end["reason"],
    )
