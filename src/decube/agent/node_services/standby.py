"""The standby process, which serves cluster DNS and the API's cluster IP while no agent runs.

It has no credentials, and answers from the DNS zone that the agent last saved. It exits when a new
agent has taken its sockets, when the node has no pods, or when an agent starts that is too old to
take them.
"""

from __future__ import annotations

import asyncio
import json
import socket
import sys
from contextlib import suppress
from pathlib import Path
from typing import Final, NamedTuple

from decube.agent.dns.forwarder import Forwarder
from decube.agent.dns.journal import ZONE_FILE, DnsRecordsFile
from decube.agent.dns.listeners import TcpListener, UdpListener
from decube.agent.dns.resolv_conf import HOST_RESOLV_CONF, ResolvConfReloader
from decube.agent.dns.resolver import Resolver
from decube.agent.dns.zone import ClusterDnsZone
from decube.agent.node_services.api_relay import relay_api_connections
from decube.agent.node_services.handover import (
    DISMISS,
    is_unix_socket_peer_trusted,
    socket_from_inherited_fd,
)
from decube.client.destination import FailoverList, ServerAddress
from decube.kit.clock import SystemClock
from decube.kit.tasks import cancel_and_wait

API_PORT: Final = 443
DNS_PORT: Final = 53
_CHECK_INTERVAL_S: Final = 1.0
_CLOCK: Final = SystemClock()


class StandbyDnsAndApiProxyConfig(NamedTuple):
    """The sockets, DNS settings and API servers that the agent passes to its standby process.

    Passed as a JSON argument. After an upgrade, newer code may read it.
    """

    descriptors: list[int]
    data_directory: str
    cluster_domain: str
    dns_address: str
    servers: list[tuple[str, int]]
    agent_pid: int


def node_has_pods(data_directory: Path) -> bool:
    """Return whether the node has any pod, and so needs DNS while no agent runs."""
    return any((data_directory / "pods").glob("*"))


class _StandbyDnsAndApiProxy:
    """Serves DNS and the API's cluster IP while no agent runs, then hands over its sockets."""

    def __init__(self, config: StandbyDnsAndApiProxyConfig) -> None:
        self._config = config
        self._directory = Path(config.data_directory)
        self._sockets = list(map(socket_from_inherited_fd, config.descriptors))
        self._clients: set[asyncio.Task[None]] = set()
        self._is_dismissed = asyncio.Event()

    async def run(self) -> None:
        resolver = self._create_dns_resolver()
        tasks = [
            asyncio.create_task(self._serve_inherited_socket(shared, resolver))
            for shared in self._sockets
        ]
        tasks.append(asyncio.create_task(self._wait_until_agent_restarts_or_no_pods_left()))
        dismissal = asyncio.create_task(self._is_dismissed.wait())
        await asyncio.wait((*tasks, dismissal), return_when=asyncio.FIRST_COMPLETED)
        await cancel_and_wait(*tasks, dismissal)

    def _create_dns_resolver(self) -> Resolver:
        zone = ClusterDnsZone(self._config.cluster_domain, self._config.dns_address)
        DnsRecordsFile(self._directory / ZONE_FILE, zone).load()
        upstreams, own = (
            ResolvConfReloader(HOST_RESOLV_CONF, _CLOCK),
            (self._config.dns_address, DNS_PORT),
        )
        return Resolver(
            zone, Forwarder(lambda: [ns for ns in upstreams.name_servers() if ns != own], _CLOCK)
        )

    async def _serve_inherited_socket(self, shared: socket.socket, resolver: Resolver) -> None:
        if shared.family == socket.AF_UNIX:
            await self._serve_socket_handover(shared)
        elif shared.type == socket.SOCK_DGRAM:
            await UdpListener(shared, resolver).run()
        elif shared.getsockname()[1] == DNS_PORT:
            await TcpListener(shared, resolver).run()
        else:
            servers = FailoverList(ServerAddress(*server) for server in self._config.servers)
            await relay_api_connections(shared, servers)

    async def _serve_socket_handover(self, control: socket.socket) -> None:
        while True:
            connection, _ = await asyncio.get_running_loop().sock_accept(control)
            task = asyncio.create_task(self._send_sockets_to_new_agent(connection))
            self._clients.add(task)
            task.add_done_callback(self._clients.discard)

    async def _send_sockets_to_new_agent(self, connection: socket.socket) -> None:
        with connection, suppress(OSError):
            if not is_unix_socket_peer_trusted(connection):
                return
            socket.send_fds(connection, [b"."], self._config.descriptors)
            if await asyncio.get_running_loop().sock_recv(connection, 1) == DISMISS:
                connection.detach()  # It stays open, so that its end shows this process's exit.
                self._is_dismissed.set()

    async def _wait_until_agent_restarts_or_no_pods_left(self) -> None:
        """Wait until the node has no pods, or a new agent runs without requesting a handover.

        In a handover, an agent inherits this process's DNS and API proxy sockets.
        """
        checks_with_other_agent = 0
        while node_has_pods(self._directory) and checks_with_other_agent <= 1:
            await _CLOCK.sleep(_CHECK_INTERVAL_S)
            holders = _pids_holding_file_lock(self._directory / "lock") - {self._config.agent_pid}
            is_waiting = bool(holders) and not self._clients
            checks_with_other_agent = checks_with_other_agent + 1 if is_waiting else 0


def _pids_holding_file_lock(file: Path) -> set[int]:
    """Return the PIDs of the processes that hold a `flock` on a file.

    Reads `/proc/locks`, because testing the lock by taking it could lock out a starting agent.
    """
    try:
        inode, locks = file.stat().st_ino, Path("/proc/locks").read_text().splitlines()
    except OSError:
        return set()
    # For example: `1: FLOCK  ADVISORY  WRITE 812 fe:00:393241 0 EOF`
    rows = (line.split() for line in locks)
    return {int(row[4]) for row in rows if row[1] == "FLOCK" and row[5].endswith(f":{inode}")}


if __name__ == "__main__":
    asyncio.run(
        _StandbyDnsAndApiProxy(StandbyDnsAndApiProxyConfig(**json.loads(sys.argv[1]))).run()
    )
