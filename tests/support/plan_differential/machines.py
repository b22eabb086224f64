"""The machines of a case: simulated ones on the real clock, or agents with containerd."""

from __future__ import annotations

import asyncio
from dataclasses import replace
from typing import TYPE_CHECKING, Any, Final, Protocol

from tests.support.nodes.machines import cut_power, restore_power

from decube.agent.node_state.lease import ensure_lease, new_lease, renew_lease
from decube.agent.simulation.kubelet import SimulatedKubelet
from decube.agent.simulation.nodes import SimulatedNodeTemplate, new_node
from decube.kit.clock import SystemClock
from decube.kit.net.ip_families import IPV4
from decube.kube.kinds import NODES
from decube.kube.nodes import node_owner_reference

if TYPE_CHECKING:
    from tests.support.nodes.agent import Agent
    from tests.support.plan_differential.cases import Machine

    from decube.client.kubernetes.client import KubernetesClient
    from decube.kube.api import Lease

_HEARTBEAT_S: Final = 3


class Machines(Protocol):
    """What a case does with machines."""

    async def provide(self, machine: Machine) -> None:
        """Make a node with these labels and taints ready."""

    async def add_like(self, name: str) -> None:
        """Add the node `new-1`."""

    def lose(self, name: str) -> None:
        """Stop a machine without telling the cluster."""

    async def reset(self) -> None:
        """Prepare for the next case."""


class SimulatedMachines:
    """Each node has the kubelet of `decube simulate nodes`, and its own heartbeats."""

    def __init__(self, api: KubernetesClient) -> None:
        self._api = api
        self._running: dict[str, tuple[Machine, list[asyncio.Task[None]]]] = {}

    async def provide(self, machine: Machine) -> None:
        """Register a node, and run it."""
        name, index, clock = machine.name, len(self._running), SystemClock()
        node: Any = new_node(SimulatedNodeTemplate(), name, index, clock.now())
        node["metadata"]["labels"] |= machine.labels
        node["spec"]["taints"] = machine.taints
        for field in ("capacity", "allocatable"):
            node["status"][field]["memory"] = f"{machine.units * 1024 + machine.extra_mib}Mi"
        owner = node_owner_reference(await self._api.create(NODES, "", node))
        lease = await ensure_lease(self._api, new_lease(name, clock.now(), owner))
        kubelet = SimulatedKubelet(self._api, clock, {name: index}, (IPV4,))
        works = (kubelet.run(), self._send_heartbeats(lease))
        self._running[name] = machine, [asyncio.create_task(work) for work in works]

    async def _send_heartbeats(self, lease: Lease) -> None:
        while True:
            await asyncio.sleep(_HEARTBEAT_S)
            lease = await renew_lease(self._api, lease, SystemClock.now())

    async def add_like(self, name: str) -> None:
        """Add the node `new-1`."""
        await self.provide(replace(self._running[name][0], name="new-1"))

    def lose(self, name: str) -> None:
        """Stop the kubelet and the heartbeats of a node."""
        for task in self._running[name][1]:
            task.cancel()

    async def reset(self) -> None:
        """Delete all nodes."""
        for name in self._running:
            self.lose(name)
        running, self._running = self._running, {}
        for _, tasks in running.values():
            await asyncio.gather(*tasks, return_exceptions=True)
        await self._api.call("DELETE", NODES.path(""))
        await self._api.call(
            "DELETE", "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases"
        )


class RealMachines:
    """Agents with their own containerd and network. A lost one gets its power back afterwards."""

    def __init__(self, api: KubernetesClient, agents: dict[str, Agent]) -> None:
        self._api, self._agents = api, agents
        self._lost: list[Agent] = []

    async def provide(self, machine: Machine) -> None:
        """Label, taint and uncordon a node."""
        spec = {"taints": machine.taints, "unschedulable": None}
        patch = {"metadata": {"labels": machine.labels}, "spec": spec}
        await self._api.patch(NODES, "", machine.name, patch)

    async def add_like(self, name: str) -> None:
        """Fail: cases for real machines add none."""
        raise NotImplementedError(name)

    def lose(self, name: str) -> None:
        """Cut the power of a machine."""
        self._lost.append(self._agents[name])
        cut_power(self._agents[name])

    async def reset(self) -> None:
        """Start the lost machines again."""
        while self._lost:
            restore_power(self._lost.pop())
