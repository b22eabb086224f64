"""Starts the scheduled `verify --restore`, and reports the last one of a namespace if it failed."""

from __future__ import annotations

from typing import TYPE_CHECKING

from decube.backups.server.schedules import OF_NAMESPACE
from decube.backups.types import AnyOperation, Backup, Verification, VerifyRequest
from decube.kube.metadata import uid_of
from decube.model.problems import Problem
from decube.model.timestamps import rfc3339
from decube.operations.types import new_operation_id

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

    from decube.backups.server.context import BackupContext
    from decube.kube.api import Namespace


async def start_scheduled_rehearsal(context: BackupContext, latest: AnyOperation) -> None:
    """Prove a new scheduled backup, if a time of its schedule has passed since the last proof."""
    if not (isinstance(latest, Backup) and latest.schedule and latest.is_restorable):
        return
    schedules = await context.records.schedules()
    schedule = schedules.get(latest.namespace if latest.schedule == OF_NAMESPACE else "")
    if schedule is None or not schedule.spec.verify_restore:
        return
    if latest.namespace == "kube-system" and not schedule.namespace:
        return  # Add-ons do not work without their cluster.
    rows = await context.records.operations(latest.namespace)
    last, now = _last_rehearsals(rows).get(latest.namespace_uid), context.clock.now()
    cron = context.parse_cron(schedule.spec.verify_restore, schedule.spec.time_zone)
    if last and last.phase == "Succeeded" and not cron.latest(last.created_at, now):
        return
    verification = Verification(
        id=new_operation_id(now, latest.id),
        namespace=latest.namespace,
        namespace_uid=latest.namespace_uid,
        user=schedule.user,
        created_at=now,
        updated_at=now,
        # The restore reads all that this backup needs.
        request=VerifyRequest(backup=latest.id, percent=0, restore=True),
    )
    await context.records.create(verification)


def find_rehearsal_problems(
    operations: Sequence[AnyOperation], namespaces: Sequence[Namespace]
) -> Iterator[Problem]:
    """Yield a problem for each namespace whose last finished `verify --restore` has failed."""
    last = _last_rehearsals([operation for operation in operations if not operation.is_active])
    for failed in filter(None, (last.get(uid_of(namespace)) for namespace in namespaces)):
        if failed.phase == "Failed":
            where = f"-n {failed.namespace}"
            yield Problem(
                kind="Backup",
                resource="backups",
                namespace=failed.namespace,
                name=failed.namespace,
                severity="error",
                reason="RestoreTestFailed",
                message=f"the restore of {failed.request.backup} into a scratch copy has failed: "
                + next(iter(failed.errors), "unknown"),
                next_step=f"`decube backups show {failed.id} {where}`; then `decube backups verify "
                f"--restore {where}`",
                since=rfc3339(failed.created_at),
            )


def _last_rehearsals(newest_first: Sequence[AnyOperation]) -> dict[str, Verification]:
    """Return the last one by the uid of its namespace."""
    return {
        found.namespace_uid: found
        for found in reversed(newest_first)
        if isinstance(found, Verification) and found.request.restore
    }
