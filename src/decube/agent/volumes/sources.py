"""The rules of volume mounts: read-only modes, nested mount points, `emptyDir` and `hostPath`."""

from __future__ import annotations

import os
import posixpath
import stat
from pathlib import Path, PurePosixPath
from typing import TYPE_CHECKING, Final, Literal

from decube.agent.fs_group import pod_fs_group
from decube.agent.mounts import mount_hugetlbfs, mount_tmpfs
from decube.agent.references import PodConfigError
from decube.agent.runtime.resources import pod_cgroup_resources
from decube.agent.volumes.projected import is_atomic_writer_volume
from decube.kit.presence import directory_exists, path_exists
from decube.kube.local_volumes import is_local_path_volume
from decube.kube.metadata import annotations_of, labels_of, name_of, namespace_of
from decube.kube.node_affinity import NodeSelectorMatcher
from decube.kube.pods import all_containers, init_and_regular_containers, pvc_name_of_pod_volume
from decube.kube.quantities import parse_quantity
from decube.kube.resource_lists import huge_page_bytes_by_page_size, pod_requests
from decube.kube.volumes import BETA_MOUNT_OPTIONS, is_claim_owned_by_pod

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Mapping

    from decube.cri.features import RuntimeFeatures
    from decube.cri.types import Mount
    from decube.kube.api import (
        Container,
        EphemeralContainer,
        HostPathVolumeSource,
        Node,
        PersistentVolume,
        PersistentVolumeClaim,
        Pod,
        Volume,
        VolumeMount,
    )
_HOST_PATH_CHECKS: Final[dict[str, Callable[[int], bool]]] = {
    "Directory": stat.S_ISDIR,
    "DirectoryOrCreate": stat.S_ISDIR,
    "File": stat.S_ISREG,
    "FileOrCreate": stat.S_ISREG,
    "Socket": stat.S_ISSOCK,
    "CharDevice": stat.S_ISCHR,
    "BlockDevice": stat.S_ISBLK,
}


def is_volume_read_only(volume: Volume) -> bool:
    """Return whether a volume is read-only regardless of its mounts."""
    source = volume.get("persistentVolumeClaim") or volume.get("csi") or volume.get("nfs")
    is_never_writable = "image" in volume or is_atomic_writer_volume(volume)
    return bool(source and source.get("readOnly")) or is_never_writable


def volumes_in_use(pod: Pod) -> list[Volume]:
    """Return the volumes that a container mounts or uses as a device, like `GetPodVolumeNames`."""
    names = _volume_names_used_by(all_containers(pod["spec"]))
    return [volume for volume in pod["spec"].get("volumes", ()) if volume["name"] in names]


def volumes_not_set_up_with_sandbox(pod: Pod, container: Container) -> list[Volume]:
    """Return the volumes of an ephemeral container that no init or regular container uses."""
    earlier = _volume_names_used_by(init_and_regular_containers(pod["spec"]))
    names = _volume_names_used_by([container]) - earlier
    return [volume for volume in pod["spec"].get("volumes", ()) if volume["name"] in names]


def _volume_names_used_by(containers: Iterable[Container | EphemeralContainer]) -> set[str]:
    return {
        use["name"]
        for container in containers
        for use in (*container.get("volumeMounts", ()), *container.get("volumeDevices", ()))
    }


def pod_volumes_using_pvc(pod: Pod, claim: str | None) -> list[Volume]:
    """Return the volumes of a pod that use a claim."""
    volumes = volumes_in_use(pod)
    return [volume for volume in volumes if pvc_name_of_pod_volume(pod, volume) == claim]


def verify_claim_owner(pod: Pod, volume: Volume, claim: PersistentVolumeClaim) -> None:
    """Raise `PodConfigError` unless a pod owns its `ephemeral` PVC, like `VolumeIsForPod`."""
    namespace = namespace_of(pod)
    if "ephemeral" in volume and not is_claim_owned_by_pod(claim, pod):
        raise PodConfigError(
            f"PVC {namespace}/{name_of(claim)} was not created for pod "
            f"{namespace}/{name_of(pod)} (pod is not owner)"
        )


def verify_volume_mode(pod: Pod, volume: Volume, persistent: PersistentVolume) -> None:
    """Raise `PodConfigError` if a PV's `volumeMode` does not match how containers use it."""
    name, spec = volume["name"], persistent["spec"]
    mode = spec.get("volumeMode", "Filesystem")
    wrong_field: Literal["volumeMounts", "volumeDevices"] = (
        "volumeMounts" if mode == "Block" else "volumeDevices"
    )
    problem = f"Unable to attach or mount volumes: volume {name} has volumeMode {mode}, but"
    for container in all_containers(pod["spec"]):
        if any(use["name"] == name for use in container.get(wrong_field, ())):
            raise PodConfigError(f"{problem} is specified in {wrong_field}")
    if mode == "Block" and "local" in spec and not Path(spec["local"]["path"]).is_block_device():
        raise PodConfigError(f"{problem} {spec['local']['path']} is no block device")


def verify_node_affinity(persistent: PersistentVolume, node: Node) -> None:
    """Raise `PodConfigError` unless a volume can be used on a node, like `CheckNodeAffinity`.

    A pod with a `nodeName` bypasses the scheduler, and would get this node's files at that path.
    """
    required = persistent["spec"].get("nodeAffinity", {}).get("required")
    if required and not NodeSelectorMatcher(required).matches(name_of(node), labels_of(node)):
        raise PodConfigError(
            f"NodeAffinity check failed for volume {name_of(persistent)}: "
            f"its nodeAffinity excludes the node {name_of(node)}"
        )


def uses_image_volume_or_recursive_read_only(pod: Pod, container: Container) -> bool:
    """Return whether a container's mounts depend on optional features of the container runtime.

    True if the pod has an `image` volume, or one of the mounts sets `recursiveReadOnly`.
    """
    return any("image" in volume for volume in pod["spec"].get("volumes", ())) or any(
        "recursiveReadOnly" in mount for mount in container.get("volumeMounts", ())
    )


def is_recursive_read_only(mount: VolumeMount, features: RuntimeFeatures) -> bool:
    """Return whether submounts are read-only too, like `resolveRecursiveReadOnly`.

    Raises `PodConfigError` if the mount demands that, and the runtime cannot do it.
    """
    mode = mount.get("recursiveReadOnly")
    if mode == "Enabled" and not features.has_recursive_read_only_mounts:
        raise PodConfigError(
            "the runtime of this node does not support recursiveReadOnly: Enabled: "
            "it needs containerd 2.0, runc 1.1 and Linux 5.12, or later"
        )
    return mode in ("Enabled", "IfPossible") and features.has_recursive_read_only_mounts


def allows_selinux_relabel(volume: Volume, persistent: PersistentVolume | None) -> bool:
    """Return whether a volume's files may be relabeled with the pod's SELinux label.

    `persistent` is the PersistentVolume, if the volume is a claim. `hostPath` and NFS volumes are
    never relabeled: the host or other machines could no longer use their files.
    """
    if persistent is not None and is_local_path_volume(persistent):
        return True
    source = volume if persistent is None else persistent["spec"]
    return "hostPath" not in source and "nfs" not in source


def create_nested_mount_points(outer: Mount, mounts: Iterable[Mount]) -> None:
    """Create the mount points nested in a read-only mount, where the runtime cannot create them."""
    root = PurePosixPath(posixpath.normpath(f"/{outer.path.lstrip('/')}"))
    for mount in mounts:
        path = PurePosixPath(posixpath.normpath(f"/{mount.path.lstrip('/')}"))
        if root not in path.parents:
            continue
        mount_point = Path(outer.source, path.relative_to(root))
        if not os.path.lexists(mount_point):
            mount_point.parent.mkdir(parents=True, exist_ok=True)
            if mount.image or directory_exists(Path(mount.source)):
                mount_point.mkdir()
            else:
                mount_point.touch()


def ensure_empty_dir(pod: Pod, volume: Volume, path: Path, allocatable: Mapping[str, str]) -> None:
    """Create an `emptyDir` volume, on disk or in memory. Raises `PodConfigError`, `OSError`.

    Like `calculateEmptyDirMemorySize`, one in memory is no larger than its pod or its node.
    """
    source = volume["emptyDir"]
    medium, group = source.get("medium", ""), pod_fs_group(pod)
    if medium.partition("-")[0] not in ("", "Memory", "HugePages"):
        raise PodConfigError(f"volume {volume['name']}: this node does not support {medium}")
    # The mode is 0 until the set-up is complete. From then on, it is the pod's to change.
    path.mkdir(mode=0, parents=True, exist_ok=True)
    if medium and not path.is_mount():
        if medium == "Memory":
            limits = (source.get("sizeLimit"), allocatable.get("memory"))
            sizes = [parse_quantity(str(limit or 0)).value for limit in limits]
            sizes.append(pod_cgroup_resources(pod).memory_bytes)
            mount_tmpfs(path, min(filter(None, sizes), default=0), mode=0)
        else:
            mount_hugetlbfs(path, huge_page_size_of_medium(pod, medium), mode=0)
    if path.stat().st_mode & 0o777:
        return
    if group >= 0:
        os.chown(path, -1, group)
    # A tmpfs is sticky, as the kernel mounts it by default.
    sticky, setgid = stat.S_ISVTX if medium == "Memory" else 0, stat.S_ISGID if group >= 0 else 0
    path.chmod(0o777 | sticky | setgid)


def huge_page_size_of_medium(pod: Pod, medium: str) -> int:
    """Return the page size for an `emptyDir` medium like `HugePages` or `HugePages-2Mi`.

    Like `getPageSizeMountOption`, raises `PodConfigError` unless the pod requests exactly one
    matching size.
    """
    sizes = set(huge_page_bytes_by_page_size(pod_requests(pod["spec"])))
    if named := medium.partition("-")[2]:
        try:
            sizes &= {parse_quantity(named).value}
        except ValueError:
            sizes.clear()
    if not sizes:
        raise PodConfigError(f"medium {medium}: the pod requests no such huge pages")
    if len(sizes) > 1:
        raise PodConfigError(f"medium {medium}: name one of the sizes, as in HugePages-2Mi")
    return sizes.pop()


def ensure_host_path(source: HostPathVolumeSource) -> None:
    """Create a `hostPath` or check it, as its `type` requires. Raises `PodConfigError`."""
    path, path_type = Path(source["path"]), source.get("type", "")
    if not path_type:
        # Without a `type`, a missing directory is created, as container runtimes do.
        if not path_exists(path):
            path.mkdir(parents=True)
        return
    if not path_exists(path):
        if path_type == "DirectoryOrCreate":
            path.mkdir(mode=0o755, parents=True)
        elif path_type == "FileOrCreate":
            path.touch(mode=0o644)
    if not path_exists(path) or not _HOST_PATH_CHECKS[path_type](path.stat().st_mode):
        raise PodConfigError(f"hostPath type check failed: {path} is not a {path_type}")


def pv_mount_options(volume: PersistentVolume) -> tuple[str, ...]:
    """Return the options of an `nfs` or `local` volume, like `MountOptionFromSpec`.

    The deprecated annotation takes precedence. As with the kubelet, CSI volumes ignore it.
    """
    annotated = annotations_of(volume).get(BETA_MOUNT_OPTIONS)
    if annotated is None:
        return tuple(volume["spec"].get("mountOptions", ()))
    return tuple(filter(None, annotated.split(",")))
