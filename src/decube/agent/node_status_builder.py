"""Derives a Node's labels and status from the host, like the kubelet's `nodestatus` setters."""

from __future__ import annotations

import os
import platform
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Final, NamedTuple

from decube.agent.disk_images.support import find_obstacle
from decube.agent.host_stats import (
    AVAILABLE_MEMORY_BYTES_MIN,
    allocatable_disk_bytes,
    read_host_memory_usage,
    read_huge_page_capacity,
    read_meminfo,
)
from decube.agent.options import PODS_MAX_DEFAULT, SystemReserved
from decube.kit.architecture import cpu_architecture
from decube.kit.version import product_version
from decube.kube.fencing.marks import FENCING_LABEL
from decube.kube.nodes import KUBELET_PORT, pressure_conditions, well_known_node_labels
from decube.kube.quantities import Quantity, canonical_quantity
from decube.kube.resource_lists import HUGE_PAGES_PREFIX
from decube.kube.version import GIT_VERSION, kubelet_version
from decube.kube.volume_kinds import DISK_IMAGES_LABEL
from decube.model.timestamps import rfc3339

if TYPE_CHECKING:
    from datetime import datetime

    from decube.agent.eviction import NodePressureTracker
    from decube.agent.node_addresses import NodeAddressTracker
    from decube.kube.api import NodeAddress, NodeCondition, NodeStatus, NodeSystemInfo

_KIB: Final = 1024


class NodeStatusBuilder(NamedTuple):
    """Derives the Node's labels, capacity and status from the host."""

    name: str
    addresses: NodeAddressTracker
    runtime: str
    directory: Path
    kubelet_port: int
    pressure: NodePressureTracker
    reserved: SystemReserved = SystemReserved()
    pods_max: int = PODS_MAX_DEFAULT

    @property
    def memory_bytes(self) -> int:
        """The total memory of the host."""
        return read_host_memory_usage().total_bytes

    def labels(self) -> dict[str, str]:
        """Return the well-known labels that the kubelet sets, and those of DeCube's features."""
        own = {FENCING_LABEL: "true", DISK_IMAGES_LABEL: "false" if find_obstacle() else "true"}
        return well_known_node_labels(self.name, cpu_architecture()) | own

    def capacity(self) -> dict[str, str]:
        """Return `status.capacity`."""
        disk = os.statvfs(self.directory)
        return {
            "cpu": str(os.cpu_count() or 1),
            "ephemeral-storage": f"{disk.f_blocks * disk.f_frsize // _KIB}Ki",
            "memory": f"{self.memory_bytes // _KIB}Ki",
            "pods": str(self.pods_max),
            **{
                HUGE_PAGES_PREFIX + _format_bytes_as_quantity(size): _format_bytes_as_quantity(
                    total
                )
                for size, total in read_huge_page_capacity().items()
            },
        }

    def allocatable(self) -> dict[str, str]:
        """Return the capacity without reservations, eviction thresholds and huge pages."""
        kept_bytes = self.reserved.memory_bytes + sum(read_huge_page_capacity().values())
        memory_bytes = max(0, self.memory_bytes - AVAILABLE_MEMORY_BYTES_MIN - kept_bytes)
        milli_cpus = max(0, (os.cpu_count() or 1) * 1000 - self.reserved.milli_cpus)
        return self.capacity() | {
            "cpu": canonical_quantity(f"{milli_cpus}m"),
            "ephemeral-storage": f"{allocatable_disk_bytes(self.directory) // _KIB}Ki",
            "memory": f"{memory_bytes // _KIB}Ki",
        }

    def status(self, problems: list[str], now: datetime) -> NodeStatus:
        """Return the node's status. It is `NotReady` if there are `problems`."""
        return {
            "capacity": self.capacity(),
            "allocatable": self.allocatable(),
            "conditions": self._node_conditions(problems, now),
            "addresses": self._node_addresses(),
            "daemonEndpoints": {"kubeletEndpoint": {"Port": self.kubelet_port or KUBELET_PORT}},
            "nodeInfo": self._read_system_info(),
        }

    def _node_addresses(self) -> list[NodeAddress]:
        tracker = self.addresses
        # Other nodes use the first of each family.
        internal = dict.fromkeys((*tracker.addresses, *tracker.own_addresses))
        return [
            *(_address("InternalIP", ip) for ip in internal),
            *(_address("ExternalIP", ip) for ip in tracker.public_addresses),
            {"type": "Hostname", "address": self.name},
        ]

    def _node_conditions(self, problems: list[str], now: datetime) -> list[NodeCondition]:
        reason, message = "KubeletReady", "the agent and the container runtime are ready"
        if problems:
            reason, message = "KubeletNotReady", "; ".join(problems)
        times = new_condition_timestamps(now)
        pressures = self.pressure.node_conditions()
        status = "False" if problems else "True"
        return [
            *(condition | times for condition in pressure_conditions(pressures)),
            {"type": "Ready", "status": status, **times, "reason": reason, "message": message},
        ]

    def _read_system_info(self) -> NodeSystemInfo:
        os_image = "Linux"
        with suppress(OSError, UnicodeDecodeError):
            os_image = platform.freedesktop_os_release()["PRETTY_NAME"]
        machine_id = _read_file_or_empty("/etc/machine-id")
        info: NodeSystemInfo = {
            "machineID": machine_id,
            "systemUUID": _read_file_or_empty("/sys/class/dmi/id/product_uuid") or machine_id,
            "bootID": _read_file_or_empty("/proc/sys/kernel/random/boot_id"),
            "kernelVersion": platform.release(),
            "osImage": os_image,
            "containerRuntimeVersion": self.runtime,
            "kubeletVersion": kubelet_version(product_version()),
            "kubeProxyVersion": GIT_VERSION,
            "operatingSystem": "linux",
            "architecture": cpu_architecture(),
        }
        if swap_bytes := read_meminfo().get("SwapTotal"):
            info["swap"] = {"capacity": swap_bytes}
        return info


def new_condition_timestamps(now: datetime) -> NodeCondition:
    """Return a Node condition's `lastHeartbeatTime` and `lastTransitionTime`, both set to now."""
    return {"lastHeartbeatTime": rfc3339(now), "lastTransitionTime": rfc3339(now)}


def _address(kind: str, ip: str) -> NodeAddress:
    return {"type": kind, "address": ip}


def _format_bytes_as_quantity(count: int) -> str:
    return str(Quantity(count * 10**9, "binary"))


def _read_file_or_empty(file: str) -> str:
    try:
        return Path(file).read_text("utf-8", "replace").strip()
    except OSError:
        return ""
