"""Runs a move or a recovery: each claim gets a new PersistentVolume on the target node.

    copy while pods run -> fence -> stop pods -> copy the rest -> switch -> unfence -> delete source

A fence is the annotation `MOVING` of a claim, with which no pod starts. The switch is one write of
the claim, and only while that has this attempt's fence. So at any time a claim names a volume with
all its files. A repeated attempt starts anew for the claims that have not switched.
A conversion is a move to a volume of another kind on the same node.
"""

from __future__ import annotations

from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Final, cast

from msgspec.structs import replace

from decube.backups.moves.cleanup import change, clean_up, delete_with_files
from decube.backups.moves.copy import copy_volumes
from decube.backups.moves.plan import pods_using, require_lost
from decube.backups.protocol import RestoreTask, VolumeSource, VolumeTarget
from decube.backups.server.lost_images import restore_lost_images
from decube.backups.server.nodes import run_on_nodes
from decube.backups.types import Backup, Move
from decube.client.kubernetes.own_api import connect_as
from decube.kit.errors import Conflict, DecubeError, Exhausted, NotFound, Unavailable
from decube.kit.ids import RandomIds
from decube.kit.tasks import delay_cancellation
from decube.kube.kinds import NODES, PERSISTENT_VOLUME_CLAIMS, PERSISTENT_VOLUMES, PODS
from decube.kube.local_volumes import (
    MOVER,
    MOVING,
    STATE,
    VolumeDirectoryState,
    kind_of_successor,
    local_volume_path_and_affinity,
    new_local_volume_metadata,
    node_name_of_local_volume,
)
from decube.kube.metadata import annotations_of, is_terminating, name_of, uid_of
from decube.kube.pods import is_ready, termination_grace_period_s
from decube.kube.volume_kinds import KIND, VolumeKind, image_spec_of, kind_of, with_kind
from decube.kube.volumes import SELECTED_NODE

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from decube.backups.server.context import BackupContext
    from decube.backups.server.nodes import ProgressByClaim
    from decube.backups.types import MovedVolume
    from decube.client.kubernetes.client import KubernetesClient
    from decube.kube.api import PersistentVolume, PersistentVolumeClaim, Pod
    from decube.operations.types import Operation

_POLICY: Final = "persistentVolumeReclaimPolicy"
_POLL_S: Final = 0.2
_BUDGET_S_MAX: Final = 120.0
_STOP_S_MAX: Final = 120.0
"""In addition to the grace period of the pods."""
_BIND_S_MAX: Final = 60.0
_START_S_MAX: Final = 300.0
_CLEANUP_S_MAX: Final = 10.0


async def run_move(context: BackupContext, move: Move, progress: ProgressByClaim) -> Move:
    """Return the finished move. Raises `DecubeError`, and then has deleted no source."""
    with connect_as(context.kubeconfig, MOVER, ("system:masters",)) as api:
        return await _Attempt(context, api, move).run(progress)


class _Attempt:
    def __init__(self, context: BackupContext, api: KubernetesClient, move: Move) -> None:
        self._context, self._api, self._move = context, api, move
        self._namespace, self._clock = move.namespace, context.clock
        self._mark = f"{move.id}/{move.attempts}"
        self._is_recovery = move.request.from_backup
        self._copies: dict[MovedVolume, str] = {}
        """The names of the new volumes. They are random, so that no attempt replaces files."""
        self._created: dict[MovedVolume, PersistentVolume] = {}
        self._policies: dict[MovedVolume, str] = {}
        self._stopped_at_s: float | None = None
        self._notes = list(move.notes)

    async def run(self, progress: ProgressByClaim) -> Move:
        await self._clean_up()
        for volume in self._move.volumes:
            if not await self._has_switched(volume):
                self._copies[volume] = f"pvc-{RandomIds().uid()}"
        try:
            if self._copies:
                await self._create_volumes()
                await (self._restore if self._is_recovery else self._copy)(progress)
                await delay_cancellation(self._switch(), _CLEANUP_S_MAX)
            if not self._move.new_kind:  # The scheduler may have placed one just before the fence.
                await self._delete_pods()
        finally:
            with suppress(DecubeError):  # The leader tries it again.
                await delay_cancellation(self._clean_up(), _CLEANUP_S_MAX)
        return await self._finish()

    async def _clean_up(self) -> None:
        """Spare later attempts: a deposed leader must not disturb its successor."""
        marks = {f"{self._move.id}/{attempt}" for attempt in range(1, self._move.attempts + 1)}
        await clean_up(self._api, self._namespace, marks.__contains__)

    async def _report(self, step: str) -> None:
        """Raise if the move was cancelled, or another leader has taken it over."""

        def is_own(row: Operation) -> bool:
            return row.is_active and row.attempts == self._move.attempts

        self._move = await self._context.records.update(self._move, is_own, step=step)

    async def _has_switched(self, volume: MovedVolume) -> bool:
        claim = await self._api.get(PERSISTENT_VOLUME_CLAIMS, self._namespace, volume.name)
        current = await self._api.get(PERSISTENT_VOLUMES, "", claim["spec"].get("volumeName", "-"))
        is_on_target = node_name_of_local_volume(current) == self._move.target
        if self._move.new_kind:
            is_new = name_of(current) != volume.source and kind_of(current) == self._move.new_kind
            is_on_target = is_on_target and is_new
        if uid_of(claim) != volume.uid or not is_on_target:
            _require_unchanged(claim, volume)
        return is_on_target

    async def _create_volumes(self) -> None:
        """They precede their directories, so that `clean_up` finds these."""
        node = self._move.target
        for volume, name in self._copies.items():
            old = await self._api.get(PERSISTENT_VOLUMES, "", volume.source)
            metadata = new_local_volume_metadata(node, name, VolumeDirectoryState.PENDING)
            metadata["annotations"][MOVING] = self._mark
            # Without the uid, the volume waits for the claim instead of counting as released.
            claim = {"kind": "PersistentVolumeClaim", "namespace": self._namespace}
            spec = {**old["spec"], **local_volume_path_and_affinity(node, name)}
            spec |= {"claimRef": {**claim, "name": volume.name}, "hostPath": None}
            # A snapshot can bring this object back when the copy is in use. With this policy only,
            # the agent then leaves its generation behind, so that `clean_up` deletes no files.
            self._policies[volume] = old["spec"][_POLICY]
            spec[_POLICY] = "Delete"
            kind = VolumeKind(self._move.new_kind or kind_of_successor(old))
            used_bytes = volume.saved.disk_bytes_max if volume.saved else 0
            new = cast("PersistentVolume", {"metadata": metadata, "spec": spec})
            new = with_kind(new, kind, used_bytes)
            self._created[volume] = await self._api.create(PERSISTENT_VOLUMES, "", new)

    async def _copy(self, progress: ProgressByClaim) -> None:
        await self._wait_for_budgets()
        await self._report(f"copying to {self._move.target}")
        volumes = {VolumeSource(v.name, v.source): new for v, new in self._created.items()}
        await copy_volumes(self._context, self._move, volumes, self._stop_pods, progress)

    async def _stop_pods(self) -> None:
        await self._wait_for_budgets()
        await self._report("stopping the pods")
        self._stopped_at_s = self._clock.monotonic_s()
        await self._fence()
        await self._delete_pods()
        await self._report("copying the last changes")

    async def _restore(self, progress: ProgressByClaim) -> None:
        move = self._move
        if move.backup:  # Otherwise all volumes start empty.
            await self._restore_backup(progress)
        await self._fence()
        with suppress(NotFound):  # It may have returned meanwhile.
            require_lost(await self._api.get(NODES, "", move.source), move.request.volume)

    async def _restore_backup(self, progress: ProgressByClaim) -> None:
        context, move = self._context, self._move
        backup = await context.records.get(move.namespace, move.backup)
        if not isinstance(backup, Backup) or not backup.is_restorable:
            raise NotFound(f"the backup {move.backup} is gone")
        await self._report(f"restoring on {move.target}")
        targets = [
            VolumeTarget(
                *(volume.name, name_of(new), volume.saved.snapshot, volume.saved.owner),
                is_new=True,
                image=image_spec_of(new),
            )
            for volume, new in self._created.items()
            if volume.saved and not volume.starts_empty
        ]
        repository = context.repository(move.namespace, "volumes", backup.holder)
        async with context.open(repository, "read") as (session, access):
            tasks = {move.target: RestoreTask(access, move.namespace, targets, {}, overwrite=False)}
            await session.run(run_on_nodes(context, tasks, progress, is_all_or_nothing=True))
        others = await context.records.backups(move.namespace)
        own = [backup, *(other for other in others if other.namespace_uid == move.namespace_uid)]
        lost = await restore_lost_images(
            context, self._api, move.namespace, move.namespace_uid, own
        )
        self._notes += lost.describe()

    async def _fence(self) -> None:
        def fence(volume: MovedVolume, claim: PersistentVolumeClaim) -> dict[str, object]:
            _require_unchanged(claim, volume)
            return {"metadata": {"annotations": {MOVING: self._mark}}}

        for volume in self._copies:
            await self._change_claim(volume, partial(fence, volume))

    async def _switch(self) -> None:
        def switch(volume: MovedVolume, claim: PersistentVolumeClaim) -> dict[str, object] | None:
            if claim["spec"].get("volumeName") == self._copies[volume]:
                return None
            _require_unchanged(claim, volume)
            if annotations_of(claim).get(MOVING) != self._mark:
                raise Conflict(f"the claim {volume.name} has lost its annotation {MOVING}")
            metadata = {"annotations": {SELECTED_NODE: self._move.target}}
            if self._move.new_kind:  # A restore then makes the same kind.
                metadata["annotations"][KIND] = self._move.new_kind
            return {"metadata": metadata, "spec": {"volumeName": self._copies[volume]}}

        # A successor may have discarded the copies before this attempt has set its fences.
        await self._report("switching the claims")
        present = {"metadata": {"annotations": {STATE: str(VolumeDirectoryState.PRESENT)}}}
        for volume, name in self._copies.items():
            policy = {"spec": {_POLICY: self._policies[volume]}}
            patch = policy if volume.starts_empty else policy | present
            await self._api.patch(PERSISTENT_VOLUMES, "", name, patch)
        for volume in self._copies:
            await self._change_claim(volume, partial(switch, volume))
        if not await self._wait(self._are_bound, _BIND_S_MAX):
            raise Unavailable("the new volumes are not bound yet; the old ones stay")

    async def _change_claim(
        self,
        volume: MovedVolume,
        make_patch: Callable[[PersistentVolumeClaim], dict[str, object] | None],
    ) -> None:
        await change(self._api, PERSISTENT_VOLUME_CLAIMS, self._namespace, volume.name, make_patch)

    async def _are_bound(self) -> bool:
        volumes = [await self._api.get(PERSISTENT_VOLUMES, "", n) for n in self._copies.values()]
        return all(map(_has_claim, volumes))

    async def _pods(self, *, is_on_target: bool) -> list[Pod]:
        """In a conversion, the old pods are all before the switch, and the new ones all after."""
        pods = (await self._api.list(PODS, {}, self._namespace))[0]
        return [
            pod
            for pod in pods_using(pods, self._namespace, self._move.claims)
            if (node := pod["spec"].get("nodeName"))
            if self._move.new_kind or (node == self._move.target) == is_on_target
        ]

    async def _wait_for_budgets(self) -> None:
        """Ask for each pod alone. They must stop together, so evictions could block each other."""
        obstacles: list[str] = []

        async def allows_all() -> bool:
            for pod in await self._pods(is_on_target=False):
                path = PODS.path(self._namespace, name_of(pod), "eviction")
                eviction = {"apiVersion": "policy/v1", "kind": "Eviction"}
                body = {**eviction, "metadata": {"name": name_of(pod)}}
                try:
                    with suppress(NotFound):
                        await self._api.call("POST", f"{path}?dryRun=All", body)
                except Exhausted:
                    obstacles.append(f"the disruption budget of pod {name_of(pod)}")
                    return False
            return True

        if not self._move.request.ignores_budgets and not await allows_all():
            await self._report(f"waiting for {obstacles[-1]}")
            if not await self._wait(allows_all, _BUDGET_S_MAX, interval_s=2):
                raise Conflict(f"{obstacles[-1]} allows no stop: --ignore-budgets overrides it")

    async def _delete_pods(self) -> None:
        """Delete the pods on other nodes than the target. A lost node would never confirm it."""
        force = {"gracePeriodSeconds": 0} if self._is_recovery else {}

        async def are_gone() -> bool:
            pods = await self._pods(is_on_target=False)
            for pod in pods:
                if force or not is_terminating(pod):
                    options = {"preconditions": {"uid": uid_of(pod)}, **force}
                    with suppress(NotFound, Conflict):
                        await self._api.delete(PODS, self._namespace, name_of(pod), options)
            return not pods

        pods = await self._pods(is_on_target=False)
        grace_s = max(map(termination_grace_period_s, pods), default=0)
        if not await self._wait(are_gone, grace_s + _STOP_S_MAX):
            raise Unavailable(f"the pods on the node {self._move.source} do not stop")

    async def _finish(self) -> Move:
        move, errors = self._move, list[str]()
        retain = {"spec": {_POLICY: "Retain"}}
        for volume in move.volumes:
            with suppress(NotFound):
                await self._api.patch(PERSISTENT_VOLUMES, "", volume.source, retain)
        if move.pods:
            await self._report(f"starting the pods on {move.target}")
            if problem := await self._wait_for_pods():
                errors.append(f"the volumes are on {move.target}, but {problem}")
        began_s = self._stopped_at_s if move.pods else None
        stop_s = None if began_s is None else round(self._clock.monotonic_s() - began_s, 1)
        keeps_source = bool(
            errors or self._is_recovery or move.request.keeps_source or not move.pods
        )
        for volume in () if keeps_source else move.volumes:
            with suppress(NotFound):
                await delete_with_files(self._api, volume.source)
        return replace(
            self._move,
            phase="Partial" if errors else "Succeeded",
            errors=tuple(errors),
            notes=tuple(dict.fromkeys(self._notes)),
            step="",
            stop_s=stop_s,
            is_source_deleted=not keeps_source,
        )

    async def _wait_for_pods(self) -> str:
        """Return why the new pods do not work, or ""."""
        problem = "their pods are not ready"

        async def is_decided() -> bool:
            nonlocal problem
            pods = await self._pods(is_on_target=True)
            if pods and all(map(is_ready, pods)):
                problem = ""
            elif lacking := [name_of(pod) for pod in pods if _lacks_image(pod)]:
                problem = f"the pod {lacking[0]} cannot pull its image"
            elif self._is_recovery and await self._is_another_recovery_waiting():
                self._notes.append("it has not waited for the pods, which may need other volumes")
                problem = ""
            else:
                return False
            return True

        await self._wait(is_decided, _START_S_MAX, interval_s=0.5)
        return problem

    async def _is_another_recovery_waiting(self) -> bool:
        operations = await self._context.records.operations(self._namespace)
        waiting = (found for found in operations if found.phase == "Pending")
        return any(isinstance(found, Move) and found.request.from_backup for found in waiting)

    async def _wait(
        self, holds: Callable[[], Awaitable[bool]], limit_s: float, interval_s: float = _POLL_S
    ) -> bool:
        deadline_s = self._clock.monotonic_s() + limit_s
        while not await holds():
            if self._clock.monotonic_s() > deadline_s:
                return False
            await self._clock.sleep(interval_s)
        return True


def _require_unchanged(claim: PersistentVolumeClaim, volume: MovedVolume) -> None:
    current = uid_of(claim), claim["spec"].get("volumeName")
    if current != (volume.uid, volume.source) or is_terminating(claim):
        raise Conflict(f"the claim {volume.name} was deleted or replaced meanwhile")


def _lacks_image(pod: Pod) -> bool:
    status = pod.get("status", {})
    containers = (*status.get("initContainerStatuses", ()), *status.get("containerStatuses", ()))
    reasons = (found.get("state", {}).get("waiting", {}).get("reason") for found in containers)
    return "ImagePullBackOff" in reasons


def _has_claim(volume: PersistentVolume) -> bool:
    return "uid" in volume["spec"].get("claimRef", {})
