"""What servers and commands must say alike about the runs of jobs."""

from __future__ import annotations

from typing import Final

from decube.kit.errors import NotFound

FAILED_RUN_STATES: Final = ("FAILED", "TIMED_OUT", "LOST")
"""A cancelled run has not failed: somebody wanted it to stop."""


def missing_log_error(run_id: str) -> NotFound:
    """Return the error for a job that has run, but has no log."""
    return NotFound(
        f"the server has no log of run {run_id}",
        hint="logs expire, and are not part of snapshots; `decube doctor` checks their locations",
    )
