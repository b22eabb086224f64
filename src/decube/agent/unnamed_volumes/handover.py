"""Brings files into unnamed volumes: those of the image, and those of a pod that is replaced.

A promise to keep files is a record in `storage-moves/VOLUME.json`, written before the response. The
files move when the pod's containers have ended, and until then neither its containers nor its
directory are removed, and no other pod starts with the volume. After a crash the next agent goes on
from the record, even if the pod has left the API.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from functools import partial
from pathlib import PurePosixPath
from typing import TYPE_CHECKING, Final
from weakref import WeakValueDictionary

import msgspec

from decube.agent.references import PodConfigError
from decube.agent.unnamed_volumes import transfer
from decube.agent.unnamed_volumes.scanning import scan
from decube.agent.unnamed_volumes.sources import Source
from decube.cri.container_files import find_root_mount
from decube.kit.errors import Conflict, DecubeError, Invalid, NotFound
from decube.kit.files import replace_file_durably, sync_directory
from decube.kube.kinds import PERSISTENT_VOLUMES
from decube.kube.local_volumes import is_local_path_volume, node_name_of_local_volume
from decube.kube.metadata import name_of, namespace_of, uid_of
from decube.kube.pods import pvc_name_of_pod_volume
from decube.kube.unnamed_volumes import protocol

if TYPE_CHECKING:
    from collections.abc import Sequence
    from pathlib import Path

    from decube.agent.runtime.state import PodRuntimeState
    from decube.agent.unnamed_volumes.node import NodeComponents
    from decube.agent.volumes.local import LocalPathVolumeManager
    from decube.client.kubernetes.client import KubernetesClient
    from decube.cri.container_files import ContainerFiles
    from decube.cri.types import ContainerInstance
    from decube.kube.api import Pod

_ROOT_MOUNT_POINT: Final = "root"


class _Record(msgspec.Struct, frozen=True):
    """A promise. With `is_committed`, the files are in the volume, but not yet at its top."""

    pod_uid: str
    pod: str
    container: str
    move: protocol.Move
    is_committed: bool = False


class Handover:
    """Fills and moves the unnamed volumes of a node. All methods raise `DecubeError`."""

    def __init__(
        self,
        node: NodeComponents,
        api: KubernetesClient,
        local: LocalPathVolumeManager,
        records: Path,
    ) -> None:
        self._node, self._api, self._local, self._directory = node, api, local, records
        self._records = {
            file.stem: msgspec.json.decode(file.read_bytes(), type=_Record)
            for file in records.glob("*.json")
        }
        self._filling: WeakValueDictionary[Path, asyncio.Lock] = WeakValueDictionary()

    async def fill(self, pod: Pod, container_id: str, paths: Sequence[str]) -> None:
        """Copy the image's files into those of a created container's mounts that are empty."""
        run = self._node.volumes.run_file_operation
        files = await self._node.runtime.container_files(container_id)
        for path in paths:
            if not files.snapshot or (target := files.mounts.get(path)) is None:
                continue
            # Pods that share a volume start at the same time.
            async with self._filling.setdefault(target, asyncio.Lock()):
                if await run(pod, partial(transfer.needs_files, target)):
                    source = await self._source_in_root(pod, files, path)
                    await run(pod, partial(transfer.fill, source, target, path, uid_of(pod)))

    async def prepare(
        self, pod: Pod, state: PodRuntimeState, request: protocol.KeepRequest
    ) -> protocol.KeepResponse:
        """Check that the moves of a request can be done, and record them. It does not raise."""
        container, records = pod["spec"]["containers"][0]["name"], []
        try:
            for move in request.moves[: protocol.PATHS_MAX]:
                await self._check(pod, _last_started(state, container), move)
                records.append(_Record(uid_of(pod), name_of(pod), container, move))
            await self._node.volumes.run_file_operation(
                pod, partial(self._replace_records, uid_of(pod), records)
            )
        except DecubeError as error:
            return protocol.KeepResponse(request.id, error.message)
        return protocol.KeepResponse(request.id)

    async def _check(
        self, pod: Pod, instance: ContainerInstance | None, move: protocol.Move
    ) -> None:
        node = self._node
        if await self._namespace_of(move.volume) != namespace_of(pod):
            raise Invalid(f"its claim has no local volume on the node {node.name}")
        if (other := self._records.get(move.volume)) and other.pod_uid != uid_of(pod):
            raise Conflict(f"its claim awaits the files of the pod {other.pod}")
        await self._local.prepare_volume_for_pod(move.volume, uid_of(pod))
        target = self._local.existing_volume_directory(move.volume)
        if instance is None or (source := await self._find_source(pod, instance, move)) is None:
            return

        def check() -> None:
            if transfer.needs_files(target):
                transfer.require_space_for(source, target, move.path)
            elif _is_written(source, instance):
                raise Conflict("its claim has other files already")

        await node.volumes.run_file_operation(pod, check)

    async def _namespace_of(self, name: str) -> str:
        """Return the namespace whose claim has a local volume of this node, if one has."""
        try:
            volume = await self._api.get(PERSISTENT_VOLUMES, "", name)
        except NotFound:
            return ""
        is_here = node_name_of_local_volume(volume) == self._node.name
        is_bound = volume.get("status", {}).get("phase") == "Bound"
        if is_local_path_volume(volume) and is_here and is_bound:
            return volume["spec"]["claimRef"]["namespace"]
        return ""

    async def require_no_move_into(self, pod: Pod) -> None:
        """Raise `PodConfigError` while one of a pod's claims awaits the files of another pod."""
        for volume in pod["spec"].get("volumes", ()) if self._records else ():
            if claim := pvc_name_of_pod_volume(pod, volume):
                bound = await self._node.volumes.get_bound_persistent_volume(pod, claim)
                record = self._records.get(name_of(bound))
                if record and record.pod_uid != uid_of(pod):
                    raise PodConfigError(
                        f"the claim {claim} awaits the files of the pod {record.pod}"
                    )

    async def complete(self, pod: Pod, state: PodRuntimeState) -> None:
        """Move the files of a pod whose containers have ended."""
        own = [record for record in self._records.values() if record.pod_uid == uid_of(pod)]
        # A directory goes before the one that contains it.
        for record in sorted(own, key=lambda record: record.move.path, reverse=True):
            try:
                await self._move(pod, _last_started(state, record.container), record)
            except DecubeError as error:
                message = f"cannot move {record.move.path} into its claim: {error.message}"
                if name_of(pod):  # Of an orphan, only the uid may be known.
                    self._node.events.record_pod_event(
                        pod, "FailedKeepFiles", message, is_warning=True
                    )
                raise

    async def _move(self, pod: Pod, instance: ContainerInstance | None, record: _Record) -> None:
        run, move = partial(self._node.volumes.run_file_operation, pod), record.move
        is_deleted = not self._local.volume_directory_exists(move.volume) and (
            not await self._namespace_of(move.volume)
        )
        if not is_deleted:  # Otherwise the user has given up the claim.
            target = self._local.existing_volume_directory(move.volume)
            if not record.is_committed and instance is not None:
                source = await self._find_source(pod, instance, move)

                def commit() -> None:
                    if source and (transfer.needs_files(target) or _is_written(source, instance)):
                        transfer.commit(source, target, move.path, record.pod_uid)
                    self._save(msgspec.structs.replace(record, is_committed=True))

                await run(commit)
            await run(partial(transfer.finish, target))
        await run(partial(self._delete, move.volume))

    async def _find_source(
        self, pod: Pod, instance: ContainerInstance, move: protocol.Move
    ) -> Source | None:
        """Return where a container has its files at a path, or None if they do not count."""
        runtime, path = self._node.runtime, PurePosixPath(protocol.normalized(move.path))
        declared = protocol.normalized_paths(await runtime.images.volumes(instance.image_id))
        files = await runtime.container_files(instance.id)
        if not move.is_unnamed and str(path) not in declared:
            return None
        for top in (path, *path.parents):
            if (directory := files.mounts.get(str(top))) is not None:
                # The runtime names its own directories after the container.
                is_own = instance.id in directory.parts or directory.is_relative_to(
                    self._node.volumes.pod_directory(pod)
                )
                inner = str(path.relative_to(top))
                return Source(directory, inner, is_disposable=is_own and top == path)
        return await self._source_in_root(pod, files, str(path))

    async def _source_in_root(self, pod: Pod, files: ContainerFiles, path: str) -> Source:
        root = await find_root_mount(self._node.runtime.socket, files)
        return Source(self._node.volumes.pod_directory(pod) / _ROOT_MOUNT_POINT, path, root)

    def _replace_records(self, pod_uid: str, records: Sequence[_Record]) -> None:
        for record in records:
            self._save(record)
        for volume, record in list(self._records.items()):
            if record.pod_uid == pod_uid and record not in records:
                self._delete(volume)

    def _save(self, record: _Record) -> None:
        self._directory.mkdir(mode=0o700, exist_ok=True)
        sync_directory(self._directory.parent)
        replace_file_durably(self._file(record.move.volume), msgspec.json.encode(record))
        self._records = self._records | {record.move.volume: record}

    def _delete(self, volume: str) -> None:
        with suppress(FileNotFoundError):
            self._file(volume).unlink()
            sync_directory(self._directory)
        self._records = {name: item for name, item in self._records.items() if name != volume}

    def _file(self, volume: str) -> Path:
        return self._directory / f"{volume}.json"


def _last_started(state: PodRuntimeState, container: str) -> ContainerInstance | None:
    """Return the instance that has a container's files: one that failed to start has none."""
    own = (item for item in state.containers if item.name == container and item.sandbox_id)
    return max(
        (item for item in own if item.started_ns),
        key=lambda instance: instance.attempt,
        default=None,
    )


def _is_written(source: Source, instance: ContainerInstance) -> bool:
    with source.opened() as directory:
        return directory is not None and scan(directory, instance.created_ns).is_written
