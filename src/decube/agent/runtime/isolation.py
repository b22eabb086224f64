"""Gives each pod its cgroup and, with `hostUsers: false`, the IDs of its user namespace.

The only record of these IDs is a file in the pod's directory. So they survive a restart of the
agent, and are free again when the pod's volumes have been removed.
"""

from __future__ import annotations

from dataclasses import replace
from itertools import count
from typing import TYPE_CHECKING, Final
from zlib import crc32

from decube.agent.references import PodConfigError
from decube.agent.runtime.security_context import has_strict_supplemental_groups
from decube.cri.cgroups import PodCgroup
from decube.cri.types import IdRange
from decube.kit.errors import Internal, system_reason
from decube.kit.files import replace_file
from decube.kit.presence import path_exists

if TYPE_CHECKING:
    from pathlib import Path

    from decube.cri.client import ContainerRuntime
    from decube.cri.features import RuntimeFeatures
    from decube.cri.types import Resources, SandboxConfig
    from decube.kube.api import Pod

_IDS_PER_POD: Final = 65_536
_FIRST_HOST_ID: Final = 0x7000_0000
"""Above the default ranges of `/etc/subuid` and of systemd's containers."""
_STARTS: Final = 2048
"""Half of the ranges below 2^31, so that the search for a free one stays there."""
_FIRST_ID_FILE: Final = "first-host-id"


class PodCgroupAndUsernsManager:
    """Prepares the host for a pod's sandbox, like `PodContainerManager` and `UsernsManager`."""

    def __init__(self, runtime: ContainerRuntime, pods_directory: Path) -> None:
        self._runtime = runtime
        self._pods_directory = pods_directory

    async def ensure_cgroup_and_userns(
        self, pod: Pod, sandbox: SandboxConfig, limits: Resources
    ) -> SandboxConfig:
        """Set up the pod's cgroup and user namespace IDs, and return `sandbox` with both.

        Idempotent. Raises `PodConfigError` if the runtime lacks a feature, or `DecubeError`.
        """
        features = await self._runtime.features(sandbox.runtime_handler)
        verify_security_settings_supported(pod, features)
        if pod["spec"].get("hostUsers") is False:
            ids = ensure_user_namespace_id_range(self._pods_directory / sandbox.uid)
            sandbox = replace(sandbox, user_namespace=ids)
        if driver := features.cgroup_driver:
            cgroup = PodCgroup(sandbox.uid)
            cgroup.ensure_limits(driver, limits)
            sandbox = replace(sandbox, cgroup_parent=cgroup.name(driver))
        return sandbox


def verify_security_settings_supported(pod: Pod, features: RuntimeFeatures) -> None:
    """Raise `PodConfigError` if the runtime would ignore a security setting of a pod."""
    spec = pod["spec"]
    has_own_users = spec.get("hostUsers") is False
    if has_own_users and not features.has_user_namespaces:
        setting, remedy = "hostUsers: false", "containerd 2.0, runc 1.2 and Linux 6.3, or later"
    elif (
        has_own_users
        and spec.get("hostNetwork")
        and not features.has_user_namespaces_with_host_network
    ):
        setting, remedy = "hostUsers: false with hostNetwork", "a newer container runtime"
    elif has_strict_supplemental_groups(pod) and not features.has_supplemental_groups_policy:
        setting, remedy = "supplementalGroupsPolicy: Strict", "containerd 2.0 or later"
    else:
        return
    raise PodConfigError(f"the runtime of this node does not support {setting}: it needs {remedy}")


def ensure_user_namespace_id_range(pod_directory: Path) -> IdRange:
    """Allocate or return a pod's unique host ID range for its user namespace. Raises `Internal`."""
    file = pod_directory / _FIRST_ID_FILE
    try:
        if not path_exists(file):
            taken = set(
                map(
                    _read_user_namespace_range_start,
                    pod_directory.parent.glob(f"*/{_FIRST_ID_FILE}"),
                )
            )
            # The start depends on the UID, so that a pod rarely inherits its predecessor's IDs.
            start = _FIRST_HOST_ID + crc32(pod_directory.name.encode()) % _STARTS * _IDS_PER_POD
            free = next(i for i in count(start, _IDS_PER_POD) if i not in taken)
            pod_directory.mkdir(exist_ok=True)
            replace_file(file, b"%d\n" % free)
        return IdRange(int(file.read_text()), _IDS_PER_POD)
    except OSError as error:
        raise Internal(f"{file}: {system_reason(error)}") from error
    except ValueError as error:
        raise Internal(f"{file} is damaged: delete the pod") from error


def _read_user_namespace_range_start(file: Path) -> int | None:
    try:
        return int(file.read_text())
    except FileNotFoundError, ValueError:  # The pod has just been removed, or cannot start.
        return None
