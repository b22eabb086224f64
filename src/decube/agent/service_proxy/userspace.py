"""The userspace proxier, a fallback for hosts without nftables: this process relays the traffic.

Local routes deliver the packets for cluster IPs to this host, where a socket listens on each
frontend that has endpoints. The kernel rejects connections to the other frontends. Endpoints see
the node's IP instead of the client's.
"""

from __future__ import annotations

import asyncio
import socket
from functools import partial
from ipaddress import ip_address, ip_network
from itertools import count
from typing import TYPE_CHECKING, Final

from decube.agent.service_proxy.frontends import ALL_PORTS, DROPPING_FRONTEND
from decube.agent.service_proxy.nft import ROUTE_PROTOCOL
from decube.agent.service_proxy.relays import TcpRelay, UdpRelay, connect_to_endpoint
from decube.agent.service_proxy.table import REMEMBERED_CLIENTS_MAX
from decube.kit.errors import system_reason
from decube.kit.net.addresses import Address
from decube.kit.net.ip_families import socket_family_of
from decube.kit.process.subprocesses import run_program

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

    from decube.agent.service_proxy.desired_state import DesiredProxyState
    from decube.agent.service_proxy.frontends import ServiceFrontend

_TCP, _UDP = "6", "17"
_IP_FREEBIND: Final = 15


class UserspaceProxier:
    """Proxies Services through sockets. It has the same interface as `NftablesProxier`."""

    def __init__(self) -> None:
        self.is_synced = True
        self._listeners: dict[str, asyncio.Server | UdpRelay] = {}
        self._tcp_relay = TcpRelay()
        self._routed_ips: set[str] = set()
        self._clients: dict[tuple[str, str], tuple[str, float]] = {}
        """For session affinity: the endpoint and its expiry, by frontend address and client IP."""
        self._errors: dict[str, str] = {}

    async def sync(self, desired: DesiredProxyState) -> None:
        """Listen on exactly the Service addresses that have endpoints. Raises `Unavailable`."""
        while desired.is_dirty:
            desired.recompute_next_batch_of_changed_services()
        # No socket listens on all ports. This node's DNS gives the IPs of those pods instead.
        served = {
            address
            for address, frontend in desired.frontends.items()
            if frontend.endpoints and not address.endswith(ALL_PORTS)
        }
        for address in self._listeners.keys() - served:
            self._listeners.pop(address).close()
        for address, listener in self._listeners.items():
            if isinstance(listener, UdpRelay):
                serving = desired.frontends[address].serving_endpoints
                listener.close_stale_sessions(serving)
        self._errors.clear()
        for address in served - self._listeners.keys():
            ip, protocol, port = address.split(" . ")
            # A local route to an external or ingress IP would hide the machine that has it.
            if ip not in self._routed_ips and desired.is_cluster_ip_address(address):
                route = ("local", ip, "dev", "lo", "proto", ROUTE_PROTOCOL)
                await run_program("ip", "route", "replace", *route)
                self._routed_ips.add(ip)
            try:
                await self._listen_on_service_address(desired, address, protocol, (ip, int(port)))
            except OSError as error:
                reason = system_reason(error)
                self._errors[address] = f"cannot listen at {Address(ip, int(port))}: {reason}"
        await self._remove_routes_of_deleted_services(desired)

    async def recheck_rejected_rules(self, desired: DesiredProxyState) -> None:
        """Do nothing: each `sync` retries the addresses that could not be bound."""

    def errors_by_service_address(self, desired: DesiredProxyState) -> dict[str, str]:  # noqa: ARG002 - shared interface
        """Return an error message for each Service address that could not be bound."""
        return self._errors

    def close(self) -> None:
        """Close all listeners and connections."""
        for listener in self._listeners.values():
            listener.close()
        self._listeners.clear()
        self._tcp_relay.close()

    async def _remove_routes_of_deleted_services(self, desired: DesiredProxyState) -> None:
        for ip in self._routed_ips - {address.partition(" . ")[0] for address in desired.frontends}:
            # Unlike `delete`, `flush` succeeds if the route is gone.
            route = (ip, "table", "local", "proto", ROUTE_PROTOCOL)
            await run_program("ip", f"-{ip_address(ip).version}", "route", "flush", *route)
            self._routed_ips.remove(ip)

    async def _listen_on_service_address(
        self, desired: DesiredProxyState, address: str, protocol: str, bind_address: tuple[str, int]
    ) -> None:
        select = partial(self._select_endpoint, desired, address, count())
        if protocol == _TCP:
            self._listeners[address] = await asyncio.start_server(
                partial(self._tcp_relay.accept, partial(connect_to_endpoint, select)),
                sock=_bind_socket_to_service_address(socket.SOCK_STREAM, bind_address),
            )
        elif protocol == _UDP:
            _, self._listeners[address] = await asyncio.get_running_loop().create_datagram_endpoint(
                lambda: UdpRelay(select),
                sock=_bind_socket_to_service_address(socket.SOCK_DGRAM, bind_address),
            )

    def _select_endpoint(
        self, desired: DesiredProxyState, address: str, counter: Iterator[int], client_ip: str
    ) -> str:
        """Select an endpoint by session affinity or round robin. Return "" to reject the client."""
        frontend = desired.frontends.get(address, DROPPING_FRONTEND)
        internal = desired.node.addresses + desired.node.pod_cidrs + desired.node.pod_network
        if not (endpoints := _endpoints_for_client(frontend, client_ip, internal)):
            return ""
        now_s = asyncio.get_running_loop().time()
        endpoint, expiry_s = self._clients.pop((address, client_ip), ("", now_s))
        if expiry_s <= now_s or endpoint not in endpoints:
            endpoint = endpoints[next(counter) % len(endpoints)]
        if frontend.affinity_timeout_s:
            if len(self._clients) >= REMEMBERED_CLIENTS_MAX:
                del self._clients[next(iter(self._clients))]  # the least recently used
            self._clients[address, client_ip] = endpoint, now_s + frontend.affinity_timeout_s
        return endpoint


def _bind_socket_to_service_address(
    kind: socket.SocketKind, address: tuple[str, int]
) -> socket.socket:
    """Bind a socket to a Service address, even if no interface has that IP. Raises `OSError`."""
    bound = socket.socket(socket_family_of(address[0]), kind)
    try:
        bound.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, kind == socket.SOCK_STREAM)
        bound.setsockopt(socket.SOL_IP, _IP_FREEBIND, 1)  # IPv6 needs more than the route
        bound.bind(address)
    except OSError:
        bound.close()
        raise
    return bound


def _endpoints_for_client(
    frontend: ServiceFrontend, client_ip: str, internal_cidrs: Iterable[str]
) -> tuple[str, ...]:
    """Return the endpoints that the traffic policy and the source ranges allow for a client."""
    client = ip_address(client_ip)

    def is_client_in_cidrs(cidrs: Iterable[str]) -> bool:
        return any(client in ip_network(cidr, strict=False) for cidr in cidrs)

    if frontend.source_ranges and not is_client_in_cidrs(frontend.source_ranges):
        return ()
    if frontend.external_endpoints is not None and not is_client_in_cidrs(internal_cidrs):
        return frontend.external_endpoints
    return frontend.endpoints
