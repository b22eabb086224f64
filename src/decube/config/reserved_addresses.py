"""Derives from a server's settings the addresses and ports that Services must leave to it."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.config.clusters import PEER_PORT, gossip_address, runs_etcd_member
from decube.config.listeners import configured_addresses
from decube.config.store_addresses import store_addresses
from decube.kit.net.addresses import Address
from decube.model.reserved_addresses import (
    ReservedAddressSet,
    canonical_ip_or_empty,
    parse_reserved_address,
    reserve_port,
)

if TYPE_CHECKING:
    from collections.abc import Iterator

    from decube.config.settings import Settings
    from decube.model.reserved_addresses import ReservedAddress

_SETTING: Final = "the machines by orchestrator.reserved_addresses"


def reserved_addresses_of_server(settings: Settings) -> ReservedAddressSet:
    """Return what a server reserves: SSH, its listeners, its peers, its store, and the setting."""
    orchestrator = settings.orchestrator
    entries = [reserve_port(int(port), "TCP", "SSH") for port in orchestrator.ssh_ports]
    hosts = [settings.node.advertise_host, *settings.node.public_ips]
    for address, protocol, purpose in _addresses_in_use(settings):
        if address.port:
            entries.append(_reserve(address, protocol, purpose))
        hosts.append(address.host)
    entries += _reserve_store_endpoints(settings)
    entries += (parse_reserved_address(text, _SETTING) for text in orchestrator.reserved_addresses)
    if orchestrator.virtual_address:
        entries.append(parse_reserved_address(orchestrator.virtual_address, "the servers' APIs"))
    return ReservedAddressSet(entries, filter(_is_address_of_one_machine, hosts))


def _addresses_in_use(settings: Settings) -> Iterator[tuple[Address, str, str]]:
    """Yield each address that the server or a peer listens at, with its protocol and purpose."""
    can_grow = settings.store.backend == "auto" or runs_etcd_member(settings)
    for name, (key, address) in configured_addresses(settings).items():
        # The etcd port opens to the other servers when they join.
        opened = Address("", address.port) if name == "etcd" and can_grow else address
        yield opened, "TCP", f"a server's {key}"
    peers = settings.node.peer_addresses
    if can_grow and not peers:
        peers = (Address("", PEER_PORT),)
    for peer in peers:
        yield peer, "TCP", "the peers of the store"
        if can_grow:
            yield gossip_address(peer), "", "the gossip between servers"


def _reserve_store_endpoints(settings: Settings) -> Iterator[ReservedAddress]:
    """Reserve only the exact addresses: a store elsewhere can have a common port, such as 443."""
    for address in store_addresses(settings):
        if ip := canonical_ip_or_empty(address.host):
            yield reserve_port(address.port, "TCP", "the store", ip)


def _reserve(address: Address, protocol: str, purpose: str) -> ReservedAddress:
    """Reserve a port on all machines, unless only this one can connect to it."""
    ip = (canonical_ip_or_empty(address.host) or "127.0.0.1") if address.is_loopback else ""
    return reserve_port(address.port, protocol, purpose, ip)


def _is_address_of_one_machine(host: str) -> bool:
    address = Address(host, 0)
    return not (address.is_loopback or address.is_any)
