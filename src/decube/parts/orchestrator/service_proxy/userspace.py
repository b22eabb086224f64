"""Serves Services without nftables: this process passes the data of each connection.

The kernel delivers packets for service addresses to this machine, where a socket listens at each
address that has endpoints. Without a socket, connections are refused. Endpoints see the machine's
address as that of their client.
"""

from __future__ import annotations

import asyncio
from ipaddress import IPv4Address, IPv4Network
from itertools import count
from typing import TYPE_CHECKING

from decube.kit.errors import system_reason
from decube.parts.orchestrator.service_proxy.nft import add_local_route
from decube.parts.orchestrator.service_proxy.relays import TcpRelay, UdpRelay

if TYPE_CHECKING:
    from collections.abc import Iterable

    from decube.parts.orchestrator.service_proxy.desired_state import DesiredState
    from decube.parts.orchestrator.service_proxy.frontends import Frontend

_TCP, _UDP = "6", "17"


def chosen(frontend: Frontend, client: str, number: int, pod_ranges: Iterable[str]) -> str:
    """Return the endpoint for the nth connection, from a client; empty: none."""
    address = IPv4Address(client)

    def is_in(ranges: Iterable[str]) -> bool:
        return any(address in IPv4Network(one, strict=False) for one in ranges)

    endpoints = frontend.endpoints
    if frontend.endpoints_for_others is not None and not is_in(pod_ranges):
        endpoints = frontend.endpoints_for_others
    if not endpoints or (frontend.sources and not is_in(frontend.sources)):
        return ""
    return endpoints[(int(address) if frontend.is_sticky else number) % len(endpoints)]


class UserspaceProxier:
    """Has the methods of `KernelRules`."""

    def __init__(self) -> None:
        self.is_known = True
        self._open: dict[str, asyncio.Server | UdpRelay] = {}
        self._relays = TcpRelay()
        self._routes: set[str] = set()
        self._numbers = count()
        self._failures: dict[str, str] = {}

    async def apply(self, wanted: DesiredState) -> None:
        """Listen at all addresses that lead somewhere. Raises `Unavailable`."""
        while wanted.is_outdated:
            wanted.update()
        served = {address for address, one in wanted.frontends.items() if one.endpoints}
        for address in self._open.keys() - served:
            self._open.pop(address).close()
        for address, server in self._open.items():
            if isinstance(server, UdpRelay):
                server.keep(wanted.frontends[address].endpoints)
        self._failures.clear()
        for address in served - self._open.keys():
            host, protocol, port = address.split(" . ")
            if host not in self._routes and host not in wanted.node.addresses:
                await add_local_route(host)
                self._routes.add(host)
            try:
                await self._listen(wanted, address, protocol, (host, int(port)))
            except OSError as error:
                self._failures[address] = f"cannot listen at {host}:{port}: {system_reason(error)}"

    async def verify(self, wanted: DesiredState) -> None:
        """Do nothing: no other program can change the sockets."""

    def failures(self, wanted: DesiredState) -> dict[str, str]:  # noqa: ARG002 - as in `KernelRules`
        """Return the addresses that do not work as wanted, with the reasons."""
        return self._failures

    async def _listen(
        self, wanted: DesiredState, address: str, protocol: str, place: tuple[str, int]
    ) -> None:
        def choose(client: str) -> str:
            frontend = wanted.frontends.get(address)
            ranges = wanted.node.pod_ranges
            return chosen(frontend, client, next(self._numbers), ranges) if frontend else ""

        if protocol == _TCP:
            self._open[address] = await self._relays.listen(choose, *place)
        elif protocol == _UDP:
            loop = asyncio.get_running_loop()
            made = await loop.create_datagram_endpoint(lambda: UdpRelay(choose), local_addr=place)
            self._open[address] = made[1]

    def close(self) -> None:
        """Stop listening."""
        for server in self._open.values():
            server.close()
        self._open.clear()
        self._relays.close()
