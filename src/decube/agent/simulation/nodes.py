"""Builds the Node objects of simulated nodes, with realistic labels and capacity."""

from __future__ import annotations

import itertools
import re
from ipaddress import IPv6Address
from typing import TYPE_CHECKING, Final

import msgspec

from decube.kit.net.ip_families import IPV4, first_of_family
from decube.kube.fencing.marks import FENCING_LABEL
from decube.kube.nodes import (
    LABEL_REGION,
    LABEL_ZONE,
    SIMULATED_PROVIDER,
    pressure_conditions,
    well_known_node_labels,
)
from decube.kube.version import KUBERNETES_VERSION
from decube.model.timestamps import rfc3339

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence
    from datetime import datetime

    from decube.kube.api import Node, NodeAddress, NodeCondition, NodeStatus

NODES_MAX: Final = 32_000
"""Each node has a /24 pod CIDR in 10.128.0.0/9."""
PODS_MAX: Final = 254
_POD_CIDR: Final = re.compile(r"10\.(12[89]|1[3-9]\d|2\d\d)\.(\d+)\.0/24")


class SimulatedNodeTemplate(msgspec.Struct, frozen=True, kw_only=True):
    """The name prefix and capacity of simulated nodes. Zones are assigned round robin."""

    name: str = "simulated"
    cpus: int = 16
    memory_gib: int = 64
    pods: int = 110
    zones: tuple[str, ...] = ("zone-a", "zone-b", "zone-c")
    ip_families: tuple[str, ...] = (IPV4,)
    """Primary first. They always include IPv4, from which the IPv6 addresses are derived."""


def node_name(shape: SimulatedNodeTemplate, number: int) -> str:
    """Return a simulated node's name: the template's prefix and the node's number."""
    return f"{shape.name}-{number}"


def allocate_node_ip_and_pod_cidr_indexes(
    names: Iterable[str], existing: Iterable[Node]
) -> dict[str, int]:
    """Give each simulated node a unique number, from which its IP and pod CIDR are computed.

    An existing Node keeps its number, which is read from its pod CIDR.
    """
    taken = {}
    for node in existing:
        cidrs = node.get("spec", {}).get("podCIDRs", ())
        if cidr := _POD_CIDR.fullmatch(first_of_family(cidrs, IPV4)):
            taken[node["metadata"]["name"]] = (int(cidr[1]) - 128) * 256 + int(cidr[2])
    free = itertools.filterfalse(set(taken.values()).__contains__, itertools.count())
    return {name: taken[name] if name in taken else next(free) for name in names}


def node_ip_for_index(index: int) -> str:
    """Return the `InternalIP` of a simulated node."""
    return f"172.{16 + index // 62_500}.{index // 250 % 250}.{index % 250 + 1}"


def pod_cidr_first_three_octets(index: int) -> str:
    """Return the first three octets of a simulated node's pod CIDR."""
    return f"10.{128 + index // 256}.{index % 256}"


def ipv4_to_dual_stack_ips(ipv4: str, families: Sequence[str]) -> list[str]:
    """Return a simulated address in each IP family: 10.128.3.7 is also fd51:10:128:3::7."""
    return [
        ipv4 if family == IPV4 else str(IPv6Address("fd51:{}:{}:{}::{}".format(*ipv4.split("."))))
        for family in families
    ]


def new_node(shape: SimulatedNodeTemplate, name: str, index: int, now: datetime) -> Node:
    """Return a Node as a kubelet would register it."""
    zone = shape.zones[index % len(shape.zones)]
    pod_cidrs = [
        f"{address}/{64 if ':' in address else 24}"
        for address in ipv4_to_dual_stack_ips(
            f"{pod_cidr_first_three_octets(index)}.0", shape.ip_families
        )
    ]
    return {
        "metadata": {
            "name": name,
            "labels": {
                **well_known_node_labels(name, "amd64"),
                FENCING_LABEL: "true",
                "node.kubernetes.io/instance-type": f"simulated-{shape.cpus}-{shape.memory_gib}",
                LABEL_REGION: "simulated",
                LABEL_ZONE: zone,
            },
        },
        "spec": {
            "podCIDR": pod_cidrs[0],
            "podCIDRs": pod_cidrs,
            "providerID": f"{SIMULATED_PROVIDER}{name}",
        },
        "status": healthy_node_status(shape, name, index, now),
    }


def healthy_node_status(
    shape: SimulatedNodeTemplate, name: str, index: int, now: datetime
) -> NodeStatus:
    """Return the status of a healthy node, with 100 MiB of memory reserved for the system."""
    timestamp = rfc3339(now)
    ready: NodeCondition = {
        "type": "Ready",
        "status": "True",
        "reason": "KubeletReady",
        "message": "kubelet is posting ready status",
    }
    internal_ips: list[NodeAddress] = [
        {"type": "InternalIP", "address": address}
        for address in ipv4_to_dual_stack_ips(node_ip_for_index(index), shape.ip_families)
    ]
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
            condition | {"lastHeartbeatTime": timestamp, "lastTransitionTime": timestamp}
            for condition in (*pressure_conditions(), ready)
        ],
        "addresses": [
            *internal_ips,
            {"type": "Hostname", "address": name},
        ],
        "daemonEndpoints": {"kubeletEndpoint": {"Port": 10250}},
        "nodeInfo": {
            "machineID": f"{index:032x}",
            "systemUUID": f"{index:032x}",
            "bootID": f"{index:032x}",
            "kernelVersion": "6.12.0",
            "osImage": "Simulated Linux",
            "containerRuntimeVersion": "simulated://1.0.0",
            "kubeletVersion": KUBERNETES_VERSION,
            "kubeProxyVersion": "",
            "operatingSystem": "linux",
            "architecture": "amd64",
        },
    }
