"""Simulated nodes keep themselves ready."""

from __future__ import annotations

import asyncio
import copy
from typing import Any
lazy from collections.abc import AsyncIterator

from tests.support.waiting import wait_until_asleep

from decube.agent.simulation.cluster import SimulatedNodePool
from decube.agent.simulation.nodes import SimulatedNodeTemplate
from decube.client.kubernetes.client import KubernetesClient
from decube.kit.clock import ManualClock
from decube.kube.networks import NETWORKS_PATH
from decube.model.cluster_networks import DEFAULT_NETWORKS


class Api(KubernetesClient):
    """An API that keeps what it gets, and has the paths of all writes."""

    def __init__(self) -> None:
        self.objects: dict[str, Any] = {NETWORKS_PATH: DEFAULT_NETWORKS.to_fields()}
        self.writes: list[str] = []

    async def pages(self, *_: object) -> AsyncIterator[dict[str, Any]]:  # type: ignore[override]
        """List nothing."""
        yield {"items": [], "metadata": {}}

    async def call(self, method: str, path: str, body: Any = None, **_: str) -> Any:  # noqa: ANN401
        """Serve a request."""
        if method == "GET":
            return copy.deepcopy(self.objects[path])
        self.writes.append(f"{method} {path.rpartition('/')[2]}")
        if method == "POST":
            path, body = f"{path}/{body['metadata']['name']}", copy.deepcopy(body)
            body["metadata"]["uid"] = "1"
        self.objects[path] = body
        return body


async def test_a_node_reports_again_after_a_long_silence() -> None:
    """A node that renewed its lease too late was unreachable until the simulation ended."""
    api, clock = Api(), ManualClock()
    nodes = SimulatedNodePool(api, clock, SimulatedNodeTemplate(), 1)
    await nodes.register()
    await clock.advance(41)  # as long as others register
    renewing = asyncio.create_task(nodes._renew_leases())
    for pause_s in (10, 41, 10):
        await wait_until_asleep(clock)
        await clock.advance(pause_s)
    await wait_until_asleep(clock)
    renewing.cancel()
    assert api.writes == [
        *("POST nodes", "POST leases", "PUT simulated-0", "PUT status"),
        *("PUT simulated-0", "PUT simulated-0", "PUT status", "PUT simulated-0"),
    ]
