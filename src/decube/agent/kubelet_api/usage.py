"""Measures the resource usage of the node, its pods and their containers, when a client asks.

The figures come from the cgroups and `/proc`. For a pod without a cgroup of its own, which an older
agent or a simulated runtime has started, the runtime's stats provide CPU time and working set.
"""

from __future__ import annotations

import asyncio
import os
from collections import defaultdict
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Final, NamedTuple

from decube.agent.host_stats import read_host_cpu_times, read_meminfo
from decube.agent.runtime.state import IMAGE_ANNOTATION
from decube.cri.cgroup_stats import CgroupReader, CgroupStats, find_container_cgroup
from decube.cri.cgroups import PodCgroup
from decube.kit.errors import NotFound
from decube.kube.metadata import uid_of

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping, Sequence

    from decube.agent.pods.context import PodWorkerDependencies
    from decube.cri.types import ContainerInstance, ContainerStats, Sandbox
    from decube.kube.api import Pod

_IGNORED_INTERFACES: Final = ("lo", "veth", "cali", "lxc")
"""The loopback device, and the node's ends of the links of pods."""


class InterfaceStats(NamedTuple):
    """The counters of a network interface."""

    name: str
    receive_bytes: int
    receive_packets: int
    receive_errors: int
    receive_packets_dropped: int
    transmit_bytes: int
    transmit_packets: int
    transmit_errors: int
    transmit_packets_dropped: int


class MeasuredContainerStats(NamedTuple):
    """The usage of a running container. `disk_bytes` and `inodes` are of its writable layer."""

    instance: ContainerInstance
    cgroup: str
    stats: CgroupStats
    process_count: int | None
    disk_bytes: int
    inodes: int

    @property
    def image(self) -> str:
        """The image name in the pod's spec."""
        return self.instance.annotations.get(IMAGE_ANNOTATION, self.instance.image_id)


class MeasuredPodStats(NamedTuple):
    """The resource usage of a running pod. A `hostNetwork` pod has no interface stats."""

    pod: Pod
    sandbox: Sandbox
    cgroup: str
    sandbox_cgroup: str
    stats: CgroupStats
    containers: list[MeasuredContainerStats]
    interfaces: list[InterfaceStats]


class MeasuredNodeStats(NamedTuple):
    """The usage of the whole machine and of its pods at one time."""

    time_ns: int
    stats: CgroupStats
    interfaces: list[InterfaceStats]
    pods: list[MeasuredPodStats]


class UsageCollector:
    """Collects the resource usage of the node, pods and containers from cgroups and the CRI."""

    def __init__(self, node: PodWorkerDependencies, list_pods: Callable[[], list[Pod]]) -> None:
        self._node = node
        self._list_pods = list_pods
        self._running: dict[str, ContainerInstance] = {}
        """By id. Their start times need one call each, and never change."""

    async def measure_node_and_pods(self) -> MeasuredNodeStats:
        """Return the current usage. Raises `DecubeError` if the runtime does not respond."""
        runtime, pods = self._node.runtime, {uid_of(pod): pod for pod in self._list_pods()}
        sandboxes = await runtime.list_sandboxes({})
        instances = await self._list_running_containers_by_sandbox()
        reported = {stats.id: stats for stats in await runtime.list_stats()}

        def read_node_and_pod_stats() -> MeasuredNodeStats:
            time_ns, node_stats = self._node.now_ns(), _read_node_stats()
            usage = [
                _measure_pod_usage(
                    pods[sandbox.uid], sandbox, instances.get(sandbox.id, ()), reported
                )
                for sandbox in sandboxes
                if sandbox.is_ready and sandbox.uid in pods
            ]
            return MeasuredNodeStats(
                time_ns, node_stats, _read_network_interface_stats("self"), usage
            )

        return await asyncio.to_thread(read_node_and_pod_stats)

    async def _list_running_containers_by_sandbox(self) -> dict[str, list[ContainerInstance]]:
        runtime, running = self._node.runtime, {}
        by_sandbox: defaultdict[str, list[ContainerInstance]] = defaultdict(list)
        for listed in await runtime.list_containers():
            if listed.state == "running":
                with suppress(NotFound):
                    instance = self._running.get(listed.id) or await runtime.with_status(listed)
                    running[listed.id] = instance
                    by_sandbox[listed.sandbox_id].append(instance)
        self._running = running
        return by_sandbox


def _measure_pod_usage(
    pod: Pod,
    sandbox: Sandbox,
    instances: Sequence[ContainerInstance],
    reported: Mapping[str, ContainerStats],
) -> MeasuredPodStats:
    candidates = [CgroupReader(path) for path in PodCgroup(sandbox.uid).paths()]
    cgroup = next(filter(CgroupReader.exists, candidates), candidates[0])
    measured = (
        _measure_container_usage(item, sandbox.uid, reported.get(item.id)) for item in instances
    )
    containers = [usage for usage in measured if usage is not None]
    stats = cgroup.read_stats() or CgroupStats(
        cpu_ns=sum(usage.stats.cpu_ns for usage in containers),
        working_set_bytes=sum(usage.stats.working_set_bytes for usage in containers),
    )
    pause = cgroup.find_child(sandbox.id)
    pids = pause.read_process_ids() if pause and not pod["spec"].get("hostNetwork") else []
    return MeasuredPodStats(
        pod,
        sandbox,
        f"/{cgroup.path}",
        f"/{pause.path}" if pause else "",
        stats,
        containers,
        _read_network_interface_stats(str(pids[0])) if pids else [],
    )


def _measure_container_usage(
    instance: ContainerInstance, pod_uid: str, reported: ContainerStats | None
) -> MeasuredContainerStats | None:
    """Return a container's usage, or None if it has just exited."""
    layer = (reported.disk_bytes, reported.inodes) if reported else (0, 0)
    if (cgroup := find_container_cgroup(pod_uid, instance.id)) and (stats := cgroup.read_stats()):
        process_count = len(cgroup.read_process_ids())
        return MeasuredContainerStats(instance, f"/{cgroup.path}", stats, process_count, *layer)
    if reported is None or not reported.time_ns:
        return None
    stats = CgroupStats(cpu_ns=reported.cpu_ns, working_set_bytes=reported.memory_bytes)
    return MeasuredContainerStats(instance, f"/{instance.id}", stats, None, *layer)


def _read_node_stats() -> CgroupStats:
    """Return the machine's usage, with the same CPU time and working set as `kubectl top`."""
    cpu, memory = read_host_cpu_times(), read_meminfo()
    return CgroupStats(
        cpu_ns=cpu.busy_ns,
        working_set_bytes=memory["MemTotal"] - memory["MemAvailable"],
        cpu_user_ns=cpu.user_ns,
        cpu_system_ns=cpu.system_ns,
        memory_bytes=memory["MemTotal"] - memory["MemFree"],
        memory_limit_bytes=memory["MemTotal"],
        rss_bytes=memory.get("AnonPages"),
        cache_bytes=memory.get("Cached"),
        mapped_file_bytes=memory.get("Mapped"),
        swap_bytes=memory.get("SwapTotal", 0) - memory.get("SwapFree", 0),
    )


def _read_network_interface_stats(process: str) -> list[InterfaceStats]:
    """Return the interfaces in the network namespace of a process, none if it has ended."""
    try:
        lines = os.fsdecode(Path("/proc", process, "net/dev").read_bytes()).splitlines()[2:]
    except OSError:
        return []
    interfaces = []
    for name, _, columns in (line.strip().rpartition(":") for line in lines):
        if name.isprintable() and not name.startswith(_IGNORED_INTERFACES):
            counts = [int(column) for column in columns.split()]
            interfaces.append(InterfaceStats(name, *counts[:4], *counts[8:12]))
    return interfaces
