"""The routes of backups, restores, verifications and moves, as the resource `backups.decube`."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Annotated, Any, Final

from msgspec.structs import replace

from decube.access.permissions import Permission
from decube.backups.moves.requests import request_move
from decube.backups.recovery.record import require_recovery, start_recovery
from decube.backups.recovery.types import Recovery
from decube.backups.server.last_backups import find_last_backups
from decube.backups.server.service import Scope
from decube.backups.types import (
    BACKUPS_PATH,
    AnyOperation,
    Backup,
    LastBackupList,
    Move,
    MoveRequest,
    OperationList,
    Restore,
    RestoreRequest,
    Schedule,
    ScheduleList,
    ScheduleRequest,
    Verification,
    VerifyRequest,
)
from decube.kit.errors import NotFound
from decube.kube.errors import StatusError, not_found
from decube.kube.kinds import NAMESPACES
from decube.operations.types import OPERATION_ID
from decube.serving.rest.cluster_routes import Namespace, NamespaceOrAll, RouteCaller
from decube.serving.rest.parameters import Path, Query
from decube.serving.rest.permissions import needs
from decube.serving.rest.routing import delete, get, post, put

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Mapping

    from decube.backups.server.service import BackupService

_PATH: Final = BACKUPS_PATH + "{namespace}"
_RECOVERY_PATH: Final = BACKUPS_PATH + "_/recovery"

_needs = partial(needs, namespace="path")
_LIST: Final = _needs("list", "backups")
_CREATE: Final = _needs("create", "backups")
_GET: Final = _needs("get", "backups", name="id")
_DELETE: Final = _needs("delete", "backups", name="id")
_RESTORE: Final = _needs("create", "backups/restore")
_VERIFY: Final = _needs("create", "backups/verify")
_MOVE: Final = _needs("create", "backups/move")
_LIST_SCHEDULES: Final = _needs("list", "backups/schedule")
_SET_SCHEDULE: Final = _needs("update", "backups/schedule")
_DELETE_SCHEDULE: Final = _needs("delete", "backups/schedule")

_OPTIONS: Final[Mapping[str, Any]] = {
    "seat": "until-handler",  # The handlers mostly wait for the location, or for the leader.
    "body_bytes_max": 64 << 10,
    "errors": (404, 409),
}

_Id = Annotated[str, Path(name="id", pattern=OPERATION_ID, example="20270101-030000-0a1b2c")]


class BackupRoutes:
    """The handlers of `decube backups`, and of `decube volumes move` and `recover`."""

    def __init__(
        self,
        service: Callable[[], BackupService],
        find_namespace_uid: Callable[[str], Awaitable[str]],
    ) -> None:
        self._service = service
        """Starts the service at the first call, so only after authorization."""
        self._find_namespace_uid = find_namespace_uid

    @get(_PATH, _LIST, **_OPTIONS)
    async def list_backups(self, caller: RouteCaller, namespace: NamespaceOrAll) -> OperationList:
        """List backups, restores, verifications and moves."""
        return await self._service().list(await self._scope(caller, _LIST.permission, namespace))

    @get(_PATH + "/last", _LIST, **_OPTIONS)
    async def list_last_backups(
        self, caller: RouteCaller, namespace: NamespaceOrAll
    ) -> LastBackupList:
        """List the last backup that has the files of each claim."""
        listed = await self.list_backups(caller, namespace)
        backups = [found for found in listed.operations if isinstance(found, Backup)]
        names = {backup.namespace for backup in backups}
        uids = {name: await self._find_namespace_uid(name) for name in names}
        return LastBackupList(claims=find_last_backups(backups, uids), warnings=listed.warnings)

    @post(_PATH, _CREATE, **_OPTIONS)
    async def create_backup(self, caller: RouteCaller, namespace: Namespace) -> Backup:
        """Start a backup of a namespace."""
        scope = await self._scope(caller, _CREATE.permission, namespace)
        _require_namespace(scope)
        return _audited(caller, await self._service().create(scope))

    @get(_PATH + "/{id}", _GET, **_OPTIONS)
    async def get_backup(
        self,
        caller: RouteCaller,
        namespace: Namespace,
        operation_id: _Id,
        *,
        wait: Annotated[bool, Query("Give an unfinished one a moment to change.")] = False,
    ) -> AnyOperation:
        """Return a backup, restore, verification or move."""
        scope = await self._scope(caller, _GET.permission, namespace, operation_id)
        return await self._service().get(scope, operation_id, waits=wait)

    @delete(_PATH + "/{id}", _DELETE, **_OPTIONS)
    async def delete_backup(
        self, caller: RouteCaller, namespace: Namespace, operation_id: _Id
    ) -> AnyOperation:
        """Cancel and delete a backup, restore, verification or move."""
        scope = await self._scope(caller, _DELETE.permission, namespace, operation_id)
        return await self._service().delete(scope, operation_id)

    @post(_PATH + "/restore", _RESTORE, example={"to_namespace": "copy"}, **_OPTIONS)
    async def restore_backup(
        self, caller: RouteCaller, namespace: Namespace, body: RestoreRequest | None
    ) -> Restore:
        """Start a restore.

        It needs the permission in the target namespace too.
        """
        request = body or RestoreRequest()
        caller.require(_RESTORE.permission, request.to_namespace or namespace)
        scope = await self._scope(caller, _RESTORE.permission, namespace)
        return _audited(caller, await self._service().restore(scope, request))

    @post(_PATH + "/start", _RESTORE.audited("create", "backups/start"), **_OPTIONS)
    async def start_copy(self, caller: RouteCaller, namespace: Namespace) -> OperationList:
        """Restore the custom resources that wait in a copy.

        It needs the permission in the namespace of the original too. Clients start the workloads.
        """
        scope = await self._scope(caller, _RESTORE.permission, namespace)
        _require_namespace(scope)
        if (earlier := await self._service().find_start(scope)) is None:
            return OperationList(operations=[])
        request = replace(earlier.request, objects=earlier.waiting, start=True)
        try:
            caller.require(_RESTORE.permission, earlier.namespace)
            source = await self._scope(caller, _RESTORE.permission, earlier.namespace)
            restore = await self._service().restore(source, request)
        except (StatusError, NotFound) as error:  # The workloads can start without them.
            missing = f"{len(earlier.waiting)} custom resources are not created: {error}"
            return OperationList(operations=[], warnings=[missing])
        return OperationList(operations=[_audited(caller, restore)])

    @post(_PATH + "/verify", _VERIFY, example={"percent": 10}, **_OPTIONS)
    async def verify_backup(
        self, caller: RouteCaller, namespace: Namespace, body: VerifyRequest | None
    ) -> Verification:
        """Start a verification.

        With `restore`, it also needs `create` of `backups/restore` and of `pods`.
        """
        request = body or VerifyRequest()
        if request.restore:
            _authorize_copy(caller, namespace)
        scope = await self._scope(caller, _VERIFY.permission, namespace)
        return _audited(caller, await self._service().verify(scope, request))

    @post(_PATH + "/move", _MOVE, example={"volume": "data", "is_dry_run": True}, **_OPTIONS)
    async def move_volume(
        self, caller: RouteCaller, namespace: Namespace, body: MoveRequest
    ) -> Move:
        """Move a local volume to another node, or recover it there from a backup.

        It also needs what the server does for the user: `update persistentvolumeclaims`,
        `delete pods`, and with `from_backup` also `create backups/restore`.
        """
        caller.require(Permission("update", "persistentvolumeclaims", ""), namespace)
        caller.require(Permission("delete", "pods", ""), namespace)
        if body.from_backup:
            caller.require(_RESTORE.permission, namespace)
        scope = await self._scope(caller, _MOVE.permission, namespace)
        return _audited(caller, await request_move(self._service(), scope, body))

    @get(_PATH + "/schedule", _LIST_SCHEDULES, **_OPTIONS)
    async def list_backup_schedules(
        self, caller: RouteCaller, namespace: NamespaceOrAll
    ) -> ScheduleList:
        """List all schedules, or that of a namespace and that of the cluster."""
        scope = await self._scope(caller, _LIST_SCHEDULES.permission, namespace)
        schedules = await self._service().schedules(scope)
        return ScheduleList(schedules=schedules, warnings=await self._service().warnings(scope))

    @put(_PATH + "/schedule", _SET_SCHEDULE, example={"cron": "0 3 * * *"}, **_OPTIONS)
    async def set_backup_schedule(
        self, caller: RouteCaller, namespace: NamespaceOrAll, body: ScheduleRequest
    ) -> Schedule:
        """Create or replace the schedule of a namespace, or of the cluster.

        With `verify_restore`, it also needs `create` of `backups/restore` and of `pods`.
        """
        scope = await self._scope(caller, _SET_SCHEDULE.permission, namespace)
        _require_namespace(scope)
        if body.verify_restore:
            _authorize_copy(caller, namespace)
        return await self._service().set_schedule(scope, body)

    @delete(_PATH + "/schedule", _DELETE_SCHEDULE, **_OPTIONS)
    async def delete_backup_schedule(
        self, caller: RouteCaller, namespace: NamespaceOrAll
    ) -> Schedule:
        """Delete a schedule. Its backups stay."""
        scope = await self._scope(caller, _DELETE_SCHEDULE.permission, namespace)
        return await self._service().delete_schedule(scope)

    @get(_RECOVERY_PATH, needs("list", "backups/recovery"), errors=(404,))
    async def get_recovery(self) -> Recovery:
        """Return the progress of the recovery after the loss of all machines."""
        return await require_recovery(self._service().context.records.store)

    @post(_RECOVERY_PATH, needs("create", "backups/recovery"), errors=(404, 409))
    async def begin_recovery(self, caller: RouteCaller) -> Recovery:
        """Start the recovery after the loss of all machines, or repeat it."""
        return await start_recovery(self._service().context.records.store, caller.user.name)

    async def _scope(
        self, caller: RouteCaller, permission: Permission, namespace: str, name: str = ""
    ) -> Scope:
        uid = await self._find_namespace_uid(namespace) if namespace else ""
        return Scope(namespace, uid, caller.user, caller.is_allowed(permission, "", name))


def _require_namespace(scope: Scope) -> None:
    if scope.namespace and not scope.uid:
        raise not_found(NAMESPACES, scope.namespace)


def _authorize_copy(caller: RouteCaller, namespace: str) -> None:
    """Require what a restore does, for the scratch copy that the server makes."""
    caller.require(_RESTORE.permission, namespace)
    caller.require(Permission("create", "pods", ""), namespace)


def _audited[T: AnyOperation](caller: RouteCaller, operation: T) -> T:
    """Name a new operation in the audit log."""
    caller.set_subject(operation.id)
    if isinstance(operation, Restore):
        request = operation.request
        overwriting = " with overwrite" if request.overwrite else ""
        caller.set_details(f"backup {request.backup} to {operation.target}{overwriting}")
    return operation
