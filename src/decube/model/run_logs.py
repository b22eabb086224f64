"""The error for a run whose log is not stored, which servers and commands both raise."""

from __future__ import annotations

from decube.kit.errors import NotFound


def missing_log_error(run_id: str) -> NotFound:
    """Return the error for a job that has run, but has no log."""
    return NotFound(
        f"the server has no log of run {run_id}",
        hint="logs expire, and are not part of snapshots; `decube doctor` checks their locations",
    )
