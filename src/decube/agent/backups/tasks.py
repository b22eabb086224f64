"""Carries out the leader's tasks with restic, one at a time in each namespace."""

from __future__ import annotations

import asyncio
import re
import stat
from collections import defaultdict
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Any, Final

import msgspec
import structlog

from decube.agent.backups.confinement import confine
from decube.agent.backups.hooks import HookRunner
from decube.agent.backups.moves import receive_volumes, send_volumes
from decube.agent.backups.staging import Staging
from decube.agent.volumes.local import LocalVolumeDirectoryStore
from decube.backups import annotations as names
from decube.backups.protocol import (
    BackupTask,
    Channel,
    Progress,
    Reached,
    ReceiveTask,
    Report,
    RestoreTask,
    SendTask,
    VolumeSource,
    VolumeTarget,
)
from decube.backups.repositories import VOLUME_DIRECTORY
from decube.backups.restic import Restic, remove_temporary_files
from decube.backups.types import Owner, Volume
from decube.kit.errors import Conflict, DecubeError, NotFound, system_reason
from decube.kit.tasks import delay_cancellation
from decube.kube.metadata import name_of, namespace_of
from decube.kube.pods import pvc_name_of_pod_volume

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Iterable
    from pathlib import Path

    from decube.agent.backups.moves import FindWriters
    from decube.containers.client import ContainerRuntime
    from decube.kube.api import Pod

_READ_BYTES: Final = 1 << 16
_RETRY_S: Final = 10.0
_CLEANUP_S_MAX: Final = 3600.0
_VOLUMES_AT_ONCE: Final = 2
_log = structlog.get_logger("decube.agent")


class BackupWorker:
    """The backups and restores of a node."""

    def __init__(
        self,
        data: Path,
        runtime: ContainerRuntime,
        list_pods: Callable[[], Iterable[Pod]],
        find_writers: FindWriters,
    ) -> None:
        """Complete an interrupted restore, so it must precede all pods. Raises `OSError`."""
        self._directory, self._storage = data.absolute() / "backups", data.absolute() / "storage"
        self._runtime, self._list_pods = runtime, list_pods
        self._find_writers = find_writers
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
        if not isinstance(task, BackupTask | RestoreTask | SendTask | ReceiveTask):
            return
        try:
            async with self._locks[task.namespace]:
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
            return await send_volumes(task, channel, self._storage, self._find_writers)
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
        hooks, saved = self._hooks(task.namespace), {}
        await hooks.run_after()
        limit_s = min((hook.pause_s_max for hook in task.hooks if hook.after), default=None)
        try:
            async with asyncio.timeout(limit_s):
                failures = await hooks.run_before(task.hooks)
                blocked = {claim for hook in failures for claim in hook.claims}
                await _wait_for_other_nodes(channel)
                async with asyncio.TaskGroup() as group:
                    for source in task.volumes:
                        if source.claim not in blocked:
                            saving = self._save_volume(task, source, restic, channel)
                            saved[source.claim] = group.create_task(saving, name="backup")
                await _wait_for_other_nodes(channel)
            failures = await hooks.find_restarts() | failures
        except TimeoutError:
            message = f"pods were paused for {limit_s:g} s, the limit of {names.PAUSE_LIMIT}"
            raise Conflict(message) from None
        finally:
            errors = await delay_cancellation(hooks.run_after(), _CLEANUP_S_MAX)
        volumes = {claim: saving.result() for claim, saving in saved.items()}
        for hook in failures:
            for claim in hook.claims:
                message = f"the hook of pod {hook.pod} has failed"
                volumes[claim] = Volume(name=claim, state="Failed", message=message)
        return Report(list(volumes.values()), [*failures.values(), *errors])

    async def _save_volume(
        self, task: BackupTask, source: VolumeSource, restic: Restic, channel: Channel
    ) -> Volume:
        path = self._storage / source.volume
        try:
            status = path.stat()
            if source.directory and not _is_plain_directory(path, source.directory):
                raise NotFound(f"it has no directory {source.directory}, which {names.FROM} names")
            async with self._slots:
                output = await restic.run(
                    *("backup", f"--host={source.claim}", "--group-by=host"),
                    *(f"--tag={task.backup}", "--retry-lock=1m", VOLUME_DIRECTORY),
                    on_status=partial(_send_progress, channel, source.claim),
                    confine=partial(
                        confine,
                        path,
                        self._mount_point,
                        directory=source.directory,
                        is_writable=False,
                    ),
                )
        except DecubeError as error:
            message = error.message.replace(f"{self._mount_point}/", "")
            return Volume(name=source.claim, state="Failed", message=message)
        except OSError as error:
            message = f"cannot read {path}: {system_reason(error)}"
            return Volume(name=source.claim, state="Failed", message=message)
        summary = msgspec.json.decode(output)
        return Volume(
            name=source.claim,
            state="Saved",
            snapshot=summary["snapshot_id"],
            files=summary["total_files_processed"],
            size_bytes=summary["total_bytes_processed"],
            added_bytes=summary["data_added_packed"],
            owner=Owner(status.st_uid, status.st_gid, stat.S_IMODE(status.st_mode)),
        )

    async def _restore(self, task: RestoreTask, restic: Restic, channel: Channel) -> Report:
        await self._is_clean.wait()
        staging = self._staging
        whole = [target for target in task.volumes if target.is_new or not task.paths]
        try:
            for target in task.volumes:
                await self._stage(task, target, restic, channel)
            await _wait_for_other_nodes(channel)
            # Without an `await`, no pod starts between this check and the renames.
            self._require_replaceable(task, whole)
            staging.replace_volumes([target.volume for target in whole])
            for target in task.volumes:
                if target not in whole:
                    staging.check_paths(target.volume, task.paths, overwrite=task.overwrite)
                    staging.move_paths(target.volume, task.paths)
        finally:
            await _in_thread(staging.discard, [target.volume for target in task.volumes])
        return Report([Volume(name=target.claim, state="Restored") for target in task.volumes])

    async def _stage(
        self, task: RestoreTask, target: VolumeTarget, restic: Restic, channel: Channel
    ) -> None:
        directory = await _in_thread(self._staging.create, target.volume)
        patterns = [re.sub(r"[\\*?[]", r"\\\g<0>", path) for path in task.paths]
        async with self._slots:
            await restic.run(
                *("restore", target.snapshot, f"--target={self._mount_point}"),
                *("--sparse", "--no-lock"),
                *(f"--include=/{VOLUME_DIRECTORY}/{pattern}" for pattern in patterns),
                on_status=partial(_send_progress, channel, target.claim),
                confine=partial(confine, directory, self._mount_point, is_writable=True),
            )
        await _in_thread(self._staging.finish, target.volume, target.owner)
        overwrite = task.overwrite or target.is_new
        self._staging.check_paths(target.volume, task.paths, overwrite=overwrite)

    def _require_replaceable(self, task: RestoreTask, targets: list[VolumeTarget]) -> None:
        """Pods may wait for a directory that is missing, but must not use one that is replaced."""
        namespace = task.namespace
        # Only a directory that has had a volume has a record: a snapshot can make it new again.
        record_of = LocalVolumeDirectoryStore(self._storage.parent).read_volume_metadata
        existing = [target for target in targets if (self._storage / target.volume).exists()]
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


async def _wait_for_other_nodes(channel: Channel) -> None:
    await channel.send(Reached())
    await channel.receive()


async def _send_progress(channel: Channel, claim: str, status: dict[str, Any]) -> None:
    done_bytes = status.get("bytes_done") or status.get("bytes_restored", 0)
    await channel.send(Progress(claim, done_bytes, status.get("total_bytes", 0)))


def _is_plain_directory(root: Path, directory: str) -> bool:
    """Only for a clear message: the confinement rejects links."""
    path = root.resolve() / directory
    return path.is_dir() and path.resolve() == path
