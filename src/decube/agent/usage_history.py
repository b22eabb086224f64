"""Puts a sample of the node and its pods into an outbox each minute, and measures their disks.

Walking directories is expensive, so a pod's disk usage is up to five minutes old. It runs in a task
of its own, so that a slow volume never delays CPU and memory.
"""

from __future__ import annotations

import asyncio
import os
import re
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Final

from decube.agent.host_stats import disk_usage_bytes, read_host_memory_usage
from decube.agent.monitoring.outbox import OUTBOX_DIRECTORY, Outbox
from decube.agent.node_state.usage_samples import MinuteAccumulator, PodDiskUsage
from decube.agent.runtime.cri_config import POD_UID_LABEL
from decube.agent.runtime.logs import pod_log_directory
from decube.cri.cgroup_stats import find_container_cgroup
from decube.kit.errors import DecubeError
from decube.kit.tasks import run_in_network_thread
from decube.kube.metadata import uid_of
from decube.kube.pods import disk_backed_empty_dir_names, pvc_name_of_pod_volume
from decube.kube.usage.history import BACKFILL_S_MAX, USAGE_PATH, ResourceUsage, SampleList

if TYPE_CHECKING:
    from collections.abc import Callable

    from decube.agent.pods.context import PodWorkerDependencies
    from decube.kube.api import Pod
    from decube.kube.usage.reports import NodeUsage

_DISK_AGE_S_MAX: Final = 300.0
_DISK_CHECK_INTERVAL_S: Final = 15.0
_VOLUME_WAIT_S_MAX: Final = 30.0
_UPPER_DIRECTORY: Final = re.compile(rb"^\S+ \S+ \S+ \S+ / .*[ ,]upperdir=([^,\n]+)", re.MULTILINE)


class UsageHistoryRecorder:
    """Turns the node's usage reports into samples for the servers."""

    def __init__(
        self, node: PodWorkerDependencies, list_pods: Callable[[], list[Pod]], data: Path
    ) -> None:
        directory = data / OUTBOX_DIRECTORY / "usage"
        self.outbox = Outbox(directory, USAGE_PATH, BACKFILL_S_MAX, node.clock)
        self._node = node
        self._list_pods = list_pods
        self._data = data
        self._minute: MinuteAccumulator | None = None
        self._disks: dict[str, PodDiskUsage] = {}
        self._measured_s: dict[str, float] = {}
        self._volumes: dict[tuple[str, str], asyncio.Task[int | None]] = {}
        """The latest measurement by pod uid and claim. One that hangs is not started again."""

    async def observe(self, report: NodeUsage) -> None:
        """Count a report, after sending the sample of the previous minute."""
        now_s, pods = self._node.clock.unix_s(), self._list_pods()
        if self._minute is not None and self._minute.is_complete(now_s):
            sample, self._minute = self._minute.sample(self._read_machine(), self._disks), None
            await self.outbox.add(SampleList((sample,)))
            uids = set(map(uid_of, pods))
            for uid in self._measured_s.keys() - uids:
                del self._measured_s[uid]
            self._disks = {uid: disk for uid, disk in self._disks.items() if uid in uids}
            self._volumes = {key: task for key, task in self._volumes.items() if key[0] in uids}
        self._minute = self._minute or MinuteAccumulator(self._node.name, now_s)
        self._minute.add(report, pods)

    def _read_machine(self) -> ResourceUsage:
        disk = os.statvfs(self._data)
        return ResourceUsage(
            cpu_limit=os.cpu_count(),
            memory_limit=read_host_memory_usage().total_bytes,
            disk=(disk.f_blocks - disk.f_bavail) * disk.f_frsize,
            disk_limit=disk.f_blocks * disk.f_frsize,
        )

    async def measure_disks_periodically(self) -> None:
        """Keep the disk usage of pods current, until cancelled."""
        clock = self._node.clock
        while True:
            await clock.sleep(_DISK_CHECK_INTERVAL_S)
            for pod in self._list_pods():
                measured_s = self._measured_s.get(uid_of(pod))
                is_due = measured_s is None or clock.monotonic_s() - measured_s > _DISK_AGE_S_MAX
                if is_due and pod.get("status", {}).get("phase", "Running") == "Running":
                    self._measured_s[uid_of(pod)] = clock.monotonic_s()
                    with suppress(DecubeError):  # The previous figure stays.
                        self._disks[uid_of(pod)] = await self._measure_pod(pod)

    async def _measure_pod(self, pod: Pod) -> PodDiskUsage:
        node, uid = self._node, uid_of(pod)
        instances = await node.runtime.list_containers({POD_UID_LABEL: uid})
        directories = [
            pod_log_directory(pod, node.config.log_root),
            *(node.volumes.pod_volume_directory(pod, n) for n in disk_backed_empty_dir_names(pod)),
        ]

        def measure_ephemeral_storage() -> int:
            layers = (_find_writable_layer(uid, instance.id) for instance in instances)
            return disk_usage_bytes(*directories, *filter(None, layers))

        volumes: dict[str, float] = dict(self._disks[uid].volumes) if uid in self._disks else {}
        for volume in pod["spec"].get("volumes", ()):
            if claim := pvc_name_of_pod_volume(pod, volume):
                with suppress(DecubeError):  # No container mounts it.
                    mounted = await node.volumes.find_mounted_claim(pod, volume, claim)
                    if (used := await self._measure_volume(uid, claim, mounted.path)) is not None:
                        volumes[claim] = used
        return PodDiskUsage(await asyncio.to_thread(measure_ephemeral_storage), volumes)

    async def _measure_volume(self, uid: str, claim: str, path: Path) -> int | None:
        """Return a volume's used bytes. A slow measurement gives its result to the next call."""
        if (task := self._volumes.get((uid, claim))) is None:
            measurement = run_in_network_thread(partial(_read_volume_bytes, path))
            task = self._volumes[uid, claim] = asyncio.create_task(measurement, name="volume-usage")
            await asyncio.wait([task], timeout=_VOLUME_WAIT_S_MAX)
        return self._volumes.pop((uid, claim)).result() if task.done() else None


def _read_volume_bytes(path: Path) -> int | None:
    with suppress(OSError):
        if path.is_mount():
            disk = os.statvfs(path)
            return (disk.f_blocks - disk.f_bfree) * disk.f_frsize
        if path.is_dir():  # A local volume shares its file system.
            return disk_usage_bytes(path)
    return None


def _find_writable_layer(pod_uid: str, container_id: str) -> Path | None:
    """Return the upper directory of a container's overlay. CRI stats would enlarge its shim."""
    cgroup = find_container_cgroup(pod_uid, container_id)
    for pid in cgroup.read_process_ids()[:1] if cgroup else ():
        with suppress(OSError):
            if match := _UPPER_DIRECTORY.search(Path(f"/proc/{pid}/mountinfo").read_bytes()):
                return Path(os.fsdecode(match[1]))
    return None
