"""The addresses of Services that a copy does not keep by itself.

A port of the nodes belongs to the oldest load balancer that has it, and times of creation count in
seconds. So the copy of a Service that had to yield a port is created a second after its holder.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.object_transfer.items import Item, Key, nested

if TYPE_CHECKING:
    from collections.abc import Iterable

YIELD_S: Final = 1.0


def fixed_cluster_ip(service: Item) -> str:
    """Return the cluster IP that a user has chosen for a stored Service, or ""."""
    is_chosen = _is_chosen(service, "clusterIP") or _is_chosen(service, "clusterIPs")
    address = service.get("spec", "clusterIP") if is_chosen else None
    return "" if address in (None, "None") else str(address)


def fixed_ip_families(service: Item) -> list[str]:
    """Return the IP families of a stored Service, if a user has chosen them."""
    return (service.get("spec", "ipFamilies") or []) if _is_chosen(service, "ipFamilies") else []


def _is_chosen(service: Item, field: str) -> bool:
    return service.type == "Service" and any(
        nested(entry, "fieldsV1", "f:spec", f"f:{field}") is not None for entry in service.managers
    )


def load_balancer_ports(item: Item) -> list[str]:
    """Return the ports that a Service may take on all nodes, like `443/TCP`."""
    if item.type != "Service" or item.get("spec", "type") != "LoadBalancer":
        return []
    ports = () if item.get("spec", "loadBalancerClass") else item.get("spec", "ports") or ()
    return [f"{port['port']}/{port.get('protocol', 'TCP')}" for port in ports]


def port_precedence(item: Item) -> tuple[bool, str]:
    """Return a sort key for stored objects: load balancers with an address first, then by age."""
    if not load_balancer_ports(item):
        return False, ""
    has_address = item.get("status", "loadBalancer", "ingress")
    return not has_address, item.get("metadata", "creationTimestamp") or ""


def find_port_holders(items: Iterable[Item]) -> dict[Key, dict[str, Key]]:
    """Return for each stored Service that must yield ports which Service holds each of them."""
    holders: dict[str, Key] = {}
    yielding: dict[Key, dict[str, Key]] = {}
    balancers = filter(load_balancer_ports, items)
    for item in sorted(balancers, key=lambda item: (port_precedence(item), item.key)):
        for port in load_balancer_ports(item):
            if (holder := holders.setdefault(port, item.key)) != item.key:
                yielding.setdefault(item.key, {})[port] = holder
    return yielding
