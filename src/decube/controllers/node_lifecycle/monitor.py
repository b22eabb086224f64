"""The node monitor: checks the heartbeats of all nodes, and deletes the pods of deleted nodes."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Final, NamedTuple, override

import structlog

from decube.controllers.node_lifecycle.health import NodeHealthTracker
from decube.controllers.pod_garbage_collector import plan_marking_pod_failed
from decube.controllers.runtime.controller import ControllerContext, CustomQueueController
from decube.controllers.runtime.plan import (
    EventToRecord,
    Step,
    is_object_deleted_in_storage,
    plan_delete,
    send_api_writes,
)
from decube.kit.errors import DecubeError
from decube.kit.tasks import for_each_concurrently
from decube.kube.conditions import disruption_target_condition
from decube.kube.errors import StatusError
from decube.kube.kinds import LEASES, NODES, PODS
from decube.kube.metadata import name_of
from decube.kube.pods import is_terminal

if TYPE_CHECKING:
    from decube.controllers.runtime.snapshot import CacheSnapshot
    from decube.kube.api import PodCondition
    from decube.reconcile.queue import WorkQueue
    from decube.registry.service import Registry

ORPHAN_QUARANTINE_S: Final = 40.0
"""How long a deleted node has to register again before its pods are deleted."""
_MONITOR_PERIOD_S: Final = 5.0
_MONITOR_PERIOD_S_MIN: Final = 0.5
_CLEANUPS_AT_ONCE: Final = 8
_log = structlog.get_logger("decube.nodes")


class NodeMonitorController(CustomQueueController[str]):
    """Checks all nodes in one periodic pass, because eviction limits depend on whole zones."""

    name = "node-monitor-controller"
    event_source = "node-controller"
    workers = 1

    def __init__(self, grace_s: float) -> None:
        self._health = NodeHealthTracker(grace_s)
        self._orphans = OrphanedPodCollector()

    @override
    async def feed_work_queue(self, context: ControllerContext, queue: WorkQueue[str]) -> None:
        queue.add("nodes")

    @override
    async def reconcile(self, key: str, context: ControllerContext) -> float:
        for kind in (NODES, LEASES, PODS):
            await context.watch_cache_of_kind(kind).wait_until_loaded()
        try:
            has_updated_nodes = await self._monitor_nodes_once(context)
        except (StatusError, DecubeError) as error:
            _log.warning("cannot monitor nodes", error=str(error))
            return _MONITOR_PERIOD_S
        if has_updated_nodes:
            return _MONITOR_PERIOD_S_MIN
        expiry_s = self._health.next_expiry_s - context.clock.monotonic_s()
        return min(_MONITOR_PERIOD_S, max(expiry_s, _MONITOR_PERIOD_S_MIN))

    async def _monitor_nodes_once(self, context: ControllerContext) -> bool:
        """Check the heartbeats of all nodes once, and return whether a node update was tried."""
        if (start_s := context.clock.monotonic_s()) > self._health.next_expiry_s:
            # The missing heartbeat may be in the store.
            await context.wait_until_caches_are_current((NODES, LEASES))
        registry, snapshot = context.registry, context.new_cache_snapshot()
        now_s = context.clock.monotonic_s()
        steps: list[Step] = []
        for batch in self._health.check_heartbeats_and_plan_updates(
            snapshot, now_s, registry.last_node_heartbeat_time_s, cache_age_s=now_s - start_s
        ):
            steps += batch
            await asyncio.sleep(0)
        for node in self._health.newly_not_ready:
            message = f"Node {name_of(node)} status is now: NodeNotReady"
            context.record_event(node, EventToRecord("NodeNotReady", message))
        all_nodes_exist = (
            context.watch_cache_of_kind(PODS).values("node") <= self._health.node_names
        )
        await _send_writes_and_log_errors(registry, steps)
        if all_nodes_exist:
            # The usual case. Scanning all pods would delay API requests.
            self._orphans = OrphanedPodCollector()
            return bool(steps)
        cleanups = self._orphans.plan(snapshot, now_s)

        async def clean_up(node_name: str) -> None:
            cleanup = cleanups[node_name]
            if await is_object_deleted_in_storage(registry, NODES, ("", node_name)):
                await _send_writes_and_log_errors(registry, cleanup.status_updates)
                await _send_writes_and_log_errors(registry, cleanup.deletions)

        await for_each_concurrently(cleanups, clean_up, at_once=_CLEANUPS_AT_ONCE)
        return bool(steps)


async def _send_writes_and_log_errors(registry: Registry, steps: list[Step]) -> None:
    """Run API writes, and only log failures, because the next node check repeats them."""
    result = await send_api_writes(registry, steps)
    if (error := result.error or result.first_api_error) is not None:
        _log.warning("cannot update a node or its pods", error=str(error))


class OrphanedPodCleanupPlan(NamedTuple):
    """The writes for the pods of a deleted node: first set the phase Failed, then force-delete."""

    status_updates: list[Step]
    deletions: list[Step]


class OrphanedPodCollector:
    """Finds pods that are bound to a node that no longer exists, like the pod GC's `gcOrphaned`."""

    def __init__(self) -> None:
        self._missing_since_s: dict[str, float] = {}

    def plan(self, snapshot: CacheSnapshot, now_s: float) -> dict[str, OrphanedPodCleanupPlan]:
        """Return the cleanup for each node that has been missing for `ORPHAN_QUARANTINE_S`."""
        existing = {node.name for node in snapshot.list_undecoded_objects(NODES)}
        existing.update(name for _, name in snapshot.unreadable_object_keys(NODES))
        orphans = [
            pod
            for pod in snapshot.list_undecoded_objects(PODS)
            # A record must not start the quarantine of a node before its pods do.
            if pod.node_name and pod.node_name not in existing and not pod.is_record
        ]
        self._missing_since_s = {
            pod.node_name: self._missing_since_s.get(pod.node_name, now_s) for pod in orphans
        }
        cleanups: dict[str, OrphanedPodCleanupPlan] = {}
        for orphan in orphans:
            if now_s - self._missing_since_s[orphan.node_name] < ORPHAN_QUARANTINE_S:
                continue
            pod = snapshot.decode_full_object(orphan)
            cleanup = cleanups.setdefault(orphan.node_name, OrphanedPodCleanupPlan([], []))
            cleanup.deletions.append(plan_delete(pod, grace_period_s=0))
            if not is_terminal(pod):
                disruption = _orphaned_pod_disruption_condition(snapshot.timestamp)
                cleanup.status_updates.append(plan_marking_pod_failed(pod, disruption))
        return cleanups


def _orphaned_pod_disruption_condition(now: str) -> PodCondition:
    condition = disruption_target_condition("DeletionByPodGC", "PodGC: node no longer exists")
    return {**condition, "lastTransitionTime": now}
