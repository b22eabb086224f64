"""The problem of a recovery that nobody has started, or that has left something."""

from __future__ import annotations

from datetime import timedelta
from typing import TYPE_CHECKING, Final

from decube.backups.recovery.record import RECOVERY, read_recovery
from decube.backups.recovery.types import REPEAT
from decube.kit.errors import Corrupt
from decube.kit.text import join_abbreviated
from decube.model.problems import Problem

if TYPE_CHECKING:
    from datetime import datetime

    from decube.store.protocol import Store

_INSTALLATION_MAX: Final = timedelta(minutes=10)
_REMINDER_MAX: Final = timedelta(days=7)
"""The user may have closed the gaps in another way. Volumes and pods have their own problems."""
_SUBJECTS_MAX: Final = 3
_DAMAGED: Final = Problem(
    kind="Backup",
    resource="backups",
    name="recovery",
    severity="error",
    reason="Unreadable",
    message="the record of `install --restore` is damaged, so that may be unfinished",
    next_step=f"check the applications' data, then run `decube kv del {RECOVERY.key.decode()}`",
)


async def find_recovery_problems(store: Store, now: datetime) -> list[Problem]:
    """Return the problem, if there is one. Raises the `DecubeError` of the store."""
    try:
        recovery = await read_recovery(store)
    except Corrupt:  # The leader ignores such a row.
        return [_DAMAGED]
    if recovery is None:
        return []
    age = now - recovery.created_at
    if recovery.phase == "Pending" and age > _INSTALLATION_MAX:
        message = "the restore was interrupted: volumes are not back, and no backups are taken"
    elif recovery.phase == "Partial" and age < _REMINDER_MAX:
        subjects = join_abbreviated([gap.subject for gap in recovery.gaps], _SUBJECTS_MAX)
        message = f"the restore has not brought back {subjects}"
    else:
        return []
    problem = Problem(
        kind="Backup",
        resource="backups",
        name="recovery",
        severity="error",
        reason="RecoveryIncomplete",
        message=message,
        next_step=f"{REPEAT} on {recovery.node}; see `decube manual total-loss`",
    )
    return [problem]
