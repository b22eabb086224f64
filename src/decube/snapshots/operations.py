"""Describes the snapshot activities of this server as long operations. Pure.

They cannot have rows: a restore replaces the store, and a snapshot must work when it is full.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.model.operations import OperationPhase, OperationStatus

if TYPE_CHECKING:
    from collections.abc import Mapping

    from decube.snapshots.activity import Activity, Outcome, Phase

KINDS: Final[Mapping[Phase, str]] = {
    "creating": "snapshot",
    "verifying": "snapshot-verification",
    "restoring": "snapshot-restore",
}
_PHASES: Final[Mapping[Outcome, OperationPhase]] = {
    "running": "Running",
    "completed": "Succeeded",
    "failed": "Failed",
}
_CANCEL_OBSTACLES: Final[Mapping[Phase, str]] = {
    "creating": "",
    "verifying": "it belongs to the request that waits for its result, and changes nothing",
    "restoring": "it replaces the store itself, completely or not at all",
}


def status_of_activity(activity: Activity) -> OperationStatus:
    """Return what users see of an activity. A snapshot is created once, but read many times."""
    is_creation = activity.phase == "creating"
    is_cancelled = activity.outcome == "failed" and bool(activity.cancelled_by)
    return OperationStatus(
        kind=KINDS[activity.phase],
        id=activity.id if is_creation else f"{activity.id}.{activity.started_at:%H%M%S%f}",
        subject=activity.name or activity.id,
        user=activity.user,
        phase="Cancelled" if is_cancelled else _PHASES[activity.outcome],
        done=activity.bytes_done,
        # The size of a new snapshot is an estimate.
        total=activity.bytes_done if activity.outcome == "completed" else activity.bytes_total,
        unit="bytes",
        errors=(activity.error,) if activity.error else (),
        created_at=activity.started_at,
        finished_at=activity.ended_at,
        on_failover="only its own server knows it, so it ends with that one, and nobody resumes it",
        cancel_obstacle=_CANCEL_OBSTACLES[activity.phase],
        command=f"decube snapshots get {activity.id}",
    )
