"""The leader's work for replicated volumes: it reconciles each group, and runs failovers.

Each group has its own task, so that an agent which does not respond delays no other.
"""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Final

import structlog

from decube.kit.errors import Conflict, DecubeError, NotFound
from decube.kit.tasks import run_all
from decube.kube.errors import StatusError
from decube.kube.fencing.marks import CUT_OFF
from decube.kube.kinds import STORAGE_CLASSES
from decube.kube.local_volumes import MOVING, is_local_path_volume
from decube.kube.metadata import annotations_of, key_of, name_of, namespace_of
from decube.kube.replicated_volumes import REPLICATED, REPLICATED_CLASS, CopyStatus, wants_copy
from decube.kube.volumes import LOCAL_PROVISIONER, is_volume_bound_to_claim, storage_class_of
from decube.operations.runner import OperationRunner
from decube.operations.steps import OperationSteps
from decube.replicas.failover import FailoverAttempt, release, reopen
from decube.replicas.groups import Pairing
from decube.replicas.placement import remove_unwanted
from decube.replicas.reconciler import GroupReconciler, report, send_writes
from decube.replicas.sessions import Sessions
from decube.replicas.types import MARK_PREFIX, Failover

if TYPE_CHECKING:
    from collections.abc import Awaitable
    from datetime import timedelta

    from decube.client.kubernetes.client import KubernetesClient
    from decube.kube.api import PersistentVolumeClaim, StorageClass
    from decube.operations.steps import RunningOperation
    from decube.replicas.metrics import ReplicaMetrics
    from decube.replicas.service import ReplicaService, Snapshot

    _GroupKey = tuple[str, tuple[str, ...]]

_TICK_S: Final = 0.5
_CLEANUP_S: Final = 1.0
_NOT_LOCAL: Final = CopyStatus("Missing", message="only the built-in local volumes can have a copy")
_STORAGE_CLASS: Final[StorageClass] = {
    "metadata": {"name": REPLICATED_CLASS},
    "provisioner": LOCAL_PROVISIONER,
    "volumeBindingMode": "WaitForFirstConsumer",
}
_log = structlog.get_logger("decube.replicas")


class ReplicaLeader(OperationSteps[Failover]):
    """The work of one term. `api` acts as the user who may switch claims."""

    running_max = 100
    """A lost node may have had this many groups, and each failover mostly waits."""

    def __init__(
        self, service: ReplicaService, api: KubernetesClient, metrics: ReplicaMetrics
    ) -> None:
        self._service, self._api, self._metrics = service, api, metrics
        self._sessions = Sessions(service.agents, service.clock)
        self._runner = OperationRunner(service.records, self)
        self._reconcilers: dict[_GroupKey, GroupReconciler] = {}
        self._steps: dict[_GroupKey, asyncio.Task[None]] = {}

    async def lead(self) -> None:
        """Work until cancelled. Raises the `DecubeError` of the store."""
        try:
            async with asyncio.TaskGroup() as tasks:
                tasks.create_task(self._runner.run(), name="failovers")
                tasks.create_task(self._clean_up_periodically(), name="replica-cleanup")
                while True:
                    await _unless_failing(self._reconcile_groups(tasks))
                    await self._service.clock.sleep(_TICK_S if self._steps else _CLEANUP_S)
        finally:
            self._metrics.show_ages({})
            await run_all(*map(self._sessions.stop, list(self._sessions.running)))

    async def run(self, running: RunningOperation[Failover]) -> Failover:
        """Run an attempt of a failover."""
        return await FailoverAttempt(self._service, self._api, self._sessions, running).run()

    def locks(self, operation: Failover) -> set[str]:
        """Return its claims."""
        return {f"{operation.namespace}/{claim}" for claim in operation.claims}

    def silence_max(self, operation: Failover) -> timedelta | None:
        """Let one that has decided go on, however old it is."""
        return super().silence_max(operation) if operation.lost_s is None else None

    async def after(self, ended: Failover) -> None:
        """Count it, and let its group wait before another one."""
        self._metrics.count(ended)
        if reconciler := self._reconcilers.get((ended.namespace, ended.claims)):
            reconciler.note_end_of_switch("; ".join(ended.errors))

    async def _reconcile_groups(self, tasks: asyncio.TaskGroup) -> None:
        # Both come first, so that the snapshot has what the others have written.
        busy = {key for key, step in self._steps.items() if not step.done()}
        active = await self._runner.active()
        snapshot = await self._service.read()
        switching = set[str]().union(*map(self.locks, active))
        groups = {(group.namespace, group.claims): group for group in snapshot.groups}
        for key in self._steps.keys() - groups.keys() - busy:
            del self._steps[key], self._reconcilers[key]
        for key, group in groups.items():
            if key in busy or any(f"{key[0]}/{claim}" in switching for claim in group.claims):
                continue
            if key not in self._reconcilers:
                self._reconcilers[key] = GroupReconciler(self._service, self._api, self._sessions)
            step = _unless_failing(self._reconcilers[key].reconcile(group, snapshot.nodes))
            self._steps[key] = tasks.create_task(step, name="replica-group")
        needed = {group.pairing() for group in snapshot.groups}
        needed |= {Pairing(o.namespace, o.source, o.target, o.volumes) for o in active}
        for pairing in self._sessions.running.keys() - needed:
            await self._sessions.stop(pairing)
        self._metrics.show_ages(self._sessions.running)

    async def _clean_up_periodically(self) -> None:
        while True:
            await _unless_failing(self._clean_up())
            await self._service.clock.sleep(_CLEANUP_S)

    async def _clean_up(self) -> None:
        """Do what concerns claims and copies outside of groups."""
        snapshot = await self._service.read()
        for claim in snapshot.claims:
            await _unless_failing(self._reconcile_claim(claim, snapshot))
        volumes, copies, nodes = snapshot.volumes, snapshot.copies, snapshot.nodes
        for write in remove_unwanted(snapshot.claims, volumes, copies, nodes):
            await _unless_failing(send_writes(self._api, [write]))

    async def _reconcile_claim(self, claim: PersistentVolumeClaim, snapshot: Snapshot) -> None:
        volume = snapshot.volumes.get(claim["spec"].get("volumeName", ""))
        if volume is not None and not is_volume_bound_to_claim(volume, claim):
            volume = None  # Any claim can name another one's volume.
        if (mark := annotations_of(claim).get(MOVING, "")).startswith(MARK_PREFIX):
            await self._resume_or_release(claim, mark)
        elif volume and CUT_OFF in annotations_of(volume):
            await reopen(self._api, key_of(claim), volume)
        elif not wants_copy(claim):
            await report(self._api, claim, None)
        elif volume is None and storage_class_of(claim) == REPLICATED_CLASS:
            classes = await self._service.needs.listers.list_objects(STORAGE_CLASSES)
            if REPLICATED_CLASS not in map(name_of, classes):
                await self._api.create(STORAGE_CLASSES, "", _STORAGE_CLASS)
        elif volume and not is_local_path_volume(volume) and REPLICATED in annotations_of(claim):
            await report(self._api, claim, _NOT_LOCAL)

    async def _resume_or_release(self, claim: PersistentVolumeClaim, mark: str) -> None:
        """Repeat the failover that has marked a claim if it has decided, and else undo it."""
        records, namespace = self._service.records, namespace_of(claim)
        failover = await records.get(namespace, mark.removeprefix(MARK_PREFIX))
        if failover is not None and failover.is_active:
            return
        if failover is None or failover.lost_s is None or failover.phase == "Succeeded":
            await release(self._api, namespace, [name_of(claim)], mark)
            return
        again = {"phase": "Pending", "attempts": 0, "finished_at": None}
        await records.update(failover, lambda row: row.phase == "Failed", **again)


async def _unless_failing(step: Awaitable[None]) -> None:
    """Take a step that the next tick repeats. What it leaves undone makes a copy stale."""
    try:
        await step
    except Conflict, NotFound:
        pass  # The watch caches were behind.
    except (DecubeError, StatusError) as error:
        _log.warning("cannot reconcile a replicated volume", error=error.message)
