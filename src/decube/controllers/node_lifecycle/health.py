"""Detects nodes whose heartbeats have stopped, and rate-limits the eviction of their pods.

A heartbeat is a renewal of the node's Lease, or a status update. It is timed when this server sees
it, so clock skew does not matter, and after a restart each node gets the full grace period.

After a restart or failover, thousands of agents need a while to connect again. While a crowd of
late nodes keeps returning, none counts as lost, for two minutes beyond its grace period at most.

A node that its peers have confirmed lost (`loss.py`) is tainted only after its grace period too,
so tolerations end when they would under Kubernetes.

If many nodes fail at once, the cause is more likely the network. So in each zone only one node in
10 seconds gets the `NoExecute` taint. If 55 % of a zone have failed, it is one in 100 seconds, or
none in a small zone. If no node at all is ready, the taints are removed.
"""

from __future__ import annotations

import math
from functools import partial
from typing import TYPE_CHECKING, Final, NamedTuple

from decube.controllers.node_lifecycle.taints import (
    is_eviction_taint,
    with_eviction_taint_unless_ready,
    without_eviction_taint,
)
from decube.controllers.runtime.plan import Step, plan_update
from decube.kube.conditions import find_condition
from decube.kube.kinds import LEASES, NODES
from decube.kube.lost_nodes.verdict import is_lost
from decube.kube.metadata import labels_of, name_of, uid_of
from decube.kube.namespaces import NODE_LEASE_NAMESPACE
from decube.kube.taints import taints_of

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, KeysView, Sequence

    from decube.controllers.runtime.snapshot import CachedObject, CacheSnapshot
    from decube.kube.api import Node

NODE_MONITOR_GRACE_S: Final = 40.0
_NODE_STARTUP_GRACE_S: Final = 60.0
_LATE_S: Final = 25.0
"""Agents renew their Lease every 10 seconds, and the leader may see only every second renewal."""
_CROWD_NODES_MIN: Final = 50
_RETURN_PAUSE_S_MAX: Final = 20.0
"""A crowd of which no node has returned for this long is not waiting for the server."""
_POSTPONEMENT_S_MAX: Final = 120.0
_NODES_PER_BATCH: Final = 200
_KUBELET_CONDITIONS: Final = ("Ready", "MemoryPressure", "DiskPressure", "PIDPressure")
_EXCLUDE_DISRUPTION_LABEL: Final = "node.kubernetes.io/exclude-disruption"
_EVICTION_RATE: Final = 0.1
_SECONDARY_EVICTION_RATE: Final = 0.01
_UNHEALTHY_NODES_MIN: Final = 3
_UNHEALTHY_ZONE_THRESHOLD: Final = 0.55
_LARGE_ZONE_THRESHOLD: Final = 50


class NodeHealth(NamedTuple):
    """A node's name, zone and readiness, as input to the per-zone eviction rate limit.

    `is_unreachable`: `Ready` is Unknown. `needs_taint`: `Ready` is False or Unknown, but the node
    has no `NoExecute` taint for that yet. `is_excluded`: it does not count towards the health of
    its zone, but is tainted like any other node.
    """

    name: str
    zone: str
    is_ready: bool
    is_unreachable: bool
    needs_taint: bool
    is_excluded: bool = False


class _LastObservedHeartbeat(NamedTuple):
    """When a node's last heartbeat was seen, and its health then, like `nodeHealthData`."""

    node_revision: int
    lease_revision: int
    uid: str
    last_heartbeat_time: str
    heartbeat_seen_s: float
    health: NodeHealth
    is_confirmed_lost: bool


class NodeHealthTracker:
    """Tracks the heartbeats of all nodes, like upstream's `monitorNodeHealth`.

    `next_expiry_s` is the monotonic time at which the first grace period ends without a heartbeat.
    `newly_not_ready` has the nodes that the last check found to be no longer ready.
    """

    def __init__(self, grace_s: float = NODE_MONITOR_GRACE_S) -> None:
        self.next_expiry_s = math.inf
        self.newly_not_ready: list[Node] = []
        self._grace_s = grace_s
        self._observations: dict[str, _LastObservedHeartbeat] = {}
        self._limiter = ZoneEvictionLimiter()
        self._late_nodes: set[str] = set()
        """Those that had missed a heartbeat at the last check, but were not marked as lost."""
        self._spared_nodes: set[str] = set()
        """Those that are confirmed lost, but still within their grace period."""
        self._postponed_until_s = -math.inf

    @property
    def node_names(self) -> KeysView[str]:
        """The names of the nodes that the last heartbeat check saw."""
        return self._observations.keys()

    def check_heartbeats_and_plan_updates(
        self,
        snapshot: CacheSnapshot,
        now_s: float,
        lease_renewed_s: Callable[[str], float],
        *,
        cache_age_s: float = 0.0,
    ) -> Iterator[list[Step]]:
        """Check all heartbeats, and yield the resulting node status and taint updates in batches.

        `lease_renewed_s` maps a node name to the time of its last Lease renewal that the API server
        kept in memory instead of writing it to storage. The snapshot may lack the heartbeats of the
        last `cache_age_s` seconds.
        """
        next_expiry_s = math.inf
        observations: dict[str, _LastObservedHeartbeat] = {}
        newly_not_ready: list[Node] = []
        late, spared = set[str](), set[str]()
        expired: list[tuple[float, CachedObject[Node]]] = []
        for count, cached in enumerate(snapshot.list_undecoded_objects(NODES), 1):
            if count % _NODES_PER_BATCH == 0:
                yield []
            name = cached.name
            lease_key = (NODE_LEASE_NAMESPACE, name)
            if snapshot.is_object_unreadable(NODES, "", name) or snapshot.is_object_unreadable(
                LEASES, *lease_key
            ):
                continue  # the kubelet cannot write its heartbeat, which is no reason to evict
            revisions = (
                cached.resource_version,
                snapshot.object_resource_version(LEASES, *lease_key),
            )
            seen = self._observations.get(name)
            if seen is None or (seen.node_revision, seen.lease_revision) != revisions:
                node, previous = snapshot.decode_full_object(cached), seen
                seen = _observe_node_heartbeat(node, previous, revisions[1], now_s)
                was_ready = previous and previous.uid == seen.uid and previous.health.is_ready
                if was_ready and not seen.health.is_ready:
                    newly_not_ready.append(node)
            observations[name] = seen
            grace_s = self._grace_s if seen.last_heartbeat_time else _NODE_STARTUP_GRACE_S
            expiry_s = max(seen.heartbeat_seen_s, lease_renewed_s(name)) + grace_s
            if seen.health.is_unreachable:
                if seen.is_confirmed_lost and now_s <= expiry_s:
                    spared.add(name)
                continue
            next_expiry_s = min(next_expiry_s, expiry_s)
            if now_s > expiry_s - grace_s + _LATE_S:
                late.add(name)
            if now_s - cache_age_s > expiry_s:
                expired.append((expiry_s, cached))
        self._observations, self.next_expiry_s = observations, next_expiry_s
        self.newly_not_ready, self._spared_nodes = newly_not_ready, spared
        lost = self._choose_lost_nodes(late, expired, now_s)
        yield from self._plan_updates(snapshot, lost, now_s)

    def _plan_updates(
        self, snapshot: CacheSnapshot, lost: list[CachedObject[Node]], now_s: float
    ) -> Iterator[list[Step]]:
        mutate = partial(with_node_conditions_unknown, now=snapshot.timestamp)
        steps: list[Step] = []
        for cached in lost:
            if len(steps) == _NODES_PER_BATCH:
                yield steps
                steps = []
            steps.append(plan_update(snapshot.decode_full_object(cached), mutate, "status"))
        yield [*steps, *self._plan_eviction_taint_updates(snapshot, now_s)]

    def _choose_lost_nodes(
        self, late: set[str], expired: list[tuple[float, CachedObject[Node]]], now_s: float
    ) -> list[CachedObject[Node]]:
        """Return the nodes whose grace period has ended, unless a crowd is still returning."""
        was_late, self._late_nodes = self._late_nodes, late
        if len(was_late) >= _CROWD_NODES_MIN and any(
            name in self._observations and not self._observations[name].health.is_unreachable
            for name in was_late - late
        ):
            self._postponed_until_s = now_s + _RETURN_PAUSE_S_MAX
        delay_s = _POSTPONEMENT_S_MAX if now_s < self._postponed_until_s else 0.0
        lost = [node for expiry_s, node in expired if now_s > expiry_s + delay_s]
        if expired and not lost:  # An overdue expiry would make the monitor hurry.
            first_s = min(expiry_s for expiry_s, _ in expired)
            self.next_expiry_s = min(self._postponed_until_s, first_s + delay_s)
        return lost

    def _plan_eviction_taint_updates(self, snapshot: CacheSnapshot, now_s: float) -> Iterator[Step]:
        nodes = [
            seen.health._replace(needs_taint=False) if name in self._spared_nodes else seen.health
            for name, seen in self._observations.items()
        ]
        decision = self._limiter.choose_nodes_to_taint(nodes, now_s)
        for name in decision.nodes_to_taint:
            if (node := snapshot.get(NODES, "", name)) is not None:
                yield plan_update(
                    node, partial(with_eviction_taint_unless_ready, now=snapshot.timestamp)
                )
        if decision.is_full_disruption:
            for health in nodes:
                node = None if health.needs_taint else snapshot.get(NODES, "", health.name)
                if node is not None and any(map(is_eviction_taint, taints_of(node))):
                    yield plan_update(node, without_eviction_taint)


def _observe_node_heartbeat(
    node: Node, previous: _LastObservedHeartbeat | None, lease_revision: int, now_s: float
) -> _LastObservedHeartbeat:
    """Record a node's state, counting a renewed Lease or `lastHeartbeatTime` as a heartbeat."""
    ready = find_condition(node.get("status", {}).get("conditions"), "Ready")
    status = ready.get("status", "")
    heartbeat_time = str(ready.get("lastHeartbeatTime", "")) if status else ""
    heartbeat_seen_s = now_s
    if previous is not None and (
        previous.uid == uid_of(node)
        and previous.lease_revision == lease_revision
        and previous.last_heartbeat_time == heartbeat_time
    ):
        heartbeat_seen_s = previous.heartbeat_seen_s
    is_tainted = any(map(is_eviction_taint, taints_of(node)))
    return _LastObservedHeartbeat(
        node_revision=int(node["metadata"]["resourceVersion"]),
        lease_revision=lease_revision,
        uid=uid_of(node),
        last_heartbeat_time=heartbeat_time,
        heartbeat_seen_s=heartbeat_seen_s,
        health=NodeHealth(
            name=name_of(node),
            zone=_node_zone_key(node),
            is_ready=status == "True",
            is_unreachable=status == "Unknown",
            needs_taint=status in ("False", "Unknown") and not is_tainted,
            is_excluded=_EXCLUDE_DISRUPTION_LABEL in labels_of(node),
        ),
        is_confirmed_lost=is_lost(node),
    )


def _node_zone_key(node: Node) -> str:
    """Return the region and zone of a node, like `GetZoneKey`. The beta labels take precedence."""
    labels = labels_of(node)
    region_and_zone = [
        labels.get(
            f"failure-domain.beta.kubernetes.io/{level}",
            labels.get(f"topology.kubernetes.io/{level}", ""),
        )
        for level in ("region", "zone")
    ]
    return "/".join(region_and_zone) if any(region_and_zone) else ""


def with_node_conditions_unknown(node: Node, now: str) -> Node:
    """Set the conditions that the kubelet reports to Unknown, like `tryUpdateNodeHealth`."""
    status = node.get("status", {})
    conditions = {condition["type"]: condition for condition in status.get("conditions") or ()}
    for condition_type in _KUBELET_CONDITIONS:
        old = conditions.get(condition_type)
        if old is None:
            conditions[condition_type] = {
                "type": condition_type,
                "status": "Unknown",
                "lastHeartbeatTime": node["metadata"]["creationTimestamp"],
                "lastTransitionTime": now,
                "reason": "NodeStatusNeverUpdated",
                "message": "Kubelet never posted node status.",
            }
        elif old["status"] != "Unknown":
            conditions[condition_type] = {
                **old,
                "status": "Unknown",
                "lastTransitionTime": now,
                "reason": "NodeStatusUnknown",
                "message": "Kubelet stopped posting node status.",
            }
    return {**node, "status": {**status, "conditions": list(conditions.values())}}


class EvictionTaintDecision(NamedTuple):
    """The nodes to taint `NoExecute`, or the decision to untaint all nodes if no node is ready."""

    nodes_to_taint: tuple[str, ...] = ()
    is_full_disruption: bool = False


class ZoneEvictionLimiter:
    """Limits how fast the failed nodes of each zone are tainted, like `handleDisruption`."""

    def __init__(self) -> None:
        self._last_taint_s: dict[str, float] = {}

    def choose_nodes_to_taint(
        self, nodes: Sequence[NodeHealth], now_s: float
    ) -> EvictionTaintDecision:
        """Choose at most one failed node per zone to taint `NoExecute`. Call it periodically."""
        if nodes and not any(node.is_ready and not node.is_excluded for node in nodes):
            return EvictionTaintDecision(is_full_disruption=True)
        zones: dict[str, list[NodeHealth]] = {}
        for node in nodes:
            zones.setdefault(node.zone, []).append(node)
        for deleted_zone in self._last_taint_s.keys() - zones.keys():
            del self._last_taint_s[deleted_zone]
        names = []
        for zone, members in zones.items():
            rate = _zone_eviction_rate([node for node in members if not node.is_excluded])
            name = next((node.name for node in members if node.needs_taint), None)
            if name and rate and now_s - self._last_taint_s.get(zone, -math.inf) >= 1 / rate:
                self._last_taint_s[zone] = now_s
                names.append(name)
        return EvictionTaintDecision(tuple(names))


def _zone_eviction_rate(zone: list[NodeHealth]) -> float:
    """Return how many nodes of a zone may be tainted per second, like `ComputeZoneState`."""
    unhealthy = sum(not node.is_ready for node in zone)
    is_partial_disruption = (
        _UNHEALTHY_NODES_MIN <= unhealthy < len(zone)
        and unhealthy / len(zone) >= _UNHEALTHY_ZONE_THRESHOLD
    )
    if not is_partial_disruption:
        return _EVICTION_RATE
    return _SECONDARY_EVICTION_RATE if len(zone) > _LARGE_ZONE_THRESHOLD else 0.0
