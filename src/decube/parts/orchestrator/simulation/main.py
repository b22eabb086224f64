"""Runs simulated nodes until a signal."""

from __future__ import annotations

from typing import TYPE_CHECKING

from decube.client.kubernetes.client import KubernetesClient
from decube.kit.clock import SystemClock
from decube.kit.until_signal import run_until_signal
from decube.parts.orchestrator.simulation.running import SimulatedNodes

if TYPE_CHECKING:
    from collections.abc import Callable

    from decube.client.kubernetes.kubeconfig import ClientConfig
    from decube.parts.orchestrator.simulation.nodes import NodeShape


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
