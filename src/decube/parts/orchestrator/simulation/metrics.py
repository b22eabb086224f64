"""What simulated nodes report about the processor time and memory of their pods.

Annotations of a pod set what it uses, in all its containers together. Without them, it is half of
what it requests.

    simulation.decube.io/cpu       such as 250m
    simulation.decube.io/memory    such as 64Mi
"""

from __future__ import annotations

from collections import defaultdict
from typing import TYPE_CHECKING, Any, Final

import structlog

from decube.client.kubernetes.resource import Resource
from decube.kit.errors import DecubeError, NotFound
from decube.parts.orchestrator.model.quantities import parse_quantity

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Sequence

    from decube.client.kubernetes.client import KubernetesClient
    from decube.kit.clock import Clock
    from decube.parts.orchestrator.model.metadata import Object

_PREFIX: Final = "simulation.decube.io/"
_WINDOW_S: Final = 1
"""Simulated nodes know exactly what is used at a moment."""
_NANO: Final = 10**9
_IDLE: Final = {"cpu": 2 * 10**6, "memory": 24 * 2**20 * _NANO}
"""What a container without requests uses, in billionths."""
_SYSTEM: Final = {"cpu": 50 * 10**6, "memory": 512 * 2**20}
"""What a node uses without pods."""


def reports_of(nodes: Sequence[str], pods: Iterable[Object]) -> list[dict[str, Any]]:
    """Return the reports of nodes about themselves and their running pods."""
    running: dict[str, list[dict[str, Any]]] = defaultdict(list)
    for pod in pods:
        if pod.get("status", {}).get("phase") == "Running":
            running[pod["spec"]["nodeName"]].append(_used_by(pod))
    return [_node(name, running[name]) for name in nodes]


def _node(name: str, pods: list[dict[str, Any]]) -> dict[str, Any]:
    parts = [part for pod in pods for part in pod["containers"]]
    return {
        "name": name,
        "windowSeconds": _WINDOW_S,
        "cpuNanoCores": _SYSTEM["cpu"] + sum(part["cpuNanoCores"] for part in parts),
        "memoryBytes": _SYSTEM["memory"] + sum(part["memoryBytes"] for part in parts),
        "pods": pods,
    }


def _used_by(pod: Object) -> dict[str, Any]:
    containers, metadata = pod["spec"]["containers"], pod["metadata"]
    return {
        "namespace": metadata["namespace"],
        "name": metadata["name"],
        "containers": [
            {
                "name": container["name"],
                "cpuNanoCores": _amount(pod, container, "cpu"),
                "memoryBytes": _amount(pod, container, "memory") // _NANO,
            }
            for container in containers
        ],
    }


def _amount(pod: Object, container: Object, resource: str) -> int:
    """Return how much of a resource a container uses, in billionths."""
    text = pod["metadata"].get("annotations", {}).get(f"{_PREFIX}{resource}")
    if text is not None:
        try:
            return max(0, parse_quantity(text).nano) // len(pod["spec"]["containers"])
        except ValueError:
            pass  # others can write anything there
    requested = container.get("resources", {}).get("requests", {}).get(resource)
    return _IDLE[resource] if requested is None else parse_quantity(requested).nano // 2


# MERGED Reports what simulated nodes and their pods use, if the API takes such reports.

REPORTS: Final = Resource("metrics.decube.io/v1", "nodereports")
_PERIOD_S: Final = 10.0
_AT_ONCE: Final = 50
"""The nodes of one request."""
_log = structlog.get_logger("decube.simulation")


async def report_usage(
    api: KubernetesClient, clock: Clock, nodes: Sequence[str], pods: Callable[[], Iterable[Object]]
) -> None:
    """Report every 10 seconds. Ends if the API belongs to another control plane."""
    while True:
        reports = reports_of(nodes, pods())
        for start in range(0, len(reports), _AT_ONCE):
            part = reports[start : start + _AT_ONCE]
            try:
                await api.call("POST", REPORTS.path(), {"nodes": part})
            except NotFound:
                return
            except DecubeError as error:
                _log.warning("the use of nodes could not be reported", error=str(error))
            await clock.sleep(_PERIOD_S * len(part) / len(nodes))
