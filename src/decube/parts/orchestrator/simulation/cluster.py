"""Runs simulated nodes as clients of a Kubernetes API, like real ones."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Final

import structlog

from decube.client.kubernetes.client import KubernetesClient
from decube.kit.clock import SystemClock
from decube.kit.errors import AlreadyExists, DecubeError, NotFound, Unavailable
from decube.kit.until_signal import run_until_signal
from decube.parts.orchestrator.model.kinds import NODES
from decube.parts.orchestrator.node_state.lease import (
    LEASE_DURATION_S,
    RENEW_INTERVAL_S,
    ensure_lease,
    lease_path,
    new_lease,
    renew_lease,
)
from decube.parts.orchestrator.simulation.kubelet import Kubelets
from decube.parts.orchestrator.simulation.metrics import report_usage
from decube.parts.orchestrator.simulation.nodes import NodeShape, node_name, node_of, status_of
from decube.parts.orchestrator.simulation.provisioner import provide_volumes

if TYPE_CHECKING:
    from collections.abc import Callable

    from decube.client.kubernetes.kubeconfig import ClientConfig
    from decube.kit.clock import Clock
    from decube.parts.orchestrator.model.metadata import Object

_AT_ONCE: Final = 32
_log = structlog.get_logger("decube.simulation")


class SimulatedNodes:
    """Nodes that register, renew their leases, and pretend to run pods."""

    def __init__(self, api: KubernetesClient, clock: Clock, shape: NodeShape, count: int) -> None:
        self._api = api
        self._clock = clock
        self._shape = shape
        self._names = {node_name(shape, number): number for number in range(count)}
        self._leases: dict[str, Object] = {}
        self._outdated: set[str] = set()
        self._renewed_s: dict[str, float] = {}

    async def register(self, progress: Callable[[int], None] = lambda _: None) -> None:
        """Create the nodes and their leases, or take over those that exist. Raises `DecubeError`.

        `progress` is told how many are ready.
        """
        left = list(self._names.items())[::-1]

        async def register_next() -> None:
            while left:
                await self._register(*left.pop())
                progress(len(self._leases))

        await asyncio.gather(*(register_next() for _ in range(_AT_ONCE)))

    async def run(self) -> None:
        """Keep the nodes ready and run their pods, until cancelled. Raises `Unauthenticated`."""
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._renew_leases(), name="simulated-leases")
            kubelets = Kubelets(self._api, self._clock, self._names)
            tasks.create_task(kubelets.run(), name="simulated-pods")
            reports = report_usage(self._api, self._clock, list(self._names), kubelets.pods)
            tasks.create_task(reports, name="simulated-usage")
            tasks.create_task(provide_volumes(self._api), name="simulated-storage")

    async def _register(self, name: str, number: int) -> None:
        now = self._clock.now()
        try:
            node = await self._api.call("POST", NODES.path(), node_of(self._shape, number, now))
        except AlreadyExists:
            node = await self._report(name, number)
        owner = {"apiVersion": "v1", "kind": "Node", "name": name, "uid": node["metadata"]["uid"]}
        self._leases[name] = await ensure_lease(self._api, new_lease(name, now, owner))
        self._renewed_s[name] = self._clock.monotonic_s()

    async def _report(self, name: str, number: int) -> Object:
        """Write the status of a node, and return the node."""
        node = await self._api.call("GET", NODES.path(name=name))
        node["status"] = {**node["status"], **status_of(self._shape, number, self._clock.now())}
        found: Object = await self._api.call(
            "PUT", NODES.path(name=name, subresource="status"), node
        )
        return found

    async def _renew_leases(self) -> None:
        """Renew all leases every 10 seconds, evenly spread."""
        names = list(self._names)
        while True:
            for start in range(0, len(names), _AT_ONCE):
                part = names[start : start + _AT_ONCE]
                pause = asyncio.create_task(
                    self._clock.sleep(RENEW_INTERVAL_S * len(part) / len(names))
                )
                await asyncio.gather(*map(self._renew, part))
                await pause

    async def _renew(self, name: str) -> None:
        """Renew a lease. One that somebody deleted stays away, with its node."""
        try:
            if name in self._outdated:
                self._leases[name] = await self._api.call("GET", lease_path(name))
            self._leases[name] = await renew_lease(self._api, self._leases[name], self._clock.now())
            self._outdated.discard(name)
            now_s = self._clock.monotonic_s()
            if now_s - self._renewed_s[name] > LEASE_DURATION_S:
                # The cluster has given the node up.
                await self._report(name, self._names[name])
            self._renewed_s[name] = now_s
        except NotFound:
            return
        except Unavailable:
            self._outdated.add(name)  # the follower of pods logs it once
        except DecubeError as error:
            _log.warning("a lease could not be renewed", node=name, error=str(error))
            self._outdated.add(name)


# MERGED Runs simulated nodes until a signal.


def run(
    access: ClientConfig, shape: NodeShape, count: int, registered: Callable[[int], None]
) -> int:
    """Register nodes and run their pods. Raises `DecubeError` if the API refuses that."""
    run_until_signal(_run(access, shape, count, registered))
    return 0


async def _run(
    access: ClientConfig, shape: NodeShape, count: int, registered: Callable[[int], None]
) -> None:
    api = KubernetesClient(access)
    nodes = SimulatedNodes(api, SystemClock(), shape, count)
    try:
        await nodes.register(registered)
        await nodes.run()
    finally:
        api.close()
