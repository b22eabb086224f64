"""The addresses of the listeners. Each listener needs its own. Pure."""

from __future__ import annotations

import ipaddress
from itertools import combinations
from typing import TYPE_CHECKING, Final, NamedTuple

from decube.config.clusters import runs_cluster
from decube.config.listener_tls import listeners_off

if TYPE_CHECKING:
    from collections.abc import Mapping

    from decube.config.listener_tls import ListenerName
    from decube.config.settings import Settings
    from decube.kit.net.addresses import Address

_KEYS: Final[Mapping[ListenerName, str]] = {
    "rest": "api.rest.address",
    "grpc": "api.grpc.address",
    "etcd": "node.listen_address",
    "peer": "replication.listen_address",
    "kubernetes": "orchestrator.address",
}


class ConfiguredAddress(NamedTuple):
    """A configured address, and its key."""

    key: str
    address: Address


def configured_addresses(settings: Settings) -> Mapping[ListenerName, ConfiguredAddress]:
    """Return the addresses of the listeners that will be opened."""
    addresses: Mapping[ListenerName, Address] = {
        "rest": settings.api.rest.address,
        "grpc": settings.api.grpc.address,
        "etcd": settings.node.listen_address,
        "peer": settings.replication.listen_address,
        "kubernetes": settings.orchestrator.address,
    }
    off = {*listeners_off(settings)}
    if runs_cluster(settings):
        # It is this server's entry of node.peer_addresses, and etcd opens it.
        off.add("peer")
    if not settings.orchestrator.enabled:
        off.add("kubernetes")
    return {
        name: ConfiguredAddress(_KEYS[name], one)
        for name, one in addresses.items()
        if name not in off
    }


def contradictions(settings: Settings) -> list[str]:
    """Return one line for each pair of listeners with the same address."""
    return [
        f"{other.key}: {other.address} is taken by {one.key} ({one.address}): each listener "
        "needs its own port"
        for one, other in combinations(configured_addresses(settings).values(), 2)
        if _collide(one.address, other.address)
    ]


def _collide(one: Address, other: Address) -> bool:
    """Return whether two listeners cannot both have their address. Port 0 is always free."""
    if one.port != other.port or not one.port:
        return False
    ours, theirs = _host(one), _host(other)
    if ours == theirs:
        return True
    return _is_within(ours, theirs) or _is_within(theirs, ours)


def _host(address: Address) -> str:
    host = address.host.lower()
    # The listeners prefer IPv4 if a name has both.
    return "127.0.0.1" if host == "localhost" else host


def _is_within(all_interfaces: str, host: str) -> bool:
    """Return whether the first means all addresses, including the second.

    `::` includes IPv4. The addresses of other names are not known here.
    """
    if all_interfaces == str(ipaddress.IPv6Address(0)):
        return True
    return all_interfaces == str(ipaddress.IPv4Address(0)) and ":" not in host
