"""How full the nodes of a cluster are, and why pods wait."""

from __future__ import annotations

from collections import Counter
from typing import TYPE_CHECKING, Final

import msgspec

from decube.parts.orchestrator.model.resource_lists import (
    CPU,
    MEMORY,
    POD_COUNT,
    parse_resources,
    pod_requests,
    resource_values,
)

if TYPE_CHECKING:
    from collections.abc import Iterable

    from decube.parts.orchestrator.model.metadata import Object

RESOURCES: Final = (CPU, MEMORY, POD_COUNT)
_ENDED: Final = ("Succeeded", "Failed")


class Share(msgspec.Struct, frozen=True):
    """The requested part of a resource: of all nodes, and of the fullest and emptiest one."""

    total: float
    fullest: float
    emptiest: float


class Usage(msgspec.Struct, frozen=True):
    """A cluster with its pods. `waiting` has their number by reason."""

    nodes: int
    pods: int
    running: int
    ended: int
    waiting: dict[str, int]
    shares: dict[str, Share]


def usage_of(nodes: Iterable[Object], pods: Iterable[Object]) -> Usage:
    """Return the usage of a cluster."""
    rooms = {
        node["metadata"]["name"]: resource_values(parse_resources(node["status"]["allocatable"]))
        for node in nodes
    }
    used = {name: Counter[str]() for name in rooms}
    phases, waiting, number = Counter[str](), Counter[str](), 0
    for pod in pods:
        number += 1
        phase, node = pod["status"].get("phase", ""), pod["spec"].get("nodeName", "")
        phases[phase] += 1
        if phase == "Pending":
            waiting[reason_of(pod) or "not started yet"] += 1
        if node in used and phase not in _ENDED:
            used[node].update({**resource_values(pod_requests(pod["spec"])), POD_COUNT: 1})
    return Usage(
        nodes=len(rooms),
        pods=number,
        running=phases["Running"],
        ended=sum(phases[phase] for phase in _ENDED),
        waiting=dict(waiting.most_common()),
        shares={name: _share(name, rooms, used) for name in RESOURCES if rooms},
    )


def reason_of(pod: Object) -> str:
    """Return why the scheduler found no node for a pod, "" if it did not say that."""
    for condition in pod["status"].get("conditions") or ():
        if condition["type"] == "PodScheduled" and condition["status"] == "False":
            return str(condition.get("message", ""))
    return ""


def _share(name: str, rooms: dict[str, dict[str, int]], used: dict[str, Counter[str]]) -> Share:
    shares = [used[node][name] / room[name] for node, room in rooms.items() if room.get(name)]
    total = sum(room.get(name, 0) for room in rooms.values())
    taken = sum(one[name] for one in used.values())
    return Share(taken / total if total else 0.0, max(shares, default=0), min(shares, default=0))
