"""Finds failed and damaged backups, and volumes without a recent one. Pure."""

from __future__ import annotations

from collections import defaultdict
from datetime import datetime, timedelta
from typing import TYPE_CHECKING, Final, Literal, NamedTuple

from decube.backups import annotations as names
from decube.backups.server.backup_plan import claims_excluded_by, needs_no_backup
from decube.backups.server.schedules import schedule_of
from decube.kit.text import join_abbreviated
from decube.kube.local_volumes import is_local_path_volume
from decube.kube.metadata import annotations_of, is_terminating, name_of, namespace_of, uid_of
from decube.model.problems import Problem
from decube.model.timestamps import rfc3339

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Mapping, Sequence

    from decube.backups.types import Backup, Schedule
    from decube.kit.cron import CronSchedule
    from decube.kube.api import Namespace, PersistentVolume, PersistentVolumeClaim, Pod

_NAMES_MAX: Final = 3
_AGE_MAX: Final = timedelta(hours=26)
"""Without a schedule. It suits a daily `decube backups create`."""
_GRACE: Final = timedelta(hours=6)
"""How long a scheduled backup may wait and run."""


class ClusterState(NamedTuple):
    """What the rules look at. `backups` has the newest first."""

    now: datetime
    backups: Sequence[Backup]
    schedules: Mapping[str, Schedule]
    namespaces: Sequence[Namespace]
    claims: Sequence[PersistentVolumeClaim]
    volumes: Sequence[PersistentVolume]
    pods: Sequence[Pod]
    parse_cron: Callable[[str, str], CronSchedule]


def find_problems(state: ClusterState) -> list[Problem]:
    """Return the problems. A failed backup stands for the volumes of its namespace."""
    backups: defaultdict[str, list[Backup]] = defaultdict(list)
    for backup in state.backups:
        backups[backup.namespace].append(backup)
    problems = [problem for rows in backups.values() for problem in _repository_problems(rows)]
    local = {name_of(volume) for volume in state.volumes if is_local_path_volume(volume)}
    pods = defaultdict(list)
    for pod in state.pods:
        pods[namespace_of(pod)].append(pod)
    excluded = {(key, name) for key, own in pods.items() for name in claims_excluded_by(own)}
    claims = defaultdict(list)
    for claim in state.claims:
        is_excluded = needs_no_backup(claim) or (namespace_of(claim), name_of(claim)) in excluded
        if claim["spec"].get("volumeName") in local and not (is_excluded or is_terminating(claim)):
            claims[namespace_of(claim)].append(claim)
    for namespace in state.namespaces:
        name = name_of(namespace)
        own = [backup for backup in backups[name] if backup.namespace_uid == uid_of(namespace)]
        if failure := _failure(own):
            problems.append(failure)
        elif annotations_of(namespace).get(names.EXCLUDE) != "true":
            schedule = schedule_of(namespace, state.schedules)
            problems += filter(None, (_overdue(state, c, own, schedule) for c in claims[name]))
            problems += _unsupported(own)
    return problems


def _failure(backups: Sequence[Backup]) -> Problem | None:
    failed = []
    for backup in backups:
        is_as_expected = backup.schedule and backup.is_restorable and not backup.has_failed
        if backup.phase == "Succeeded" or is_as_expected:
            break
        is_unwanted = backup.cancelled_by and not backup.schedule
        if backup.phase in ("Failed", "Partial") and not is_unwanted:
            failed.append(backup)
    if not failed:
        return None
    last = failed[0]
    result = "has failed" if last.phase == "Failed" else "is partial"
    message = f"the last backup {result}: {next(iter(last.errors), 'unknown')}"
    step = f"`decube backups show {last.id} -n {last.namespace}`; then `decube backups create`"
    return _problem(failed[-1], "error", "BackupFailed", message, step)


def _unsupported(backups: Sequence[Backup]) -> Iterator[Problem]:
    """Yield one lasting warning for the volumes that each backup of a schedule leaves out."""
    last = next((backup for backup in backups if backup.is_restorable), None)
    # Add-ons mount the sockets and logs of their nodes, which are no data.
    if last is not None and last.unsupported and last.namespace != "kube-system":
        message = f"backups leave out {join_abbreviated(last.unsupported, _NAMES_MAX)}"
        step = "back it up with the tools of its storage, and exclude it"
        yield _problem(last, "warning", "VolumeNotBackedUp", message, step)


def _repository_problems(backups: Sequence[Backup]) -> Iterator[Problem]:
    if damaged := next((b for b in backups if b.damage and b.is_restorable), None):
        message = f"the verification of {damaged.id} has failed: {damaged.damage}"
        step = "see `decube manual application-backups#verify`"
        yield _problem(damaged, "error", "BackupDamaged", message, step)
    if stuck := next((b for b in backups if b.phase == "Deleting" and b.errors), None):
        message = f"old backups cannot be deleted: {stuck.errors[0]}"
        step = "remove the cause; the leader tries again every five minutes"
        yield _problem(stuck, "warning", "BackupPruneFailed", message, step)


def _problem(
    backup: Backup, severity: Literal["error", "warning"], reason: str, message: str, step: str
) -> Problem:
    """Name a problem after its namespace, so that it stays the same from backup to backup."""
    return Problem(
        kind="Backup",
        resource="backups",
        namespace=backup.namespace,
        name=backup.namespace,
        severity=severity,
        reason=reason,
        message=message,
        next_step=step,
        since=rfc3339(backup.created_at) if reason == "BackupFailed" else "",
    )


def _overdue(
    state: ClusterState,
    claim: PersistentVolumeClaim,
    backups: Sequence[Backup],
    schedule: Schedule | None,
) -> Problem | None:
    name, namespace = name_of(claim), namespace_of(claim)
    created_at = datetime.fromisoformat(claim["metadata"]["creationTimestamp"])
    saved_at = next(
        (
            backup.created_at
            for backup in backups
            if backup.is_restorable and backup.created_at >= created_at
            for volume in backup.volumes
            if volume.name == name and volume.state in ("Saved", "Empty")
        ),
        None,
    )
    if schedule is not None:
        cron = state.parse_cron(schedule.spec.cron, schedule.spec.time_zone)
        due = next(cron.after(max(saved_at or created_at, schedule.set_at)), state.now) + _GRACE
    elif saved_at is None and (state.backups or state.schedules):
        due = created_at
    else:  # Somebody who only tries DeCube is not warned on the first day.
        due = (saved_at or created_at) + _AGE_MAX
    if state.now < due:
        return None
    step = f"`decube backups schedule @daily -n {namespace}`, or annotate it {names.EXCLUDE}=true"
    return Problem(
        kind="PersistentVolumeClaim",
        resource="persistentvolumeclaims",
        group="",
        namespace=namespace,
        name=name,
        severity="warning",
        reason="NoRecentBackup",
        message=f"its last backup is of {rfc3339(saved_at)}" if saved_at else "it has no backup",
        next_step=f"`decube backups create -n {namespace}`" if schedule else step,
        since=rfc3339(due),
    )
