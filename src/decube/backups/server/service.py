"""What users ask of backups. Any server validates a request and stores it for the leader."""

from __future__ import annotations

from itertools import pairwise
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from msgspec.structs import replace

from decube.backups.protocol import relative_path
from decube.backups.server.catalogue import INCOMPLETE, Catalogue
from decube.backups.server.records import operation_key
from decube.backups.server.schedules import new_operation_id
from decube.backups.types import (
    AnyOperation,
    Backup,
    Move,
    Operation,
    OperationList,
    Restore,
    RestoreRequest,
    Schedule,
    ScheduleRequest,
    Verification,
    VerifyRequest,
)
from decube.kit.errors import Conflict, Invalid, NotFound, Unavailable
from decube.kit.ids import RandomIds
from decube.kit.tasks import wait_at_most
from decube.store.types import KeyRange, WatchRequest

if TYPE_CHECKING:
    import builtins

    from decube.access.users import User
    from decube.backups.server.context import BackupContext

_ACTIVE_MAX: Final = 5
_MANUAL_BACKUPS_MAX: Final = 500
_WAIT_S: Final = 2.0


class Scope(NamedTuple):
    """A namespace as one user sees it. `uid` is "" if it does not exist.

    Earlier namespaces of this name may have been another team's. Only a user who has the permission
    in all namespaces `sees_earlier` ones.
    """

    namespace: str
    uid: str
    user: User
    sees_earlier: bool

    def covers(self, record: Operation | Schedule) -> bool:
        """Return whether a record of this namespace is the user's business."""
        return self.sees_earlier or bool(self.uid and record.namespace_uid == self.uid)


class BackupService:
    """The requests of authorized users. All methods raise `DecubeError`."""

    def __init__(self, context: BackupContext) -> None:
        self.context, self._records = context, context.records
        self._catalogue = Catalogue(context)

    async def list(self, scope: Scope) -> OperationList:
        """Return the operations of a namespace or of all, with the backups of the location."""
        warnings = await self._catalogue.refresh(scope.namespace)
        operations = await self._records.operations(scope.namespace)
        return OperationList(operations=[*filter(scope.covers, operations)], warnings=warnings)

    async def get(self, scope: Scope, operation_id: str, *, waits: bool = False) -> AnyOperation:
        """Return an operation. With `waits`, an unfinished one gets a moment to change."""
        if waits:
            request = WatchRequest(range=KeyRange(operation_key(scope.namespace, operation_id)))
            async with self._records.store.watch(request) as watch:
                found = await self._get(scope, operation_id)
                if found.is_active or (found.phase == "Deleting" and not found.errors):
                    await wait_at_most(anext(watch, None), _WAIT_S)
        elif await self._records.get(scope.namespace, operation_id) is None:
            await self._catalogue.refresh(scope.namespace)
        return await self._get(scope, operation_id)

    async def create(self, scope: Scope) -> Backup:
        """Start a backup."""
        backups = await self._records.backups(scope.namespace)
        if sum(not backup.schedule for backup in backups) >= _MANUAL_BACKUPS_MAX:
            raise Conflict(
                f"{scope.namespace} has {_MANUAL_BACKUPS_MAX} backups: delete some first"
            )
        backup = Backup(**await self.new_fields(scope))
        await self._records.create(backup)
        return backup

    async def restore(self, scope: Scope, request: RestoreRequest) -> Restore:
        """Start a restore. The caller has authorized it for the target namespace too."""
        _validate_restore(request)
        backup, warnings = await self._select(scope, request.backup, request.volume)
        if backup.errors and not request.volume and not request.allow_partial:
            raise Conflict(
                f"the backup {backup.id} is partial ({backup.errors[0]}): restore single volumes, "
                "or use --allow-partial, with which the missing ones start empty"
            )
        if scope.uid not in ("", backup.namespace_uid):
            warnings += (f"the backup is of an earlier namespace with the name {scope.namespace}",)
        restore = Restore(
            **await self.new_fields(scope),
            request=replace(request, backup=backup.id),
            groups=scope.user.groups,
            extra=scope.user.extra,
            notes=warnings,
        )
        await self._records.create(restore)
        return restore

    async def verify(self, scope: Scope, request: VerifyRequest) -> Verification:
        """Start a verification."""
        backup, _ = await self._select(scope, request.backup, "")
        request = replace(request, backup=backup.id)
        verification = Verification(**await self.new_fields(scope), request=request)
        await self._records.create(verification)
        return verification

    async def delete(self, scope: Scope, operation_id: str) -> AnyOperation:
        """Cancel an operation, and delete it. The leader deletes the data of a backup."""
        found = await self.get(scope, operation_id)
        if isinstance(found, Backup):
            return await self._records.update(found, lambda _: True, phase="Deleting", errors=())
        if isinstance(found, Move) and found.is_active:  # The leader cleans up by its row.
            return await self._records.update(found, phase="Failed", errors=("it was cancelled",))
        await self._records.delete(found)
        return found

    async def schedules(self, scope: Scope) -> builtins.list[Schedule]:
        """Return all schedules, or that of a namespace and that of the cluster."""
        return [
            schedule
            for name, schedule in (await self._records.schedules()).items()
            if not name or (scope.namespace in ("", name) and scope.covers(schedule))
        ]

    async def set_schedule(self, scope: Scope, spec: ScheduleRequest) -> Schedule:
        """Create or replace the schedule of a namespace, or of the cluster."""
        now = self.context.clock.now()
        self.context.parse_cron(spec.cron, spec.time_zone)
        schedule = Schedule(
            namespace=scope.namespace,
            namespace_uid=scope.uid,
            user=scope.user.name,
            spec=spec,
            set_at=now,
            fired_at=now,
        )
        await self._records.put_schedule(schedule)
        return schedule

    async def delete_schedule(self, scope: Scope) -> Schedule:
        """Delete a schedule. Its backups stay."""
        schedule = (await self._records.schedules()).get(scope.namespace)
        if schedule is None or not scope.covers(schedule):
            raise NotFound(f"{scope.namespace or 'the cluster'} has no schedule of its own")
        await self._records.delete_schedule(scope.namespace)
        return schedule

    async def _get(self, scope: Scope, operation_id: str) -> AnyOperation:
        found = await self._records.get(scope.namespace, operation_id)
        if found is None or not scope.covers(found):
            raise NotFound(f"{scope.namespace} has no {operation_id}: see `decube backups list`")
        return found

    async def _select(
        self, scope: Scope, backup_id: str, volume: str
    ) -> tuple[Backup, tuple[str, ...]]:
        """Return a backup by id; else the last complete one, or the last that has a volume."""
        listed = await self.list(scope)
        backups = [found for found in listed.operations if isinstance(found, Backup)]
        if backup_id:
            backups = [backup for backup in backups if backup.id == backup_id]
            if backups and not backups[0].is_restorable:
                raise Conflict(f"the backup {backup_id} is {backups[0].phase}")
        elif INCOMPLETE in listed.warnings:
            raise Unavailable(INCOMPLETE)
        else:  # An earlier namespace of this name may have been another team's.
            uid = next((backup.namespace_uid for backup in backups if backup.is_restorable), "")
            backups = [backup for backup in backups if backup.namespace_uid == uid]
        for backup in backups:
            has_volume = any(v.name == volume and v.state == "Saved" for v in backup.volumes)
            is_complete = bool(backup_id) or backup.phase == "Succeeded"
            if backup.is_restorable and (has_volume if volume else is_complete):
                return backup, tuple(listed.warnings)
        kind = f"backup {backup_id}" if backup_id else "backup" if volume else "complete backup"
        content = f" with the volume {volume}" if volume else ""
        remedy = "; ".join(listed.warnings) or "see `decube backups list`"
        raise NotFound(f"{scope.namespace} has no {kind}{content}: {remedy}")

    async def new_fields(self, scope: Scope) -> dict[str, Any]:
        """Return the common fields of a new operation."""
        operations = await self._records.operations(scope.namespace)
        if sum(operation.is_active for operation in operations) >= _ACTIVE_MAX:
            raise Conflict(
                f"{scope.namespace} has {_ACTIVE_MAX} unfinished operations: wait for them"
            )
        now = self.context.clock.now()
        return {
            "id": new_operation_id(now, RandomIds().uid()),
            "namespace": scope.namespace,
            "namespace_uid": scope.uid,
            "user": scope.user.name,
            "created_at": now,
            "updated_at": now,
        }


def _validate_restore(request: RestoreRequest) -> None:
    if not request.volume and (request.paths or request.to_volume):
        raise Invalid("--path and --to-volume need --volume")
    if request.to_path and len(request.paths) != 1:
        raise Invalid("--to-path needs exactly one --path")
    if request.to_path:
        relative_path(request.to_path)
    paths = sorted(f"{relative_path(path)}/" for path in request.paths)
    for first, second in pairwise(paths):
        if second.startswith(first):
            raise Invalid(f"--path {first[:-1]} includes {second[:-1]}")
