"""The objects of simulated nodes, with realistic capacity."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

import msgspec

from decube.model.timestamps import rfc3339
from decube.parts.orchestrator.model.nodes import SIMULATED_PROVIDER
from decube.parts.orchestrator.model.version import KUBERNETES_VERSION

if TYPE_CHECKING:
    from datetime import datetime

    from decube.parts.orchestrator.model.metadata import Object

NODES_MAX: Final = 32_000
"""Each node has 254 addresses for pods in 10.128.0.0/9."""
PODS_MAX: Final = 254
_HEALTHY: Final = (
    ("MemoryPressure", "False", "KubeletHasSufficientMemory", "has sufficient memory available"),
    ("DiskPressure", "False", "KubeletHasNoDiskPressure", "has no disk pressure"),
    ("PIDPressure", "False", "KubeletHasSufficientPID", "has sufficient PID available"),
)


class NodeShape(msgspec.Struct, frozen=True, kw_only=True):
    """What each simulated node has. The nodes are spread over the zones in turn."""

    name: str = "simulated"
    cpus: int = 16
    memory_gib: int = 64
    pods: int = 110
    zones: tuple[str, ...] = ("zone-a", "zone-b", "zone-c")


def node_name(shape: NodeShape, number: int) -> str:
    """Return the name of a node. The first one has the number 0."""
    return f"{shape.name}-{number}"


def host_address(number: int) -> str:
    """Return the address of a node."""
    return f"172.{16 + number // 62_500}.{number // 250 % 250}.{number % 250 + 1}"


def pod_range(number: int) -> str:
    """Return the first three parts of the addresses of a node's pods."""
    return f"10.{128 + number // 256}.{number % 256}"


def node_of(shape: NodeShape, number: int, now: datetime) -> Object:
    """Return a node as a kubelet registers it."""
    name = node_name(shape, number)
    zone = shape.zones[number % len(shape.zones)]
    return {
        "metadata": {
            "name": name,
            "labels": {
                "kubernetes.io/arch": "amd64",
                "kubernetes.io/hostname": name,
                "kubernetes.io/os": "linux",
                "node.kubernetes.io/instance-type": f"simulated-{shape.cpus}-{shape.memory_gib}",
                "topology.kubernetes.io/region": "simulated",
                "topology.kubernetes.io/zone": zone,
            },
        },
        "spec": {
            "podCIDR": f"{pod_range(number)}.0/24",
            "providerID": f"{SIMULATED_PROVIDER}{name}",
        },
        "status": status_of(shape, number, now),
    }


def status_of(shape: NodeShape, number: int, now: datetime) -> dict[str, Any]:
    """Return the status of a healthy node, which keeps some memory for itself."""
    name, time = node_name(shape, number), rfc3339(now)
    ready = ("Ready", "True", "KubeletReady", "is posting ready status")
    memory_ki = shape.memory_gib * 1024 * 1024
    capacity = {
        "cpu": str(shape.cpus),
        "ephemeral-storage": "100Gi",
        "hugepages-2Mi": "0",
        "memory": f"{memory_ki}Ki",
        "pods": str(shape.pods),
    }
    return {
        "capacity": capacity,
        "allocatable": {**capacity, "memory": f"{memory_ki - 100 * 1024}Ki"},
        "conditions": [
            {
                "type": kind,
                "status": status,
                "lastHeartbeatTime": time,
                "lastTransitionTime": time,
                "reason": reason,
                "message": f"kubelet {text}",
            }
            for kind, status, reason, text in (*_HEALTHY, ready)
        ],
        "addresses": [
            {"type": "InternalIP", "address": host_address(number)},
            {"type": "Hostname", "address": name},
        ],
        "daemonEndpoints": {"kubeletEndpoint": {"Port": 10250}},
        "nodeInfo": {
            "machineID": f"{number:032x}",
            "systemUUID": f"{number:032x}",
            "bootID": f"{number:032x}",
            "kernelVersion": "6.12.0",
            "osImage": "Simulated Linux",
            "containerRuntimeVersion": "simulated://1.0.0",
            "kubeletVersion": KUBERNETES_VERSION,
            "kubeProxyVersion": "",
            "operatingSystem": "linux",
            "architecture": "amd64",
        },
    }
