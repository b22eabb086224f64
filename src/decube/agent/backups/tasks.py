"""Carries out the leader's tasks with restic, one at a time in each namespace."""

from __future__ import annotations

import asyncio
from collections import defaultdict
from contextlib import nullcontext, suppress
from functools import partial
from typing import TYPE_CHECKING, Any, Final

import structlog
from msgspec.structs import replace

from decube.agent.backups.confinement import confine
from decube.agent.backups.file_capture import CAPTURES, remove_copy
from decube.agent.backups.freezer import thaw_leftovers
from decube.agent.backups.hooks import HookRunner
from decube.agent.backups.instant import NodePods, wait_for_other_nodes
from decube.agent.backups.moves import receive_volumes, send_volumes
from decube.agent.backups.restore_space import include_options, measure_restore
from decube.agent.backups.saving import Saving
from decube.agent.backups.staging import Staging
from decube.agent.volumes.directories import LocalVolumeDirectoryStore
from decube.backups.protocol import (
    BackupTask,
    Channel,
    HoldProbesTask,
    Progress,
    ReceiveTask,
    Report,
    RestoreTask,
    SendTask,
    VolumeTarget,
)
from decube.backups.repositories import VOLUME_DIRECTORY
from decube.backups.restic import Restic, remove_temporary_files
from decube.backups.types import Volume
from decube.kit.disk_reserve import SpaceClaim, claim_space
from decube.kit.errors import Conflict, DecubeError, system_reason
from decube.kit.ids import RandomIds
from decube.kit.presence import path_exists
from decube.kit.tasks import delay_cancellation
from decube.kube.local_volumes import OnDiskVolumeRecord
from decube.kube.metadata import name_of, namespace_of
from decube.kube.pods import pvc_name_of_pod_volume

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Iterable
    from pathlib import Path

    from decube.agent.backups.moves import FindWriters
    from decube.agent.runtime.pauses import PodPauses
    from decube.agent.volumes.trash import VolumeTrash
    from decube.cri.client import ContainerRuntime
    from decube.kube.api import Pod

_READ_BYTES: Final = 1 << 16
_RETRY_S: Final = 10.0
_CLEANUP_S_MAX: Final = 3600.0
_VOLUMES_AT_ONCE: Final = 2
_log = structlog.get_logger("decube.agent")


class BackupWorker:
    """The backups and restores of a node."""

    def __init__(  # noqa: PLR0913, PLR0917 - its dependencies
        self,
        data: Path,
        runtime: ContainerRuntime,
        list_pods: Callable[[], Iterable[Pod]],
        find_writers: FindWriters,
        pauses: PodPauses,
        trash: VolumeTrash,
    ) -> None:
        """Complete an interrupted restore, so it must precede all pods. Raises `OSError`."""
        self._directory, self._storage = data.absolute() / "backups", data.absolute() / "storage"
        self._runtime, self._list_pods = runtime, list_pods
        self._find_writers, self._trash = find_writers, trash
        self.pods = NodePods(list_pods, pauses, self._directory / "freezes")
        thaw_leftovers(self.pods.freezes)
        self._staging = Staging(self._storage)
        self._locks: defaultdict[str, asyncio.Lock] = defaultdict(asyncio.Lock)
        self._slots = asyncio.Semaphore(_VOLUMES_AT_ONCE)
        self._mount_point = self._directory / "mount" / VOLUME_DIRECTORY
        self._directory.mkdir(mode=0o700, exist_ok=True)
        self._mount_point.mkdir(parents=True, exist_ok=True)
        remove_temporary_files(self._directory)
        self._leftovers = self._staging.recover()
        self._is_clean = asyncio.Event()

    async def run(self) -> None:
        """End the pauses that a crash or a failed hook has left, until cancelled."""
        while True:
            for file in (self._directory / "hooks").glob("*.json"):
                if not (lock := self._locks[file.stem]).locked():
                    async with lock:
                        for failure in await self._hooks(file.stem).run_after():
                            _log.warning("a pod may be paused", namespace=file.stem, error=failure)
            if not self._is_clean.is_set():
                with suppress(OSError):  # The next restore of this volume reports it.
                    await asyncio.to_thread(self._staging.discard, self._leftovers)
                await asyncio.to_thread(remove_copy, self._storage / CAPTURES)
                self._is_clean.set()
            await asyncio.sleep(_RETRY_S)

    async def serve(
        self, reader: asyncio.StreamReader, write: Callable[[bytes], Awaitable[None]], address: str
    ) -> None:
        """Do the task of the server at `address`. Raises `LinkLost` when it closes the link."""
        channel = Channel(partial(reader.read, _READ_BYTES), write, "the server")
        await channel.run(self._serve(channel, address))

    async def _serve(self, channel: Channel, address: str) -> None:
        task = await channel.receive()
        if isinstance(task, HoldProbesTask):
            async with self.pods.pauses.pausing(task.namespace):
                await wait_for_other_nodes(channel)  # The server only closes the link.
        if not isinstance(task, BackupTask | RestoreTask | SendTask | ReceiveTask):
            return
        # The sending side of a conversion holds the lock for both.
        shares_lock = isinstance(task, ReceiveTask) and task.is_conversion
        try:
            async with nullcontext() if shares_lock else self._locks[task.namespace]:
                report = await self._do(task, channel, address)
        except DecubeError as error:
            report = Report(errors=[error.message])
        except OSError as error:
            report = Report(errors=[error.strerror or system_reason(error)])
        await channel.send(report)
        while True:  # The server closes first, when it has read the report.
            await channel.receive()

    async def _do(
        self,
        task: BackupTask | RestoreTask | SendTask | ReceiveTask,
        channel: Channel,
        address: str,
    ) -> Report:
        if isinstance(task, SendTask):
            return await send_volumes(task, channel, self._storage, self._find_writers, self.pods)
        if isinstance(task, ReceiveTask):
            await self._is_clean.wait()
            return await receive_volumes(task, channel, self._storage, self._staging)
        restic = Restic(address, task.repository, self._directory)
        if isinstance(task, BackupTask):
            return await self._back_up(task, restic, channel)
        return await self._restore(task, restic, channel)

    def _hooks(self, namespace: str) -> HookRunner:
        return HookRunner(self._runtime, self._directory / "hooks" / f"{namespace}.json")

    async def _back_up(self, task: BackupTask, restic: Restic, channel: Channel) -> Report:
        await self._is_clean.wait()
        return await Saving(
            task=task,
            channel=channel,
            restic=restic,
            hooks=self._hooks(task.namespace),
            node=self.pods,
            storage=self._storage,
            mount_point=self._mount_point,
            slots=self._slots,
            on_status=partial(_send_progress, channel),
        ).run()

    async def _restore(self, task: RestoreTask, restic: Restic, channel: Channel) -> Report:
        await self._is_clean.wait()
        staging = self._staging
        whole = [target for target in task.volumes if target.is_new or not task.paths]
        try:
            needed = await measure_restore(task, restic, self._storage)
            async with claim_space(self._storage, "the restore", *needed) as claim:
                for target in task.volumes:
                    await claim.guard(self._stage(task, target, restic, channel, claim))
            await wait_for_other_nodes(channel)
            # Without an `await`, no pod starts between this check and the renames.
            self._require_replaceable(task, whole)
            staging.replace_volumes([target.volume for target in whole])
            await delay_cancellation(self._keep_replaced(task.namespace, whole), _CLEANUP_S_MAX)
            for target in task.volumes:
                if target not in whole:
                    staging.check_paths(target.volume, task.paths, overwrite=task.overwrite)
                    staging.move_paths(target.volume, task.paths)
        finally:
            await _in_thread(staging.discard, [target.volume for target in task.volumes])
        return Report([Volume(name=target.claim, state="Restored") for target in task.volumes])

    async def _stage(
        self,
        task: RestoreTask,
        target: VolumeTarget,
        restic: Restic,
        channel: Channel,
        claim: SpaceClaim,
    ) -> None:
        if target.is_new or not task.paths:
            directory = await _in_thread(self._staging.create, target.volume, target.image)
        else:
            directory = await _in_thread(self._staging.create_for_paths, target.volume)
        restored_bytes = 0

        async def on_status(status: dict[str, Any]) -> None:
            nonlocal restored_bytes
            earlier_bytes, restored_bytes = restored_bytes, status.get("bytes_restored", 0)
            claim.release(restored_bytes - earlier_bytes)
            await _send_progress(channel, target.claim, status)

        async with self._slots:
            await restic.run(
                *("restore", target.snapshot, f"--target={self._mount_point}"),
                *("--sparse", "--no-lock"),
                *include_options(task),
                on_status=on_status,
                confine=partial(confine, directory, self._mount_point, is_writable=True),
            )
        await _in_thread(self._staging.finish, target.volume, target.owner)
        overwrite = task.overwrite or target.is_new
        self._staging.check_paths(target.volume, task.paths, overwrite=overwrite)

    async def _keep_replaced(self, namespace: str, targets: list[VolumeTarget]) -> None:
        """Keep the files that a restore has replaced, so that an undelete can undo it."""
        storage = LocalVolumeDirectoryStore(self._storage.parent)
        for target in targets:
            deletion, previous = target.replaced, self._staging.previous_files(target.volume)
            has_files = storage.images.is_image(previous) or path_exists(previous)
            if deletion is not None and deletion.keep_s and has_files:
                record = storage.read_volume_metadata(target.volume) or OnDiskVolumeRecord()
                record = replace(record, claim=f"{namespace}/{target.claim}")
                name = f"pvc-{RandomIds().uid()}"
                await self._trash.add(name, record, deletion, deletion.keep_s, source=previous)

    def _require_replaceable(self, task: RestoreTask, targets: list[VolumeTarget]) -> None:
        """Pods may wait for a directory that is missing, but must not use one that is replaced."""
        namespace = task.namespace
        # Only a directory that has had a volume has a record: a snapshot can make it new again.
        storage = LocalVolumeDirectoryStore(self._storage.parent)
        record_of = storage.read_volume_metadata
        existing = [target for target in targets if storage.exists(target.volume)]
        claims = {t.claim for t in existing if not t.is_new or record_of(t.volume)}
        if claims and not task.overwrite:
            raise Conflict(
                f"the volume {min(claims)} has files again: see `decube volumes list`, or use "
                "--overwrite"
            )
        for pod in self._list_pods():
            for volume in pod["spec"].get("volumes", ()) if namespace_of(pod) == namespace else ():
                if (claim := pvc_name_of_pod_volume(pod, volume)) in claims:
                    raise Conflict(f"pod {name_of(pod)} uses the volume {claim}: stop it first")


async def _in_thread(function: Callable[..., Any], *arguments: object) -> Any:  # noqa: ANN401
    """Run a function in a thread, which a cancellation waits for."""
    return await delay_cancellation(asyncio.to_thread(function, *arguments), _CLEANUP_S_MAX)


async def _send_progress(channel: Channel, claim: str, status: dict[str, Any]) -> None:
    done_bytes = status.get("bytes_done") or status.get("bytes_restored", 0)
    await channel.send(Progress(claim, done_bytes, status.get("total_bytes", 0), status["stall"]))
