"""What the rest of the agent knows about devices. It is imported on all nodes, and stays small."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple

if TYPE_CHECKING:
    from collections.abc import Mapping

    from decube.cri.types import Mount

NODE_FILE: Final = "devices.json"
"""In the data directory: the resources and drivers that this node has had."""
POD_FILE: Final = "devices.json"
"""In the directory of a pod: its devices."""


class DeviceCounts(NamedTuple):
    """The numbers of devices of a plugin's resource."""

    capacity: int
    allocatable: int
    """The healthy ones; none while the plugin is not connected."""
    admissible: int
    """As `allocatable`, but a plugin that restarts keeps its capacity: its pods can wait."""


class ContainerDevices(NamedTuple):
    """What a container's configuration needs for its devices."""

    environment: Mapping[str, str] = {}
    mounts: tuple[Mount, ...] = ()
    annotations: Mapping[str, str] = {}
    cdi_names: tuple[str, ...] = ()
