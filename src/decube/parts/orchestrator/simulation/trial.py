"""Tries objects on a cluster of simulated nodes, until all pods run or wait for room."""

from __future__ import annotations

import asyncio
import time
from collections import Counter
from typing import TYPE_CHECKING, Final, NamedTuple

import msgspec

from decube.client.kubernetes.informer import Informer
from decube.kit.clock import SystemClock
from decube.kit.errors import DecubeError
from decube.parts.orchestrator.model.kinds import NODES, PODS
from decube.parts.orchestrator.model.resource_lists import (
    CPU,
    MEMORY,
    POD_COUNT,
    parse_resources,
    pod_requests,
    resource_values,
)
from decube.parts.orchestrator.simulation.cluster import SimulatedNodes

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Iterable

    from decube.client.kubernetes.client import KubernetesClient
    from decube.parts.orchestrator.model.metadata import Object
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


# MERGED How full the nodes of a cluster are, and why pods wait.

RESOURCES: Final = (CPU, MEMORY, POD_COUNT)
_ENDED: Final = ("Succeeded", "Failed")


class Share(msgspec.Struct, frozen=True):
    """The requested part of a resource: of all nodes, and of the fullest and emptiest one."""

    total: float
    fullest: float
    emptiest: float


class Usage(msgspec.Struct, frozen=True):
    """A cluster with its pods. `waiting` has their number by reason."""

    nodes: int
    pods: int
    running: int
    ended: int
    waiting: dict[str, int]
    shares: dict[str, Share]


def usage_of(nodes: Iterable[Object], pods: Iterable[Object]) -> Usage:
    """Return the usage of a cluster."""
    rooms = {
        node["metadata"]["name"]: resource_values(parse_resources(node["status"]["allocatable"]))
        for node in nodes
    }
    used = {name: Counter[str]() for name in rooms}
    phases, waiting, number = Counter[str](), Counter[str](), 0
    for pod in pods:
        number += 1
        phase, node = pod["status"].get("phase", ""), pod["spec"].get("nodeName", "")
        phases[phase] += 1
        if phase == "Pending":
            waiting[reason_of(pod) or "not started yet"] += 1
        if node in used and phase not in _ENDED:
            used[node].update({**resource_values(pod_requests(pod["spec"])), POD_COUNT: 1})
    return Usage(
        nodes=len(rooms),
        pods=number,
        running=phases["Running"],
        ended=sum(phases[phase] for phase in _ENDED),
        waiting=dict(waiting.most_common()),
        shares={name: _share(name, rooms, used) for name in RESOURCES if rooms},
    )


def reason_of(pod: Object) -> str:
    """Return why the scheduler found no node for a pod, "" if it did not say that."""
    for condition in pod["status"].get("conditions") or ():
        if condition["type"] == "PodScheduled" and condition["status"] == "False":
            return str(condition.get("message", ""))
    return ""


def _share(name: str, rooms: dict[str, dict[str, int]], used: dict[str, Counter[str]]) -> Share:
    shares = [used[node][name] / room[name] for node, room in rooms.items() if room.get(name)]
    total = sum(room.get(name, 0) for room in rooms.values())
    taken = sum(one[name] for one in used.values())
    return Share(taken / total if total else 0.0, max(shares, default=0), min(shares, default=0))
