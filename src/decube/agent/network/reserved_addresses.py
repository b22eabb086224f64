"""Tracks the addresses that Services must not take on this node.

The servers have the cluster's set, which is saved for a start without them. The agent adds what
only it can know, and what must hold whatever a server says: its own way to the servers, and the
ports at which SSH, etcd and DeCube listen on this machine. It publishes these ports in its Node, so
that admission and the other nodes respect them too.
"""

from __future__ import annotations

import asyncio
import os
import re
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Final

import msgspec
import structlog

from decube.agent.service_proxy.machine import MachineAddresses
from decube.agent.service_proxy.reserved_rules import exempt_from_loaded_rules
from decube.client.destination import ServerAddress
from decube.kit.errors import DecubeError, Unavailable, system_reason
from decube.kit.files import replace_file
from decube.kit.net.addresses import ALL_INTERFACES, PORT_MAX, Address
from decube.kit.net.ip_families import IPV6
from decube.kit.net.listening_sockets import (
    ListeningSocket,
    find_socket_owners,
    read_listening_sockets,
)
from decube.kit.net.local_addresses import interface_addresses, resolve_host
from decube.kit.tasks import run_all, run_in_network_thread, wait_at_most
from decube.kube.kinds import NODES
from decube.kube.metadata import annotations_of
from decube.kube.networks import RESERVED_ADDRESSES_PATH, reserved_addresses_of_agents
from decube.kube.nodes import RESERVED_PORTS_ANNOTATION, RESERVED_PORTS_MAX, node_ips_of
from decube.model.reserved_addresses import (
    SSH_PORT,
    ReservedAddressFields,
    ReservedAddressSet,
    canonical_ip_or_empty,
    reserve_port,
)
from decube.model.virtual_addresses import VirtualAddressConfig

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator

    from decube.agent.api_servers import ApiServerAddressTracker
    from decube.agent.network.host_port_table import HostPortMapping
    from decube.agent.options import AgentOptions
    from decube.client.kubernetes.client import KubernetesClient
    from decube.client.kubernetes.informer import SharedInformer
    from decube.kit.clock import Clock
    from decube.kit.net.listening_sockets import SocketOwner
    from decube.kube.api import Node
    from decube.model.cluster_networks import ClusterNetworks
    from decube.model.reserved_addresses import ReservedAddress

RESERVED_ADDRESSES_FILE: Final = "reserved-addresses.json"
"""The name of the file in the agent's data directory."""
_SSH_DIRECTORY: Final = Path("/etc/ssh")
_SSH_PORT_LINE: Final = re.compile(r'^[ \t]*port[ \t=]+"?(\d{1,5})\b', re.IGNORECASE | re.MULTILINE)
_PROTOCOL_BY_PROGRAM: Final = {"sshd": "TCP", "dropbear": "TCP", "etcd": "TCP", "decube": ""}
"""The programs that keep their ports. DeCube's gossip has the same one for TCP and UDP."""
_WITHOUT_SERVER: Final = ReservedAddressFields((reserve_port(SSH_PORT, "TCP", "SSH"),))
_PERIOD_S: Final = 10.0
_FIRST_RESPONSE_RETRY_S: Final = 1.0
_REQUEST_S_MAX: Final = 5.0
_RESOLVE_S_MAX: Final = 2.0
_log = structlog.get_logger("decube.agent")


class ReservedAddressTracker:
    """Keeps `machine` up to date, from the servers and from this machine's sockets."""

    def __init__(
        self, options: AgentOptions, servers: ApiServerAddressTracker, clock: Clock
    ) -> None:
        self._options = options
        self._servers = servers
        self._clock = clock
        self._file = options.data / RESERVED_ADDRESSES_FILE
        saved = _read_saved_set(self._file)
        self.machine = MachineAddresses(has_synced=saved is not None)
        self._of_cluster = saved or _WITHOUT_SERVER
        self._version = ""
        self.virtual_addresses = VirtualAddressConfig()
        """The servers send these settings together with the set."""
        self.has_virtual_addresses = asyncio.Event()
        self._built_in = ReservedAddressSet()
        self._resolved: dict[str, list[str]] = {}
        self._owners: dict[ListeningSocket, SocketOwner | None] = {}
        self._of_programs: list[ReservedAddress] = []
        self._interface_ips: set[str] = set()
        self._node_ips: list[str] = []
        self._host_ports: Callable[[], Iterable[HostPortMapping]] = tuple

    async def clear_way_to_servers(self, networks: ClusterNetworks) -> None:
        """Exempt the reserved addresses from the rules that an earlier agent has left."""
        self._built_in = reserved_addresses_of_agents(networks)
        await self._inspect_machine()
        try:
            await exempt_from_loaded_rules(self.machine.reserved, networks.families)
        except Unavailable as error:
            _log.warning("cannot exempt reserved addresses from old rules", error=error.message)

    async def run(
        self,
        api: KubernetesClient,
        nodes: SharedInformer[Node],
        networks: ClusterNetworks,
        host_ports: Callable[[], Iterable[HostPortMapping]],
    ) -> None:
        """Follow the servers and the machine until cancelled."""
        self._host_ports = host_ports
        self._built_in, api = (
            reserved_addresses_of_agents(networks),
            api.with_timeout(_REQUEST_S_MAX),
        )
        # Apart, because an unreachable server must not delay the repair of the way to it.
        await run_all(self._follow_machine(), self._follow_servers(api), self._annotate(api, nodes))

    async def _follow_machine(self) -> None:
        while True:
            servers = self._servers.running
            await self._inspect_machine()
            await wait_at_most(self._servers.wait_for_change(servers), _PERIOD_S)

    async def _inspect_machine(self) -> None:
        await asyncio.to_thread(self._read_machine)
        for host in {host for host, _ in self._destinations() if not Address(host, 0).is_ip}:
            with suppress(TimeoutError):  # The last result stays.
                async with asyncio.timeout(_RESOLVE_S_MAX):
                    if ips := await run_in_network_thread(partial(resolve_host, host)):
                        self._resolved[host] = sorted(ips)
        self._publish()

    def _read_machine(self) -> None:
        """Read the machine's addresses and listeners. Blocks."""
        sockets = read_listening_sockets()
        # This reads all of /proc, so not for UDP: every DNS query has a new socket.
        new = [entry for entry in sockets if entry.protocol == "TCP" and entry not in self._owners]
        found = find_socket_owners([entry.inode for entry in new])
        owners = {entry: self._owners.get(entry) or found.get(entry.inode) for entry in sockets}
        entries = [reserve_port(port, "TCP", "SSH") for port in _read_configured_ssh_ports()]
        for listener, owner in sorted(owners.items(), key=lambda item: item[0].port):
            if owner and owner.pid != os.getpid() and owner.program in _PROTOCOL_BY_PROGRAM:
                ip = "" if listener.has_all_addresses else listener.ip
                protocol = _PROTOCOL_BY_PROGRAM[owner.program]
                entries.append(reserve_port(listener.port, protocol, owner.program, ip))
        self._owners, self._of_programs = owners, entries
        self._interface_ips = {entry.address for entry in interface_addresses()}

    def _destinations(self) -> Iterator[ServerAddress]:
        """Yield the addresses to which the agent connects to reach a server."""
        yield from sorted(self._servers.addresses.all())
        if proxy := self._servers.client_config.destination.proxy:
            yield ServerAddress(proxy.host, proxy.port)

    def _publish(self) -> None:
        """Combine all sources, and tell the proxy."""
        to_servers = [
            reserve_port(port, "TCP", "the agent's way to its server", ip)
            for host, port in self._destinations()
            for ip in map(canonical_ip_or_empty, self._resolved.get(host, [host]))
            if ip and 0 < port <= PORT_MAX
        ]
        health_port, machine = self._options.health[1], self.machine
        own = [reserve_port(health_port, "TCP", "the agent")] if health_port else []
        cluster_ips = self._built_in.whole_ips.keys()
        machine.ips = frozenset({*self._interface_ips, *self._node_ips} - cluster_ips)
        # Without a server's word, the ports of this machine's etcd count for those of its peers.
        servers = () if machine.has_synced else (entry.address for entry in to_servers)
        reserved = ReservedAddressSet.merge(
            self._of_cluster,
            self._built_in,
            ReservedAddressSet((*to_servers, *own, *self._of_programs), (*machine.ips, *servers)),
        )
        if reserved.fields != machine.reserved.fields:
            machine.reserved = reserved
        machine.listeners = {
            listener: owner.program if owner else ""
            for listener, owner in self._owners.items()
            if not owner or owner.pid != os.getpid()
        } | {_listener_of_host_port(mapping): "a pod's hostPort" for mapping in self._host_ports()}
        machine.notify()

    async def _follow_servers(self, api: KubernetesClient) -> None:
        while True:
            before = self._of_cluster, self.machine.has_synced
            with suppress(Unavailable):
                await self._fetch(api)
                self.machine.has_synced = True
            if (self._of_cluster, self.machine.has_synced) != before:
                self._publish()
            has_synced, period_s = self.machine.has_synced, api.poll_interval_s(_PERIOD_S)
            await self._clock.sleep(period_s if has_synced else _FIRST_RESPONSE_RETRY_S)

    async def _fetch(self, api: KubernetesClient) -> None:
        """Fetch and save the cluster's set if it has changed. Raises `Unavailable`."""
        try:
            response = await api.call("GET", f"{RESERVED_ADDRESSES_PATH}?version={self._version}")
            virtual = response.get("virtualAddresses", {})
            self.virtual_addresses = msgspec.convert(virtual, VirtualAddressConfig)
            if self.virtual_addresses:
                self.has_virtual_addresses.set()
            if response["version"] == self._version:
                return
            fields = msgspec.convert(response, ReservedAddressFields)
        except Unavailable:
            raise
        except DecubeError, msgspec.ValidationError:
            return  # The server predates the set. Services must not wait for it.
        self._version, has_changed = response["version"], fields != self._of_cluster
        self._of_cluster = fields
        try:
            if has_changed:
                await asyncio.to_thread(replace_file, self._file, msgspec.json.encode(fields))
        except OSError as error:
            _log.warning("cannot save the reserved addresses", reason=system_reason(error))

    async def _annotate(self, api: KubernetesClient, nodes: SharedInformer[Node]) -> None:
        """Keep the ports of this machine's programs in the Node's annotation."""
        name = self._options.name
        async for _ in self.machine.changes():
            if (node := nodes.objects.get(("", name))) is None:
                continue
            self._node_ips = list(filter(None, map(canonical_ip_or_empty, node_ips_of(node))))
            ports = dict.fromkeys(
                f"{entry.ports[0]}/{entry.protocol}".removesuffix("/")
                for entry in self._of_programs
                if entry.ports and entry.address in ("", *self._node_ips)
            )
            value = ",".join(list(ports)[:RESERVED_PORTS_MAX]) or None
            if annotations_of(node).get(RESERVED_PORTS_ANNOTATION) != value:
                patch = {"metadata": {"annotations": {RESERVED_PORTS_ANNOTATION: value}}}
                with suppress(DecubeError):  # It is tried again after the next inspection.
                    await api.patch(NODES, "", name, patch)


def _listener_of_host_port(mapping: HostPortMapping) -> ListeningSocket:
    ip = mapping.host_ip or ("::" if mapping.family == IPV6 else ALL_INTERFACES)
    return ListeningSocket(ip, mapping.protocol.upper(), mapping.host_port, inode=0)


def _read_configured_ssh_ports() -> list[int]:
    """Return the ports of OpenSSH's settings, at which systemd may listen until sshd is needed."""
    ports: set[int] = set()
    for file in (_SSH_DIRECTORY / "sshd_config", *_SSH_DIRECTORY.glob("sshd_config.d/*.conf")):
        with suppress(OSError):
            ports.update(map(int, _SSH_PORT_LINE.findall(file.read_text(errors="replace"))))
    return sorted(port for port in ports if 0 < port <= PORT_MAX)


def _read_saved_set(file: Path) -> ReservedAddressFields | None:
    try:
        return msgspec.json.decode(file.read_bytes(), type=ReservedAddressFields)
    except OSError, msgspec.DecodeError:
        return None
