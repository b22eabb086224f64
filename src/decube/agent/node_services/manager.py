"""Serves node-local DNS and proxies `kubernetes.default`; a standby process covers restarts."""

from __future__ import annotations

import asyncio
import json
import os
import socket
import subprocess
from contextlib import suppress
from typing import TYPE_CHECKING, Final

from decube.agent.dns.journal import ZONE_FILE
from decube.agent.dns.listeners import bind_socket
from decube.agent.dns.resolv_conf import HOST_RESOLV_CONF, ResolvConfReloader
from decube.agent.node_services import standby
from decube.agent.node_services.api_relay import relay_api_connections
from decube.agent.node_services.handover import CONTROL_ADDRESS
from decube.agent.node_services.standby import API_PORT, DNS_PORT
from decube.agent.node_state.problems import DNS_DEGRADED, NETWORK_DEGRADED, NodeProblemType
from decube.kit.errors import system_reason
from decube.kit.net.addresses import Address
from decube.kit.process.interpreter import python_command
from decube.kit.process.pidfd import open_pidfd
from decube.kit.tasks import wait_for_any

if TYPE_CHECKING:
    from pathlib import Path

    from decube.agent.api_servers import ApiServerAddressTracker
    from decube.agent.node_services.handover import InheritedListeningSockets
    from decube.agent.node_state.problems import NodeProblemTracker
    from decube.agent.node_state.services import ServiceAndEndpointInformers
    from decube.kit.clock import Clock
    from decube.model.cluster_networks import ClusterNetworks

_SHELL: Final = ("/bin/sh", "-c", 'read -r _; exec "$@"', "decube-standby")
"""Waits for the end of its input, which only the agent can write. Python would take megabytes."""
_RETRY_S: Final = 2.0
_REJECTION_REPORTED_S: Final = 60.0
_API_RELAY_FAILED: Final = NodeProblemType(NETWORK_DEGRADED, "APIAddressUnavailable")
_API_RELAY_FULL: Final = NodeProblemType(NETWORK_DEGRADED, "TooManyAPIConnections")
_NO_STANDBY: Final = NodeProblemType(DNS_DEGRADED, "DNSWithoutStandby")


class DnsAndApiProxyManager:
    """Runs the node's DNS server and `kubernetes.default` proxy, and owns their sockets."""

    def __init__(  # noqa: PLR0913 - its dependencies
        self,
        networks: ClusterNetworks,
        servers: ApiServerAddressTracker,
        data_directory: Path,
        problems: NodeProblemTracker,
        clock: Clock,
        *,
        handover: InheritedListeningSockets | None,
    ) -> None:
        """`handover` has the sockets inherited from the process that served during a restart."""
        self._networks = networks
        self._servers = servers
        self._directory = data_directory.absolute()
        self._problems = problems
        self._clock = clock
        self._handover = handover
        self._sockets: dict[tuple[int, str, int], socket.socket] = {}
        self._control: socket.socket | None = None
        self._is_standby_outdated = asyncio.Event()
        for inherited in handover.sockets if handover else ():
            self._adopt_inherited_socket(inherited)

    async def serve_dns(self, informers: ServiceAndEndpointInformers) -> None:
        """Serve DNS until cancelled."""
        from decube.agent.dns.server import ClusterDnsServer  # noqa: PLC0415
        from decube.agent.service_proxy.nft import is_nft_installed  # noqa: PLC0415

        await ClusterDnsServer(
            informers,
            self._networks.dns_address,
            DNS_PORT,
            ResolvConfReloader(HOST_RESOLV_CONF, self._clock).name_servers,
            self._clock,
            problems=self._problems,
            domain=self._networks.cluster_domain,
            zone_file=self._directory / ZONE_FILE,
            bind=self._get_or_bind_listening_socket,
            # A third-party CNI plugin can translate cluster IPs before the proxy sees them.
            has_all_ports=is_nft_installed() and self._problems.owns_network,
        ).run()

    async def serve_api_proxy(self) -> None:
        """Relay connections to the cluster IP of `kubernetes.default` until cancelled."""
        cluster_ip = self._networks.api_address
        while True:
            try:
                listener = self._get_or_bind_listening_socket(
                    socket.SOCK_STREAM, cluster_ip, API_PORT
                )
            except OSError as error:
                address = Address(cluster_ip, API_PORT)
                message = f"pods cannot reach the API at {address}: {system_reason(error)}"
                self._problems.report(_API_RELAY_FAILED, message)
                await self._clock.sleep(_RETRY_S)
            else:
                self._problems.clear(_API_RELAY_FAILED)
                await relay_api_connections(
                    listener, self._servers.addresses, self._report_api_proxy_overload
                )

    def _report_api_proxy_overload(self, reason: str) -> None:
        """Set a Node condition for one minute when the API proxy rejects a connection."""
        if _API_RELAY_FULL not in self._problems.messages:
            self._problems.report(_API_RELAY_FULL, f"connections to the API are rejected: {reason}")
            loop = asyncio.get_running_loop()
            loop.call_later(_REJECTION_REPORTED_S, self._problems.clear, _API_RELAY_FULL)

    async def maintain_standby_process(self) -> None:
        """Keep an idle process ready to serve DNS and `kubernetes.default` if the agent exits."""
        while True:
            try:
                await self._supervise_idle_standby_process()
            except OSError as error:
                message = f"DNS will pause while the agent restarts: {system_reason(error)}"
                self._problems.report(_NO_STANDBY, message)
                self._stop_previous_standby_process()
                await self._clock.sleep(_RETRY_S)

    async def _supervise_idle_standby_process(self) -> None:
        """Start and monitor the process that takes over DNS and the API proxy if the agent exits.

        Kills it and returns when the listening sockets or the API server addresses change. Raises
        `OSError` if it dies or cannot start.
        """
        loop, control = asyncio.get_running_loop(), self._listen_for_socket_handover()
        self._is_standby_outdated.clear()
        servers = self._servers.running
        process = self._start_idle_standby_process(control)
        is_needed = False
        try:
            with open(open_pidfd(process.pid), "rb", buffering=0) as exited:  # noqa: ASYNC230, PTH123
                self._problems.clear(_NO_STANDBY)
                self._stop_previous_standby_process()
                loop.add_reader(exited.fileno(), self._is_standby_outdated.set)
                loop.add_reader(control.fileno(), _reject_request_for_listening_sockets, control)
                try:
                    await wait_for_any(
                        self._is_standby_outdated.wait(), self._servers.wait_for_change(servers)
                    )
                finally:
                    loop.remove_reader(exited.fileno())
                    loop.remove_reader(control.fileno())
            if process.poll() is not None:
                raise ChildProcessError(f"its standby has ended with code {process.returncode}")
        except asyncio.CancelledError:
            is_needed = standby.node_has_pods(self._directory)
            raise
        finally:
            if not is_needed:
                process.kill()
                process.wait()
            if process.stdin is not None:
                process.stdin.close()

    def _start_idle_standby_process(self, control: socket.socket) -> subprocess.Popen[bytes]:
        """Spawn the standby DNS and API proxy with `Popen`, so that it outlives the event loop."""
        config = standby.StandbyDnsAndApiProxyConfig(
            [shared.fileno() for shared in (control, *self._sockets.values())],
            str(self._directory),
            self._networks.cluster_domain,
            self._networks.dns_address,
            list(self._servers.addresses.all()),
            os.getpid(),
        )
        return subprocess.Popen(  # noqa: S603 - this program
            [*_SHELL, *python_command("-m", standby.__name__, json.dumps(config._asdict()))],
            stdin=subprocess.PIPE,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
            cwd="/",
            pass_fds=config.descriptors,
            start_new_session=True,
        )

    def _stop_previous_standby_process(self) -> None:
        if self._handover is not None:
            self._handover.request_standby_exit()
            self._handover = None

    def _get_or_bind_listening_socket(
        self, kind: socket.SocketKind, address: str, port: int
    ) -> socket.socket:
        """Return a duplicate of an address's listening socket, binding the socket if needed.

        The original stays open for the process that serves it while the agent is down. Raises
        `OSError`.
        """
        if (kind, address, port) not in self._sockets:
            self._sockets[kind, address, port] = bind_socket(kind, address, port)
            self._is_standby_outdated.set()
        return self._sockets[kind, address, port].dup()

    def _listen_for_socket_handover(self) -> socket.socket:
        if self._control is None:
            with socket.socket(socket.AF_UNIX, socket.SOCK_STREAM) as control:
                control.settimeout(0)
                control.bind(CONTROL_ADDRESS)
                control.listen()
                self._control = control.dup()
        return self._control

    def _adopt_inherited_socket(self, inherited: socket.socket) -> None:
        """Keep a socket inherited at an agent restart, or close it if its IP is obsolete."""
        service_addresses = (
            (self._networks.dns_address, DNS_PORT),
            (self._networks.api_address, API_PORT),
        )
        if inherited.family == socket.AF_UNIX:
            self._control = inherited
        elif (address := inherited.getsockname()[:2]) in service_addresses:
            host, port = address
            self._sockets[inherited.type, host, port] = inherited
        else:
            inherited.close()


def _reject_request_for_listening_sockets(control: socket.socket) -> None:
    with suppress(OSError):
        control.accept()[0].close()
