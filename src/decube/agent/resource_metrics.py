"""Reports the CPU and memory usage of the node and its pods, for `kubectl top` and the HPA.

The figures come from the cgroups, as the kubelet's do. The runtime would ask the shim of each pod,
which then stays half a megabyte larger.
"""

from __future__ import annotations

import asyncio
import math
from typing import TYPE_CHECKING, Final, NamedTuple

import msgspec
import structlog
from msgspec.structs import replace

from decube.agent.host_stats import read_host_cpu_times, read_host_memory_usage
from decube.agent.runtime.cri_config import (
    CONTAINER_NAME_LABEL,
    POD_NAME_LABEL,
    POD_NAMESPACE_LABEL,
    POD_UID_LABEL,
)
from decube.cri.cgroup_stats import CgroupUsage, find_container_cgroup
from decube.kit.errors import DecubeError
from decube.kube.usage.kinds import NODE_REPORTS
from decube.kube.usage.reports import ContainerUsage, NodeUsage, PodUsage

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Mapping

    from decube.client.kubernetes.client import KubernetesClient
    from decube.cri.client import ContainerRuntime
    from decube.cri.types import ContainerInstance
    from decube.kit.clock import Clock

_INTERVAL_S: Final = 10.0
_NANO: Final = 10**9
_log = structlog.get_logger("decube.agent")


class ContainerUsageSample(NamedTuple):
    """The usage of a container at one time."""

    labels: Mapping[str, str]
    time_ns: int
    usage: CgroupUsage


async def report_resource_usage_periodically(
    api: KubernetesClient,
    runtime: ContainerRuntime,
    name: str,
    clock: Clock,
    observe: Callable[[NodeUsage], Awaitable[None]],
) -> None:
    """Pass CPU and memory usage to `observe` and the API server every 10 s, until cancelled.

    In a large cluster, the server gets only every second or third sample.
    """
    unreported_s = math.inf
    previous: dict[str, ContainerUsageSample] = {}
    busy_ns, since_s = read_host_cpu_times().busy_ns, clock.monotonic_s()
    while True:
        await clock.sleep(_INTERVAL_S)
        now_ns, now_s = read_host_cpu_times().busy_ns, clock.monotonic_s()
        memory = read_host_memory_usage()
        node = NodeUsage(
            name=name,
            window_seconds=max(1, round(now_s - since_s)),
            cpu_nano_cores=round((now_ns - busy_ns) / (now_s - since_s)),
            memory_bytes=memory.total_bytes - memory.available_bytes,
        )
        busy_ns, since_s, unreported_s = now_ns, now_s, unreported_s + _INTERVAL_S
        try:
            samples = await sample_container_usage(runtime, clock)
            node = replace(node, pods=_pod_usage_between_samples(samples, previous))
            previous = samples
            await observe(node)
            if unreported_s >= api.poll_interval_s(_INTERVAL_S):
                await api.post_report(NODE_REPORTS.path(), msgspec.json.encode({"nodes": [node]}))
                unreported_s = 0.0
        except DecubeError as error:
            _log.debug("cannot report resource usage", error=error.message)


async def sample_container_usage(
    runtime: ContainerRuntime, clock: Clock
) -> dict[str, ContainerUsageSample]:
    """Return the CPU and memory usage of running pod containers, by id. Raises `DecubeError`.

    Reads cgroups, and falls back to CRI stats for containers without a host cgroup, as in a VM.
    """
    running = {
        instance.id: instance
        for instance in await runtime.list_containers()
        if instance.state == "running" and POD_NAME_LABEL in instance.labels
    }

    def sample_cgroups() -> dict[str, ContainerUsageSample]:
        samples = {}
        for instance in running.values():
            if usage := _read_cgroup_usage(instance):
                time_ns = int(clock.unix_s() * _NANO)
                samples[instance.id] = ContainerUsageSample(instance.labels, time_ns, usage)
        return samples

    samples = await asyncio.to_thread(sample_cgroups)
    if missing := running.keys() - samples.keys():
        for stats in await runtime.list_stats():
            if stats.id in missing:
                usage = CgroupUsage(stats.cpu_ns, stats.memory_bytes)
                samples[stats.id] = ContainerUsageSample(stats.labels, stats.time_ns, usage)
    return samples


def _read_cgroup_usage(instance: ContainerInstance) -> CgroupUsage | None:
    """Return a container's usage, None if its cgroup is missing, or unused as with gVisor."""
    cgroup = find_container_cgroup(instance.labels.get(POD_UID_LABEL, ""), instance.id)
    usage = cgroup.read_usage() if cgroup else None
    return usage if usage and usage.cpu_ns else None


def _pod_usage_between_samples(
    samples: Mapping[str, ContainerUsageSample], previous: Mapping[str, ContainerUsageSample]
) -> tuple[PodUsage, ...]:
    """Return the CPU and memory usage of pods, for containers measured at least twice."""
    by_pod: dict[tuple[str, str], list[ContainerUsage]] = {}
    for container_id, (labels, time_ns, usage) in samples.items():
        last = previous.get(container_id)
        if last is None or time_ns <= last.time_ns:
            continue
        container = ContainerUsage(
            name=labels[CONTAINER_NAME_LABEL],
            cpu_nano_cores=(usage.cpu_ns - last.usage.cpu_ns) * _NANO // (time_ns - last.time_ns),
            memory_bytes=usage.working_set_bytes,
        )
        pod = (labels[POD_NAMESPACE_LABEL], labels[POD_NAME_LABEL])
        by_pod.setdefault(pod, []).append(container)
    return tuple(
        PodUsage(namespace, name, tuple(containers))
        for (namespace, name), containers in by_pod.items()
    )
