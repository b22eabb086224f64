"""Finds nodes that have stopped to report, and lets failed ones evict their pods.

A node is alive while it renews its lease or reports its status. The times are those at which this
server heard of it, so clocks may differ, and after a restart each node has its full time.
"""

from __future__ import annotations

import math
from functools import partial
from typing import TYPE_CHECKING, Final, NamedTuple

from decube.parts.orchestrator.controllers.node_lifecycle.taints import (
    is_failure,
    with_eviction,
    without_eviction,
)
from decube.parts.orchestrator.controllers.node_zones import Health, Zones
from decube.parts.orchestrator.controllers.runtime.plan import change_of
from decube.parts.orchestrator.model import conditions
from decube.parts.orchestrator.model.kinds import LEASES, NODES
from decube.parts.orchestrator.model.metadata import name_of, uid_of
from decube.parts.orchestrator.model.nodes import ready_status
from decube.parts.orchestrator.registry.storage.node_leases import NODE_LEASE_NAMESPACE

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, KeysView

    from decube.parts.orchestrator.controllers.runtime.plan import Step
    from decube.parts.orchestrator.controllers.runtime.snapshot import Snapshot
    from decube.parts.orchestrator.model.metadata import Object

GRACE_S: Final = 40.0
_FIRST_GRACE_S: Final = 60.0
"""The time for a new node until its first status."""
_TOGETHER: Final = 200
_REPORTED: Final = ("Ready", "MemoryPressure", "DiskPressure", "PIDPressure")
_EXCLUDED: Final = "node.kubernetes.io/exclude-disruption"
_BETA: Final = "failure-domain.beta.kubernetes.io/"
_TOPOLOGY: Final = "topology.kubernetes.io/"


class _Seen(NamedTuple):
    """What was read of a node at a revision, and when it was heard of."""

    revision: int
    lease: int
    uid: str
    reported: str
    heard_s: float
    health: Health
    is_excluded: bool


class NodeHealth:
    """Plans for all nodes together. `renewed_s` returns when a lease was renewed in memory.

    `due_s` is when the next node is silent for too long if it stays so.
    """

    def __init__(self, renewed_s: Callable[[str], float], grace_s: float = GRACE_S) -> None:
        self.due_s = math.inf
        self._renewed_s = renewed_s
        self._grace_s = grace_s
        self._seen: dict[str, _Seen] = {}
        self._zones = Zones()

    @property
    def names(self) -> KeysView[str]:
        """The nodes that existed at the last plan."""
        return self._seen.keys()

    def plan(self, world: Snapshot, now_s: float) -> Iterator[list[Step]]:
        """Return what changes now, in parts between which others can work.

        Call it every few seconds, and when a node is due.
        """
        due_s = math.inf
        seen: dict[str, _Seen] = {}
        steps: list[Step] = []
        for number, entry in enumerate(list(world.entries(NODES)), 1):
            if number % _TOGETHER == 0:
                yield steps
                steps = []
            _, name = NODES.parse_key(entry.row.key)
            if world.is_unreadable(NODES, "", name) or world.is_unreadable(
                LEASES, NODE_LEASE_NAMESPACE, name
            ):
                continue  # its agent cannot report, which is not a reason to evict pods
            lease = world.revision_of(LEASES, NODE_LEASE_NAMESPACE, name)
            known = self._seen.get(name)
            if known is None or (known.revision, known.lease) != (entry.row.mod_revision, lease):
                node = world.read(NODES, entry)
                known = _read(node, known, lease, now_s)
            seen[name] = known
            if known.health.is_silent:
                continue
            grace_s = self._grace_s if known.reported else _FIRST_GRACE_S
            end_s = max(known.heard_s, self._renewed_s(name)) + grace_s
            if now_s <= end_s:
                due_s = min(due_s, end_s)
            else:
                silent = world.read(NODES, entry)
                now = world.timestamp
                steps.append(change_of(silent, partial(with_silence, now=now), "status"))
        self._seen, self.due_s = seen, due_s
        yield steps + self._evictions(world, now_s)

    def _evictions(self, world: Snapshot, now_s: float) -> list[Step]:
        """Return the changes of the taints that evict pods."""
        counted = [one.health for one in self._seen.values() if not one.is_excluded]
        decision, now = self._zones.decide(counted, now_s), world.timestamp
        if decision.spares_all:
            names = [one.name for one in counted if not one.is_waiting]
            return [
                change_of(node, without_eviction)
                for name in names
                if (node := world.get(NODES, "", name)) is not None
                and without_eviction(node) is not node
            ]
        return [
            change_of(node, partial(with_eviction, now=now))
            for name in decision.taint
            if (node := world.get(NODES, "", name)) is not None
        ]


def _read(node: Object, known: _Seen | None, lease: int, now_s: float) -> _Seen:
    """Return what matters of a changed node. Only its own reports show that it is alive."""
    ready = ready_status(node)
    condition = conditions.find_condition(node.get("status", {}).get("conditions"), "Ready")
    reported = str(condition.get("lastHeartbeatTime", "")) if ready else ""
    is_same = known is not None and known.uid == uid_of(node)
    is_alive = not is_same or known is None or known.lease != lease or known.reported != reported
    taints = node["spec"].get("taints", ())
    health = Health(
        name=name_of(node),
        zone=_zone(node),
        is_ready=ready == "True",
        is_silent=ready == "Unknown",
        is_waiting=ready in ("False", "Unknown") and not any(map(is_failure, taints)),
    )
    return _Seen(
        revision=int(node["metadata"]["resourceVersion"]),
        lease=lease,
        uid=uid_of(node),
        reported=reported,
        heard_s=now_s if is_alive or known is None else known.heard_s,
        health=health,
        is_excluded=_EXCLUDED in node["metadata"].get("labels", {}),
    )


def _zone(node: Object) -> str:
    labels = node["metadata"].get("labels", {})
    parts = [
        labels.get(f"{_BETA}{name}", labels.get(f"{_TOPOLOGY}{name}", ""))
        for name in ("region", "zone")
    ]
    return "/".join(parts) if any(parts) else ""


def with_silence(node: Object, now: str) -> Object:
    """Return a node whose conditions are unknown."""
    status = node.get("status", {})
    found = {one["type"]: one for one in status.get("conditions") or ()}
    for kind in _REPORTED:
        known = found.get(kind)
        if known is None:
            found[kind] = {
                "type": kind,
                "status": "Unknown",
                "lastHeartbeatTime": node["metadata"]["creationTimestamp"],
                "lastTransitionTime": now,
                "reason": "NodeStatusNeverUpdated",
                "message": "Kubelet never posted node status.",
            }
        elif known["status"] != "Unknown":
            found[kind] = {
                **known,
                "status": "Unknown",
                "lastTransitionTime": now,
                "reason": "NodeStatusUnknown",
                "message": "Kubelet stopped posting node status.",
            }
    return {**node, "status": {**status, "conditions": list(found.values())}}
