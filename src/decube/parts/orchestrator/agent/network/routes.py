"""Keeps the paths to the pods of other nodes while nodes come and go."""

from __future__ import annotations

import asyncio
import ipaddress
import json
from contextlib import suppress
from ipaddress import IPv4Address, IPv4Network
from typing import TYPE_CHECKING, Final, NamedTuple

from decube.client.kubernetes.informer import Informer
from decube.kit.errors import DecubeError
from decube.kit.programs import run_program
from decube.parts.orchestrator.model.kinds import NODES
from decube.parts.orchestrator.node_state.problems import NETWORK_DEGRADED, Problem

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping

    from decube.client.kubernetes.client import KubernetesClient
    from decube.kit.clock import Clock
    from decube.parts.orchestrator.model.metadata import Object
    from decube.parts.orchestrator.node_state.problems import NodeProblems

_CHECK_S: Final = 10.0
_NO_ROUTES: Final = Problem(NETWORK_DEGRADED, "RoutesFailed")
_NO_ADDRESS: Final = Problem(NETWORK_DEGRADED, "NodeAddressInvalid")


class RouteController:
    """Follows the nodes for one of them."""

    def __init__(
        self,
        api: KubernetesClient,
        name: str,
        paths: NodeRoutes,
        problems: NodeProblems,
        clock: Clock,
    ) -> None:
        self._name = name
        self._nodes = Informer(api, NODES)
        self._paths = paths
        self._problems = problems
        self._clock = clock
        self._updating = asyncio.Lock()

    async def run(self) -> None:
        """Follow them until cancelled. The paths stay. Raises `Unauthenticated`."""
        async with asyncio.TaskGroup() as tasks:
            checking = None
            async for _ in self._nodes.changes():
                await self._update()
                checking = checking or tasks.create_task(self._check(), name="checked-routes")

    async def _check(self) -> None:
        """Restore routes that were removed, and repeat what has failed."""
        while True:
            await self._clock.sleep(_CHECK_S)
            async with self._updating:
                with suppress(DecubeError):  # `_update` reports a broken `ip`.
                    await self._paths.verify()
            await self._update()

    async def _update(self) -> None:
        async with self._updating:
            addresses, invalid = _others(self._nodes.objects.values(), self._name)
            self._problems.report_each(_NO_ADDRESS, invalid)
            try:
                await self._paths.lead(addresses)
            except DecubeError as error:
                text = f"the pods of some nodes cannot be reached: {error.message}"
                self._problems.report(_NO_ROUTES, text)
            else:
                self._problems.clear(_NO_ROUTES)


def _others(nodes: Iterable[Object], own: str) -> tuple[dict[str, str], dict[str, str]]:
    """Return the addresses of other nodes by the ranges of their pods, and the unusable nodes."""
    found, invalid = {}, {}
    for node in nodes:
        name, addresses = node["metadata"]["name"], node.get("status", {}).get("addresses") or ()
        at = next((one["address"] for one in addresses if one["type"] == "InternalIP"), "")
        network = node.get("spec", {}).get("podCIDR", "")
        if name == own or not at or not network:
            continue
        try:
            # Nodes write their addresses themselves, and these become commands.
            found[str(IPv4Network(network))] = str(IPv4Address(at))
        except ValueError:
            invalid[f"node {name}"] = f"no route, because {at} or {network} is not IPv4"
    return found, invalid


# MERGED Leads to the pods of other nodes: directly on one network, and through a tunnel beyond routers.
# MERGED
# MERGED The tunnel is one VXLAN device. Each node's end of it has addresses that follow from the range of
# MERGED its pods, so nodes need not know more of each other.

TUNNEL: Final = "decube1"
OWN_ROUTES: Final = "77"
"""Marks the routes to other nodes."""
_PORT: Final = 4789
_ID: Final = 1
_MTU: Final = 1450
"""The usual size of packets without the 50 bytes that the tunnel adds."""


class _Path(NamedTuple):
    """The address of a node, and whether a router is between."""

    address: str
    is_far: bool


class NodeRoutes:
    """The paths from one node. `pod_range` is that of its own pods."""

    def __init__(self, address: str, pod_range: str) -> None:
        self._address = address
        self._range = pod_range
        self._present: dict[str, _Path] = {}
        self._is_first = True
        self._has_tunnel = False

    async def lead(self, nodes: Mapping[str, str]) -> None:
        """Lead to these nodes: their addresses by the ranges of their pods. Raises `Unavailable`.

        What cannot be done for one node does not keep others from being reached.
        """
        if self._is_first:
            await _remove_routes(await _own_routes() - nodes.keys())  # of a former agent
            self._is_first = False
        if nodes == {pods: path.address for pods, path in self._present.items()}:
            return
        near = await _near_networks()
        wanted = {pods: _Path(at, not _is_in(at, near)) for pods, at in nodes.items()}
        changed = {pods: path for pods, path in wanted.items() if self._present.get(pods) != path}
        gone = {pods: path for pods, path in self._present.items() if pods not in wanted}
        for pods in gone:  # Their removal fails if it is repeated.
            del self._present[pods]
        await _remove_routes(gone)
        await _forget_ends({pods: path.address for pods, path in gone.items() if path.is_far})
        lines = [
            f"route replace {pods} via {path.address} proto {OWN_ROUTES}"
            for pods, path in changed.items()
            if not path.is_far
        ]
        far = {pods: path.address for pods, path in changed.items() if path.is_far}
        try:
            if lines:
                await run_program("ip", "-force", "-batch", "-", text=_text(lines))
        finally:
            if far:
                await self._open_tunnel()
                await _lead_through_tunnel(far)
        self._present = wanted

    async def verify(self) -> None:
        """Let the next `lead` restore routes that are gone. Raises `Unavailable`.

        The kernel removes them when their interface goes down.
        """
        if self._present and self._present.keys() - await _own_routes():
            self._present, self._is_first, self._has_tunnel = {}, True, False

    async def _open_tunnel(self) -> None:
        """Make this node's end of the tunnel, which can be left of a former address."""
        if self._has_tunnel:
            return
        if TUNNEL in await run_program("ip", "-brief", "link", "show", "type", "vxlan"):
            await run_program("ip", "link", "delete", TUNNEL)
        kind = f"type vxlan id {_ID} local {self._address} dstport {_PORT} nolearning"
        command = f"link add {TUNNEL} address {_hardware(self._range)} mtu {_MTU} {kind}"
        await run_program("ip", *command.split())
        lines = [f"link set {TUNNEL} up", f"address replace {_end(self._range)}/32 dev {TUNNEL}"]
        await run_program("ip", "-batch", "-", text=_text(lines))
        self._has_tunnel = True


async def _own_routes() -> set[str]:
    """Return the ranges to which an agent has added routes."""
    found = json.loads(await run_program("ip", "-json", "-4", "route", "show", "proto", OWN_ROUTES))
    return {one["dst"] for one in found}


async def _remove_routes(ranges: Iterable[str]) -> None:
    for pods in ranges:
        await run_program("ip", "route", "flush", "exact", pods, "proto", OWN_ROUTES)


async def _lead_through_tunnel(nodes: Mapping[str, str]) -> None:
    ends = [
        f"fdb replace {_hardware(pods)} dev {TUNNEL} dst {address}"
        for pods, address in nodes.items()
    ]
    await run_program("bridge", "-force", "-batch", "-", text=_text(ends))
    lines: list[str] = []
    for pods in nodes:
        lines += (
            f"neighbour replace {_end(pods)} lladdr {_hardware(pods)} dev {TUNNEL}",
            f"route replace {pods} via {_end(pods)} dev {TUNNEL} proto {OWN_ROUTES} onlink",
        )
    await run_program("ip", "-force", "-batch", "-", text=_text(lines))


async def _forget_ends(nodes: Mapping[str, str]) -> None:
    if not nodes:
        return
    lines = [f"neighbour delete {_end(pods)} dev {TUNNEL}" for pods in nodes]
    await run_program("ip", "-force", "-batch", "-", text=_text(lines))
    ends = [f"fdb delete {_hardware(pods)} dev {TUNNEL} dst {nodes[pods]}" for pods in nodes]
    await run_program("bridge", "-force", "-batch", "-", text=_text(ends))


def _end(pods: str) -> str:
    """Return the address of a node's end of the tunnel, which no pod has."""
    return str(ipaddress.ip_network(pods).network_address)


def _hardware(pods: str) -> str:
    """Return the hardware address of a node's end of the tunnel."""
    return "02:" + ":".join(f"{part:02x}" for part in (*ipaddress.ip_address(_end(pods)).packed, 2))


async def _near_networks() -> list[ipaddress.IPv4Network]:
    """Return the networks that this machine reaches without a router."""
    found = json.loads(await run_program("ip", "-json", "-4", "address", "show", "scope", "global"))
    return [
        ipaddress.IPv4Network(f"{one['local']}/{one['prefixlen']}", strict=False)
        for link in found
        for one in link.get("addr_info", ())
        if one  # those of another scope are empty
    ]


def _is_in(address: str, networks: list[ipaddress.IPv4Network]) -> bool:
    return any(ipaddress.ip_address(address) in network for network in networks)


def _text(lines: list[str]) -> str:
    return "".join(f"{line}\n" for line in lines)
