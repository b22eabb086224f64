"""The problems of backups: a failed or damaged snapshot, and none that is recent enough."""

from __future__ import annotations

from datetime import datetime, timedelta
from functools import partial
from typing import TYPE_CHECKING, Final, NamedTuple

from decube.kit.durations import Duration
from decube.model.problems import Problem
from decube.snapshots.retention import creation_time

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

    from decube.config.sections.snapshot import SnapshotSettings
    from decube.snapshots.owner import SortedSnapshots
    from decube.snapshots.types import SnapshotView

RECENT_COUNT: Final = 20
"""How many of the newest snapshots a caller lists."""
_MISSED_INTERVALS_MAX: Final = 3
_UNSCHEDULED_AGE_S_MAX: Final = 24 * 3600
_ACTIVE_AGE: Final = timedelta(days=1)
_ABANDONED_AGE: Final = timedelta(days=7)
_CREATE_STEP: Final = "`decube snapshots create` takes one, and shows why if it cannot"


class BackupState(NamedTuple):
    """The snapshots of a store, newest first.

    `revision` is that of the store, and `uptime_s` that of its server; None while it is down.
    """

    snapshots: Sequence[SnapshotView]
    revision: int | None
    uptime_s: float | None
    now: datetime

    @property
    def newest(self) -> SnapshotView | None:
        """The newest snapshot that can be restored."""
        return next((view for view in self.snapshots if view.is_restorable), None)

    @property
    def has_damaged(self) -> bool:
        """Whether a snapshot is known to be damaged."""
        return any(view.status == "completed" and view.error for view in self.snapshots)

    def age_s(self, snapshot: SnapshotView) -> float:
        """Return the time since the creation of a snapshot."""
        return max(0.0, (self.now - datetime.fromisoformat(snapshot.created_at)).total_seconds())

    def describe_newest(self) -> str:
        """Name the newest snapshot and its age."""
        noun = "undamaged snapshot" if self.has_damaged else "snapshot"
        if (newest := self.newest) is None:
            return f"there is no {noun}"
        age_s = self.age_s(newest)
        age = Duration.of_seconds(age_s // 60 * 60 or int(age_s)).short
        return f"the newest {noun}, {newest.id}, is {age} old"


def find_failed_backup(state: BackupState) -> Iterator[Problem]:
    """Yield a problem if the last attempt has failed, or its snapshot is damaged."""
    last = next((view for view in state.snapshots if view.status != "creating"), None)
    if last is not None and last.status == "failed":
        yield Problem(
            kind="Snapshot",
            resource="snapshots",
            name=last.name,
            severity="error",
            reason="BackupFailed",
            message=f"the last snapshot failed: {last.error}",
            next_step=_CREATE_STEP,
            since=last.created_at,
        )
    elif last is not None and last.error:
        yield Problem(
            kind="Snapshot",
            resource="snapshots",
            name=last.name,
            severity="error",
            reason="BackupDamaged",
            message=f"the last snapshot cannot be restored: {last.error}",
            next_step="`decube snapshots create` takes a new one; check the disk or the bucket",
        )


def describe_failed_location(failure: SnapshotView | None, error: str) -> Problem:
    """Return the problem of a location that cannot be listed, after this server's last failure."""
    problem = partial(Problem, kind="Snapshot", resource="snapshots", severity="error")
    if failure is not None:
        message = f"the last snapshot failed: {failure.error}"
        return problem(
            name=failure.name,
            reason="BackupFailed",
            message=message,
            next_step=_CREATE_STEP,
            since=failure.created_at,
        )
    return problem(
        name="location",
        reason="LocationUnreadable",
        message=f"the snapshots cannot be listed: {error}",
        next_step=f"check the location, which `decube backups location show` names; {_CREATE_STEP}",
    )


def find_foreign_snapshots(snapshots: SortedSnapshots, now: datetime) -> Iterator[Problem]:
    """Yield a problem while a copy writes to the same location, or long after it has stopped."""
    if not snapshots.foreign or not snapshots.own:
        return
    newest = max(snapshots.foreign, key=creation_time)
    age, count = now - creation_time(newest), len(snapshots.foreign)
    warning = partial(
        Problem, kind="Location", resource="snapshots", name="copy", severity="warning"
    )
    if age > _ABANDONED_AGE:
        yield warning(
            reason="SnapshotsLeft",
            message=f"the location has {count} automatic snapshots of the original or a copy of "
            f"this cluster, up to {newest.id}; they and its backups never expire",
            next_step="if that cluster is gone, `decube backups location adopt` lets them expire; "
            "without the orchestrator, use `decube snapshots delete`",
        )
    elif age < _ACTIVE_AGE and creation_time(newest) > min(map(creation_time, snapshots.own)):
        yield warning(
            reason="LocationShared",
            message=f"the original or a copy of this cluster has written {newest.id} to the same "
            "location, and a restore takes the newest snapshot of either",
            next_step="give the copy its own location: `decube manual backup#copies-of-a-cluster`",
        )


def find_old_backup(state: BackupState, settings: SnapshotSettings) -> Iterator[Problem]:
    """Yield a problem if writes have had no snapshot for three intervals, or else for a day."""
    age_s_max: float = _UNSCHEDULED_AGE_S_MAX
    step = f"set snapshot.enabled to true; {_CREATE_STEP}"
    if settings.enabled:
        age_s_max, step = _MISSED_INTERVALS_MAX * settings.interval.seconds, _CREATE_STEP
    warning = partial(
        Problem,
        kind="Snapshot",
        resource="snapshots",
        severity="warning",
        message=state.describe_newest(),
        next_step=step,
    )
    if (newest := state.newest) is None:
        is_overdue = state.uptime_s is None or state.uptime_s > age_s_max
        if not settings.enabled or is_overdue or state.has_damaged:
            yield warning(name="none", reason="NoBackup")
    elif state.age_s(newest) > age_s_max and newest.etcd_revision != str(state.revision):
        yield warning(name=newest.name, reason="BackupOld")
