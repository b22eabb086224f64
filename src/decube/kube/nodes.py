"""Helpers for Nodes: readiness, well-known labels, and whether a node is simulated."""

from __future__ import annotations

from ipaddress import ip_network
from typing import TYPE_CHECKING, Final

from decube.kube.conditions import find_condition
from decube.kube.metadata import name_of, uid_of

if TYPE_CHECKING:
    from collections.abc import Container, Iterable, Iterator

    from decube.kube.api import Node, NodeCondition, OwnerReference

KUBELET_PORT: Final = 10250
SHUTTING_DOWN: Final = "node is shutting down"
"""In the message of the condition `Ready`, as with the kubelet."""
PROXY_HEALTH_PORT: Final = 10256
RESERVED_PORTS_ANNOTATION: Final = "decube.io/reserved-ports"
"""The ports of a Node's SSH server, etcd and DeCube, such as `2222/TCP,7980`."""
RESERVED_PORTS_MAX: Final = 32
LABEL_ARCH: Final = "kubernetes.io/arch"
LABEL_HOSTNAME: Final = "kubernetes.io/hostname"
LABEL_OS: Final = "kubernetes.io/os"
LABEL_REGION: Final = "topology.kubernetes.io/region"
LABEL_ZONE: Final = "topology.kubernetes.io/zone"
BETA_NODE_LABELS: Final = {
    "beta.kubernetes.io/arch": ("v1.14", LABEL_ARCH),
    "beta.kubernetes.io/os": ("v1.14", LABEL_OS),
    "beta.kubernetes.io/instance-type": ("v1.17", "node.kubernetes.io/instance-type"),
    "failure-domain.beta.kubernetes.io/region": ("v1.17", LABEL_REGION),
    "failure-domain.beta.kubernetes.io/zone": ("v1.17", LABEL_ZONE),
}
"""For each beta label of nodes, the release that deprecated it and its stable successor."""
SIMULATED_PROVIDER: Final = "simulated://"
"""The prefix of `spec.providerID` on simulated nodes."""
MEMORY_PRESSURE, DISK_PRESSURE, PID_PRESSURE = "MemoryPressure", "DiskPressure", "PIDPressure"
LISTENERS_PATH: Final = "/stats/listeners"
"""The route of the kubelet API with the address, port and protocol of each listener."""
_IP_ADDRESS_TYPES: Final = ("InternalIP", "ExternalIP")
_PRESSURE_REASONS: Final = {
    MEMORY_PRESSURE: ("memory", "KubeletHasSufficientMemory", "KubeletHasInsufficientMemory"),
    DISK_PRESSURE: ("disk space", "KubeletHasNoDiskPressure", "KubeletHasDiskPressure"),
    PID_PRESSURE: ("process IDs", "KubeletHasSufficientPID", "KubeletHasInsufficientPID"),
}


def well_known_node_labels(name: str, architecture: str) -> dict[str, str]:
    """Return the labels with which a kubelet registers its Node, including the beta ones."""
    labels = {LABEL_ARCH: architecture, LABEL_HOSTNAME: name, LABEL_OS: "linux"}
    beta = {old: labels[new] for old, (_, new) in BETA_NODE_LABELS.items() if new in labels}
    return beta | labels


def pressure_conditions(pressures: Container[str] = ()) -> Iterator[NodeCondition]:
    """Yield a node's conditions such as `DiskPressure`. The types in `pressures` are "True"."""
    for condition_type, (resource, sufficient, insufficient) in _PRESSURE_REASONS.items():
        is_low = condition_type in pressures
        yield {
            "type": condition_type,
            "status": str(is_low),
            "reason": insufficient if is_low else sufficient,
            "message": f"the node has {'insufficient' if is_low else 'sufficient'} {resource}",
        }


def ready_condition_status(node: Node) -> str:
    """Return a node's `Ready` status: "True", "False", "Unknown", or "" without the condition."""
    return find_condition(node.get("status", {}).get("conditions"), "Ready").get("status", "")


def is_node_ready(node: Node) -> bool:
    """Return whether a node's agent reports that it can run pods."""
    return ready_condition_status(node) == "True"


def is_node_unreachable(node: Node) -> bool:
    """Return whether a node's agent has stopped reporting. Its pods may still run."""
    return ready_condition_status(node) == "Unknown"


def node_ips_of(node: Node) -> list[str]:
    """Return a node's `InternalIP` and `ExternalIP` addresses, which may be any text."""
    addresses = node.get("status", {}).get("addresses") or ()
    return [entry["address"] for entry in addresses if entry["type"] in _IP_ADDRESS_TYPES]


def pod_cidrs_of(node: Node) -> tuple[str, ...]:
    """Return a node's `spec.podCIDRs` in canonical form. Raises `ValueError`."""
    spec = node.get("spec", {})
    cidrs = spec.get("podCIDRs") or [spec.get("podCIDR", "")]
    return tuple(str(ip_network(cidr, strict=False)) for cidr in cidrs if cidr)


def has_pod_cidr_outside(node: Node, pod_networks: Iterable[str]) -> bool:
    """Return whether other nodes deny a route to a node's pods. An invalid CIDR counts too."""
    try:
        cidrs = list(map(ip_network, pod_cidrs_of(node)))
    except ValueError:
        return True
    networks = list(map(ip_network, pod_networks))
    return not all(
        any(cidr[0] in network and cidr[-1] in network for network in networks) for cidr in cidrs
    )


def is_simulated(node: Node) -> bool:
    """Return whether a node is simulated: it reports pod statuses but runs no containers."""
    return node["spec"].get("providerID", "").startswith(SIMULATED_PROVIDER)


def node_owner_reference(node: Node) -> OwnerReference:
    """Return the owner reference to a Node, for its Lease, CSINode and mirror pods."""
    return {"apiVersion": "v1", "kind": "Node", "name": name_of(node), "uid": uid_of(node)}


def kubelet_port_of(node: Node) -> int:
    """Return the kubelet port in a node's `status.daemonEndpoints`, or 0 if it reports none."""
    endpoints = node.get("status", {}).get("daemonEndpoints", {})
    return endpoints.get("kubeletEndpoint", {}).get("Port", 0)


def is_shutting_down(node: Node) -> bool:
    """Return whether a node's agent has reported that its machine is about to stop."""
    ready = find_condition(node.get("status", {}).get("conditions"), "Ready")
    return ready.get("status") == "False" and SHUTTING_DOWN in ready.get("message", "")
