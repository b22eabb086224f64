"""Finds operations that have stalled, and verifications that came to no result. Pure."""

from __future__ import annotations

from datetime import datetime, timedelta
from typing import TYPE_CHECKING, Final

from decube.backups.types import Backup, Verification
from decube.model.problems import Problem
from decube.model.timestamps import rfc3339

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

    from decube.backups.types import AnyOperation

_STALL_MIN: Final = timedelta(minutes=1)
"""A slow link has shorter pauses."""


def find_stall_problems(now: datetime, operations: Sequence[AnyOperation]) -> list[Problem]:
    """Return the problems. `operations` has the newest first."""
    problems = list(_inconclusive_verifications(operations))
    for operation in operations:
        since = operation.stalled_at
        if operation.is_active and since is not None and now - since >= _STALL_MIN:
            kind = type(operation).__name__.lower()
            message = f"the {kind} {operation.id} does not advance: {operation.stall}"
            step = "check the node, the network and the location; it ends by itself if this lasts"
            problems.append(_problem(operation, "BackupStalled", message, step, since))
    return problems


def _inconclusive_verifications(operations: Sequence[AnyOperation]) -> Iterator[Problem]:
    undamaged = {
        backup.id
        for backup in operations
        if isinstance(backup, Backup) and backup.is_restorable and not backup.damage
    }
    ended = [o for o in operations if isinstance(o, Verification) and not o.is_active]
    # A rehearsal of a restore has a problem of its own.
    for last in {o.namespace: o for o in reversed(ended) if not o.request.restore}.values():
        if last.phase == "Failed" and last.request.backup in undamaged:
            cause = next(iter(last.errors), "unknown")
            message = f"the backup {last.request.backup} could not be verified: {cause}"
            step = f"remove the cause; then `decube backups verify -n {last.namespace}`"
            yield _problem(last, "BackupUnverified", message, step, last.created_at)


def _problem(
    operation: AnyOperation, reason: str, message: str, step: str, since: datetime
) -> Problem:
    return Problem(
        kind="Backup",
        resource="backups",
        namespace=operation.namespace,
        name=operation.namespace,
        severity="warning",
        reason=reason,
        message=message,
        next_step=step,
        since=rfc3339(since),
    )
