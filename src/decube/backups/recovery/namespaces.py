"""Brings back the objects and volumes of one namespace, with ordinary restores and moves.

    objects of a backup that is newer than the snapshot -> volumes that no living node has

Objects go first, so that no old release starts on newer files. Each step looks at what exists, so
it can be repeated. A volume starts empty only if it was never used, or is excluded from backups.
"""

from __future__ import annotations

from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Final

from decube.backups.moves.cleanup import change
from decube.backups.moves.plan import local_volumes, plan_move, sharing_a_pod
from decube.backups.moves.requests import describe_newer_backups, read_state, select_backup
from decube.backups.recovery.attempt import USER
from decube.backups.recovery.preparation import FENCE
from decube.backups.recovery.types import REPEAT
from decube.backups.server.backup_plan import needs_no_backup
from decube.backups.types import (
    Backup,
    Move,
    MovedVolume,
    MoveRequest,
    OperationList,
    Restore,
    RestoreRequest,
    Volume,
)
from decube.kit.errors import Conflict, DecubeError, NotFound
from decube.kube.databases.instances import database_of, is_primary
from decube.kube.kinds import NAMESPACES, PERSISTENT_VOLUME_CLAIMS, PERSISTENT_VOLUMES
from decube.kube.local_volumes import (
    MOVING,
    STATE,
    WITHOUT_DIRECTORY,
    VolumeDirectoryState,
    node_name_of_local_volume,
    orphaned_volume_directories,
    volume_directory_state,
)
from decube.kube.metadata import annotations_of, is_terminating, name_of, uid_of
from decube.kube.replicated_volumes import COPY_NODE, copies_by_claim_uid

if TYPE_CHECKING:
    from collections.abc import Collection

    from decube.backups.moves.plan import ClusterState
    from decube.backups.recovery.attempt import Attempt
    from decube.kube.api import PersistentVolumeClaim

_ADMINISTRATORS: Final = ("system:masters",)


class NamespaceRecovery:
    """The recovery of a namespace, which only the backups may know. Raises `DecubeError`."""

    def __init__(self, attempt: Attempt, namespace: str, living_nodes: Collection[str]) -> None:
        self._attempt, self._api, self._namespace = attempt, attempt.api, namespace
        self._living = living_nodes
        self._uid = ""
        self._backups: list[Backup] = []
        """The newest first, with those that are `Missing`."""

    async def run(self) -> None:
        """Do what is left to do, and note what cannot be done."""
        attempt, namespace = self._attempt, self._namespace
        operations = await attempt.context.records.operations(namespace)
        self._backups = [found for found in operations if isinstance(found, Backup)]
        for operation in operations:  # of an earlier run
            if isinstance(operation, Move | Restore):
                await self._note_age(await attempt.follow(operation))
        with suppress(NotFound):
            found = await self._api.get(NAMESPACES, "", namespace)
            if is_terminating(found):
                return
            self._uid = uid_of(found)
        await self._restore_newer_objects()
        state = await read_state(self._api, namespace)
        for group in self._groups_without_files(state):
            try:
                await self._recover_group(group)
            except DecubeError as error:
                self._block(group, error.message, f"remove the cause, and {REPEAT}")
        for name, claim in state.claims.items():
            if _unfence(claim) and (namespace, name) not in attempt.blocked_claims:
                with suppress(NotFound):
                    await change(self._api, PERSISTENT_VOLUME_CLAIMS, namespace, name, _unfence)

    async def _restore_newer_objects(self) -> None:
        attempt, namespace, recovery = self._attempt, self._namespace, self._attempt.recovery
        newer = [
            backup
            for backup in self._backups
            if backup.is_restorable
            and recovery.snapshot_at < backup.created_at < recovery.created_at
        ]
        if not newer or namespace in recovery.updated_namespaces:
            return
        state = await read_state(self._api, namespace)
        if (backup := await self._choose_newer_backup(newer, state)) is None:
            return
        absent = [v.name for v in backup.volumes if v.name not in state.claims]
        if sum(self._has_orphan(state, name) for name in absent):
            return
        request = RestoreRequest(
            backup=backup.id, overwrite=not recovery.keeps_objects, allow_partial=True
        )
        message = "the claim exists, and is recovered by itself"
        kept = [Volume(name=name, state="Excluded", message=message) for name in state.claims]
        restore = await self._restore(request, kept)
        attempt.notes += (f"{namespace}: {note}" for note in restore.notes)
        if restore.phase != "Failed":
            await attempt.save(updated_namespaces=(*attempt.recovery.updated_namespaces, namespace))
            self._uid = uid_of(await self._api.get(NAMESPACES, "", namespace))
        # What the backup lacks of a claim that exists comes from an earlier one.
        known = {f"the backup lacks: {error}" for error in backup.errors if not absent}
        command = f"`decube backups restore {backup.id} -n {namespace}`"
        next_step = REPEAT if restore.phase == "Failed" else f"remove the cause, and run {command}"
        for error in restore.errors:
            if error not in known:
                attempt.add_gap(f"namespace {namespace}", error, next_step)

    async def _choose_newer_backup(self, newer: list[Backup], state: ClusterState) -> Backup | None:
        """Return the last one with which no new claim would start empty. Otherwise note a gap."""
        last, subject = newer[0], f"namespace {self._namespace}"
        command = f"decube backups restore {last.id} -n {self._namespace}"
        if self._uid not in ("", last.namespace_uid) and not await self._has_created_namespace():
            problem = "it was deleted and created again after the snapshot, perhaps by another team"
            self._attempt.add_gap(subject, problem, f"delete it, and run `{command}`")
            return None
        for backup in newer:
            failed = {volume.name for volume in backup.volumes if volume.state == "Failed"}
            if backup.namespace_uid == last.namespace_uid and failed <= state.claims.keys():
                return backup
        problem = (
            f"the backup {last.id} lacks the files of a volume that is newer than the snapshot"
        )
        self._attempt.add_gap(subject, problem, f"`{command} --allow-partial` starts it empty")
        return None

    async def _has_created_namespace(self) -> bool:
        """Return whether an earlier run has begun with a namespace that the snapshot lacked."""
        operations = await self._attempt.context.records.operations(self._namespace)
        return any(found.user == USER and not found.namespace_uid for found in operations)

    def _groups_without_files(self, state: ClusterState) -> list[set[str]]:
        """Return the claims whose files no living node has. Those of one pod are together."""
        local, groups = dict(local_volumes(state)), list[set[str]]()
        lacking = {
            name
            for name, volume in local.items()
            if node_name_of_local_volume(volume) not in self._living
            or volume_directory_state(volume) == VolumeDirectoryState.MISSING
        }
        for name, claim in sorted(state.claims.items()):
            if is_terminating(claim) or any(name in group for group in groups):
                continue
            if database := database_of(claim):
                if name in lacking and is_primary(claim):
                    self._note_lost_primary(database, name)
            elif name in lacking:
                groups.append(sharing_a_pod(state, name, local) & lacking)
            elif name not in local and _unfence(claim) and self._saved_in(name):
                groups.append({name})
        return groups

    def _note_lost_primary(self, database: str, claim: str) -> None:
        """Leave it to a person: an instance must not return with older files than the others."""
        problem = f"it was the primary of {database}, which fails over if it has both standbys"
        step = "otherwise see `decube manual databases#restore-a-replicated-database`"
        self._attempt.add_gap(f"volume {self._namespace}/{claim}", problem, step)

    async def _recover_group(self, group: set[str]) -> None:
        state = await read_state(self._api, self._namespace)
        local = dict(local_volumes(state))
        saved, empty = self._sort_by_source(state, group)
        backup = None
        if saved:
            own = [b for b in self._backups if b.belongs_to(self._uid, saved)]
            request = MoveRequest(volume=min(saved))
            backup = select_backup(OperationList(operations=[*own]), request, saved, self._uid)
            self._attempt.notes += describe_newer_backups(own, backup)
        nodes = {name: node_name_of_local_volume(local[name]) for name in group & local.keys()}
        on_lost = {name for name, node in nodes.items() if node not in self._living}
        if moved := on_lost & (saved | empty):
            await self._move(state, moved, backup)
        for name in sorted(saved - on_lost):
            if backup and _is_saved(backup, name):
                _require_success(await self._restore(RestoreRequest(backup=backup.id, volume=name)))
            else:
                empty.add(name)
        for name in (empty & local.keys()) - on_lost:
            # A volume that names a copy cannot start empty. It gets one again with its files.
            annotations = {STATE: str(VolumeDirectoryState.PENDING), COPY_NODE: None}
            patch = {"metadata": {"annotations": annotations}}
            await self._api.patch(PERSISTENT_VOLUMES, "", name_of(local[name]), patch)
        subjects = (f"{self._namespace}/{name}" for name in sorted(empty))
        self._attempt.notes += (f"{s} starts empty: it was unused, or excluded" for s in subjects)

    def _sort_by_source(self, state: ClusterState, group: set[str]) -> tuple[set[str], set[str]]:
        """Return the claims that a backup has, and those that start empty. Block the others."""
        saved, empty = set[str](), set[str]()
        for name in sorted(group):
            if self._has_orphan(state, name) or self._has_copy(state, name):
                continue
            if self._saved_in(name):
                saved.add(name)
            elif self._may_start_empty(state.claims[name]):
                empty.add(name)
            else:
                self._block_without_backup(name)
        return saved, empty

    async def _move(self, state: ClusterState, claims: set[str], backup: Backup | None) -> None:
        request = MoveRequest(volume=min(claims), from_backup=True)
        plan = plan_move(state, request)
        saved = {volume.name: volume for volume in backup.volumes} if backup else {}
        volumes = tuple(
            MovedVolume(
                name,
                uid_of(state.claims[name]),
                name_of(volume),
                saved.get(name) or Volume(name=name, state="Empty"),
            )
            for name, volume in local_volumes(state)
            if name in claims
        )
        # Without `pods`, it does not wait for them: they may need other namespaces first.
        move = Move(
            **self._attempt.new_fields(self._namespace, self._uid),
            request=request,
            source=plan.source,
            target=plan.target,
            volumes=volumes,
            backup=backup.id if backup else "",
            backup_at=backup.created_at if backup else None,
        )
        move = await self._attempt.run(move)
        await self._note_age(move)
        _require_success(move)

    async def _restore(self, request: RestoreRequest, kept: Collection[Volume] = ()) -> Restore:
        fields = self._attempt.new_fields(self._namespace, self._uid)
        restore = Restore(**fields, request=request, groups=_ADMINISTRATORS, volumes=tuple(kept))
        restore = await self._attempt.run(restore)
        await self._note_age(restore)
        return restore

    def _saved_in(self, claim: str) -> list[Backup]:
        own = (backup for backup in self._backups if backup.belongs_to(self._uid, [claim]))
        return [backup for backup in own if backup.is_restorable and _is_saved(backup, claim)]

    def _may_start_empty(self, claim: PersistentVolumeClaim) -> bool:
        own = (b for b in self._backups if b.namespace_uid == self._uid)
        states = [v.state for backup in own for v in backup.volumes if v.name == name_of(claim)]
        is_unused = claim["spec"].get("volumeName") in self._attempt.recovery.unused_volumes
        is_excluded = needs_no_backup(claim) or states[:1] == ["Excluded"]
        return is_excluded or (is_unused and {*states} <= {"Empty"})

    def _has_orphan(self, state: ClusterState, name: str) -> bool:
        """Block a claim whose files came to a living node after the snapshot."""
        claim = state.claims.get(name)
        for node in (node for key, node in state.nodes.items() if key in self._living):
            for volume, record in orphaned_volume_directories(node).items():
                is_same = claim is None or record.claim_uid == uid_of(claim)
                if record.claim == f"{self._namespace}/{name}" and is_same:
                    problem = f"the node {name_of(node)} has newer files than the backups"
                    first = "delete the claim, " if claim else ""
                    first = first if self._uid else "create the namespace, "
                    adopt = f"{first}run `decube volumes adopt {volume}`, and {REPEAT}"
                    self._block({name}, problem, adopt)
                    return True
        return False

    def _has_copy(self, state: ClusterState, name: str) -> bool:
        """Block a claim with a copy on a living node, which is likely newer than the backups."""
        uid = uid_of(state.claims[name]) if name in state.claims else ""
        for volume in copies_by_claim_uid(state.volumes.values()).get(uid, ()):
            node, found = node_name_of_local_volume(volume), volume_directory_state(volume)
            if node in self._living and found not in WITHOUT_DIRECTORY:
                promote = f"`decube volumes promote {name} -n {self._namespace} --accept-loss`"
                step = f"run {promote}, or else `decube delete pv {name_of(volume)}`, and {REPEAT}"
                self._block({name}, f"its copy on {node} may be newer than the backups", step)
                return True
        return False

    def _block_without_backup(self, claim: str) -> None:
        missing = (b.id for b in self._backups if b.phase == "Missing" and _is_saved(b, claim))
        if backup := next(missing, ""):
            problem = f"its backup {backup} is not in this location"
            remedy = "name the location that has it with `decube backups location set`"
            self._block({claim}, problem, f"{remedy}, and {REPEAT}")
        else:
            next_step = "bring its node back; or delete the claim and deploy again, to start empty"
            self._block({claim}, "no backup has its files", next_step)

    def _block(self, claims: Collection[str], problem: str, next_step: str) -> None:
        self._attempt.blocked_claims.update((self._namespace, name) for name in claims)
        names = ", ".join(map(partial("{}/{}".format, self._namespace), sorted(claims)))
        self._attempt.add_gap(f"volume {names}", problem, next_step)

    async def _note_age(self, operation: Move | Restore) -> None:
        """Remember the time of the backup whose files an operation of this recovery has brought."""
        attempt, ages = self._attempt, self._attempt.recovery.data_at
        if isinstance(operation, Move):
            source = operation.backup if operation.phase == "Succeeded" else ""
        else:
            has_files = any(volume.state == "Restored" for volume in operation.volumes)
            source = operation.request.backup if has_files else ""
        backup = next((found for found in self._backups if found.id == source), None)
        is_own = operation.user == USER and operation.created_at >= attempt.recovery.created_at
        if backup is None or not is_own:
            return
        oldest = min(backup.created_at, ages.get(self._namespace, backup.created_at))
        await attempt.save(data_at={**ages, self._namespace: oldest})


def _is_saved(backup: Backup, claim: str) -> bool:
    return any(volume.name == claim and volume.state == "Saved" for volume in backup.volumes)


def _unfence(claim: PersistentVolumeClaim) -> dict[str, object] | None:
    is_fenced = annotations_of(claim).get(MOVING) == FENCE
    return {"metadata": {"annotations": {MOVING: None}}} if is_fenced else None


def _require_success(operation: Move | Restore) -> None:
    if operation.phase != "Succeeded":
        raise Conflict("; ".join(operation.errors))
