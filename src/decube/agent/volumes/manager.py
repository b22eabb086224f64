"""The volume manager: sets up the volumes of pods, refreshes them and tears them down."""

from __future__ import annotations

import asyncio
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Final, NamedTuple

from decube.agent.csi.volume_spec import pending_node_expansion_size
from decube.agent.fs_group import apply_fs_group, pod_fs_group
from decube.agent.references import PodConfigError, PodReferencedObjectReader
from decube.agent.volumes.container_mounts import (
    ContainerMountBuilder,
    ContainerMountContext,
    volume_names_mounted_by_containers,
)
from decube.agent.volumes.devices import (
    block_device_of_local_volume,
    format_if_blank_and_mount,
    grow_filesystem,
)
from decube.agent.volumes.nfs import NfsExport, ensure_nfs_mounted, nfs_export
from decube.agent.volumes.pod_directories import PodDirectoryStore
from decube.agent.volumes.projected import is_atomic_writer_volume
from decube.agent.volumes.projected_manager import ProjectedVolumeManager
from decube.agent.volumes.sources import (
    ensure_empty_dir,
    ensure_host_path,
    is_volume_read_only,
    pod_volumes_using_pvc,
    pv_mount_options,
    verify_claim_owner,
    verify_node_affinity,
    verify_volume_mode,
    volumes_in_use,
    volumes_not_set_up_with_sandbox,
)
from decube.kit.errors import DecubeError, Internal, Unavailable, system_reason
from decube.kit.presence import path_exists
from decube.kube.kinds import NODES
from decube.kube.local_volumes import MOVING, is_local_path_volume
from decube.kube.metadata import annotations_of, name_of, namespace_of, uid_of
from decube.kube.pods import all_containers, pvc_name_of_pod_volume
from decube.kube.volume_kinds import VolumeKind, kind_of

if TYPE_CHECKING:
    from collections.abc import Callable

    from decube.agent.csi.mounter import CsiMounter
    from decube.agent.events import NodeEventRecorder
    from decube.agent.references import ClaimWithBoundVolume
    from decube.agent.runtime.images import ImageManager
    from decube.agent.volumes.local import LocalPathVolumeManager
    from decube.client.kubernetes.client import KubernetesClient
    from decube.cri.types import Mount
    from decube.kit.clock import Clock
    from decube.kube.api import Container, PersistentVolume, Pod, Volume


__all__ = ["ContainerMountContext", "MountedClaim", "VolumeManager"]

_CSI_REFRESH_INTERVAL_S: Final = 60.0


class MountedClaim(NamedTuple):
    """The host path of a mounted PVC, and its volume plugin's name as the kubelet reports it."""

    path: Path
    plugin: str
    limited_by: Path | None = None
    """A path on the file system whose free space limits it, if that is not its own."""


class VolumeManager:
    """Sets up, refreshes and tears down the volumes of all pods on a node, below `pods/UID`."""

    def __init__(  # noqa: PLR0913 - the kinds of volumes
        self,
        directory: Path,
        references: PodReferencedObjectReader,
        csi: CsiMounter,
        events: NodeEventRecorder,
        clock: Clock,
        *,
        api: KubernetesClient,
        images: ImageManager,
        local: LocalPathVolumeManager,
        node_name: str,
        cluster_domain: str,
    ) -> None:
        self._api = api
        self._node_name = node_name
        self._directories = PodDirectoryStore(directory)
        self._projected = ProjectedVolumeManager(api, self._directories, references, events, clock)
        self.renew_credentials = self._projected.renew_credentials
        self._mounts = ContainerMountBuilder(
            self._resolve_volume, self._directories, self._projected, images, cluster_domain
        )
        self._local = local
        self._references = references
        self._csi = csi
        self._events = events
        self._clock = clock
        self._pods: dict[str, Pod] = {}
        self._claims: dict[str, dict[str, PersistentVolume]] = {}
        """PersistentVolumes by pod uid and claim name, for restarts without the API server."""

    async def run(self) -> None:
        """Keep the volumes of running pods up to date until cancelled."""
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._projected.run(), name="agent-projected-volumes")
            tasks.create_task(self._remount_and_expand_periodically(), name="agent-csi-remounts")

    async def _remount_and_expand_periodically(self) -> None:
        """Periodically republish running pods' CSI volumes, and expand CSI and `local` volumes."""
        while True:
            await self._clock.sleep(_CSI_REFRESH_INTERVAL_S)
            for pod in list(self._pods.values()):
                for volume in volumes_in_use(pod):
                    try:
                        await self._remount_or_expand_volume(pod, volume)
                    except DecubeError as error:
                        message = f'volume "{volume["name"]}" cannot be remounted: {error.message}'
                        self._events.record_pod_event(pod, "FailedMount", message, is_warning=True)

    async def _remount_or_expand_volume(self, pod: Pod, volume: Volume) -> None:
        if uid_of(pod) not in self._pods:
            return  # It has ended meanwhile.
        if "csi" in volume:
            await self._csi.mount_inline_volume(pod, volume, is_remount=True)
        elif claim := pvc_name_of_pod_volume(pod, volume):
            persistent = await self.get_bound_persistent_volume(pod, claim)
            if is_local_path_volume(persistent) or not {"csi", "local"} & persistent["spec"].keys():
                return
            bound = await self._references.get_bound_claim_and_volume(namespace_of(pod), claim)
            if "csi" in persistent["spec"]:
                is_read_only = all(map(is_volume_read_only, pod_volumes_using_pvc(pod, claim)))
                await self._csi.mount_persistent_volume(
                    pod, bound.volume, is_read_only=is_read_only, is_remount=True
                )
            await self._expand_volume_if_pending(pod, volume, bound)

    async def _expand_volume_if_pending(
        self, pod: Pod, volume: Volume, bound: ClaimWithBoundVolume
    ) -> None:
        """Expand a mounted CSI or `local` volume. On failure, record an Event and keep using it."""
        if is_volume_read_only(volume):
            return
        try:
            if not (size := pending_node_expansion_size(bound)):
                if "csi" in bound.volume["spec"]:
                    await self._csi.expand_read_write_many_volume(pod, bound)
                return
            if "csi" in bound.volume["spec"]:
                await self._csi.expand_volume(pod, bound.volume, size)
            elif device := block_device_of_local_volume(
                bound.volume, self._ensure_node_local_pv_path(bound.volume)
            ):
                path = self.pod_volume_directory(pod, volume["name"])
                grow = partial(grow_filesystem, device, path)
                await self._directories.run_file_operation_in_thread(uid_of(pod), grow)
            await self._references.mark_claim_resize_finished(bound.claim, size)
        except DecubeError as error:
            message = f'volume "{volume["name"]}" cannot be expanded: {error.message}'
            self._events.record_pod_event(pod, "VolumeResizeFailed", message, is_warning=True)

    async def adopt_running_pod(self, pod: Pod) -> None:
        """Start refreshing the volumes of an already running pod, as after an agent restart."""
        self._pods[uid_of(pod)] = pod
        self._projected.track_pod(pod)

    def uids_of_pods_with_volumes(self) -> set[str]:
        """Return the uids of the pods that have files or CSI volumes on this node."""
        return self._directories.list_pod_uids() | self._csi.uids_of_pods_with_volumes()

    def images_mounted_as_volumes(self) -> set[str]:
        """Return the references of the `image` volumes of running pods."""
        volumes = (
            volume for pod in self._pods.values() for volume in pod["spec"].get("volumes", ())
        )
        return {volume["image"]["reference"] for volume in volumes if "image" in volume}

    async def set_up(self, pod: Pod) -> None:
        """Create and mount the volumes that a pod uses. Idempotent. Raises `DecubeError`."""
        await self._set_up_volumes(pod, volumes_in_use(pod))
        await self._projected.set_up(pod)
        self._pods[uid_of(pod)] = pod

    async def _set_up_volumes(self, pod: Pod, volumes: list[Volume]) -> None:
        try:
            # Other volumes may be in the directories that these create.
            for volume in sorted(
                volumes,
                key=lambda volume: volume.get("hostPath", {}).get("type") != "DirectoryOrCreate",
            ):
                await self._set_up_volume(pod, volume)
        except OSError as error:
            raise Internal(f"{error.filename}: {system_reason(error)}") from error

    async def _set_up_volume(self, pod: Pod, volume: Volume) -> None:
        if "hostPath" in volume:
            ensure_host_path(volume["hostPath"])
        elif "emptyDir" in volume:
            path = self.pod_volume_directory(pod, volume["name"])
            create = partial(ensure_empty_dir, pod, volume, path, self._references.allocatable)
            await self._directories.run_file_operation_in_thread(uid_of(pod), create)
        elif "nfs" in volume:
            await self._mount_nfs(pod, volume, nfs_export(volume["nfs"]))
        elif "csi" in volume:
            await self._csi.mount_inline_volume(pod, volume)
        elif claim := pvc_name_of_pod_volume(pod, volume):
            bound = await self._references.get_bound_claim_and_volume(namespace_of(pod), claim)
            verify_claim_owner(pod, volume, bound.claim)
            if MOVING in annotations_of(bound.claim):
                raise Unavailable(f"the claim {claim} is being moved to another node")
            verify_volume_mode(pod, volume, bound.volume)
            # A volume of the built-in provisioner has a directory only on its own node.
            if "nodeAffinity" in bound.volume["spec"] and not is_local_path_volume(bound.volume):
                verify_node_affinity(bound.volume, await self._api.get(NODES, "", self._node_name))
            self._claims.setdefault(uid_of(pod), {})[claim] = bound.volume
            if "csi" in bound.volume["spec"]:
                is_read_only = all(map(is_volume_read_only, pod_volumes_using_pvc(pod, claim)))
                await self._csi.mount_persistent_volume(
                    pod, bound.volume, is_read_only=is_read_only
                )
                await self._expand_volume_if_pending(pod, volume, bound)
            elif "nfs" in bound.volume["spec"]:
                await self._mount_nfs(pod, volume, _nfs_export_of_claim(volume, bound.volume))
            else:
                await self._set_up_node_local_pv(pod, volume, bound.volume)

    async def _mount_nfs(self, pod: Pod, volume: Volume, export: NfsExport) -> Path:
        """Mount a pod's NFS volume unless it is already mounted, and return its host path."""
        path = self.pod_volume_directory(pod, volume["name"])
        await self._directories.run_file_operation_in_thread(
            uid_of(pod), partial(ensure_nfs_mounted, export, path)
        )
        return path

    async def _set_up_node_local_pv(
        self, pod: Pod, volume: Volume, persistent: PersistentVolume
    ) -> None:
        """Prepare a node-local PV. Apply its first pod's `fsGroup`, except to plain `hostPath`."""
        if is_local_path_volume(persistent):
            await self._prepare_local_path_volume(pod, name_of(persistent))
        containers = [container["name"] for container in all_containers(pod["spec"])]
        if volume["name"] not in volume_names_mounted_by_containers(pod, containers):
            return  # A raw device must not be formatted.
        path = await self._mount_if_block_device(pod, volume, persistent)
        is_owned = "local" in persistent["spec"] or is_local_path_volume(persistent)
        needs_group = pod_fs_group(pod) >= 0 and is_owned and not is_volume_read_only(volume)
        if needs_group and not self._is_claim_used_by_other_pod(pod, volume):
            await asyncio.to_thread(apply_fs_group, path, pod)
        elif needs_group and (group := path.stat().st_gid) != pod_fs_group(pod):
            message = (
                f"The requested fsGroup is {pod_fs_group(pod)}, but the volume "
                f"{name_of(persistent)} has GID {group}. The volume may not be shareable."
            )
            self._events.record_pod_event(pod, "AlreadyMountedVolume", message, is_warning=True)

    async def _prepare_local_path_volume(self, pod: Pod, name: str) -> None:
        if await self._local.prepare_volume_for_pod(name, uid_of(pod)):
            message = f"The volume {name} of an older release had no directory, and starts empty."
            self._events.record_pod_event(pod, "EmptyVolumeCreated", message, is_warning=True)

    def _is_claim_used_by_other_pod(self, pod: Pod, volume: Volume) -> bool:
        claim = pvc_name_of_pod_volume(pod, volume)
        return any(
            pod_volumes_using_pvc(other, claim)
            for uid, other in self._pods.items()
            if uid != uid_of(pod) and namespace_of(other) == namespace_of(pod)
        )

    async def _mount_if_block_device(
        self, pod: Pod, volume: Volume, persistent: PersistentVolume
    ) -> Path:
        """Return a `local` or `hostPath` PV's host path, first mounting it if it is a device."""
        path = self._ensure_node_local_pv_path(persistent)
        if device := block_device_of_local_volume(persistent, path):
            path = self.pod_volume_directory(pod, volume["name"])
            is_read_only = is_volume_read_only(volume)
            mount = partial(format_if_blank_and_mount, device, path, is_read_only=is_read_only)
            await self._directories.run_file_operation_in_thread(uid_of(pod), mount)
        return path

    async def prepare_container_mounts(
        self, pod: Pod, container: Container, context: ContainerMountContext
    ) -> tuple[Mount, ...]:
        """Return the mounts of a container. Raises `DecubeError` or `ContainerStartError`."""
        await self._set_up_volumes(pod, volumes_not_set_up_with_sandbox(pod, container))
        return await self._mounts.prepare_mounts(pod, container, context)

    async def unmount_volumes(self, pod: Pod) -> None:
        """Unmount all volumes of a pod whose containers have ended. Raises `DecubeError`."""
        uid = uid_of(pod)
        self._pods.pop(uid, None)
        self._claims.pop(uid, None)
        self._projected.untrack_pod(uid)
        # First, because the bind mount of a `subPath` keeps the device of a CSI volume busy.
        await self._directories.unmount_pod_volumes(uid)
        await self._csi.unmount_pod_volumes(uid)

    async def tear_down(self, pod: Pod) -> None:
        """Unmount a pod's volumes and remove its directory. Raises `DecubeError`."""
        await self.unmount_volumes(pod)
        await self._directories.remove(uid_of(pod))

    async def _resolve_volume(
        self, pod: Pod, volume: Volume
    ) -> tuple[Path, PersistentVolume | None]:
        path = await self.resolve_volume_host_path(pod, volume)
        claim = pvc_name_of_pod_volume(pod, volume) or ""
        return path, self._claims.get(uid_of(pod), {}).get(claim)

    async def resolve_volume_host_path(self, pod: Pod, volume: Volume) -> Path:
        """Return the host path of a volume. Raises `PodConfigError`."""
        if "hostPath" in volume:
            return Path(volume["hostPath"]["path"])
        if "emptyDir" in volume or is_atomic_writer_volume(volume):
            return self.pod_volume_directory(pod, volume["name"])
        if "nfs" in volume:
            return await self._mount_nfs(pod, volume, nfs_export(volume["nfs"]))
        if "csi" in volume:
            return self._csi.mounted_target_path(uid_of(pod), volume["name"])
        if claim := pvc_name_of_pod_volume(pod, volume):
            return await self._resolve_pvc_host_path(pod, volume, claim)
        kind = next((name for name in volume if name != "name"), "none")
        raise PodConfigError(f"volume {volume['name']}: this node does not support {kind}")

    async def get_bound_persistent_volume(self, pod: Pod, claim: str) -> PersistentVolume:
        """Return the PersistentVolume bound to a pod's PVC, cached after the first request."""
        by_claim = self._claims.setdefault(uid_of(pod), {})
        if claim not in by_claim:
            _, by_claim[claim] = await self._references.get_bound_claim_and_volume(
                namespace_of(pod), claim
            )
        return by_claim[claim]

    async def _resolve_pvc_host_path(self, pod: Pod, volume: Volume, claim: str) -> Path:
        """Return the host path of a claim's PersistentVolume."""
        persistent = await self.get_bound_persistent_volume(pod, claim)
        name = name_of(persistent)
        if "csi" in persistent["spec"]:
            return self._csi.mounted_target_path(uid_of(pod), name)
        if "nfs" in persistent["spec"]:
            return await self._mount_nfs(pod, volume, _nfs_export_of_claim(volume, persistent))
        if is_local_path_volume(persistent) and not self._local.volume_directory_exists(name):
            # The directory vanished under a running pod, and may have been recreated since.
            await self._prepare_local_path_volume(pod, name)
        return await self._mount_if_block_device(pod, volume, persistent)

    async def find_mounted_claim(self, pod: Pod, volume: Volume, claim: str) -> MountedClaim:
        """Return the host path and plugin of a running pod's mounted PVC. Raises `DecubeError`."""
        if uid_of(pod) not in self._pods:
            raise PodConfigError(f"volume {volume['name']} is not mounted")
        persistent = await self.get_bound_persistent_volume(pod, claim)
        spec = persistent["spec"]
        if "csi" in spec:
            path = self._csi.mounted_target_path(uid_of(pod), name_of(persistent))
            return MountedClaim(path, f"kubernetes.io/csi:{spec['csi']['driver']}")
        if "nfs" in spec:
            return MountedClaim(self.pod_volume_directory(pod, volume["name"]), "kubernetes.io/nfs")
        if "hostPath" in spec and not is_local_path_volume(persistent):
            return MountedClaim(Path(spec["hostPath"]["path"]), "kubernetes.io/host-path")
        if block_device_of_local_volume(
            persistent, path := self._ensure_node_local_pv_path(persistent)
        ):
            path = self.pod_volume_directory(pod, volume["name"])
        is_growing = is_local_path_volume(persistent) and kind_of(persistent) == VolumeKind.GROWING
        disk = self._local.storage.root if is_growing else None
        return MountedClaim(path, "kubernetes.io/local-volume", disk)

    def _ensure_node_local_pv_path(self, volume: PersistentVolume) -> Path:
        """Return the path of a local-path, `local` or `hostPath` PV. Raises `PodConfigError`."""
        name, spec = name_of(volume), volume["spec"]
        if is_local_path_volume(volume):
            return self._local.existing_volume_directory(name)
        if local := spec.get("local"):
            if not path_exists(path := Path(local["path"])):  # The runtime would create it empty.
                raise PodConfigError(f'volume {name}: path "{path}" does not exist')
            return path
        if host_path := spec.get("hostPath"):
            ensure_host_path(host_path)
            return Path(host_path["path"])
        raise PodConfigError(
            f"volume {name}: this node supports only the kinds csi, nfs, local and hostPath"
        )

    async def run_file_operation[T](self, pod: Pod, change: Callable[[], T]) -> T:
        """Run a blocking operation for which `tear_down` waits. Raises `DecubeError`."""
        return await self._directories.run_file_operation_in_thread(uid_of(pod), change)

    def pod_directory(self, pod: Pod) -> Path:
        """Return the directory of a pod, which `tear_down` removes."""
        return self._directories.pod_path(uid_of(pod))

    def pod_volume_directory(self, pod: Pod, name: str) -> Path:
        """Return the host path of a pod's `emptyDir`, projected, NFS or device volume."""
        return self._directories.volume_path(uid_of(pod), name)


def _nfs_export_of_claim(volume: Volume, persistent: PersistentVolume) -> NfsExport:
    source, is_read_only = persistent["spec"]["nfs"], is_volume_read_only(volume)
    return nfs_export(source, pv_mount_options(persistent), is_read_only=is_read_only)
