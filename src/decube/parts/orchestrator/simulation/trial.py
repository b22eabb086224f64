"""Tries objects on a cluster of simulated nodes, until all pods run or wait for room."""

from __future__ import annotations

import asyncio
import time
from typing import TYPE_CHECKING, Final, NamedTuple

from decube.client.kubernetes.informer import Informer
from decube.kit.clock import SystemClock
from decube.kit.errors import DecubeError
from decube.parts.orchestrator.model.kinds import NODES, PODS
from decube.parts.orchestrator.simulation.running import SimulatedNodes
from decube.parts.orchestrator.simulation.usage import Usage, reason_of, usage_of

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from decube.client.kubernetes.client import KubernetesClient
    from decube.parts.orchestrator.simulation.nodes import NodeShape

_QUIET_S: Final = 2.0
"""The time without changes after which nothing more is expected."""
_POLL_S: Final = 0.1


class Trial(NamedTuple):
    """The result: the cluster, and the seconds from the first object to the last change."""

    usage: Usage
    seconds: float


async def wait_until_ready(api: KubernetesClient) -> None:
    """Wait until a new server has its first objects."""
    while True:
        try:
            await api.call("GET", "/api/v1/namespaces/default/serviceaccounts/default")
        except DecubeError:
            await asyncio.sleep(_POLL_S)
        else:
            return


async def try_out(
    api: KubernetesClient,
    shape: NodeShape,
    count: int,
    create: Callable[[], Awaitable[None]],
    registered: Callable[[int], None],
) -> Trial:
    """Run nodes, create objects, and wait until their pods have found a place or none."""
    nodes = SimulatedNodes(api, SystemClock(), shape, count)
    await nodes.register(registered)
    running = asyncio.create_task(nodes.run(), name="simulated-nodes")
    try:
        pods, begun_s = Informer(api, PODS), time.monotonic()
        await create()
        changed_s = await _settled(pods)
        found, _ = await api.list(NODES, {})
        return Trial(usage_of(found, pods.objects.values()), changed_s - begun_s)
    finally:
        running.cancel()
        await asyncio.gather(running, return_exceptions=True)


async def _settled(pods: Informer) -> float:
    """Return the time of the last change, when nothing has changed for a while."""
    changed_s = time.monotonic()

    async def follow() -> None:
        nonlocal changed_s
        async for changes in pods.changes():
            if changes:
                changed_s = time.monotonic()

    following = asyncio.create_task(follow(), name="trial-pods")
    try:
        while time.monotonic() - changed_s < _QUIET_S or _has_starting(pods):  # noqa: ASYNC110
            await asyncio.sleep(_POLL_S)
    finally:
        following.cancel()
        await asyncio.gather(following, return_exceptions=True)
    return changed_s


def _has_starting(pods: Informer) -> bool:
    """Return whether a pod has neither started nor been refused."""
    return any(
        pod["status"].get("phase") == "Pending" and not reason_of(pod)
        for pod in pods.objects.values()
    )
