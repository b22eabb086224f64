"""The eviction manager: fails pods under node pressure, or above their storage limits.

While memory, disk or PIDs are low, the node has a pressure condition that keeps new pods away, and
pods are evicted one at a time: first those that exceed their requests, then by priority.

The kernel does not enforce `ephemeral-storage` limits, so usage is measured: a container's logs and
writable layer, and the pod's `emptyDir` volumes.
"""

from __future__ import annotations

import asyncio
from pathlib import Path
from typing import TYPE_CHECKING, Final

import structlog

from decube.kit.errors import DecubeError
from decube.parts.orchestrator.agent.host_stats import (
    disk_usage_bytes,
    has_disk_pressure,
    read_host_memory_usage,
)
from decube.parts.orchestrator.agent.pods.termination import PodKillRequest
from decube.parts.orchestrator.agent.pods.worker import wait_until_pods_stop
from decube.parts.orchestrator.agent.runtime.cri_config import (
    CONTAINER_NAME_LABEL,
    POD_NAME_LABEL,
    POD_NAMESPACE_LABEL,
    POD_UID_LABEL,
)
from decube.parts.orchestrator.agent.runtime.logs import pod_log_directory
from decube.parts.orchestrator.model.metadata import ObjectKey, is_terminating, key_of, uid_of
from decube.parts.orchestrator.model.nodes import DISK_PRESSURE, MEMORY_PRESSURE, PID_PRESSURE
from decube.parts.orchestrator.model.pods import (
    disk_backed_empty_dir_names,
    has_critical_priority,
    is_terminal,
    phase_of,
)
from decube.parts.orchestrator.model.quantities import parse_quantity
from decube.parts.orchestrator.model.resource_lists import (
    pod_requests,
    resource_list_to_integers,
)

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Iterable, Mapping

    from decube.containers.types import ContainerStats
    from decube.parts.orchestrator.agent.pods.context import PodWorkerDependencies
    from decube.parts.orchestrator.agent.pods.manager import PodManager
    from decube.parts.orchestrator.model.api import Pod

_AVAILABLE_MEMORY_BYTES_MIN: Final = 100 * 2**20
_FREE_PIDS_FRACTION_MIN: Final = 0.05
_PRESSURE_CHECK_INTERVAL_S: Final = 10.0

_RESOURCE_NAMES: Final = {
    MEMORY_PRESSURE: "memory",
    DISK_PRESSURE: "ephemeral-storage",
    PID_PRESSURE: "pids",
}
_SIGNALS: Final = {
    MEMORY_PRESSURE: "memory.available",
    DISK_PRESSURE: "nodefs.available",
    PID_PRESSURE: "pid.available",
}
_LIMIT_CHECK_INTERVAL_S: Final = 30.0
_CLEANUP_WAIT_S_MAX: Final = 30.0
_EVICTION: Final = PodKillRequest("Evicted", "", grace_s_max=1.0, is_eviction=True)
_log = structlog.get_logger("decube.agent")


def detect_node_pressure_conditions(directory: Path) -> frozenset[str]:
    """Return the node's current pressure conditions, such as `MemoryPressure`."""
    conditions = set()
    if read_host_memory_usage().available_bytes < _AVAILABLE_MEMORY_BYTES_MIN:
        conditions.add(MEMORY_PRESSURE)
    if has_disk_pressure(directory):
        conditions.add(DISK_PRESSURE)
    running = int(Path("/proc/loadavg").read_text().split()[3].partition("/")[2])
    if running > (1 - _FREE_PIDS_FRACTION_MIN) * int(Path("/proc/sys/kernel/pid_max").read_text()):
        conditions.add(PID_PRESSURE)
    return frozenset(conditions)


async def evict_pods_under_node_pressure(
    node: PodWorkerDependencies,
    directory: Path,
    manager: PodManager,
    reclaim_disk: Callable[[], Awaitable[None]],
) -> None:
    """Evict a pod for each pressure condition every 10 seconds, until cancelled.

    Under disk pressure, calls `reclaim_disk` to free space before evicting.
    """
    while True:
        await node.clock.sleep(_PRESSURE_CHECK_INTERVAL_S)
        for condition in (MEMORY_PRESSURE, DISK_PRESSURE, PID_PRESSURE):
            if condition not in detect_node_pressure_conditions(directory):
                continue
            try:
                if condition == DISK_PRESSURE:
                    await reclaim_disk()
                    if DISK_PRESSURE not in detect_node_pressure_conditions(directory):
                        continue
                await _evict_pod_to_relieve_pressure(node, condition, manager)
            except DecubeError as error:
                _log.warning("cannot evict a pod", condition=condition, error=error.message)


async def _evict_pod_to_relieve_pressure(
    node: PodWorkerDependencies, condition: str, manager: PodManager
) -> None:
    """Measure the usage of the starved resource, and evict the first pod in eviction order."""
    used: dict[ObjectKey, int] = {}
    for stats in await node.runtime.list_stats():
        key = (stats.labels.get(POD_NAMESPACE_LABEL, ""), stats.labels.get(POD_NAME_LABEL, ""))
        used[key] = used.get(key, 0) + _container_usage_of_starved_resource(stats, condition)
    # A stopped pod has nothing more to free, but keeps its phase while the API server is down.
    workers = {
        uid_of(worker.pod): worker
        for worker in manager.workers()
        if not worker.has_stopped.is_set()
    }
    pods = [pod for pod in manager.list_non_static_pods() if uid_of(pod) in workers]
    for candidate in pods if condition == DISK_PRESSURE else ():
        key = key_of(candidate)
        directories = [
            pod_log_directory(candidate, node.config.log_root),
            *_disk_backed_empty_dir_paths(node, candidate).values(),
        ]
        used[key] = used.get(key, 0) + await asyncio.to_thread(disk_usage_bytes, *directories)
    pod = first_pod_to_evict(pods, used, condition)
    if pod is not None:
        message = f"The node was low on resource: {_RESOURCE_NAMES[condition]}."
        manager.kill_pod(pod, _EVICTION._replace(message=message, is_disruption=True))
        node.metrics.increment_counter("evictions", eviction_signal=_SIGNALS[condition])
        # The pressure lasts until its volumes are deleted, which must not cost another pod.
        await wait_until_pods_stop([workers[uid_of(pod)]], _CLEANUP_WAIT_S_MAX)


def first_pod_to_evict(
    pods: Iterable[Pod], used: Mapping[ObjectKey, int], condition: str
) -> Pod | None:
    """Return the pod to evict first, which may be terminating. None if all are critical."""

    def eviction_sort_key(pod: Pod) -> tuple[bool, int, int]:
        requests = resource_list_to_integers(pod_requests(pod["spec"]))
        above_request = used.get(key_of(pod), 0) - requests.get(_RESOURCE_NAMES[condition], 0)
        return (above_request <= 0, pod["spec"].get("priority", 0), -above_request)

    candidates = [pod for pod in pods if not is_terminal(pod) and not has_critical_priority(pod)]
    return min(candidates, key=eviction_sort_key, default=None)


def _disk_backed_empty_dir_paths(node: PodWorkerDependencies, pod: Pod) -> dict[str, Path]:
    """Return the paths of a pod's disk-backed `emptyDir` volumes, by name."""
    names = disk_backed_empty_dir_names(pod)
    return {name: node.volumes.pod_volume_directory(pod, name) for name in names}


def _container_usage_of_starved_resource(stats: ContainerStats, condition: str) -> int:
    """Return a container's usage of the resource under pressure; always 0 for `PIDPressure`."""
    return {MEMORY_PRESSURE: stats.memory_bytes, DISK_PRESSURE: stats.disk_bytes}.get(condition, 0)


async def evict_pods_over_storage_limits(node: PodWorkerDependencies, manager: PodManager) -> None:
    """Evict pods above their storage limits until cancelled, like `localStorageEviction`."""
    while True:
        await node.clock.sleep(_LIMIT_CHECK_INTERVAL_S)
        try:
            limited = list(filter(_needs_storage_limit_check, manager.list_non_static_pods()))
            stats = await node.runtime.list_stats() if limited else []
            for pod in limited:
                if message := await asyncio.to_thread(
                    _find_storage_limit_violation, node, pod, stats
                ):
                    manager.kill_pod(pod, _EVICTION._replace(message=message))
        except DecubeError as error:
            _log.warning("cannot check ephemeral storage limits", error=error.message)


def _needs_storage_limit_check(pod: Pod) -> bool:
    if phase_of(pod) != "Running" or is_terminating(pod) or has_critical_priority(pod):
        return False
    return bool(_empty_dir_size_limits(pod)) or any(_container_storage_limits(pod).values())


def _find_storage_limit_violation(
    node: PodWorkerDependencies, pod: Pod, all_stats: Iterable[ContainerStats]
) -> str:
    """Measure a pod's ephemeral storage. Return the eviction message, "" if within limits."""
    logs = pod_log_directory(pod, node.config.log_root)
    containers = {name: disk_usage_bytes(logs / name) for name in _container_storage_limits(pod)}
    for stats in all_stats:
        name = stats.labels.get(CONTAINER_NAME_LABEL, "")
        if stats.labels.get(POD_UID_LABEL) == uid_of(pod) and name in containers:
            containers[name] += stats.disk_bytes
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
    for name, limit in limits.items():
        if 0 < _parse_limit_bytes(limit) < containers.get(name, 0):
            return f'Container {name} exceeded its local ephemeral storage limit "{limit}".'
    total = sum(map(_parse_limit_bytes, limits.values()))
    if 0 < total < sum(containers.values()) + sum(volumes.values()):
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
    containers = (*pod["spec"]["containers"], *pod["spec"].get("initContainers", ()))
    limits = {
        container["name"]: container.get("resources", {}).get("limits", {})
        for container in containers
    }
    return {name: quantities.get("ephemeral-storage", "") for name, quantities in limits.items()}


def _parse_limit_bytes(limit: str) -> int:
    return parse_quantity(str(limit or 0)).value
