"""`decube simulate cluster`: creates workloads on simulated nodes, and reports if they fit."""

from __future__ import annotations

import asyncio
import time
from collections import Counter
from typing import TYPE_CHECKING, Final, NamedTuple

import msgspec

from decube.agent.node_state.admission import pod_requests_with_pod_count
from decube.agent.simulation.cluster import SimulatedNodePool
from decube.client.kubernetes.informer import Informer
from decube.kit.clock import SystemClock
from decube.kit.errors import DecubeError
from decube.kit.tasks import cancel_and_wait
from decube.kube.conditions import find_condition
from decube.kube.kinds import NODES, PODS, SERVICE_ACCOUNTS
from decube.kube.metadata import name_of
from decube.kube.pods import TERMINAL_PHASES, is_terminal, phase_of
from decube.kube.resource_lists import (
    CPU,
    MEMORY,
    POD_COUNT,
    parse_resources,
    resource_list_to_integers,
)

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Iterable, Mapping

    from decube.agent.simulation.nodes import SimulatedNodeTemplate
    from decube.client.kubernetes.client import KubernetesClient
    from decube.kube.api import Node, Pod

_QUIET_S: Final = 2.0
"""The cluster counts as settled when no pod has changed for this long."""
_POLL_S: Final = 0.1


class RequestedToAllocatableRatio(msgspec.Struct, frozen=True):
    """The requested fraction of a resource: cluster-wide, and on the fullest and emptiest node."""

    total: float
    fullest: float
    emptiest: float


class ClusterAllocationSummary(msgspec.Struct, frozen=True):
    """Pod counts and requested resources of a cluster. `waiting` counts pending pods by reason."""

    nodes: int
    pods: int
    running: int
    ended: int
    waiting: dict[str, int]
    shares: dict[str, RequestedToAllocatableRatio]


class SimulationResult(NamedTuple):
    """The result of a simulation: the cluster's final usage, and the time to start its pods."""

    usage: ClusterAllocationSummary
    seconds: float


async def wait_for_default_service_account(api: KubernetesClient) -> None:
    """Wait until a new API server has created the default ServiceAccount."""
    while True:
        try:
            await api.get(SERVICE_ACCOUNTS, "default", "default")
        except DecubeError:
            await asyncio.sleep(_POLL_S)
        else:
            return


async def run_simulation(
    api: KubernetesClient,
    shape: SimulatedNodeTemplate,
    count: int,
    create_objects: Callable[[], Awaitable[None]],
    progress: Callable[[int], None],
) -> SimulationResult:
    """Run simulated nodes, create objects, and wait until all pods start or are unschedulable."""
    simulated = SimulatedNodePool(api, SystemClock(), shape, count)
    await simulated.register(progress)
    task = asyncio.create_task(simulated.run(), name="simulated-nodes")
    try:
        pods, started_s = Informer(api, PODS), time.monotonic()
        await create_objects()
        changed_s = await _wait_until_pods_settle(pods)
        nodes, _ = await api.list(NODES, {})
        return SimulationResult(
            summarize_cluster_allocation(nodes, pods.objects.values()), changed_s - started_s
        )
    finally:
        await cancel_and_wait(task)


def summarize_cluster_allocation(
    nodes: Iterable[Node], pods: Iterable[Pod]
) -> ClusterAllocationSummary:
    """Count pods by phase, and compare their requests with the nodes' allocatable resources."""
    allocatable = {
        name_of(node): resource_list_to_integers(parse_resources(node["status"]["allocatable"]))
        for node in nodes
    }
    requested = {name: Counter[str]() for name in allocatable}
    phases, pending = Counter[str](), Counter[str]()
    for pod in pods:
        phases[phase_of(pod)] += 1
        if phase_of(pod) == "Pending":
            pending[_unschedulable_message(pod) or "not started yet"] += 1
        node = pod["spec"].get("nodeName", "")
        if node in requested and not is_terminal(pod):
            requested[node].update(pod_requests_with_pod_count(pod))
    return ClusterAllocationSummary(
        nodes=len(allocatable),
        pods=phases.total(),
        running=phases["Running"],
        ended=sum(phases[phase] for phase in TERMINAL_PHASES),
        waiting=dict(pending.most_common()),
        shares={
            resource: _requested_to_allocatable_ratio(resource, allocatable, requested)
            for resource in (CPU, MEMORY, POD_COUNT)
            if allocatable
        },
    )


async def _wait_until_pods_settle(pods: Informer[Pod]) -> float:
    """Wait until no pod is starting or changing, and return the time of the last change."""
    changed_s = time.monotonic()

    async def track_last_pod_change() -> None:
        nonlocal changed_s
        async for changes in pods.changes():
            if changes:
                changed_s = time.monotonic()

    def have_pods_settled() -> bool:
        is_quiet = time.monotonic() - changed_s >= _QUIET_S
        return is_quiet and not any(map(_is_pod_starting, pods.objects.values()))

    task = asyncio.create_task(track_last_pod_change(), name="trial-pods")
    try:
        while not have_pods_settled():  # noqa: ASYNC110
            await asyncio.sleep(_POLL_S)
    finally:
        await cancel_and_wait(task)
    return changed_s


def _is_pod_starting(pod: Pod) -> bool:
    """Return whether a pod is pending, but not reported as unschedulable."""
    return phase_of(pod) == "Pending" and not _unschedulable_message(pod)


def _unschedulable_message(pod: Pod) -> str:
    """Return why a pod is unschedulable, or "" unless its `PodScheduled` condition is false."""
    condition = find_condition(pod["status"].get("conditions"), "PodScheduled")
    return condition.get("message", "") if condition.get("status") == "False" else ""


def _requested_to_allocatable_ratio(
    resource: str,
    allocatable: Mapping[str, Mapping[str, int]],
    requested: Mapping[str, Counter[str]],
) -> RequestedToAllocatableRatio:
    capacities = {node: amounts.get(resource, 0) for node, amounts in allocatable.items()}
    by_node = [requested[node][resource] / size for node, size in capacities.items() if size]
    capacity = sum(capacities.values())
    total = sum(amounts[resource] for amounts in requested.values()) / capacity if capacity else 0.0
    return RequestedToAllocatableRatio(total, max(by_node, default=0), min(by_node, default=0))
