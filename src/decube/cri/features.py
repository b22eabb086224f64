"""What a container runtime can do, which depends on its version and on the runtime handler.

A runtime ignores the fields of a request that it does not know. So a client must check a feature
before it relies on one, or a container would run with less isolation than its owner expects.
"""

from __future__ import annotations

import json
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Final

from decube.cri.containerd_config import parse_version
from decube.pb.cri import runtime_pb2 as pb

if TYPE_CHECKING:
    from decube.cri.cgroups import CgroupDriver

_IMAGE_MOUNTS_SINCE: Final = {"containerd": (2, 1), "cri-o": (1, 31)}
_CDI_SINCE: Final = {"containerd": (1, 7), "cri-o": (1, 28)}
"""The CRI has no flags for these features."""


@dataclass(frozen=True, kw_only=True)
class RuntimeFeatures:
    """The features of one runtime handler. `cgroup_driver` is None if the runtime names none."""

    cgroup_driver: CgroupDriver | None = None
    has_cdi: bool = False
    has_image_mounts: bool = False
    has_recursive_read_only_mounts: bool = False
    has_supplemental_groups_policy: bool = False
    has_user_namespaces: bool = False
    has_user_namespaces_with_host_network: bool = False


def parse_features(
    version: pb.VersionResponse, status: pb.StatusResponse, config: pb.RuntimeConfigResponse | None
) -> dict[str, RuntimeFeatures]:
    """Return the features by the name of a handler, where "" is the default one.

    `status` is verbose. containerd needs no `config`: its status has the driver of each handler.
    """
    settings = json.loads(status.info.get("config", "{}"))
    drivers = _containerd_cgroup_drivers(settings)
    has_cdi = _has_cdi(version, settings)
    common_driver: CgroupDriver | None = None
    if config is not None and config.HasField("linux"):
        common_driver = "systemd" if config.linux.cgroup_driver == pb.SYSTEMD else "cgroupfs"
    since = _IMAGE_MOUNTS_SINCE.get(version.runtime_name)
    has_image_mounts = since is not None and parse_version(version.runtime_version) >= since
    reported = dict.fromkeys(("", *drivers), pb.RuntimeHandlerFeatures())
    reported |= {handler.name: handler.features for handler in status.runtime_handlers}
    return {
        name: RuntimeFeatures(
            cgroup_driver=drivers.get(name, common_driver),
            has_cdi=has_cdi,
            has_image_mounts=has_image_mounts,
            has_recursive_read_only_mounts=features.recursive_read_only_mounts,
            has_supplemental_groups_policy=status.features.supplemental_groups_policy,
            has_user_namespaces=features.user_namespaces,
            has_user_namespaces_with_host_network=status.features.user_namespaces_host_network,
        )
        for name, features in reported.items()
    }


def _has_cdi(version: pb.VersionResponse, settings: dict[str, Any]) -> bool:
    """Return whether the runtime resolves the CDI devices of a container."""
    since = _CDI_SINCE.get(version.runtime_name)
    is_new_enough = since is not None and parse_version(version.runtime_version) >= since
    return is_new_enough and settings.get("enableCDI") is not False


def _containerd_cgroup_drivers(config: dict[str, Any]) -> dict[str, CgroupDriver]:
    containerd = config.get("containerd") or {}
    drivers: dict[str, CgroupDriver] = {
        name: "systemd" if (runtime.get("options") or {}).get("SystemdCgroup") else "cgroupfs"
        for name, runtime in (containerd.get("runtimes") or {}).items()
    }
    if default := drivers.get(containerd.get("defaultRuntimeName", "")):
        drivers[""] = default
    return drivers
