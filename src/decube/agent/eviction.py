"""The eviction manager: fails pods under node pressure, or above their storage limits.

While memory, disk or PIDs are low, the node has a pressure condition that keeps new pods away, and
pods are evicted one at a time: first those that exceed their requests, then by priority. If a local
volume fills the disk, `full_disk/guard.py` stops its pods instead, and the others stay.

The kernel does not enforce `ephemeral-storage` limits, so usage is measured: the logs and writable
layers of running containers, and the pod's `emptyDir` volumes.
"""

from __future__ import annotations

import asyncio
import shutil
from collections import Counter
from functools import partial
from typing import TYPE_CHECKING, Final

import structlog

from decube.agent.host_stats import Shortage, disk_usage, disk_usage_bytes, find_shortages
from decube.agent.monitoring.last_logs import describe_failure
from decube.agent.pods.termination import PodKillRequest
from decube.agent.pods.worker import wait_until_pods_stop
from decube.agent.runtime.cri_config import CONTAINER_NAME_LABEL, POD_UID_LABEL
from decube.agent.runtime.logs import pod_log_directory
from decube.cri.cgroup_stats import CgroupReader, CgroupStats
from decube.cri.cgroups import PodCgroup
from decube.kit.disk_reserve import reclaim_space
from decube.kit.errors import DecubeError
from decube.kube.metadata import is_terminating, uid_of
from decube.kube.nodes import DISK_PRESSURE, MEMORY_PRESSURE, PID_PRESSURE
from decube.kube.pods import (
    disk_backed_empty_dir_names,
    has_critical_priority,
    init_and_regular_containers,
    is_sidecar,
    is_terminal,
)
from decube.kube.quantities import Quantity, parse_quantity
from decube.kube.resource_lists import pod_limits, pod_requests, resource_list_to_integers

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Iterable, Mapping
    from pathlib import Path

    from decube.agent.full_disk.guard import FullDiskGuard
    from decube.agent.pods.context import PodWorkerDependencies
    from decube.agent.pods.manager import PodManager
    from decube.cri.types import ContainerStats
    from decube.kit.clock import Clock
    from decube.kube.api import Pod

_PRESSURE_CHECK_INTERVAL_S: Final = 10.0
_PRESSURE_TRANSITION_PERIOD_S: Final = 300.0

_CONDITIONS: Final = {
    "memory": MEMORY_PRESSURE,
    "ephemeral-storage": DISK_PRESSURE,
    "inodes": DISK_PRESSURE,
    "pids": PID_PRESSURE,
}
_SIGNALS: Final = {
    "memory": "memory.available",
    "ephemeral-storage": "nodefs.available",
    "inodes": "nodefs.inodesFree",
    "pids": "pid.available",
}
_LIMIT_CHECK_INTERVAL_S: Final = 30.0
_WORTH_EVICTING: Final = 0.1
"""While a volume fills the disk, only pods that free this part of the threshold are evicted."""
_CLEANUP_WAIT_S_MAX: Final = 30.0
_EVICTION: Final = PodKillRequest("Evicted", "", grace_s_max=1.0, is_eviction=True)
_log = structlog.get_logger("decube.agent")


class NodePressureTracker:
    """Measures the node's pressure conditions, such as `MemoryPressure`."""

    def __init__(
        self,
        directory: Path,
        clock: Clock,
        find_pods_shortages: Callable[[], list[Shortage]] = list,
    ) -> None:
        """`find_pods_shortages` returns what the cgroup of all pods lacks."""
        self._directory = directory
        self._find_pods_shortages = find_pods_shortages
        self._clock = clock
        self._last_observed_s: dict[str, float] = {}
        self.full_disk: FullDiskGuard | None = None
        self.can_purge: Callable[[Path], bool] = lambda _: False
        """Whether a disk has deleted volumes, which are about to make room."""

    @property
    def directory(self) -> Path:
        """The directory whose disk is measured."""
        return self._directory

    def check_eviction_thresholds(self) -> dict[str, Shortage]:
        """Return the first shortage of each condition, such as `DiskPressure`, that has one now."""
        shortages = find_shortages(self._directory) + self._find_pods_shortages()
        if self.full_disk is not None and self.full_disk.holds_volumes:
            # The cause has been stopped, so the node goes on working with half of its threshold.
            self._last_observed_s.pop(DISK_PRESSURE, None)
            shortages = [
                item
                for item in shortages
                if _CONDITIONS[item.resource] != DISK_PRESSURE
                or 2 * item.available < item.threshold
            ]
        conditions = {_CONDITIONS[item.resource]: item for item in reversed(shortages)}
        lasting = set(conditions)
        if DISK_PRESSURE in lasting and self.can_purge(self._directory):
            lasting.remove(DISK_PRESSURE)  # It would keep pods away long after the purge.
        self._last_observed_s |= dict.fromkeys(lasting, self._clock.monotonic_s())
        return conditions

    def node_conditions(self) -> frozenset[str]:
        """Return the pressure conditions that were observed in the last five minutes.

        Like `evictionPressureTransitionPeriod`, this keeps an evicted pod's replacement from being
        scheduled straight back onto the node.
        """
        self.check_eviction_thresholds()
        since_s = self._clock.monotonic_s() - _PRESSURE_TRANSITION_PERIOD_S
        return frozenset(name for name, at_s in self._last_observed_s.items() if at_s > since_s)


async def evict_pods_under_node_pressure(
    node: PodWorkerDependencies,
    pressure: NodePressureTracker,
    manager: PodManager,
    remove_images: Callable[[], Awaitable[None]],
) -> None:
    """Evict a pod for each pressure condition every 10 seconds, until cancelled."""
    remove_containers = partial(_remove_containers_of_terminal_pods, node, manager)
    purge = partial(_purge_dispensable_data, pressure)
    steps = (remove_images, remove_containers, remove_images, purge)
    while True:
        await node.clock.sleep(_PRESSURE_CHECK_INTERVAL_S)
        for condition in (MEMORY_PRESSURE, DISK_PRESSURE, PID_PRESSURE):
            if not (shortage := pressure.check_eviction_thresholds().get(condition)):
                continue
            message = f"Attempting to reclaim {shortage.resource}"
            node.events.record_node_event("EvictionThresholdMet", message, is_warning=True)
            is_disk = condition == DISK_PRESSURE
            # Like `reclaimNodeLevelResources`. Removed containers leave more images unused.
            for reclaim in steps if is_disk else ():
                if condition not in pressure.check_eviction_thresholds():
                    break
                try:
                    await reclaim()
                except DecubeError as error:
                    _log.warning("cannot reclaim disk space", error=error.message)
            try:
                if shortage := pressure.check_eviction_thresholds().get(condition):
                    full_disk = pressure.full_disk if is_disk else None
                    await _evict_pod_to_relieve_pressure(node, shortage, manager, full_disk)
            except DecubeError as error:
                _log.warning("cannot evict a pod", condition=condition, error=error.message)


async def _purge_dispensable_data(pressure: NodePressureTracker) -> None:
    """Purge deleted volumes, the oldest first, until the disk has enough space."""
    while DISK_PRESSURE in pressure.check_eviction_thresholds():
        if not await reclaim_space(pressure.directory):
            return


async def _remove_containers_of_terminal_pods(
    node: PodWorkerDependencies, manager: PodManager
) -> None:
    """Free the writable layers and logs of finished pods, like `DeleteAllUnusedContainers`."""
    pods = {uid_of(pod): pod for pod in manager.list_terminal_pods()}
    with_containers = {
        item.labels.get(POD_UID_LABEL) for item in await node.runtime.list_containers()
    }
    for uid, pod in pods.items():
        if uid not in with_containers:
            continue
        instances = (await node.read_pod_runtime_state(uid)).containers
        await node.last_logs.record(pod, instances, describe_failure(pod, instances))
        for instance in (item for item in instances if item.state == "exited"):
            logs = pod_log_directory(pod, node.config.log_root) / instance.name
            shutil.rmtree(logs, ignore_errors=True)
            await node.runtime.remove_container(instance.id)


async def _evict_pod_to_relieve_pressure(
    node: PodWorkerDependencies,
    shortage: Shortage,
    manager: PodManager,
    full_disk: FullDiskGuard | None = None,
) -> None:
    """Evict the first pod in eviction order for a starved resource."""
    # A stopped pod has nothing more to free, but keeps its phase while the API server is down.
    workers = {
        uid_of(worker.pod): worker
        for worker in manager.list_pod_workers()
        if not worker.has_stopped.is_set()
    }
    pods = [pod for pod in manager.list_non_static_pods() if uid_of(pod) in workers]
    resource = shortage.resource
    used = await _measure_usage_by_pod(node, pods, resource)
    if full_disk is not None:
        used_min = shortage.threshold * _WORTH_EVICTING
        large = [pod for pod in pods if used.get(uid_of(pod), 0) >= used_min]
        await full_disk.stop_growing_volumes(has_alternative=bool(large))
        if full_disk.holds_volumes:
            # A shortage that is over with the hold must not cost a pod.
            pods = large if 2 * shortage.available < shortage.threshold else []
    if (pod := first_pod_to_evict(pods, used, resource)) is not None:
        message = _shortage_message(shortage)
        manager.kill_pod(pod, _EVICTION._replace(message=message, is_disruption=True))
        node.metrics.increment_counter("evictions", eviction_signal=_SIGNALS[resource])
        # The pressure lasts until its volumes are deleted, which must not cost another pod.
        await wait_until_pods_stop([workers[uid_of(pod)]], _CLEANUP_WAIT_S_MAX)


def _shortage_message(shortage: Shortage) -> str:
    resource, *amounts = shortage
    is_count = resource in ("inodes", "pids")
    threshold, available = (
        amount if is_count else Quantity(amount * 10**9, "binary") for amount in amounts
    )
    return (
        f"The node was low on resource: {resource}. "
        f"Threshold quantity: {threshold}, available: {available}."
    )


async def _measure_usage_by_pod(
    node: PodWorkerDependencies, pods: list[Pod], resource: str
) -> Mapping[str, int]:
    """Return the usage of a resource by pod uid."""
    if resource == "pids":
        return {uid: _read_pod_cgroup(uid).threads or 0 for uid in map(uid_of, pods)}
    used: Counter[str] = Counter()
    for stats in await node.runtime.list_stats():
        amounts = {"memory": stats.memory_bytes, "inodes": stats.inodes}
        used[stats.labels.get(POD_UID_LABEL, "")] += amounts.get(resource, stats.disk_bytes)
    if resource == "memory":
        # Only a pod's cgroup, if it has one, counts what exited containers have left in a tmpfs.
        return {
            uid: max(used[uid], _read_pod_cgroup(uid).working_set_bytes)
            for uid in map(uid_of, pods)
        }
    for pod in pods:
        used_bytes, inodes = await asyncio.to_thread(
            disk_usage,
            pod_log_directory(pod, node.config.log_root),
            *_disk_backed_empty_dir_paths(node, pod).values(),
        )
        used[uid_of(pod)] += inodes if resource == "inodes" else used_bytes
    return used


def _read_pod_cgroup(pod_uid: str) -> CgroupStats:
    by_driver = (CgroupReader(path).read_stats() for path in PodCgroup(pod_uid).paths())
    return next(filter(None, by_driver), CgroupStats(cpu_ns=0, working_set_bytes=0))


def first_pod_to_evict(pods: Iterable[Pod], used: Mapping[str, int], resource: str) -> Pod | None:
    """Return the pod to evict first, which may be terminating. None if all are critical."""

    def eviction_sort_key(pod: Pod) -> tuple[bool, int, int]:
        requests = resource_list_to_integers(pod_requests(pod["spec"]))
        above_request = used.get(uid_of(pod), 0) - requests.get(resource, 0)
        return (above_request <= 0, pod["spec"].get("priority", 0), -above_request)

    candidates = [pod for pod in pods if not is_terminal(pod) and not has_critical_priority(pod)]
    return min(candidates, key=eviction_sort_key, default=None)


def _disk_backed_empty_dir_paths(node: PodWorkerDependencies, pod: Pod) -> dict[str, Path]:
    """Return the paths of a pod's disk-backed `emptyDir` volumes, by name."""
    names = disk_backed_empty_dir_names(pod)
    return {name: node.volumes.pod_volume_directory(pod, name) for name in names}


async def evict_pods_over_storage_limits(node: PodWorkerDependencies, manager: PodManager) -> None:
    """Evict pods above their storage limits until cancelled, like `localStorageEviction`."""
    while True:
        await node.clock.sleep(_LIMIT_CHECK_INTERVAL_S)
        try:
            limited = list(filter(_needs_storage_limit_check, manager.list_non_static_pods()))
            if not limited:
                continue
            instances = await node.runtime.list_containers()
            running = {instance.id for instance in instances if instance.state == "running"}
            stats = [item for item in await node.runtime.list_stats() if item.id in running]
            for pod in limited:
                if message := await asyncio.to_thread(
                    _find_storage_limit_violation, node, pod, stats
                ):
                    manager.kill_pod(pod, _EVICTION._replace(message=message))
        except DecubeError as error:
            _log.warning("cannot check ephemeral storage limits", error=error.message)


def _needs_storage_limit_check(pod: Pod) -> bool:
    if is_terminal(pod) or is_terminating(pod) or has_critical_priority(pod):
        return False
    return bool(_empty_dir_size_limits(pod)) or any(_container_storage_limits(pod).values())


def _find_storage_limit_violation(
    node: PodWorkerDependencies, pod: Pod, running_stats: Iterable[ContainerStats]
) -> str:
    """Measure a pod's ephemeral storage. Return the eviction message, "" if within limits."""
    logs = pod_log_directory(pod, node.config.log_root)
    names, containers = _container_storage_limits(pod).keys(), {}
    for stats in running_stats:
        name = stats.labels.get(CONTAINER_NAME_LABEL, "")
        if stats.labels.get(POD_UID_LABEL) == uid_of(pod) and name in names:
            containers[name] = stats.disk_bytes + disk_usage_bytes(logs / name)
    volumes = {
        name: disk_usage_bytes(path)
        for name, path in _disk_backed_empty_dir_paths(node, pod).items()
    }
    return storage_limit_eviction_message(pod, containers, volumes)


def storage_limit_eviction_message(
    pod: Pod, containers: Mapping[str, int], volumes: Mapping[str, int]
) -> str:
    """Return the eviction message if a pod's disk usage exceeds a storage limit, else ""."""
    for name, limit in _empty_dir_size_limits(pod).items():
        if 0 < _parse_limit_bytes(limit) < volumes.get(name, 0):
            return f'Usage of EmptyDir volume "{name}" exceeds the limit "{limit}".'
    limits = _container_storage_limits(pod)
    sidecars = filter(is_sidecar, pod["spec"].get("initContainers", ()))
    for container in (*pod["spec"]["containers"], *sidecars):
        name, limit = container["name"], limits[container["name"]]
        if 0 < _parse_limit_bytes(limit) < containers.get(name, 0):
            return f'Container {name} exceeded its local ephemeral storage limit "{limit}".'
    total = pod_limits(pod["spec"]).get("ephemeral-storage")
    if total and 0 < total.value < sum(containers.values()) + sum(volumes.values()):
        return f"Pod ephemeral local storage usage exceeds the total limit of containers {total}."
    return ""


def _empty_dir_size_limits(pod: Pod) -> dict[str, str]:
    """Return the `sizeLimit` of each `emptyDir` volume that has one."""
    return {
        volume["name"]: limit
        for volume in pod["spec"].get("volumes", ())
        if (limit := volume.get("emptyDir", {}).get("sizeLimit"))
    }


def _container_storage_limits(pod: Pod) -> dict[str, str]:
    """Return the `ephemeral-storage` limit of each container, "" if it has none."""
    limits = {
        container["name"]: container.get("resources", {}).get("limits", {})
        for container in init_and_regular_containers(pod["spec"])
    }
    return {name: quantities.get("ephemeral-storage", "") for name, quantities in limits.items()}


def _parse_limit_bytes(limit: str) -> int:
    return parse_quantity(str(limit or 0)).value
