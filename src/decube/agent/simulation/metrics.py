"""Reports the CPU and memory usage of simulated nodes and their pods.

Annotations of a pod set its usage, summed over its containers. The default is half of its requests.

    simulation.decube.io/cpu       such as 250m
    simulation.decube.io/memory    such as 64Mi
"""

from __future__ import annotations

from collections import defaultdict
from contextlib import suppress
from typing import TYPE_CHECKING, Final

import structlog

from decube.agent.node_state.usage_samples import MinuteAccumulator
from decube.kit.errors import DecubeError, NotFound
from decube.kube.metadata import annotations_of, name_of, namespace_of
from decube.kube.pods import phase_of
from decube.kube.quantities import parse_quantity
from decube.kube.resource_lists import CPU, MEMORY
from decube.kube.usage.history import MINUTE_S, USAGE_PATH, ResourceUsage, SampleList
from decube.kube.usage.kinds import NODE_REPORTS
from decube.kube.usage.reports import ContainerUsage, NodeUsage, PodUsage

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Sequence

    from decube.client.kubernetes.client import KubernetesClient
    from decube.kit.clock import Clock
    from decube.kube.api import Container, Pod

_INTERVAL_S: Final = 10.0
_NODES_PER_REQUEST: Final = 50
_WINDOW_S: Final = 1
"""Simulated usage is exact, so it needs no averaging window."""
_NANO: Final = 10**9
_IDLE_NANO: Final = {CPU: 2 * 10**6, MEMORY: 24 * 2**20 * _NANO}
"""The usage of a container without requests, in billionths of a core or byte."""
_SYSTEM_CPU_NANO_CORES: Final = 50 * 10**6
_SYSTEM_MEMORY_BYTES: Final = 512 * 2**20
_log = structlog.get_logger("decube.simulation")


async def report_usage_periodically(
    api: KubernetesClient, clock: Clock, nodes: Sequence[str], pods: Callable[[], Iterable[Pod]]
) -> None:
    """Post simulated nodes' CPU and memory usage periodically, if the API server is DeCube's."""
    sampled_minute = 0.0
    while True:
        reports = node_usage_reports(nodes, pods())
        if len(nodes) <= _NODES_PER_REQUEST and clock.unix_s() // MINUTE_S != sampled_minute:
            sampled_minute = clock.unix_s() // MINUTE_S
            with suppress(DecubeError):  # Kubernetes' own server keeps no history.
                await api.call("POST", USAGE_PATH, _samples(reports, list(pods()), clock.unix_s()))
        for start in range(0, len(reports), _NODES_PER_REQUEST):
            batch = reports[start : start + _NODES_PER_REQUEST]
            try:
                await api.call("POST", NODE_REPORTS.path(), {"nodes": batch})
            except NotFound:
                return
            except DecubeError as error:
                _log.warning("failed to report node usage", error=str(error))
            await clock.sleep(_INTERVAL_S * len(batch) / len(nodes))


def _samples(reports: Iterable[NodeUsage], pods: Sequence[Pod], now_s: float) -> SampleList:
    """Return the current usage as that of the last minute. Larger simulations have no history."""
    by_node: dict[str, list[Pod]] = defaultdict(list)
    for pod in pods:
        by_node[pod["spec"]["nodeName"]].append(pod)
    samples = []
    for report in reports:
        minute = MinuteAccumulator(report.name, now_s - MINUTE_S)
        minute.add(report, by_node[report.name])
        samples.append(minute.sample(ResourceUsage(), {}))
    return SampleList(tuple(samples))


def node_usage_reports(nodes: Sequence[str], pods: Iterable[Pod]) -> list[NodeUsage]:
    """Return a usage report for each node, which includes its running pods."""
    pod_reports: dict[str, list[PodUsage]] = defaultdict(list)
    for pod in pods:
        if phase_of(pod) == "Running":
            pod_reports[pod["spec"]["nodeName"]].append(_pod_usage_report(pod))
    return [_node_usage_report(name, pod_reports[name]) for name in nodes]


def _node_usage_report(name: str, pods: list[PodUsage]) -> NodeUsage:
    usages = [container for pod in pods for container in pod.containers]
    return NodeUsage(
        name=name,
        window_seconds=_WINDOW_S,
        cpu_nano_cores=_SYSTEM_CPU_NANO_CORES + sum(usage.cpu_nano_cores for usage in usages),
        memory_bytes=_SYSTEM_MEMORY_BYTES + sum(usage.memory_bytes for usage in usages),
        pods=tuple(pods),
    )


def _pod_usage_report(pod: Pod) -> PodUsage:
    containers = tuple(
        ContainerUsage(
            name=container["name"],
            cpu_nano_cores=_simulated_container_usage_nano(pod, container, CPU),
            memory_bytes=_simulated_container_usage_nano(pod, container, MEMORY) // _NANO,
        )
        for container in pod["spec"]["containers"]
    )
    return PodUsage(namespace_of(pod), name_of(pod), containers)


def _simulated_container_usage_nano(pod: Pod, container: Container, resource: str) -> int:
    """Return a container's usage of a resource, in billionths of a core or byte."""
    annotated = annotations_of(pod).get(f"simulation.decube.io/{resource}")
    if annotated is not None:
        with suppress(ValueError):  # Annotations are not validated.
            return max(0, parse_quantity(annotated).nano) // len(pod["spec"]["containers"])
    request = container.get("resources", {}).get("requests", {}).get(resource)
    return _IDLE_NANO[resource] if request is None else parse_quantity(request).nano // 2
