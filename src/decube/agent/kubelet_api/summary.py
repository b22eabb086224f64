"""`/stats/summary`: the usage of a node as the `Summary` of `k8s.io/kubelet/pkg/apis/stats`."""

from __future__ import annotations

import asyncio
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from decube.agent.host_stats import read_boot_time_s, read_host_pid_usage
from decube.agent.kubelet_api.volume_stats import read_filesystem_stats
from decube.agent.runtime.logs import pod_log_directory
from decube.kube.pods import disk_backed_empty_dir_names, init_and_regular_containers
from decube.model.timestamps import rfc3339_of_unix_ns

if TYPE_CHECKING:
    from collections.abc import Mapping

    from decube.agent.kubelet_api.usage import (
        InterfaceStats,
        MeasuredNodeStats,
        MeasuredPodStats,
        UsageCollector,
    )
    from decube.agent.kubelet_api.volume_stats import (
        FilesystemStats,
        PvcVolumeStats,
        VolumeStatsCache,
    )
    from decube.agent.pods.context import PodWorkerDependencies
    from decube.cri.cgroup_stats import CgroupStats

_Json = dict[str, Any]
_NANO: Final = 10**9
_WINDOW_NS_MIN: Final = _NANO
_WINDOW_NS: Final = 10 * _NANO
_WINDOW_NS_MAX: Final = 120 * _NANO
"""`usageNanoCores` is the average since an earlier request, or else over one second."""
_LOCAL_VOLUME_KINDS: Final = ("configMap", "downwardAPI", "emptyDir", "projected", "secret")


class _CpuSample(NamedTuple):
    """A sample of each cgroup's cumulative CPU time, from which usage rates are computed."""

    time_ns: int
    cpu_ns: Mapping[str, int]


class _DiskUsage(NamedTuple):
    """The disk usage of the node and image filesystems, and of each container log and volume.

    Logs and volumes are keyed by pod uid and container or volume name.
    """

    node: FilesystemStats
    images: FilesystemStats
    logs: Mapping[tuple[str, str], FilesystemStats]
    volumes: Mapping[tuple[str, str], FilesystemStats]
    claims: Mapping[tuple[str, str], PvcVolumeStats]


class SummaryProvider:
    """Measures a node for `/stats/summary`, and remembers CPU times for the next request."""

    def __init__(
        self,
        node: PodWorkerDependencies,
        usage: UsageCollector,
        volumes: VolumeStatsCache,
        data_directory: Path,
    ) -> None:
        self._node = node
        self._usage = usage
        self._volumes = volumes
        self._data_directory = data_directory
        self._baseline = _CpuSample(0, {})

    async def get(self, *, only_cpu_and_memory: bool) -> _Json:
        """Return the summary. Raises `DecubeError` if the runtime does not respond."""
        if not 0 <= self._node.now_ns() - self._baseline.time_ns <= _WINDOW_NS_MAX:
            self._baseline = _extract_cpu_times_by_cgroup(await self._usage.measure_node_and_pods())
        baseline = self._baseline
        wait_ns = baseline.time_ns + _WINDOW_NS_MIN - self._node.now_ns()
        await self._node.clock.sleep(max(0, min(wait_ns, _WINDOW_NS_MIN)) / _NANO)
        usage = await self._usage.measure_node_and_pods()
        if usage.time_ns - baseline.time_ns >= _WINDOW_NS:
            self._baseline = _extract_cpu_times_by_cgroup(usage)
        disks = None if only_cpu_and_memory else await self._measure_disk_usage(usage)
        builder = _SummaryBuilder(usage, baseline, disks)
        return {
            "node": {"nodeName": self._node.name, **builder.build_node_stats()},
            "pods": [builder.build_pod_stats(pod) for pod in usage.pods],
        }

    async def _measure_disk_usage(self, usage: MeasuredNodeStats) -> _DiskUsage:
        node, logs, volumes = self._node, {}, {}
        for pod, sandbox, *_ in usage.pods:
            for container in init_and_regular_containers(pod["spec"]):
                directory = pod_log_directory(pod, node.config.log_root) / container["name"]
                logs[sandbox.uid, container["name"]] = directory
            for volume in pod["spec"].get("volumes", ()):
                if any(kind in volume for kind in _LOCAL_VOLUME_KINDS):
                    directory = node.volumes.pod_volume_directory(pod, volume["name"])
                    volumes[sandbox.uid, volume["name"]] = directory
        directory = await node.runtime.images.directory()
        images = read_filesystem_stats(directory if directory.exists() else Path("/"))
        image_bytes = sum(image.size_bytes for image in await node.runtime.images.all())
        return _DiskUsage(
            read_filesystem_stats(self._data_directory),
            images._replace(used_bytes=image_bytes),
            *await asyncio.gather(
                self._volumes.measure_directories(logs),
                self._volumes.measure_directories(volumes),
                self._volumes.measure_pvc_usage(pod.pod for pod in usage.pods),
            ),
        )


class _SummaryBuilder:
    """Builds `/stats/summary` from one usage sample; without `disks`, only CPU and memory."""

    def __init__(
        self, usage: MeasuredNodeStats, baseline: _CpuSample, disks: _DiskUsage | None
    ) -> None:
        self._usage = usage
        self._baseline = baseline
        self._disks = disks
        self._time = rfc3339_of_unix_ns(usage.time_ns)

    def build_node_stats(self) -> _Json:
        usage = self._usage
        stats = self._build_cgroup_stats("/", usage.stats, read_boot_time_s() * _NANO)
        if self._disks is None:
            return stats
        images = self._build_filesystem_stats(self._disks.images)
        pids, pids_max = read_host_pid_usage()
        return stats | {
            **self._build_network_stats(usage.interfaces),
            "fs": self._build_filesystem_stats(self._disks.node),
            "runtime": {"imageFs": images, "containerFs": images},
            "rlimit": {"time": self._time, "maxpid": pids_max, "curproc": pids},
        }

    def build_pod_stats(self, pod: MeasuredPodStats) -> _Json:
        sandbox = pod.sandbox
        containers = [
            {"name": instance.name, **self._build_cgroup_stats(cgroup, stats, instance.started_ns)}
            for instance, cgroup, stats, *_ in pod.containers
        ]
        stats = {
            "podRef": {"name": sandbox.name, "namespace": sandbox.namespace, "uid": sandbox.uid},
            **self._build_cgroup_stats(pod.cgroup, pod.stats, sandbox.created_ns),
            "containers": containers,
        }
        if (disks := self._disks) is None:
            return stats
        for container, usage in zip(containers, pod.containers, strict=True):
            rootfs = disks.images._replace(used_bytes=usage.disk_bytes, inodes_used=usage.inodes)
            container["rootfs"] = self._build_filesystem_stats(rootfs)
            if logs := disks.logs.get((sandbox.uid, usage.instance.name)):
                container["logs"] = self._build_filesystem_stats(logs)
        processes = sum(usage.process_count or 0 for usage in pod.containers)
        return stats | {
            **self._build_network_stats(pod.interfaces),
            "volume": self._build_volume_stats(pod, disks),
            "ephemeral-storage": self._build_filesystem_stats(_ephemeral_storage_stats(pod, disks)),
            "process_stats": {"process_count": processes},
        }

    def _build_cgroup_stats(self, cgroup: str, stats: CgroupStats, started_ns: int) -> _Json:
        since_ns, before_ns = self._baseline.time_ns, self._baseline.cpu_ns.get(cgroup)
        if before_ns is None:
            since_ns, before_ns = started_ns, 0
        window_ns, limit = max(1, self._usage.time_ns - since_ns), stats.memory_limit_bytes
        memory = {
            "time": self._time,
            "availableBytes": max(0, limit - stats.working_set_bytes) if limit else None,
            "usageBytes": stats.memory_bytes,
            "workingSetBytes": stats.working_set_bytes,
            "rssBytes": stats.rss_bytes,
            "pageFaults": stats.page_faults,
            "majorPageFaults": stats.major_page_faults,
        }
        return {
            "startTime": rfc3339_of_unix_ns(started_ns),
            "cpu": {
                "time": self._time,
                "usageNanoCores": max(0, stats.cpu_ns - before_ns) * _NANO // window_ns,
                "usageCoreNanoSeconds": stats.cpu_ns,
            },
            "memory": {name: value for name, value in memory.items() if value is not None},
            "swap": {"time": self._time, "swapUsageBytes": stats.swap_bytes or 0},
        }

    def _build_network_stats(self, interfaces: list[InterfaceStats]) -> _Json:
        entries = [
            {
                "name": interface.name,
                "rxBytes": interface.receive_bytes,
                "rxErrors": interface.receive_errors,
                "txBytes": interface.transmit_bytes,
                "txErrors": interface.transmit_errors,
            }
            for interface in interfaces
        ]
        if not entries:
            return {}
        default = next((entry for entry in entries if entry["name"] == "eth0"), entries[0])
        return {"network": {"time": self._time, **default, "interfaces": entries}}

    def _build_volume_stats(self, pod: MeasuredPodStats, disks: _DiskUsage) -> list[_Json]:
        entries: list[_Json] = []
        for volume in pod.pod["spec"].get("volumes", ()):
            key, entry = (pod.sandbox.uid, volume["name"]), {"name": volume["name"]}
            if stats := disks.volumes.get(key):
                entries.append(entry | self._build_filesystem_stats(stats))
            elif (claim := disks.claims.get(key)) and claim.stats:
                reference = {"pvcRef": {"name": claim.claim, "namespace": claim.namespace}}
                entries.append({**entry, **self._build_filesystem_stats(claim.stats), **reference})
        return entries

    def _build_filesystem_stats(self, stats: FilesystemStats) -> _Json:
        return {
            "time": self._time,
            "availableBytes": stats.available_bytes,
            "capacityBytes": stats.capacity_bytes,
            "usedBytes": stats.used_bytes,
            "inodes": stats.inodes,
            "inodesFree": stats.inodes_free,
            "inodesUsed": stats.inodes_used,
        }


def _ephemeral_storage_stats(pod: MeasuredPodStats, disks: _DiskUsage) -> FilesystemStats:
    """Return a pod's ephemeral storage usage: writable layers, logs, and `emptyDir` on disk."""
    uid = pod.sandbox.uid
    logs = (disks.logs.get((uid, usage.instance.name)) for usage in pod.containers)
    volumes = (disks.volumes.get((uid, name)) for name in disk_backed_empty_dir_names(pod.pod))
    used = [(usage.disk_bytes, usage.inodes) for usage in pod.containers]
    used += [(stats.used_bytes, stats.inodes_used) for stats in (*logs, *volumes) if stats]
    return disks.node._replace(
        used_bytes=sum(size for size, _ in used), inodes_used=sum(inodes for _, inodes in used)
    )


def _extract_cpu_times_by_cgroup(usage: MeasuredNodeStats) -> _CpuSample:
    cpu_ns = {"/": usage.stats.cpu_ns}
    for pod in usage.pods:
        cpu_ns[pod.cgroup] = pod.stats.cpu_ns
        cpu_ns |= {container.cgroup: container.stats.cpu_ns for container in pod.containers}
    return _CpuSample(usage.time_ns, cpu_ns)
