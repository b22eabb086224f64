"""Serves backups below `/decube/v1/backups/`. The permissions are in the group `decube`.

GET    NAMESPACE                list backups: also restores and verifications
POST   NAMESPACE                create backups
GET    NAMESPACE/ID[?wait]      get backups
DELETE NAMESPACE/ID             delete backups
POST   NAMESPACE/restore        create backups/restore, in both namespaces
POST   NAMESPACE/verify         create backups/verify
POST   NAMESPACE/move           create backups/move, and what `_authorize_move` says
GET    NAMESPACE/schedule       list backups/schedule; also PUT (update) and DELETE (delete)

For lists and schedules, the namespace `_` is the whole cluster.
"""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Final, TypeVar

import msgspec

from decube.access.permissions import GROUP
from decube.apiserver.http.request_info import ResourceRequest
from decube.apiserver.http.responses import Response, json_response, path_not_found_error
from decube.backups.server.move_requests import request_move
from decube.backups.server.service import Scope
from decube.backups.types import (
    BACKUPS_PATH,
    LABEL,
    OPERATION_ID,
    MoveRequest,
    RestoreRequest,
    ScheduleList,
    ScheduleRequest,
    VerifyRequest,
)
from decube.kit.errors import Conflict, NotFound
from decube.kube.errors import StatusError, bad_request, not_found
from decube.kube.kinds import NAMESPACES, PERSISTENT_VOLUME_CLAIMS, PODS, ResourceKind

if TYPE_CHECKING:
    from collections.abc import Callable

    from decube.access.users import User
    from decube.apiserver.auth.access_control import ApiServerAccessControl
    from decube.apiserver.http.request import ApiRequest
    from decube.backups.server.service import BackupService
    from decube.registry.cache.listers import ObjectLister

T = TypeVar("T")
_BACKUPS: Final[ResourceKind] = ResourceKind(
    group=GROUP, version="v1", resource="backups", kind="Backup", is_namespaced=True, verbs=()
)
_PATH: Final = re.compile(
    rf"(?P<namespace>{LABEL}|_)(?:/(?P<id>{OPERATION_ID})|/(?P<action>restore|verify|move|schedule))?"
)
_VERBS: Final = {
    ("GET", ""): "list",
    ("POST", ""): "create",
    ("GET", "id"): "get",
    ("DELETE", "id"): "delete",
    ("POST", "restore"): "create",
    ("POST", "verify"): "create",
    ("POST", "move"): "create",
    ("GET", "schedule"): "list",
    ("PUT", "schedule"): "update",
    ("DELETE", "schedule"): "delete",
}
_BODY_BYTES_MAX: Final = 64 << 10


class BackupHandler:
    """Authorizes the requests for backups, and passes them to the service."""

    def __init__(
        self,
        service: Callable[[], BackupService],
        access: ApiServerAccessControl,
        listers: ObjectLister,
    ) -> None:
        self._service = service
        """Starts the service at the first call, so only after authorization."""
        self._access = access
        self._listers = listers

    async def handle(self, user: User, request: ApiRequest) -> Response:
        """Respond to a request. Raises `StatusError` and `DecubeError`."""
        path = _PATH.fullmatch(request.path.removeprefix(BACKUPS_PATH))
        last = path and (path["action"] or ("id" if path["id"] else ""))
        if path is None or not (verb := _VERBS.get((request.method, last or ""))):
            raise path_not_found_error()
        namespace, action = path["namespace"].strip("_"), path["action"] or ""
        if not namespace and verb != "list" and action != "schedule":
            raise path_not_found_error()
        target = ResourceRequest(_BACKUPS, verb, namespace, path["id"] or "")
        request.audited_target = target = target._replace(subresource=action)
        self._access.authorize(user, target)
        found = await self._listers.get_from_store(NAMESPACES, "", namespace) if namespace else None
        uid = found["metadata"]["uid"] if found else ""
        if namespace and not uid and (verb, action) in (("create", ""), ("update", "schedule")):
            raise not_found(NAMESPACES, namespace)
        scope = Scope(namespace, uid, user, self._is_allowed_everywhere(user, target))
        try:
            return json_response(await self._dispatch(scope, target, request))
        except NotFound as error:
            raise StatusError("NotFound", error.message, kind="backups") from error
        except Conflict as error:
            raise StatusError("Conflict", error.message) from error

    def _is_allowed_everywhere(self, user: User, target: ResourceRequest) -> bool:
        try:
            self._access.authorize(user, target._replace(namespace=""))
        except StatusError:
            return False
        return True

    def _authorize_move(self, user: User, target: ResourceRequest, move: MoveRequest) -> None:
        """Require what the server does for the user: it changes claims, and deletes pods."""
        for kind, verb in ((PERSISTENT_VOLUME_CLAIMS, "update"), (PODS, "delete")):
            self._access.authorize(user, ResourceRequest(kind, verb, target.namespace, ""))
        if move.from_backup:
            self._access.authorize(user, target._replace(subresource="restore"))

    async def _dispatch(  # noqa: PLR0911 - one for each route
        self, scope: Scope, target: ResourceRequest, request: ApiRequest
    ) -> object:
        service, content = self._service(), await request.read_body(_BODY_BYTES_MAX)
        request.release_seat()  # It mostly waits for the location, or for the leader.
        match target.subresource, target.verb:
            case "restore", _:
                restore = _decode(content, RestoreRequest)
                destination = restore.to_namespace or scope.namespace
                self._access.authorize(scope.user, target._replace(namespace=destination))
                return await service.restore(scope, restore)
            case "move", _:
                move = _decode(content, MoveRequest)
                self._authorize_move(scope.user, target, move)
                return await request_move(service, scope, move)
            case "verify", _:
                return await service.verify(scope, _decode(content, VerifyRequest))
            case "schedule", "list":
                return ScheduleList(schedules=await service.schedules(scope))
            case "schedule", "update":
                return await service.set_schedule(scope, _decode(content, ScheduleRequest))
            case "schedule", _:
                return await service.delete_schedule(scope)
            case _, "list":
                return await service.list(scope)
            case _, "create":
                return await service.create(scope)
            case _, "delete":
                return await service.delete(scope, target.name)
        return await service.get(scope, target.name, waits="wait" in request.query)


def _decode(content: bytes, kind: type[T]) -> T:
    try:
        return msgspec.json.decode(content or b"{}", type=kind)
    except (ValueError, RecursionError) as error:
        raise bad_request(f"the request is invalid: {error}") from error
