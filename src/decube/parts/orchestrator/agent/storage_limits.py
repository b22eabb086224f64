"""Ends pods that use more of the disk than their limits allow. The kernel does not limit that.

A container uses its log and the files that it has written; a pod also its `emptyDir` volumes.
"""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Final

import structlog

from decube.kit.errors import DecubeError
from decube.parts.orchestrator.agent.disks import used_bytes
from decube.parts.orchestrator.agent.pressure import empty_directories, evict
from decube.parts.orchestrator.agent.runtime.wanted import CONTAINER, UID, log_directory
from decube.parts.orchestrator.model.quantities import parse_quantity

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Mapping

    from decube.containers.types import Use
    from decube.parts.orchestrator.agent.runtime.node import Node
    from decube.parts.orchestrator.model.metadata import Object

_CHECK_S: Final = 30.0

_log = structlog.get_logger("decube.agent")


async def evict_beyond_limits(node: Node, pods: Callable[[], Iterable[Object]]) -> None:
    """Measure the pods that have limits, until cancelled."""
    while True:
        await node.clock.sleep(_CHECK_S)
        try:
            limited = [pod for pod in pods() if _is_limited(pod)]
            uses = await node.runtime.uses() if limited else []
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


def _measure(node: Node, pod: Object, uses: Iterable[Use]) -> str:
    logs = log_directory(pod, node.facts.logs)
    containers = {name: used_bytes(logs / name) for name in _of_containers(pod)}
    for use in uses:
        name = use.labels.get(CONTAINER, "")
        if use.labels.get(UID) == pod["metadata"]["uid"] and name in containers:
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
