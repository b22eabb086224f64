"""Keeps the paths to the pods of other nodes while nodes come and go."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from ipaddress import IPv4Address, IPv4Network
from typing import TYPE_CHECKING, Final

from decube.client.kubernetes.informer import Informer
from decube.kit.errors import DecubeError
from decube.parts.orchestrator.model.kinds import NODES
from decube.parts.orchestrator.node_state.problems import NETWORK_DEGRADED, Problem

if TYPE_CHECKING:
    from collections.abc import Iterable

    from decube.client.kubernetes.client import KubernetesClient
    from decube.kit.clock import Clock
    from decube.parts.orchestrator.agent.network.paths import Paths
    from decube.parts.orchestrator.model.metadata import Object
    from decube.parts.orchestrator.node_state.problems import NodeProblems

_CHECK_S: Final = 10.0
_NO_ROUTES: Final = Problem(NETWORK_DEGRADED, "RoutesFailed")
_NO_ADDRESS: Final = Problem(NETWORK_DEGRADED, "NodeAddressInvalid")


class Routes:
    """Follows the nodes for one of them."""

    def __init__(
        self, api: KubernetesClient, name: str, paths: Paths, problems: NodeProblems, clock: Clock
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
