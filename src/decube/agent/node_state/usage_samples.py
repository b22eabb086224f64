"""Combines the usage reports of a node, which come every ten seconds, into one for each minute."""

from __future__ import annotations

from collections import Counter
from typing import TYPE_CHECKING, Final, NamedTuple

from msgspec.structs import replace

from decube.kube.metadata import key_of, namespace_of, uid_of
from decube.kube.resource_lists import CPU, MEMORY, pod_cgroup_limits, pod_requests
from decube.kube.usage.history import (
    MINUTE_S,
    NodeSample,
    PodSample,
    ResourceUsage,
    creation_time_s,
    workload_of,
)

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping

    from decube.kube.api import Pod
    from decube.kube.usage.reports import NodeUsage

_NANO: Final = 10**9
_DISK: Final = "ephemeral-storage"


class PodDiskUsage(NamedTuple):
    """The bytes of a pod's ephemeral storage, and of its volumes by the name of their claim."""

    ephemeral_bytes: int
    volumes: dict[str, float]


class MinuteAccumulator:
    """Collects one node's reports of the current minute."""

    def __init__(self, node: str, now_s: float) -> None:
        self._node = node
        self._minute = int(now_s // MINUTE_S) + 1
        self._reports = 0
        self._pods: dict[str, Pod] = {}
        self._cpu_nano_cores: Counter[str] = Counter()
        """The sums by pod uid. The node has the key ""."""
        self._memory_bytes: Counter[str] = Counter()

    def is_complete(self, now_s: float) -> bool:
        """Return whether its minute is over."""
        return int(now_s // MINUTE_S) + 1 != self._minute

    def add(self, report: NodeUsage, pods: Iterable[Pod]) -> None:
        """Count a report about the node's current pods."""
        self._reports += 1
        self._count("", report.cpu_nano_cores, report.memory_bytes)
        by_key: dict[tuple[str, str], Pod] = {key_of(pod): pod for pod in pods}
        for usage in report.pods:
            if pod := by_key.get((usage.namespace, usage.name)):
                self._pods[uid_of(pod)] = pod
                cpu = sum(container.cpu_nano_cores for container in usage.containers)
                memory = sum(container.memory_bytes for container in usage.containers)
                self._count(uid_of(pod), cpu, memory)

    def _count(self, uid: str, cpu_nano_cores: int, memory_bytes: int) -> None:
        self._cpu_nano_cores[uid] += cpu_nano_cores
        self._memory_bytes[uid] = max(self._memory_bytes[uid], memory_bytes)

    def sample(self, machine: ResourceUsage, disks: Mapping[str, PodDiskUsage]) -> NodeSample:
        """Return the sample. `machine` has the capacity and the disk, `disks` is by pod uid."""
        pods = []
        for uid, pod in self._pods.items():
            disk = disks.get(uid, PodDiskUsage(0, {}))
            usage = self._with_usage(uid, _requests_and_limits(pod, disk.ephemeral_bytes))
            created_s = creation_time_s(pod, self._minute * MINUTE_S)
            pods.append(
                PodSample(namespace_of(pod), workload_of(pod), created_s, usage, disk.volumes)
            )
        machine = replace(
            machine,
            cpu_request=sum(pod.usage.cpu_request for pod in pods),
            memory_request=sum(pod.usage.memory_request for pod in pods),
        )
        return NodeSample(self._node, self._minute, self._with_usage("", machine), tuple(pods))

    def _with_usage(self, uid: str, usage: ResourceUsage) -> ResourceUsage:
        cpu = self._cpu_nano_cores[uid] / max(1, self._reports) / _NANO
        return replace(usage, cpu=round(cpu, 6), memory=self._memory_bytes[uid])


def _requests_and_limits(pod: Pod, disk_bytes: int) -> ResourceUsage:
    requests, limits = (
        {name: quantity.nano / _NANO for name, quantity in resources.items()}
        for resources in (pod_requests(pod["spec"]), pod_cgroup_limits(pod["spec"]))
    )
    return ResourceUsage(
        cpu_request=requests.get(CPU, 0),
        cpu_limit=limits.get(CPU),
        memory_request=requests.get(MEMORY, 0),
        memory_limit=limits.get(MEMORY),
        disk=disk_bytes,
        disk_request=requests.get(_DISK, 0),
        disk_limit=limits.get(_DISK),
    )
