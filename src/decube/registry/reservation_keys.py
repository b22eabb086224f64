"""The names and keys under which `reservations.py` reserves addresses and ports. Pure."""

from __future__ import annotations

from ipaddress import ip_address
from typing import TYPE_CHECKING, Final

from decube.kube.networks import (
    CLUSTER_IPS,
    NODE_PORTS,
)

if TYPE_CHECKING:
    from decube.kube.api import Node, Service

KEY_PREFIX: Final = "/decube/kubernetes/reserved/"


def reserved_ip_or_port_from_key(key: bytes) -> str:
    """Return the name of a reservation, such as `node-ports/30080`."""
    return key.decode(errors="replace").removeprefix(KEY_PREFIX)


def pod_cidr_reservation_keys(node: Node) -> list[bytes]:
    """Return the keys that reserve a node's pod CIDRs."""
    return [
        ip_or_port_reservation_key(f"pod-ranges/{canonical_ip(cidr.partition('/')[0])}")
        for cidr in node.get("spec", {}).get("podCIDRs", ())
    ]


def canonical_ip(address: str) -> str:
    """Return the canonical form of an IP address, since IPv6 has many equivalent forms."""
    return str(ip_address(address)) if ":" in address else address


def cluster_ips_of_reservations(names: list[str]) -> list[str]:
    """Return the cluster IPs among reservations such as `cluster-ips/IP` and `node-ports/PORT`."""
    prefix = f"{CLUSTER_IPS}/"
    return [name.removeprefix(prefix) for name in names if name.startswith(prefix)]


def ip_or_port_reservation_key(name: str) -> bytes:
    """Return the key of a reservation."""
    return f"{KEY_PREFIX}{name}".encode()


def cluster_ips_and_node_ports_in_spec(service: Service) -> set[str]:
    """Return a Service's cluster IPs and node ports, as `cluster-ips/IP` and `node-ports/PORT`."""
    spec = service["spec"]
    if spec.get("type") == "ExternalName":
        return set()  # It may name node ports, but they are not reserved for it.
    ports = [port.get("nodePort") for port in spec.get("ports", ())]
    return {
        *(
            f"{CLUSTER_IPS}/{canonical_ip(address)}"
            for address in spec.get("clusterIPs", ())
            if address != "None"
        ),
        *(
            NODE_PORTS.allocation_key(port)
            for port in (*ports, spec.get("healthCheckNodePort"))
            if port
        ),
    }
