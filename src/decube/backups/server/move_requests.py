"""Plans a requested move on any server, so that a user learns of an obstacle at once."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from msgspec.structs import replace

from decube.backups.server.catalogue import INCOMPLETE
from decube.backups.server.move_devices import DeviceState
from decube.backups.server.move_plan import ClusterState, plan_move
from decube.backups.types import Backup, Move, MovedVolume
from decube.kit.errors import Conflict, Invalid, NotFound, Unavailable
from decube.kube import kinds
from decube.kube.metadata import controller_of, name_of, uid_of

if TYPE_CHECKING:
    from collections.abc import Collection

    from decube.backups.server.service import BackupService, Scope
    from decube.backups.types import MoveRequest, OperationList
    from decube.client.kubernetes.client import KubernetesClient
    from decube.kube.api import Pod


async def request_move(service: BackupService, scope: Scope, request: MoveRequest) -> Move:
    """Store a move for the leader, or only return it for a dry run. Raises `DecubeError`."""
    if request.backup and not request.from_backup:
        raise Invalid("only a recovery uses a backup")
    context = service.context
    with context.api() as api:
        state = await _read_state(api, scope.namespace)
    plan, backup = plan_move(state, request), None
    for other in await context.records.operations(scope.namespace):
        if isinstance(other, Move) and other.is_active and other.claims & plan.volumes.keys():
            raise Conflict(
                f"the move {other.id} has not ended: see `decube backups show {other.id}`"
            )
    if request.from_backup:
        listed = await service.list(scope._replace(sees_earlier=True))
        usable = [
            found
            for found in listed.operations
            if scope.covers(found)
            or (isinstance(found, Backup) and found.belongs_to(scope.uid, plan.volumes))
        ]
        backup = select_backup(replace(listed, operations=usable), request, plan.volumes, scope.uid)
    saved = {volume.name: volume for volume in backup.volumes} if backup else {}
    move = Move(
        **await service.new_fields(scope),
        request=request,
        source=plan.source,
        target=plan.target,
        volumes=tuple(
            MovedVolume(claim, uid_of(state.claims[claim]), name_of(volume), saved.get(claim))
            for claim, volume in plan.volumes.items()
        ),
        pods=tuple(map(name_of, filter(_is_replaced, plan.pods))),
        backup=backup.id if backup else "",
        backup_at=backup.created_at if backup else None,
    )
    if not request.is_dry_run:
        await context.records.create(move)
    return move


def _is_replaced(pod: Pod) -> bool:
    """Return whether a move can wait for a pod's replacement. A Job may end instead."""
    return (owner := controller_of(pod)) is not None and owner["kind"] != "Job"


async def _read_state(api: KubernetesClient, namespace: str) -> ClusterState:
    async def by_name(kind: kinds.ResourceKind[Any], scope: str = "") -> dict[str, Any]:
        return {name_of(obj): obj for obj in (await api.list(kind, {}, scope))[0]}

    return ClusterState(
        namespace,
        await by_name(kinds.NODES),
        await by_name(kinds.PERSISTENT_VOLUMES),
        await by_name(kinds.PERSISTENT_VOLUME_CLAIMS, namespace),
        (await api.list(kinds.PODS, {}))[0],
        [
            *(await by_name(kinds.DEPLOYMENTS, namespace)).values(),
            *(await by_name(kinds.STATEFUL_SETS, namespace)).values(),
        ],
        DeviceState(
            await by_name(kinds.DEVICE_CLASSES),
            (await api.list(kinds.RESOURCE_SLICES, {}))[0],
            (await api.list(kinds.RESOURCE_CLAIMS, {}))[0],
        ),
    )


def select_backup(
    listed: OperationList, request: MoveRequest, claims: Collection[str], namespace_uid: str
) -> Backup:
    """Return the last backup with all the volumes, so that their files fit together.

    That of an earlier namespace needs its id, unless the volumes were restored from it: the name
    may have been another team's.
    """
    if INCOMPLETE in listed.warnings and not request.backup:
        raise Unavailable(INCOMPLETE)
    earlier = ""
    for backup in listed.operations:
        if (
            isinstance(backup, Backup)
            and backup.is_restorable
            and request.backup in ("", backup.id)
        ):
            states = [volume.state for volume in backup.volumes if volume.name in claims]
            is_complete = len(states) == len(claims) and {*states} <= {"Saved", "Empty", "Excluded"}
            if is_complete and "Saved" in states:
                if request.backup or backup.belongs_to(namespace_uid, claims):
                    return backup
                earlier = earlier or backup.id
    if earlier:
        raise NotFound(
            f"only an earlier namespace of this name has a backup of {min(claims)}: if it had the "
            f"same application, use --backup {earlier}"
        )
    subject = f"the backup {request.backup} lacks" if request.backup else "no backup has"
    remedy = "; ".join(listed.warnings) or "see `decube backups list`"
    raise NotFound(f"{subject} the files of {' and '.join(claims)}: {remedy}")
