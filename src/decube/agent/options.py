"""The command-line options and environment variables of an agent."""

from __future__ import annotations

from pathlib import Path
from typing import Final, Literal, NamedTuple

import msgspec

DATA_DIRECTORY: Final = Path("/var/lib/decube/agent")
"""The default data directory of an agent."""
PODS_MAX_DEFAULT: Final = 110
CniChoice = Literal["decube", "external", "external-enforcing"]
"""Who provides the pod network. The last says that NetworkPolicies are enforced there, too."""


class SystemReserved(NamedTuple):
    """What pods leave to the operating system and to DeCube itself."""

    milli_cpus: int = 0
    memory_bytes: int = 0
    pids: int = 0

    def as_resource_list(self) -> dict[str, str]:
        """Return the amounts as in a kubelet's `systemReserved`."""
        return {
            "cpu": f"{self.milli_cpus}m",
            "memory": str(self.memory_bytes),
            "pid": str(self.pids),
        }


class AgentOptions(msgspec.Struct, frozen=True, kw_only=True):
    """The configuration of a node agent. With `has_joined`, the agent renews its certificate.

    `addresses` are those of `--ip`, and `public_addresses` those of `--public-ip`;
    `NodeAddressTracker` has the current ones.
    Without a `cni_choice`, the node keeps its last one.
    `health` is the address of the kubelet API and of the health endpoints.
    `heartbeats` is the address of a node registry of DeCube's predecessor Mube, to which the node
    sends heartbeats. `reported` overrides fields of the node's status in that registry.
    """

    name: str
    addresses: tuple[str, ...]
    public_addresses: tuple[str, ...] = ()
    containerd: Path
    data: Path
    logs: Path
    cni: Path
    kubelet: Path
    static_pods: Path
    registries: Path
    images: Path
    unsafe_sysctls: tuple[str, ...]
    pod_mtu: int
    opens_firewall: bool
    shutdown_grace_period_s: float
    kubeconfig: Path
    has_joined: bool
    health: tuple[str, int]
    heartbeats: str
    heartbeat_s: float
    reported: dict[str, str | int]
    cni_choice: CniChoice | None = None
    reserved: SystemReserved = SystemReserved()
    pods_max: int = PODS_MAX_DEFAULT
