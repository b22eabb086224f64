"""Determines the node's IP addresses, and follows them when they change, for example by DHCP.

For each IP family, the address is the first of these that exists:

1. the one given with `--ip`. If it has left the interface that had it, that interface's new one;
2. the source of the route to an API server;
3. the source of the default route;
4. the previous address, or any other of the machine.

While the machine has none, the node keeps the previous address and reports a problem.

Behind NAT a node has two addresses. With `--public-ip`, other nodes still use its own. An `--ip`
that no interface ever had is a public address too, and other nodes use that one.
"""

from __future__ import annotations

import asyncio
import json
from functools import partial
from typing import TYPE_CHECKING, Final, NamedTuple

import structlog

from decube.agent.node_state.problems import NETWORK_DEGRADED, NodeProblemType
from decube.kit.errors import system_reason
from decube.kit.files import replace_file
from decube.kit.net.addresses import Address
from decube.kit.net.ip_families import IP_FAMILIES, IPV4, IPV6, IpFamily, ip_family_of
from decube.kit.net.local_addresses import (
    default_route_sources,
    interface_addresses,
    resolve_host,
    route_source,
)
from decube.kit.net.netlink import NETLINK_ROUTE, NetlinkSubscription
from decube.kit.net.stale_connections import shut_down_connections_from
from decube.kit.tasks import run_in_network_thread, wait_at_most

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping, Sequence
    from pathlib import Path

    from decube.agent.node_state.problems import NodeProblemTracker
    from decube.client.destination import FailoverList
    from decube.kit.clock import Clock
    from decube.kit.net.local_addresses import InterfaceAddress

INTERFACES_FILE: Final = "interfaces.json"
"""The file in the agent's data directory that names the interface of each `--ip`."""
OWN_INTERFACE_PREFIX: Final = "decube"
"""The start of the names of the agent's bridge and tunnels."""
_LOCAL_INTERFACES: Final = (
    *("lo", "docker", "br-", "virbr", "podman", "lxc", "lxd"),
    *("cni", "flannel", "cilium", "tunl", "vxlan.cali", "weave", "antrea", "kube-", "nodelocaldns"),
)
"""The starts of the names of interfaces that lead only to local guests, or to pods."""
_LOOPBACK_ADDRESSES: Final = {IPV4: "127.0.0.1", IPV6: "::1"}
_LOOPBACKS: Final = frozenset(_LOOPBACK_ADDRESSES.values())
_GROUPS: Final = (5, 7, 9, 11)
"""The netlink groups `RTNLGRP_*_IFADDR` and `RTNLGRP_*_ROUTE` of both families."""
_PAUSE_S: Final = 0.25
_RESYNC_PERIOD_S: Final = 30.0
_ADDRESS_MISSING: Final = NodeProblemType(NETWORK_DEGRADED, "NodeAddressMissing")
_log = structlog.get_logger("decube.agent")


class NodeAddressConfig(NamedTuple):
    """The settings for selecting the node's IPs: IP families, `--ip`, and IPs to exclude."""

    families: tuple[IpFamily, ...]
    """The IP families of the cluster, primary first."""
    configured: tuple[str, ...] = ()
    """The addresses of `--ip`, at most one of each family."""
    excluded: tuple[str, ...] = ()
    """The cluster IPs that the agent itself assigns to the machine."""
    public: tuple[str, ...] = ()
    """The addresses of `--public-ip`, at most one of each family."""


class HostAddressSnapshot(NamedTuple):
    """The host's IPs, and the source IPs of its default routes and its routes to API servers."""

    assigned: Sequence[InterfaceAddress]
    server_sources: Sequence[str] = ()
    default_sources: Sequence[str] = ()


class NodeAddressTracker:
    """Tracks the node's addresses: at most one for each IP family, the primary one first."""

    def __init__(
        self,
        config: NodeAddressConfig,
        servers: FailoverList,
        data_directory: Path,
        problems: NodeProblemTracker,
        clock: Clock,
    ) -> None:
        self._config = config
        self._servers = servers
        self._problems = problems
        self._clock = clock
        self._file = data_directory / INTERFACES_FILE
        self._interfaces = _read_saved_node_ip_interfaces(self._file)
        self._resolved_servers: list[str] = []
        self._changed = asyncio.Event()
        self.addresses: tuple[str, ...] = ()
        """Never empty. Loopback only if the machine has had no address since the agent's start."""
        self.own_addresses: tuple[str, ...] = ()
        """The same, with the machine's own address in the place of one that a router translates."""
        self.refresh()

    @property
    def primary_ip(self) -> str:
        """The first `InternalIP` of the Node, and the `hostIP` of its pods."""
        return self.addresses[0]

    @property
    def public_addresses(self) -> tuple[str, ...]:
        """The `ExternalIP`s of the Node, at most one for each IP family."""
        translated = (ip for ip in self.addresses if ip not in self.own_addresses)
        by_family = {ip_family_of(ip): ip for ip in (*translated, *self._config.public)}
        return tuple(by_family.values())

    @property
    def all_addresses(self) -> tuple[str, ...]:
        """All addresses that lead to the node."""
        return tuple(dict.fromkeys((*self.addresses, *self.own_addresses, *self.public_addresses)))

    async def wait_for_change(self, previous: tuple[str, ...]) -> tuple[str, ...]:
        """Wait until the addresses differ from `previous`, and return them."""
        while self.addresses == previous:
            await self._changed.wait()
        return self.addresses

    async def wait_for_any_change(self, previous: tuple[str, ...]) -> tuple[str, ...]:
        """Wait until `all_addresses` differ from `previous`, and return them."""
        while self.all_addresses == previous:
            await self._changed.wait()
        return self.all_addresses

    async def run(self) -> None:
        """Update the node's IPs when the host's addresses or routes change, until cancelled."""
        is_due = asyncio.Event()
        with NetlinkSubscription(NETLINK_ROUTE, _GROUPS, lambda _: is_due.set(), is_due.set):
            while True:
                is_due.clear()
                self.refresh()
                await self._clock.sleep(_PAUSE_S)
                await wait_at_most(is_due.wait(), _RESYNC_PERIOD_S)

    async def resolve_api_server_hostnames(self) -> None:
        """Resolve API server hostnames, as the routes to their IPs help select the node's IP."""
        for host, port in self._servers.all():
            if not Address(host, port).is_ip:
                self._resolved_servers += await run_in_network_thread(partial(resolve_host, host))
        self.refresh()

    def refresh(self) -> None:
        """Select the node's IPs again from the host's current addresses and routes."""
        host = self._read_host_addresses()
        self._save_node_ip_interfaces(host.assigned)
        addresses = select_node_addresses(self._config, host, self.addresses, self._interfaces)
        assigned = {entry.address for entry in host.assigned}
        # An `--ip` that no interface ever had is translated by a router, and so never missing.
        translated = set(self._config.configured) - self._interfaces.keys()
        missing = set(addresses) - assigned - translated - _LOOPBACKS
        if missing:
            self._problems.report(
                _ADDRESS_MISSING,
                f"this machine no longer has the address {', '.join(sorted(missing))}, and no "
                "other to replace it: check its network interface",
            )
        else:
            self._problems.clear(_ADDRESS_MISSING)
        own = tuple(
            self._find_own_address(ip, host) if ip in translated else ip for ip in addresses
        )
        if (addresses, own) != (self.addresses, self.own_addresses):
            if self.addresses:
                _log.info("the node's address has changed", old=self.own_addresses, new=own)
                shut_down_connections_from(set(self.own_addresses) - assigned - _LOOPBACKS)
            self.addresses, self.own_addresses = addresses, own
            self._changed.set()
            self._changed.clear()

    def _find_own_address(self, translated: str, host: HostAddressSnapshot) -> str:
        """Return the address to which a router translates an `--ip`, or else that itself."""
        if Address(translated, 0).is_loopback:
            return translated
        family = ip_family_of(translated)
        previous = _filter_by_ip_family(self.own_addresses, family)
        found = _select_node_ip_for_family(family, host, previous, self._config.excluded)
        return found or next(iter(previous), translated)

    def _read_host_addresses(self) -> HostAddressSnapshot:
        servers = [host for host, port in self._servers.all() if Address(host, port).is_ip]
        sources = map(route_source, (*servers, *self._resolved_servers))
        return HostAddressSnapshot(interface_addresses(), list(sources), default_route_sources())

    def _save_node_ip_interfaces(self, assigned: Iterable[InterfaceAddress]) -> None:
        """Save the interface of each `--ip`, because the address can change during a reboot."""
        found = {
            entry.address: entry.interface
            for entry in assigned
            if entry.address in self._config.configured
        }
        if found.items() <= self._interfaces.items():
            return
        self._interfaces |= found
        try:
            replace_file(self._file, json.dumps(self._interfaces).encode())
        except OSError as error:
            _log.warning("cannot save the node's interface", reason=system_reason(error))


def select_node_addresses(
    config: NodeAddressConfig,
    host: HostAddressSnapshot,
    previous: Sequence[str],
    interfaces: Mapping[str, str],
) -> tuple[str, ...]:
    """Select the node's IPs from the host's addresses, at most one per IP family.

    `interfaces` maps each `--ip` address to the interface on which it was last seen. An IP outside
    the cluster's IP families is selected only if it was given with `--ip` or there is no other.
    """
    selected: dict[IpFamily, str] = {}
    for family in IP_FAMILIES:
        kept = _filter_by_ip_family(previous, family)
        if configured := _filter_by_ip_family(config.configured, family):
            selected[family] = _resolve_configured_node_ip(configured[0], host, kept, interfaces)
        elif address := _select_node_ip_for_family(family, host, kept, config.excluded):
            selected[family] = address
    if previous and previous[0] not in _LOOPBACKS:
        selected.setdefault(ip_family_of(previous[0]), previous[0])  # Between two DHCP leases.
    desired_families = dict.fromkeys((*config.families, *map(ip_family_of, config.configured)))
    addresses = tuple(selected[family] for family in desired_families if family in selected)
    return addresses or tuple(selected.values()) or (_LOOPBACK_ADDRESSES[config.families[0]],)


def _resolve_configured_node_ip(
    address: str, host: HostAddressSnapshot, previous: Sequence[str], interfaces: Mapping[str, str]
) -> str:
    """Return a configured `--ip`, or if it is gone, its replacement on the same interface."""
    if address not in interfaces or any(entry.address == address for entry in host.assigned):
        return address
    on_interface = [
        entry.address
        for entry in host.assigned
        if entry.interface == interfaces[address] and entry.is_stable
    ]
    candidates = _filter_by_ip_family(on_interface, ip_family_of(address))
    preferred = (ip for ip in (*previous, *host.server_sources) if ip in candidates)
    return next(iter((*preferred, *candidates, *previous, address)))


def _select_node_ip_for_family(
    family: str, host: HostAddressSnapshot, previous: Sequence[str], excluded: Sequence[str]
) -> str:
    """Return the best address of an IP family, "" if the machine has none."""
    usable = {
        entry.address: entry
        for entry in host.assigned
        if ip_family_of(entry.address) == family
        and entry.address not in excluded
        and not entry.interface.startswith(OWN_INTERFACE_PREFIX)
    }
    for sources in (host.server_sources, host.default_sources):
        routed = [
            ip
            for source in sources
            if source in usable
            for ip in _replace_temporary_ip_with_stable_ips(source, usable)
        ]
        if routed:  # The order of the servers changes with each failover.
            return next((ip for ip in previous if ip in routed), routed[0])
    others = [
        ip
        for ip, entry in usable.items()
        if entry.is_stable and not entry.interface.startswith(_LOCAL_INTERFACES)
    ]
    return next(iter((*(ip for ip in previous if ip in usable), *others)), "")


def _replace_temporary_ip_with_stable_ips(
    source: str, usable: Mapping[str, InterfaceAddress]
) -> list[str]:
    """Return a route's source IP, or if that is temporary, the stable IPs of its interface."""
    if usable[source].is_stable:
        return [source]
    interface = usable[source].interface
    stable = [
        ip for ip, entry in usable.items() if entry.interface == interface and entry.is_stable
    ]
    return stable or [source]


def _filter_by_ip_family(addresses: Iterable[str], family: str) -> list[str]:
    return [address for address in addresses if ip_family_of(address) == family]


def _read_saved_node_ip_interfaces(file: Path) -> dict[str, str]:
    try:
        return {str(ip): str(name) for ip, name in json.loads(file.read_bytes()).items()}
    except OSError, ValueError, AttributeError:
        return {}
