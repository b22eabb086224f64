"""Starts scheduled backups, and lets them expire."""

from __future__ import annotations

from collections import defaultdict
from contextlib import suppress
from typing import TYPE_CHECKING, Final

import structlog
from msgspec.structs import replace

from decube.backups.annotations import is_included_in_all
from decube.backups.retention import expired_backups
from decube.backups.server.catch_up import SETTLE, Datum, find_data, plan_catch_up
from decube.backups.types import (
    DEFAULT_SCHEDULE_USER,
    AnyOperation,
    Backup,
    Restore,
    Schedule,
    ScheduleRequest,
)
from decube.images.server.records import ImageRecords
from decube.kit.errors import NotFound
from decube.kube.kinds import NAMESPACES, PERSISTENT_VOLUME_CLAIMS, PERSISTENT_VOLUMES
from decube.kube.metadata import is_terminating, name_of, uid_of
from decube.operations.types import new_operation_id

if TYPE_CHECKING:
    from collections.abc import Collection, Mapping
    from datetime import datetime

    from decube.backups.server.context import BackupContext
    from decube.kube.api import Namespace

OF_CLUSTER: Final = "cluster"
OF_NAMESPACE: Final = "namespace"
"""The values of `Backup.schedule`."""
_DEFAULT_CRON: Final = "0 3 * * *"
_log = structlog.get_logger("decube.backups")


def schedule_of(namespace: Namespace, schedules: Mapping[str, Schedule]) -> Schedule | None:
    """Return the schedule that backs up a namespace."""
    own, of_cluster = schedules.get(name_of(namespace)), schedules.get("")
    if of_cluster is not None and (of_cluster.is_off or not is_included_in_all(namespace)):
        of_cluster = None
    if own is None or own.namespace_uid != uid_of(namespace):
        return of_cluster
    if not own.is_off:
        return own
    # A team can decline the default, but not what an administrator has set for all.
    return None if of_cluster is None or of_cluster.is_default else of_cluster


async def ensure_default_schedule(context: BackupContext) -> None:
    """Give a cluster with defaults its daily schedule, unless somebody has set or removed one."""
    if not context.has_defaults() or "" in await context.records.schedules():
        return
    now, (_, data) = context.clock.now(), await _read_namespaces(context, ())
    oldest = min((datum.since for own in data.values() for datum in own), default=now)
    schedule = Schedule(
        namespace="",
        namespace_uid="",
        user=DEFAULT_SCHEDULE_USER,
        spec=ScheduleRequest(cron=_DEFAULT_CRON),
        set_at=now,
        fired_at=now,
        is_news=oldest < context.started_at,
    )
    if await context.records.create_schedule(schedule):
        _log.info("volumes and images without a schedule are now backed up daily")


async def start_scheduled_backups(
    context: BackupContext, schedules: Mapping[str, Schedule], busy: Collection[str]
) -> None:
    """Start one backup for all times that have passed. Namespaces in `busy` have one running."""
    now = context.clock.now()
    for schedule in schedules.values():
        cron = context.parse_cron(schedule.spec.cron, schedule.spec.time_zone)
        if schedule.is_off or (due := cron.latest(schedule.fired_at, now)) is None:
            continue
        namespaces, data = await _read_namespaces(context, busy)
        for namespace in namespaces:
            is_covered = not schedule.is_default or name_of(namespace) in data
            if is_covered and schedule_of(namespace, schedules) is schedule:
                # The next leader would choose the same id, so a failover starts no second backup.
                await context.records.create(_new_backup(namespace, schedule, due, now))
        await context.records.put_schedule(replace(schedule, fired_at=due), schedule)


async def start_catch_up_backups(context: BackupContext, schedules: Mapping[str, Schedule]) -> None:
    """Start the backups that cannot wait for their schedule; `catch_up.py` has the rules."""
    if all(schedule.is_off for schedule in schedules.values()):
        return
    if await context.find_running_action():  # Machines restart, and some have older agents.
        return
    operations = await context.records.operations()
    busy = {o.namespace for o in operations if o.is_active}
    busy |= {o.target for o in operations if o.is_active and isinstance(o, Restore)}
    backups = defaultdict(list)
    for operation in operations:
        if isinstance(operation, Backup):
            backups[operation.namespace_uid].append(operation)
    namespaces, data = await _read_namespaces(context, busy)
    now, location = context.clock.now(), "" if context.server else context.fields_of("")["location"]
    for namespace in namespaces:
        if (schedule := schedule_of(namespace, schedules)) and now >= schedule.set_at + SETTLE:
            own = backups[uid_of(namespace)]
            retries = plan_catch_up(data.get(name_of(namespace), ()), own, now, location)
            if retries is not None:
                backup = _new_backup(namespace, schedule, now, now)
                await context.records.create(replace(backup, retries=retries, is_extra=True))


async def _read_namespaces(
    context: BackupContext, busy: Collection[str]
) -> tuple[list[Namespace], Mapping[str, list[Datum]]]:
    """Return the namespaces in which a backup can start, and the data of those that have any."""
    with context.api() as api:
        namespaces, _ = await api.list(NAMESPACES, {})
        claims, _ = await api.list(PERSISTENT_VOLUME_CLAIMS, {})
        volumes, _ = await api.list(PERSISTENT_VOLUMES, {})
    uids = set(map(uid_of, namespaces))
    rows = await ImageRecords(context.records.store, context.clock).all()
    images = [row.record for row in rows if row.record.namespace_uid in uids]
    free = [n for n in namespaces if name_of(n) not in busy and not is_terminating(n)]
    return free, find_data(claims, volumes, images)


def _new_backup(namespace: Namespace, schedule: Schedule, due: datetime, now: datetime) -> Backup:
    return Backup(
        id=new_operation_id(due, uid_of(namespace)),
        namespace=name_of(namespace),
        namespace_uid=uid_of(namespace),
        user=schedule.user,
        created_at=now,
        updated_at=now,
        schedule=OF_NAMESPACE if schedule.namespace else OF_CLUSTER,
    )


async def expire(context: BackupContext, latest: AnyOperation) -> None:
    """After an operation has ended, mark the backups of its namespace that are too old.

    Only a new scheduled backup makes others expire: those of the same schedule, and never those
    of the original from which this cluster was copied.
    """
    records, expired = context.records, list[Backup]()
    operations = await records.operations(latest.namespace)
    if isinstance(latest, Backup) and latest.schedule and latest.is_restorable:
        is_own = latest.schedule == OF_NAMESPACE
        if schedule := (await records.schedules()).get(latest.namespace if is_own else ""):
            alike = [
                backup
                for backup in operations
                if isinstance(backup, Backup)
                and (backup.schedule, backup.namespace_uid)
                == (latest.schedule, latest.namespace_uid)
            ]
            alike = await _own_backups(context, alike)
            zone = context.parse_cron(schedule.spec.cron, schedule.spec.time_zone).zone
            expired += expired_backups(alike, schedule.spec.keep, zone)
    for backup in expired:
        with suppress(NotFound):
            await records.mark_deleting(backup)


async def _own_backups(context: BackupContext, backups: list[Backup]) -> list[Backup]:
    written = [(backup.writer, backup.created_at) for backup in backups if not backup.server]
    writers = await context.ownership.own_writers(written) if written else set()
    return [backup for backup in backups if backup.server or backup.writer in writers]
