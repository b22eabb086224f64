"""Starts scheduled backups, and lets backups and other rows expire."""

from __future__ import annotations

import hashlib
from collections import defaultdict
from contextlib import suppress
from datetime import timedelta
from typing import TYPE_CHECKING, Final

from msgspec.structs import replace

from decube.backups.annotations import is_included_in_all
from decube.backups.retention import expired_backups
from decube.backups.types import AnyOperation, Backup, Schedule
from decube.kit.errors import NotFound
from decube.kube.kinds import NAMESPACES
from decube.kube.metadata import is_terminating, name_of, uid_of

if TYPE_CHECKING:
    from collections.abc import Collection, Mapping
    from datetime import datetime

    from decube.backups.server.context import BackupContext
    from decube.kube.api import Namespace

OF_CLUSTER: Final = "cluster"
OF_NAMESPACE: Final = "namespace"
"""The values of `Backup.schedule`."""
_HISTORY: Final = 10
_HISTORY_AGE: Final = timedelta(days=30)


def new_operation_id(time: datetime, seed: str) -> str:
    """Return an id that sorts by time."""
    return f"{time:%Y%m%d-%H%M%S}-{hashlib.sha256(seed.encode()).hexdigest()[:6]}"


def schedule_of(namespace: Namespace, schedules: Mapping[str, Schedule]) -> Schedule | None:
    """Return the schedule that backs up a namespace."""
    own = schedules.get(name_of(namespace))
    if own is not None and own.namespace_uid == uid_of(namespace):
        return own
    return schedules.get("") if is_included_in_all(namespace) else None


async def start_scheduled_backups(
    context: BackupContext, schedules: Mapping[str, Schedule], busy: Collection[str]
) -> None:
    """Start one backup for all times that have passed. Namespaces in `busy` have one running."""
    now = context.clock.now()
    for schedule in schedules.values():
        cron = context.parse_cron(schedule.spec.cron, schedule.spec.time_zone)
        if (due := cron.latest(schedule.fired_at, now)) is None:
            continue
        with context.api() as api:
            namespaces, _ = await api.list(NAMESPACES, {})
        for namespace in namespaces:
            is_free = name_of(namespace) not in busy and not is_terminating(namespace)
            if is_free and schedule_of(namespace, schedules) is schedule:
                # The next leader would choose the same id, so a failover starts no second backup.
                backup = Backup(
                    id=new_operation_id(due, uid_of(namespace)),
                    namespace=name_of(namespace),
                    namespace_uid=uid_of(namespace),
                    user=schedule.user,
                    created_at=now,
                    updated_at=now,
                    schedule=OF_NAMESPACE if schedule.namespace else OF_CLUSTER,
                )
                await context.records.create(backup)
        await context.records.put_schedule(replace(schedule, fired_at=due), schedule)


async def expire(context: BackupContext, latest: AnyOperation) -> None:
    """After an operation has ended, mark what is too old in its namespace.

    Only a new scheduled backup makes others expire: those of the same schedule.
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
            zone = context.parse_cron(schedule.spec.cron, schedule.spec.time_zone).zone
            expired += expired_backups(alike, schedule.spec.keep, zone)
    history: defaultdict[type, list[AnyOperation]] = defaultdict(list)
    for operation in operations:
        if operation.phase == "Failed" or not (
            operation.is_active or isinstance(operation, Backup)
        ):
            history[type(operation)].append(operation)
    for rows in history.values():
        for number, operation in enumerate(rows):
            if number >= _HISTORY or latest.created_at - operation.created_at > _HISTORY_AGE:
                if isinstance(operation, Backup):
                    expired.append(operation)
                else:
                    await records.delete(operation)
    for backup in expired:
        with suppress(NotFound):
            await records.update(backup, lambda _: True, phase="Deleting", errors=())
