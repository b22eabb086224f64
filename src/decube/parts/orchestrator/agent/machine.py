"""What an agent reports about its machine."""

from __future__ import annotations

import os
import platform
import socket
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from decube.containers.adding_images import ARCHITECTURES
from decube.kit.own_address import default_route_host
from decube.model.timestamps import rfc3339
from decube.parts.orchestrator.agent.memory import read_memory
from decube.parts.orchestrator.agent.pressure import DISK, MEMORY, PIDS, shortages
from decube.parts.orchestrator.model.version import GIT_VERSION

if TYPE_CHECKING:
    from datetime import datetime

    from decube.client.rest import Destination

_RESERVED: Final = 100 * 2**20
"""The memory that pods cannot have."""
_KI: Final = 1024
PODS_MAX: Final = 110


class Machine(NamedTuple):
    """A node. `directory` has its pods, and decides about the free disk."""

    name: str
    address: str
    runtime: str
    directory: Path

    @property
    def memory_bytes(self) -> int:
        """The memory of the machine."""
        return read_memory().total_bytes

    def labels(self) -> dict[str, str]:
        """Return the labels that each node has."""
        architecture = _architecture()
        return {
            "kubernetes.io/arch": architecture,
            "kubernetes.io/hostname": self.name,
            "kubernetes.io/os": "linux",
            "beta.kubernetes.io/arch": architecture,
            "beta.kubernetes.io/os": "linux",
        }

    def capacity(self) -> dict[str, str]:
        """Return what the machine has."""
        disk = os.statvfs(self.directory)
        return {
            "cpu": str(os.cpu_count() or 1),
            "ephemeral-storage": f"{disk.f_blocks * disk.f_frsize // _KI}Ki",
            "memory": f"{self.memory_bytes // _KI}Ki",
            "pods": str(PODS_MAX),
        }

    def allocatable(self) -> dict[str, str]:
        """Return what pods can have."""
        return {**self.capacity(), "memory": f"{(self.memory_bytes - _RESERVED) // _KI}Ki"}

    def status(self, problems: dict[str, str], now: datetime) -> dict[str, Any]:
        """Return the status. `problems` are those of the container runtime."""
        return {
            "capacity": self.capacity(),
            "allocatable": self.allocatable(),
            "conditions": list(self._conditions(problems, rfc3339(now))),
            "addresses": [
                {"type": "InternalIP", "address": self.address},
                {"type": "Hostname", "address": self.name},
            ],
            "nodeInfo": self._about(),
        }

    def _conditions(self, problems: dict[str, str], now: str) -> list[dict[str, str]]:
        reason, text = "KubeletReady", "the agent and the container runtime are ready"
        if problems:
            reason, text = "KubeletNotReady", "; ".join(problems.values())
        times = {"lastHeartbeatTime": now, "lastTransitionTime": now}
        short = shortages(self.directory)
        found = [
            {
                "type": kind,
                "status": "True" if kind in short else "False",
                **times,
                "reason": f"KubeletHas{'Insufficient' if kind in short else 'Sufficient'}{what}",
                "message": f"there is {'not ' if kind in short else ''}enough of it",
            }
            for kind, what in ((MEMORY, "Memory"), (DISK, "Disk"), (PIDS, "PID"))
        ]
        status = "False" if problems else "True"
        return [
            *found,
            {"type": "Ready", "status": status, **times, "reason": reason, "message": text},
        ]

    def _about(self) -> dict[str, str]:
        system = platform.freedesktop_os_release() if Path("/etc/os-release").exists() else {}
        return {
            "machineID": _text("/etc/machine-id"),
            "systemUUID": _text("/sys/class/dmi/id/product_uuid") or _text("/etc/machine-id"),
            "bootID": _text("/proc/sys/kernel/random/boot_id"),
            "kernelVersion": platform.release(),
            "osImage": system.get("PRETTY_NAME", "Linux"),
            "containerRuntimeVersion": self.runtime,
            "kubeletVersion": GIT_VERSION,
            "kubeProxyVersion": GIT_VERSION,
            "operatingSystem": "linux",
            "architecture": _architecture(),
        }


def own_name() -> str:
    """Return the name of this machine as a node can have it."""
    return socket.gethostname().lower().replace("_", "-")


def own_address(server: Destination) -> str:
    """Return the address from which this machine reaches a server. Sends nothing."""
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as probe, suppress(OSError):
        probe.connect((server.host, server.port or 443))
        address = str(probe.getsockname()[0])
        if not address.startswith("127."):
            return address
    return default_route_host()


def _architecture() -> str:
    return ARCHITECTURES.get(platform.machine(), platform.machine())


def _text(file: str) -> str:
    try:
        return Path(file).read_text().strip()
    except OSError:
        return ""
