"""Frees a machine that runs out of memory, disk or processes, before the kernel does it by force.

While something is short, the node has a condition that keeps new pods away, and pods end one after
the other: first those that use more than they requested, then the least important ones.
"""

from __future__ import annotations

import asyncio
from pathlib import Path
from typing import TYPE_CHECKING, Final

import structlog

from decube.kit.errors import DecubeError
from decube.parts.orchestrator.agent.host_stats import is_short, read_memory, used_bytes
from decube.parts.orchestrator.agent.runtime.cri_config import (
    CONTAINER_NAME_LABEL,
    POD_NAME_LABEL,
    POD_NAMESPACE_LABEL,
    POD_UID_LABEL,
    log_directory,
)
from decube.parts.orchestrator.agent.runtime.plan import ENDED
from decube.parts.orchestrator.model.quantities import parse_quantity

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Iterable, Mapping

    from decube.containers.types import ContainerStats
    from decube.parts.orchestrator.agent.pods.context import Node
    from decube.parts.orchestrator.model.metadata import Object

MEMORY, DISK, PIDS = "MemoryPressure", "DiskPressure", "PIDPressure"
_MEMORY_BYTES_MIN: Final = 100 * 2**20
_PIDS_MIN: Final = 0.05
_CHECK_S: Final = 10.0
_CRITICAL: Final = 2_000_000_000
"""Pods with this priority stay: the node does not work without them."""
_TITLES: Final = {MEMORY: "memory", DISK: "ephemeral-storage", PIDS: "pids"}
_LIMIT_CHECK_INTERVAL_S: Final = 30.0
_log = structlog.get_logger("decube.agent")


def shortages(directory: Path) -> frozenset[str]:
    """Return the conditions of what is short on this machine."""
    found = set()
    if read_memory().available_bytes < _MEMORY_BYTES_MIN:
        found.add(MEMORY)
    if is_short(directory):
        found.add(DISK)
    running = int(Path("/proc/loadavg").read_text().split()[3].partition("/")[2])
    if running > (1 - _PIDS_MIN) * int(Path("/proc/sys/kernel/pid_max").read_text()):
        found.add(PIDS)
    return frozenset(found)


async def evict_when_short(
    node: Node,
    directory: Path,
    pods: Callable[[], Iterable[Object]],
    make_room: Callable[[], Awaitable[None]],
) -> None:
    """End pods while the machine is short of something, until cancelled.

    `make_room` frees what no pod needs on the disk.
    """
    while True:
        await node.clock.sleep(_CHECK_S)
        for shortage in (MEMORY, DISK, PIDS):
            if shortage not in shortages(directory):
                continue
            try:
                if shortage == DISK:
                    await make_room()
                    if DISK not in shortages(directory):
                        continue
                await _evict(node, shortage, pods())
            except DecubeError as error:
                _log.warning("no pod could be ended", shortage=shortage, error=error.message)


async def _evict(node: Node, shortage: str, pods: Iterable[Object]) -> None:
    """End the first pod that has to go."""
    used: dict[tuple[str, str], int] = {}
    for use in await node.runtime.list_stats():
        place = (use.labels.get(POD_NAMESPACE_LABEL, ""), use.labels.get(POD_NAME_LABEL, ""))
        used[place] = used.get(place, 0) + _amount(use, shortage)
    pods = list(pods)
    for one in pods if shortage == DISK else ():
        place = (one["metadata"]["namespace"], one["metadata"]["name"])
        files = [log_directory(one, node.facts.logs), *empty_directories(node, one).values()]
        used[place] = used.get(place, 0) + await asyncio.to_thread(used_bytes, *files)
    pod = first_to_go(pods, used, shortage)
    if pod is not None:
        await evict(node, pod, f"The node was low on resource: {_TITLES[shortage]}.")


async def evict(node: Node, pod: Object, text: str) -> None:
    """Let a pod fail, after which its worker stops it. Raises `DecubeError`."""
    node.events.record(pod, "Evicted", text, is_warning=True)
    status = {"phase": "Failed", "reason": "Evicted", "message": text}
    await node.write_status(pod, {**pod.get("status", {}), **status})


def first_to_go(
    pods: Iterable[Object], used: Mapping[tuple[str, str], int], shortage: str
) -> Object | None:
    """Return the pod that ends first, None if all that run are needed."""

    def rank(pod: Object) -> tuple[bool, int, int]:
        place = (pod["metadata"]["namespace"], pod["metadata"]["name"])
        beyond = used.get(place, 0) - _requested(pod, _TITLES[shortage])
        return (beyond <= 0, pod["spec"].get("priority", 0), -beyond)

    candidates = [
        pod
        for pod in pods
        if pod.get("status", {}).get("phase") not in ENDED
        and not pod["metadata"].get("deletionTimestamp")
        and pod["spec"].get("priority", 0) < _CRITICAL
    ]
    return min(candidates, key=rank, default=None)


def empty_directories(node: Node, pod: Object) -> dict[str, Path]:
    """Return the `emptyDir` volumes of a pod that are on the disk, by name."""
    return {
        one["name"]: node.volumes.place(pod, one["name"])
        for one in pod["spec"].get("volumes", ())
        if "emptyDir" in one and not one["emptyDir"].get("medium")
    }


def _amount(use: ContainerStats, shortage: str) -> int:
    """Return what a container uses. For processes only the priority counts, as for a kubelet."""
    return {MEMORY: use.memory_bytes, DISK: use.disk_bytes}.get(shortage, 0)


def _requested(pod: Object, resource: str) -> int:
    return sum(
        parse_quantity(str(one.get("resources", {}).get("requests", {}).get(resource, "0"))).value
        for one in pod["spec"]["containers"]
    )


async def evict_beyond_limits(node: Node, pods: Callable[[], Iterable[Object]]) -> None:
    """Measure the pods that have limits, until cancelled."""
    while True:
        await node.clock.sleep(_LIMIT_CHECK_INTERVAL_S)
        try:
            limited = [pod for pod in pods() if _is_limited(pod)]
            uses = await node.runtime.list_stats() if limited else []
            for pod in limited:
                if text := await asyncio.to_thread(_measure, node, pod, uses):
                    await evict(node, pod, text)
        except DecubeError as error:
            _log.warning("the limits of storage are checked later", error=error.message)


def _is_limited(pod: Object) -> bool:
    is_running = pod.get("status", {}).get("phase") == "Running"
    if not is_running or "deletionTimestamp" in pod["metadata"]:
        return False
    return bool(_of_volumes(pod)) or any(_of_containers(pod).values())


def _measure(node: Node, pod: Object, uses: Iterable[ContainerStats]) -> str:
    logs = log_directory(pod, node.facts.logs)
    containers = {name: used_bytes(logs / name) for name in _of_containers(pod)}
    for use in uses:
        name = use.labels.get(CONTAINER_NAME_LABEL, "")
        if use.labels.get(POD_UID_LABEL) == pod["metadata"]["uid"] and name in containers:
            containers[name] += use.disk_bytes
    volumes = {name: used_bytes(place) for name, place in empty_directories(node, pod).items()}
    return excess(pod, containers, volumes)


def excess(pod: Object, containers: Mapping[str, int], volumes: Mapping[str, int]) -> str:
    """Return which limit a pod exceeds with these numbers of bytes, "" if none."""
    for name, limit in _of_volumes(pod).items():
        if 0 < _bytes(limit) < volumes.get(name, 0):
            return f'Usage of EmptyDir volume "{name}" exceeds the limit "{limit}".'
    limits = _of_containers(pod)
    for name, limit in limits.items():
        if 0 < _bytes(limit) < containers.get(name, 0):
            return f'Container {name} exceeded its local ephemeral storage limit "{limit}".'
    total = sum(map(_bytes, limits.values()))
    if 0 < total < sum(containers.values()) + sum(volumes.values()):
        return f"Pod ephemeral local storage usage exceeds the total limit of containers {total}."
    return ""


def _of_volumes(pod: Object) -> dict[str, str]:
    found = {one["name"]: one.get("emptyDir", {}) for one in pod["spec"].get("volumes", ())}
    return {name: one["sizeLimit"] for name, one in found.items() if one.get("sizeLimit")}


def _of_containers(pod: Object) -> dict[str, str]:
    """Return the limits of all containers, "" for none."""
    return {
        one["name"]: one.get("resources", {}).get("limits", {}).get("ephemeral-storage", "")
        for one in (*pod["spec"]["containers"], *pod["spec"].get("initContainers", ()))
    }


def _bytes(limit: str) -> int:
    return parse_quantity(str(limit or 0)).value
