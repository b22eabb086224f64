"""What users ask of backups. Any server validates a request and stores it for the leader."""

from __future__ import annotations

from itertools import pairwise
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from msgspec.structs import replace

from decube.backups.copies.records import Copies, read_copies
from decube.backups.protocol import relative_path
from decube.backups.server.catalogue import INCOMPLETE, Catalogue
from decube.backups.server.schedules import ensure_default_schedule
from decube.backups.stalls import REPORT_AFTER_S
from decube.backups.types import (
    AnyOperation,
    Backup,
    Move,
    OperationList,
    Restore,
    RestoreRequest,
    Schedule,
    ScheduleRequest,
    Verification,
    VerifyRequest,
)
from decube.kit.errors import Conflict, Invalid, NotFound, Unavailable

if TYPE_CHECKING:
    import builtins

    from decube.access.users import User
    from decube.backups.server.context import BackupContext
    from decube.model.problems import Problem
    from decube.operations.types import Operation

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
        self._records = context.records
        self.use(context)

    def use(self, context: BackupContext) -> None:
        """Serve further requests from a new location."""
        self.context, self._catalogue = context, Catalogue(context)

    async def list(self, scope: Scope) -> OperationList:
        """Return the operations of a namespace or of all, with the backups of the location."""
        warnings = await self._catalogue.refresh(scope.namespace)
        operations = await self._records.operations(scope.namespace)
        copies = await read_copies(self._records.store)
        covered = [_with_copies(found, copies) for found in operations if scope.covers(found)]
        return OperationList(operations=covered, warnings=warnings)

    async def get(self, scope: Scope, operation_id: str, *, waits: bool = False) -> AnyOperation:
        """Return an operation. With `waits`, an unfinished one gets a moment to change."""
        if waits:
            found = await self._get(scope, operation_id)
            if found.is_active or (found.phase == "Deleting" and not found.errors):
                await self._records.wait_for_change(found, _WAIT_S)
        elif await self._records.get(scope.namespace, operation_id) is None:
            await self._catalogue.refresh(scope.namespace)
        found = await self._with_reason_for_wait(scope, await self._get(scope, operation_id))
        return _with_copies(found, await read_copies(self._records.store))

    async def _with_reason_for_wait(self, scope: Scope, operation: AnyOperation) -> AnyOperation:
        """Say why an operation has not started, if that takes long."""
        waited = self.context.clock.now() - operation.created_at
        if operation.phase != "Pending" or waited.total_seconds() < REPORT_AFTER_S:
            return operation
        others = filter(scope.covers, await self._records.operations(scope.namespace))
        running = next((other for other in others if other.phase == "Running"), None)
        earlier = f"the {running.kind_name} {running.id}" if running else ""
        return replace(operation, stall=f"it waits for {earlier or 'other work of the leader'}")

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
        if backup.errors and not (request.volume or request.objects or request.allow_partial):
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
            token_id=scope.user.token_of_groups,
            notes=warnings,
        )
        await self._records.create(restore)
        return restore

    async def find_start(self, scope: Scope) -> Restore | None:
        """Return the restore whose custom resources wait for the start of a namespace."""
        for found in await self._records.operations():
            if isinstance(found, Restore) and scope.uid and found.target_uid == scope.uid:
                if found.request.start and found.request.objects and found.phase == "Succeeded":
                    break
                if found.waiting:
                    return found
        return None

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
            return await self._records.mark_deleting(found)
        if isinstance(found, Move) and found.is_active:  # The leader cleans up by its row.
            return await self._records.cancel(found, scope.user.name)
        await self._records.delete(found)
        return found

    async def schedules(self, scope: Scope) -> builtins.list[Schedule]:
        """Return all schedules, or that of a namespace and that of the cluster."""
        await ensure_default_schedule(self.context)
        schedules = await self._records.schedules()
        found = [
            schedule
            for name, schedule in schedules.items()
            if name and scope.namespace in ("", name) and scope.covers(schedule)
        ]
        if (of_cluster := schedules.get("")) is None or of_cluster.is_off:
            return [schedule for schedule in found if not schedule.is_off]
        if not of_cluster.is_default:
            return [of_cluster, *(schedule for schedule in found if not schedule.is_off)]
        is_declined = bool(scope.namespace) and any(schedule.is_off for schedule in found)
        return [] if is_declined else [of_cluster, *found]

    async def warnings(self, scope: Scope) -> builtins.list[str]:
        """Return which data of a namespace or of all lacks a backup, or a copy off its machine."""
        warnings = [
            f"{_subject_of(problem)}: {problem.message}; {problem.next_step}"
            for problem in await self.context.find_unprotected()
            if scope.namespace in ("", problem.namespace)
        ]
        server, has_copies = self.context.server, self.context.has_defaults()
        backups = await self._records.backups(scope.namespace) if server and not has_copies else ()
        if any(map(scope.covers, backups)):
            warnings.append(
                f"backups are on the disk of the server {server}, and are lost with it: "
                "see `decube backups location set`"
            )
        return warnings

    async def set_schedule(self, scope: Scope, spec: ScheduleRequest) -> Schedule:
        """Create or replace the schedule of a namespace, or of the cluster."""
        now = self.context.clock.now()
        for cron in (spec.cron, spec.verify_restore or spec.cron):
            self.context.parse_cron(cron, spec.time_zone)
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
        """Delete a schedule, and keep the default one from taking its place. Its backups stay."""
        await ensure_default_schedule(self.context)
        schedules = await self._records.schedules()
        schedule, of_cluster = schedules.get(scope.namespace), schedules.get("")
        if schedule is None or schedule.is_off or not scope.covers(schedule):
            schedule = of_cluster if of_cluster and of_cluster.is_default and scope.uid else None
        if schedule is None:
            raise NotFound(f"{scope.namespace or 'the cluster'} has no schedule of its own")
        if self.context.has_defaults() or (of_cluster and of_cluster.is_default):
            names = {"namespace": scope.namespace, "namespace_uid": scope.uid}
            off = replace(schedule, **names, user=scope.user.name, is_off=True)
            await self._records.put_schedule(off)
        else:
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
        candidates = []
        for backup in backups:
            has_volume = any(v.name == volume and v.state == "Saved" for v in backup.volumes)
            is_complete = bool(backup_id) or backup.phase == "Succeeded"
            if backup.is_restorable and (has_volume if volume else is_complete):
                candidates.append(backup)
        if candidates:
            return candidates[0], (*listed.warnings, *_notes_about_choice(candidates))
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
        return self._records.new_fields(scope.user.name, scope.namespace, scope.uid)


def _notes_about_choice(newest_first: list[Backup]) -> list[str]:
    """After a mistake, the last backup can be one of the empty volumes of a new deployment."""
    chosen, *earlier = newest_first
    if not (chosen.is_extra and earlier):
        return []
    on_time = next((backup for backup in earlier if not backup.is_extra), earlier[-1])
    note = (
        f"{chosen.id} was taken outside of its schedule, as after a new volume or image: "
        f"if it is newer than the damage, choose an earlier one, such as {on_time.id}"
    )
    return [note]


def _subject_of(problem: Problem) -> str:
    if problem.namespace in ("", problem.name):
        return problem.namespace or "the cluster"
    return f"{problem.namespace}/{problem.name}"


def _with_copies(operation: AnyOperation, copies: Copies) -> AnyOperation:
    if not isinstance(operation, Backup):
        return operation
    return replace(operation, copies=tuple(copies.holders_of(operation)))


def _validate_restore(request: RestoreRequest) -> None:
    if request.volume and request.objects:
        raise Invalid("give either --volume or --object")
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
