"""Reports the unnamed volumes of pods, and loads the code that fills and moves them on demand.

A volume counts as written if it has a file with content that has changed since the image's files
were copied there. Only the volumes outside of any claim are scanned.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from dataclasses import dataclass, field
from functools import cached_property, partial
from typing import TYPE_CHECKING, Final

from decube.agent.node_state.pod_status import apply_condition_updates
from decube.agent.runtime.image_reports import report_image
from decube.agent.unnamed_volumes.scanning import scan
from decube.kit.errors import DecubeError
from decube.kit.presence import path_exists
from decube.kube.docker.images import REPORTED, ImageReport
from decube.kube.metadata import annotations_of, uid_of
from decube.kube.pods import init_and_regular_containers
from decube.kube.unnamed_volumes import protocol
from decube.kube.unnamed_volumes.copies import COPIES

if TYPE_CHECKING:
    from collections.abc import Iterable
    from pathlib import Path

    from decube.agent.node_state.pod_status import ConditionUpdate
    from decube.agent.runtime.state import PodRuntimeState
    from decube.agent.unnamed_volumes.copier import Copier
    from decube.agent.unnamed_volumes.handover import Handover
    from decube.agent.unnamed_volumes.node import NodeComponents
    from decube.agent.volumes.local import LocalPathVolumeManager
    from decube.client.kubernetes.client import KubernetesClient
    from decube.cri.types import ContainerInstance
    from decube.kube.api import Container, Pod, PodStatus, Volume

_SCAN_INTERVAL_S, _WRITTEN_INTERVAL_S = 1.0, 30.0
_ENTRIES_PER_S: Final = 200
"""A directory with more entries is scanned less often."""
_FILLED_FILE: Final = "filled"
_SOURCES_TO_FILL: Final = ("emptyDir", "persistentVolumeClaim")


@dataclass
class _Watched:
    path: str
    directory: Path
    since_ns: int
    is_written: bool = False
    next_scan_s: float = 0.0


@dataclass
class _PodVolumes:
    by_instance: dict[str, list[_Watched]] = field(default_factory=dict)
    scratch: set[str] = field(default_factory=set)
    declared: tuple[str, ...] | None = None
    image: ImageReport | None = None
    response: protocol.KeepResponse | None = None

    def watched(self) -> list[_Watched]:
        volumes = (volume for own in self.by_instance.values() for volume in own)
        return [volume for volume in volumes if volume.path not in self.scratch]


class UnnamedVolumeTracker:
    """The unnamed volumes of the pods of a node. Pod workers call it at each step of a pod."""

    def __init__(
        self,
        node: NodeComponents,
        api: KubernetesClient,
        local: LocalPathVolumeManager,
        directory: Path,
    ) -> None:
        self._node, self._api, self._local = node, api, local
        self._records = directory / "storage-moves"
        self._has_records = path_exists(self._records)
        self._pods: dict[str, _PodVolumes] = {}
        self._has_work = asyncio.Event()
        self._copier: Copier | None = None

    @cached_property
    def _handover(self) -> Handover:
        from decube.agent.unnamed_volumes import handover  # noqa: PLC0415 - rarely needed

        return handover.Handover(self._node, self._api, self._local, self._records)

    def _copier_for(self, pod: Pod, container: Container) -> Copier | None:
        is_first = container["name"] == pod["spec"]["containers"][0]["name"]
        if not is_first or COPIES not in annotations_of(pod):
            return None
        from decube.agent.unnamed_volumes import copier  # noqa: PLC0415 - rarely needed

        self._copier = self._copier or copier.Copier(self._node)
        return self._copier

    async def run(self) -> None:
        """Scan the volumes that are outside of any claim, until cancelled."""
        while True:
            await self._has_work.wait()
            await self._node.clock.sleep(_SCAN_INTERVAL_S)
            watched = {uid: volumes.watched() for uid, volumes in self._pods.items()}
            if not any(watched.values()):
                self._has_work.clear()
            for uid, volumes in watched.items():
                if await self._scan(volumes):
                    self._node.wake_worker(uid)

    async def _scan(self, volumes: Iterable[_Watched]) -> bool:
        """Scan those that are due, and return whether a result has changed."""
        has_changed, now_s = False, self._node.clock.monotonic_s()
        for volume in volumes:
            if volume.next_scan_s <= now_s:
                is_written, entries = await asyncio.to_thread(
                    scan, volume.directory, volume.since_ns
                )
                has_changed |= is_written != volume.is_written
                volume.is_written = is_written
                pause_s = _WRITTEN_INTERVAL_S if is_written else 0.0
                volume.next_scan_s = now_s + max(pause_s, entries / _ENTRIES_PER_S)
        return has_changed

    async def observe(self, pod: Pod, state: PodRuntimeState) -> None:
        """Follow a pod's containers, and respond to its request to keep files."""
        volumes = self._pods.setdefault(uid_of(pod), _PodVolumes())
        volumes.scratch = protocol.scratch_paths(annotations_of(pod))
        current = {}
        for container in init_and_regular_containers(pod["spec"]):
            instance = state.latest_container_instance(container["name"])
            if instance is None or instance.state == "created" or not instance.sandbox_id:
                continue
            if instance.state != "running" and container not in pod["spec"]["containers"]:
                continue  # What an init container has left is of no use to the pod.
            if (known := volumes.by_instance.get(instance.id)) is not None:
                current[instance.id] = known
            else:
                with suppress(DecubeError):  # The next sync tries again.
                    current[instance.id] = await self._find_unsaved(pod, container, instance)
        volumes.by_instance = current
        if volumes.watched():
            self._has_work.set()
        text = annotations_of(pod).get(protocol.KEEP)
        request = protocol.decode(text, protocol.KeepRequest, protocol.KeepRequest())
        self._has_records |= bool(request.id)
        if self._has_records and (volumes.response is None or volumes.response.id != request.id):
            volumes.response = await self._handover.prepare(pod, state, request)

    async def _find_unsaved(
        self, pod: Pod, container: Container, instance: ContainerInstance
    ) -> list[_Watched]:
        runtime, found = self._node.runtime, []
        mounts = _volumes_by_path(pod, container)
        declared = protocol.normalized_paths(await runtime.images.volumes(instance.image_id))
        if paths := [path for path in declared if path not in mounts]:
            sources = (await runtime.container_files(instance.id)).mounts
            found += [_Watched(p, sources[p], instance.created_ns) for p in paths if p in sources]
        for path in protocol.paths_to_fill(annotations_of(pod)):
            if "emptyDir" in mounts.get(path, ()):
                directory = self._node.volumes.pod_volume_directory(pod, mounts[path]["name"])
                with suppress(FileNotFoundError):
                    filled_ns = self._filled_file(pod).stat().st_mtime_ns
                    found.append(_Watched(path, directory, filled_ns))
        found = [volume for volume in found if not protocol.is_temporary(volume.path)]
        await self._scan(found)
        return found

    def _filled_file(self, pod: Pod) -> Path:
        return self._node.volumes.pod_directory(pod) / _FILLED_FILE

    async def before_creation(self, pod: Pod, container: Container) -> None:
        """Inspect a container's image, and require whole volumes. Raises `DecubeError`."""
        if protocol.INSPECT in annotations_of(pod):
            paths = await self._node.runtime.images.volumes(container["image"])
            volumes = self._pods.setdefault(uid_of(pod), _PodVolumes())
            volumes.image = await report_image(self._node.runtime, container["image"])
            volumes.declared = protocol.normalized_paths(paths)
        if self._has_records:
            await self._handover.require_no_move_into(pod)
        if copier := self._copier_for(pod, container):
            await copier.create_mount_points(pod)

    async def before_start(self, pod: Pod, container: Container, container_id: str) -> None:
        """Give a created container's volumes their first files. Raises `DecubeError`."""
        if copier := self._copier_for(pod, container):
            await copier.copy(pod, container_id)
        mounts = _volumes_by_path(pod, container)
        # The agent must not write where the pod may only read, as in a `hostPath`.
        paths = [
            path
            for path in protocol.paths_to_fill(annotations_of(pod))
            if any(source in mounts.get(path, ()) for source in _SOURCES_TO_FILL)
        ]
        if paths:
            await self._handover.fill(pod, container_id, paths)
            if not path_exists(file := self._filled_file(pod)):
                await self._node.volumes.run_file_operation(pod, partial(file.touch, 0o600))

    async def after_end(self, pod: Pod, state: PodRuntimeState) -> None:
        """Move the files that a pod's agent has promised to keep. Raises `DecubeError`."""
        if self._has_records:
            await self._handover.complete(pod, state)
        if self._copier:
            await self._copier.after_end(uid_of(pod))

    def add_conditions(self, pod: Pod, status: PodStatus) -> None:
        """Add what is known about a pod to its new status."""
        if (volumes := self._pods.get(uid_of(pod))) is None:
            return
        updates: list[ConditionUpdate] = []
        if watched := volumes.watched():
            written = {volume.path for volume in watched if volume.is_written}
            unwritten = {volume.path for volume in watched} - written
            paths = protocol.UnsavedPaths(tuple(sorted(written)), tuple(sorted(unwritten)))
            updates.append((protocol.UNSAVED, bool(written), {"message": protocol.encode(paths)}))
        if volumes.image is not None:
            updates.append((REPORTED, True, {"message": protocol.encode(volumes.image)}))
        if volumes.declared is not None:
            message = protocol.encode(volumes.declared)
            updates.append((protocol.DECLARED, True, {"message": message}))
        if (response := volumes.response) and response.id:
            message = protocol.encode(response)
            updates.append((protocol.KEPT, not response.error, {"message": message}))
        outdated = {protocol.UNSAVED, protocol.KEPT} - {name for name, *_ in updates}
        conditions = apply_condition_updates(
            {**pod, "status": status}, updates, self._node.clock.now()
        )
        status["conditions"] = [item for item in conditions if item["type"] not in outdated]

    def remove_pod(self, uid: str) -> None:
        """Forget a pod that has ended."""
        self._pods.pop(uid, None)
        if self._copier:
            self._copier.forget(uid)


def _volumes_by_path(pod: Pod, container: Container) -> dict[str, Volume]:
    volumes = {volume["name"]: volume for volume in pod["spec"].get("volumes", ())}
    return {
        protocol.normalized(mount["mountPath"]): volumes[mount["name"]]
        for mount in container.get("volumeMounts", ())
        if mount["name"] in volumes
    }
