"""Reports what the machine and its pods use, for `kubectl top` and for autoscaling."""

from __future__ import annotations

import os
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

import structlog

from decube.client.kubernetes.resource import Resource
from decube.kit.errors import DecubeError, NotFound
from decube.parts.orchestrator.agent.host_stats import read_memory
from decube.parts.orchestrator.agent.runtime.cri_config import (
    CONTAINER_NAME_LABEL,
    POD_NAME_LABEL,
    POD_NAMESPACE_LABEL,
)

if TYPE_CHECKING:
    from collections.abc import Iterable

    from decube.client.kubernetes.client import KubernetesClient
    from decube.containers.client import ContainerRuntime
    from decube.containers.types import ContainerStats
    from decube.kit.clock import Clock

_REPORTS: Final = Resource("metrics.decube.io/v1", "nodereports")
_PERIOD_S: Final = 10.0
_NANO: Final = 10**9
_log = structlog.get_logger("decube.agent")


async def report_usage(
    api: KubernetesClient, runtime: ContainerRuntime, name: str, clock: Clock
) -> None:
    """Report every 10 seconds. Ends if the API belongs to another control plane."""
    before: dict[str, ContainerStats] = {}
    busy_ns, since_s = _busy_ns(), clock.monotonic_s()
    while True:
        await clock.sleep(_PERIOD_S)
        now_ns, now_s, memory = _busy_ns(), clock.monotonic_s(), read_memory()
        node = {
            "name": name,
            "windowSeconds": max(1, round(now_s - since_s)),
            "cpuNanoCores": round((now_ns - busy_ns) / (now_s - since_s)),
            "memoryBytes": memory.total_bytes - memory.available_bytes,
        }
        busy_ns, since_s = now_ns, now_s
        try:
            uses = await runtime.list_stats()
            pods = pods_of(uses, before)
            await api.call("POST", _REPORTS.path(), {"nodes": [{**node, "pods": pods}]})
        except NotFound:
            return
        except DecubeError as error:
            _log.debug("the use of this node could not be reported", error=error.message)
        else:
            before = {use.id: use for use in uses}


def pods_of(
    uses: Iterable[ContainerStats], before: dict[str, ContainerStats]
) -> list[dict[str, Any]]:
    """Return what pods have used since the last report. New containers come with the next one."""
    found: dict[tuple[str, str], list[dict[str, Any]]] = {}
    for use in uses:
        last = before.get(use.id)
        if last is None or use.time_ns <= last.time_ns or POD_NAME_LABEL not in use.labels:
            continue
        part = {
            "name": use.labels[CONTAINER_NAME_LABEL],
            "cpuNanoCores": (use.cpu_ns - last.cpu_ns) * _NANO // (use.time_ns - last.time_ns),
            "memoryBytes": use.memory_bytes,
        }
        found.setdefault((use.labels[POD_NAMESPACE_LABEL], use.labels[POD_NAME_LABEL]), []).append(
            part
        )
    return [
        {"namespace": namespace, "name": name, "containers": containers}
        for (namespace, name), containers in found.items()
    ]


def _busy_ns() -> int:
    """Return for how long the processors have worked since the start of the machine."""
    user, nice, system, _, _, *rest = map(
        int, Path("/proc/stat").read_text().partition("\n")[0].split()[1:9]
    )
    return (user + nice + system + sum(rest)) * _NANO // os.sysconf("SC_CLK_TCK")
