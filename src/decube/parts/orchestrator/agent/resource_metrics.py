"""Reports the CPU and memory usage of the node and its pods, for `kubectl top` and the HPA."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

import structlog

from decube.kit.errors import DecubeError, NotFound
from decube.parts.orchestrator.agent.host_stats import read_host_cpu_times, read_host_memory_usage
from decube.parts.orchestrator.agent.runtime.cri_config import (
    CONTAINER_NAME_LABEL,
    POD_NAME_LABEL,
    POD_NAMESPACE_LABEL,
)
from decube.parts.orchestrator.usage.kinds import NODE_REPORTS

if TYPE_CHECKING:
    from collections.abc import Iterable

    from decube.client.kubernetes.client import KubernetesClient
    from decube.containers.client import ContainerRuntime
    from decube.containers.types import ContainerStats
    from decube.kit.clock import Clock

_INTERVAL_S: Final = 10.0
_NANO: Final = 10**9
_log = structlog.get_logger("decube.agent")


async def report_resource_usage_periodically(
    api: KubernetesClient, runtime: ContainerRuntime, name: str, clock: Clock
) -> None:
    """Post CPU and memory usage to the API server every 10 seconds, if it accepts such reports."""
    previous: dict[str, ContainerStats] = {}
    busy_ns, since_s = read_host_cpu_times().busy_ns, clock.monotonic_s()
    while True:
        await clock.sleep(_INTERVAL_S)
        now_ns, now_s, memory = (
            read_host_cpu_times().busy_ns,
            clock.monotonic_s(),
            read_host_memory_usage(),
        )
        node = {
            "name": name,
            "windowSeconds": max(1, round(now_s - since_s)),
            "cpuNanoCores": round((now_ns - busy_ns) / (now_s - since_s)),
            "memoryBytes": memory.total_bytes - memory.available_bytes,
        }
        busy_ns, since_s = now_ns, now_s
        try:
            all_stats = await runtime.list_stats()
            pods = _measure_pod_usage(all_stats, previous)
            await api.call("POST", NODE_REPORTS.path(), {"nodes": [{**node, "pods": pods}]})
        except NotFound:
            return
        except DecubeError as error:
            _log.debug("cannot report resource usage", error=error.message)
        else:
            previous = {stats.id: stats for stats in all_stats}


def _measure_pod_usage(
    all_stats: Iterable[ContainerStats], previous: dict[str, ContainerStats]
) -> list[dict[str, Any]]:
    """Return the CPU and memory usage of pods, for containers measured at least twice."""
    by_pod: dict[tuple[str, str], list[dict[str, Any]]] = {}
    for stats in all_stats:
        last = previous.get(stats.id)
        if last is None or stats.time_ns <= last.time_ns or POD_NAME_LABEL not in stats.labels:
            continue
        usage = {
            "name": stats.labels[CONTAINER_NAME_LABEL],
            "cpuNanoCores": (stats.cpu_ns - last.cpu_ns) * _NANO // (stats.time_ns - last.time_ns),
            "memoryBytes": stats.memory_bytes,
        }
        by_pod.setdefault(
            (stats.labels[POD_NAMESPACE_LABEL], stats.labels[POD_NAME_LABEL]), []
        ).append(usage)
    return [
        {"namespace": namespace, "name": name, "containers": containers}
        for (namespace, name), containers in by_pod.items()
    ]
