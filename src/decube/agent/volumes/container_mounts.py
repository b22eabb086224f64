"""Builds the mounts and devices of a container from the volumes of its pod, like `makeMounts`."""

from __future__ import annotations

from contextlib import AsyncExitStack
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, Final, NamedTuple

from decube.agent.mounts import is_selinux_enabled, supports_selinux_labels
from decube.agent.references import PodConfigError
from decube.agent.runtime.dns import pod_etc_hosts_content
from decube.agent.volumes.projected import is_atomic_writer_volume
from decube.agent.volumes.sources import (
    allows_selinux_relabel,
    create_nested_mount_points,
    is_recursive_read_only,
    is_volume_read_only,
)
from decube.agent.volumes.sub_paths import bind_sub_path, volume_mount_sub_path
from decube.agent.volumes.termination_messages import create_termination_message_file
from decube.cri.types import Mount
from decube.kit.presence import path_exists
from decube.kube.docker.pods import restarts_in_place
from decube.kube.metadata import annotations_of, uid_of
from decube.kube.pods import all_containers
from decube.kube.unnamed_volumes.copies import mount_variables
from decube.kube.unnamed_volumes.protocol import devices_of

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Collection, Mapping
    from pathlib import Path

    from decube.agent.runtime.images import ImageManager
    from decube.agent.volumes.pod_directories import PodDirectoryStore
    from decube.agent.volumes.projected_manager import ProjectedVolumeManager
    from decube.cri.features import RuntimeFeatures
    from decube.kube.api import Container, PersistentVolume, Pod, Volume

type VolumeResolver = Callable[[Pod, Volume], Awaitable[tuple[Path, PersistentVolume | None]]]
"""Returns the host path of a volume, and its PersistentVolume if it has one."""
_NO_IMAGE_MOUNTS: Final = (
    "the runtime of this node does not support image volumes: it needs containerd 2.1 or later"
)


class ContainerMountContext(NamedTuple):
    """The env vars, runtime features and running containers that a container's mounts depend on."""

    environment: Mapping[str, str]
    features: RuntimeFeatures
    running_containers: Collection[str]
    """The names of those in the same pod."""
    attempt: int
    """The restart count of the new container instance."""


class ContainerMountBuilder:
    """Prepares what one container mounts: volumes, sub-paths, `/etc/hosts` and its message file."""

    def __init__(
        self,
        resolve_volume: VolumeResolver,
        directories: PodDirectoryStore,
        projected: ProjectedVolumeManager,
        images: ImageManager,
        cluster_domain: str,
    ) -> None:
        self._resolve_volume = resolve_volume
        self._directories = directories
        self._projected = projected
        self._images = images
        self._cluster_domain = cluster_domain

    async def prepare_mounts(
        self, pod: Pod, container: Container, context: ContainerMountContext
    ) -> tuple[Mount, ...]:
        """Return a container's mounts and devices.

        Raises `DecubeError`, and `ContainerStartError` if the image of a volume cannot be pulled.
        """
        volumes = {volume["name"]: volume for volume in pod["spec"].get("volumes", ())}
        mounts = [
            await self._prepare_mount(pod, container, index, volumes[mount["name"]], context)
            for index, mount in enumerate(container.get("volumeMounts", ()))
        ]
        for device in container.get("volumeDevices", ()):
            volume = volumes[device["name"]]
            source, _ = await self._resolve_volume(pod, volume)
            mounts.append(
                Mount(
                    path=device["devicePath"],
                    source=str(source),
                    is_read_only=is_volume_read_only(volume),
                    is_device=True,
                )
            )
        paths = {mount.path for mount in mounts}
        mounts += [
            default
            for default in self._make_etc_hosts_and_termination_log_mounts(
                pod, container, context.attempt
            )
            if default.path not in paths
        ]
        for mount, outer in zip(container.get("volumeMounts", ()), mounts, strict=False):
            if is_atomic_writer_volume(volumes[mount["name"]]):
                create_nested_mount_points(outer, mounts)
        return tuple(mounts)

    async def _prepare_mount(
        self,
        pod: Pod,
        container: Container,
        index: int,
        volume: Volume,
        context: ContainerMountContext,
    ) -> Mount:
        """Convert a `volumeMounts` entry to a CRI mount, bind-mounting its `subPath` if any."""
        spec, name = container["volumeMounts"][index], volume["name"]
        variables = {**context.environment, **mount_variables(annotations_of(pod))}
        sub_path = volume_mount_sub_path(spec, variables)
        mount = Mount(
            path="/" + spec["mountPath"].removeprefix("/"),
            source="",
            is_read_only=bool(spec.get("readOnly")) or is_volume_read_only(volume),
            is_recursive_read_only=is_recursive_read_only(spec, context.features),
            propagation=spec.get("mountPropagation") or "None",
        )
        if "image" in volume:
            if not context.features.has_image_mounts:
                raise PodConfigError(f"volume {name}: {_NO_IMAGE_MOUNTS}")
            image = await self._images.ensure_volume_image(pod, container["name"], volume["image"])
            return replace(mount, image=image, image_sub_path=sub_path)
        source, persistent = await self._resolve_volume(pod, volume)
        # Whoever may have a `hostPath` has the node, so this grants nothing more.
        if "hostPath" in volume and (allowed := devices_of(annotations_of(pod)).get(mount.path)):
            allowed = allowed.replace("w", "") if mount.is_read_only else allowed
            return replace(mount, source=str(source), is_device=True, device_permissions=allowed)
        if allows_selinux_relabel(volume, persistent) and supports_selinux_labels(source):
            mount = replace(mount, needs_relabel=True)
        async with AsyncExitStack() as held:
            if is_atomic_writer_volume(volume):
                is_in_use = name in volume_names_mounted_by_containers(
                    pod, context.running_containers
                )
                hold = self._projected.write_volume_if_missing_and_block_updates(
                    pod, name, is_in_use=is_in_use
                )
                await held.enter_async_context(hold)
            if not sub_path:
                return replace(mount, source=str(source))
            target = self._directories.sub_path_mount_point(uid_of(pod), container["name"], index)
            is_private = mount.propagation == "None"
            bind = partial(bind_sub_path, source, sub_path, target, is_private=is_private)
            await self._directories.run_file_operation_in_thread(uid_of(pod), bind)
        return replace(mount, source=str(target))

    def _make_etc_hosts_and_termination_log_mounts(
        self, pod: Pod, container: Container, attempt: int
    ) -> list[Mount]:
        """Return the mounts of the termination message file and of `/etc/hosts`."""
        pod_directory = self._directories.pod_path(uid_of(pod))
        message = create_termination_message_file(pod_directory, container["name"], attempt)
        path = container.get("terminationMessagePath", "/dev/termination-log")
        hosts, content = pod_directory / "hosts", pod_etc_hosts_content(pod, self._cluster_domain)
        # Write only on a change: running containers of the pod may be reading the file.
        if not path_exists(hosts) or hosts.read_text("utf-8", "replace") != content:
            hosts.write_text(content)
            hosts.chmod(0o644)
        # Unlike the kubelet, Docker includes `/etc/hosts` in a read-only root.
        has_read_only_root = container.get("securityContext", {}).get("readOnlyRootFilesystem")
        is_read_only = bool(has_read_only_root) and restarts_in_place(pod)
        relabels = is_selinux_enabled()
        return [
            Mount(path=path, source=str(message), needs_relabel=relabels),
            Mount(
                path="/etc/hosts",
                source=str(hosts),
                is_read_only=is_read_only,
                needs_relabel=relabels,
            ),
        ]


def volume_names_mounted_by_containers(pod: Pod, container_names: Collection[str]) -> set[str]:
    """Return the names of the volumes that some containers of a pod mount."""
    return {
        mount["name"]
        for container in all_containers(pod["spec"])
        if container["name"] in container_names
        for mount in container.get("volumeMounts", ())
    }
