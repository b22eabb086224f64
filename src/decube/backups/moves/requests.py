"""Plans a requested move on any server, so that a user learns of an obstacle at once."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from msgspec import UNSET
from msgspec.structs import replace

from decube.backups.moves.conversion import plan_conversion
from decube.backups.moves.devices import DeviceState
from decube.backups.moves.plan import ClusterState, MovePlan, plan_move
from decube.backups.server.catalogue import INCOMPLETE
from decube.backups.types import MOVE_IS_ACTIVE, Backup, Move, MovedVolume
from decube.kit.errors import Conflict, Invalid, NotFound, Unavailable
from decube.kube import kinds
from decube.kube.metadata import controller_of, name_of, uid_of
from decube.kube.replicated_volumes import copy_node_of

if TYPE_CHECKING:
    from collections.abc import Collection, Sequence

    from decube.backups.server.service import BackupService, Scope
    from decube.backups.types import AnyOperation, MoveRequest, OperationList
    from decube.client.kubernetes.client import KubernetesClient
    from decube.kube.api import Pod


async def request_move(service: BackupService, scope: Scope, request: MoveRequest) -> Move:
    """Store a move for the leader, or only return it for a dry run. Raises `DecubeError`."""
    if request.backup and not request.from_backup:
        raise Invalid("only a recovery uses a backup")
    context, backup, notes = service.context, None, list[str]()
    with context.api() as api:
        state = await read_state(api, scope.namespace)
        plan, request = await _plan(api, state, request)
    for other in await context.records.operations(scope.namespace):
        if isinstance(other, Move) and other.is_active and other.claims & plan.volumes.keys():
            raise Conflict(
                f"the move {other.id} has not ended: see `decube backups show {other.id}`",
                reason=MOVE_IS_ACTIVE,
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
        notes = describe_newer_backups(usable, backup)
        if copy_node := max(map(copy_node_of, plan.volumes.values()), default=""):
            notes.append(f"its copy on {copy_node} may be newer: see `decube volumes promote`")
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
        notes=tuple(notes),
    )
    if not request.is_dry_run:
        await context.records.create(move)
    return move


async def _plan(
    api: KubernetesClient, state: ClusterState, request: MoveRequest
) -> tuple[MovePlan, MoveRequest]:
    """Return the plan, and the request with the kind that a conversion is going to make."""
    if request.kind is UNSET:
        return plan_move(state, request), request
    if request.node or request.from_backup:
        raise Invalid("a conversion stays on its node, and uses no backup")
    classes, _ = await api.list(kinds.STORAGE_CLASSES, {})
    plan, kind = plan_conversion(state, classes, request.volume, request.kind)
    return plan, replace(request, kind=kind.value)


def describe_newer_backups(operations: Sequence[AnyOperation], chosen: Backup) -> list[str]:
    """Return a note if a newer backup than the chosen one cannot be reached at the moment."""
    for backup in operations:
        is_newer = backup.created_at > chosen.created_at
        if isinstance(backup, Backup) and backup.phase == "Missing" and is_newer:
            where = f"the server {backup.server}" if backup.server else backup.location
            subject = f"the backup {backup.id} of {backup.namespace}"
            return [f"{subject} is newer than {chosen.id}, but Missing: it was on {where}"]
    return []


def _is_replaced(pod: Pod) -> bool:
    """Return whether a move can wait for a pod's replacement. A Job may end instead."""
    return (owner := controller_of(pod)) is not None and owner["kind"] != "Job"


async def read_state(api: KubernetesClient, namespace: str) -> ClusterState:
    """Return what the plan of a move in a namespace looks at. Raises `DecubeError`."""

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
    for backup in listed.operations:
        is_missing = isinstance(backup, Backup) and backup.phase == "Missing"
        if is_missing and request.backup in ("", backup.id):
            raise NotFound(f"the backup {backup.id} is Missing: see `decube backups show`")
    subject = f"the backup {request.backup} lacks" if request.backup else "no backup has"
    remedy = "; ".join(listed.warnings) or "see `decube backups list`"
    raise NotFound(f"{subject} the files of {' and '.join(claims)}: {remedy}")
