"""Marks a node as lost when its peers report it silent, and its agent does not contradict them.

The reports are annotations of the witnesses' Leases, so a new leader can act on them at once. While
there are none, this controller does nothing. Whatever it does not mark is left to the node monitor.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Final, override

import structlog

from decube.controllers.node_lifecycle.health import with_node_conditions_unknown
from decube.controllers.node_lifecycle.witnesses import find_suspects, report_of
from decube.controllers.runtime.controller import ControllerContext, CustomQueueController
from decube.controllers.runtime.plan import plan_update, send_api_writes, warning_event
from decube.controllers.runtime.snapshot import CachedObject
from decube.kit.errors import Compacted
from decube.kit.tasks import run_all
from decube.kube.kinds import LEASES, NODES
from decube.kube.lost_nodes.verdict import LOST_REASON, is_lost, suspects_max
from decube.kube.namespaces import NODE_LEASE_NAMESPACE

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Sequence

    from decube.kube.api import Lease, Node, NodeCondition
    from decube.objects.cache_storage import CacheEvent
    from decube.reconcile.queue import WorkQueue
    from decube.registry.storage.selection import IndexedObjectFields

_RESPONSE_WAIT_S: Final = 1.5
"""Also lets the reports about other nodes arrive, and those of a short cut be withdrawn."""
_RETRY_S: Final = 0.25
_RECHECK_S: Final = 5.0
_KEY: Final = "nodes"
_log = structlog.get_logger("decube.nodes")


class NodeLossController(CustomQueueController[str]):
    """Checks all suspects in one pass, because their number decides whether any is lost."""

    name = "node-loss-controller"
    event_source = "node-controller"
    workers = 1

    def __init__(self, is_agent_responding: Callable[[str], Awaitable[bool]], host: str) -> None:
        self._is_agent_responding = is_agent_responding
        self._host = host
        self._reports: dict[str, frozenset[str]] = {}
        self._marked: set[str] = set()
        """Suspects are marked only once. If one reports again, the witnesses are wrong."""
        self._has_warned = False

    @override
    async def feed_work_queue(self, context: ControllerContext, queue: WorkQueue[str]) -> None:
        leases = context.watch_cache_of_kind(LEASES)
        await leases.wait_until_loaded()
        await context.watch_cache_of_kind(NODES).wait_until_loaded()

        def handle(events: Sequence[CacheEvent[IndexedObjectFields]]) -> None:
            for event in events:
                if entry := event.after or event.before:
                    lease = CachedObject(LEASES, entry)
                    if self._update_report(lease, is_deleted=event.after is None):
                        queue.add(_KEY)

        while True:
            self._reports.clear()
            for entry in leases.entries():
                self._update_report(CachedObject(LEASES, entry), is_deleted=False)
            queue.add(_KEY)
            with suppress(Compacted):
                await leases.run_handler(leases.revision, handle)

    def _update_report(self, lease: CachedObject[Lease], *, is_deleted: bool) -> bool:
        """Note the report in a Lease, and return whether it has changed."""
        if lease.namespace != NODE_LEASE_NAMESPACE:
            return False
        old = self._reports.pop(lease.name, None)
        if not is_deleted and (report := report_of(lease)):
            self._reports[lease.name] = report
        return self._reports.get(lease.name) != old

    @override
    async def reconcile(self, key: str, context: ControllerContext) -> float | None:
        if names := list(self._find_unmarked_suspects(context)):
            alive = await run_all(*(self._shows_life(name, context) for name in names))
            silent = [name for name, is_alive in zip(names, alive, strict=True) if not is_alive]
            await context.wait_until_caches_are_current((NODES, LEASES))
            for name, witnesses in self._find_unmarked_suspects(context).items():
                if name in silent:
                    await self._mark_as_lost(name, witnesses, context)
        return _RECHECK_S if self._reports else None

    def _find_unmarked_suspects(self, context: ControllerContext) -> dict[str, list[str]]:
        """Return the suspects that are not marked yet; none if there are too many."""
        snapshot = context.new_cache_snapshot()
        suspects = find_suspects(self._reports, snapshot, self._host)
        self._marked &= suspects.keys()
        if len(suspects) > suspects_max(len(context.watch_cache_of_kind(NODES))):
            if not self._has_warned:
                _log.warning("too many nodes are silent to count as lost", count=len(suspects))
            self._has_warned = True
            return {}
        self._has_warned = False
        return {name: names for name, names in suspects.items() if name not in self._marked}

    async def _shows_life(self, name: str, context: ControllerContext) -> bool:
        """Return whether a node's agent responds or renews its Lease within a short time."""

        def last_heartbeat() -> tuple[int, float]:
            snapshot = context.new_cache_snapshot()
            revision = snapshot.object_resource_version(LEASES, NODE_LEASE_NAMESPACE, name)
            return revision, context.registry.last_node_heartbeat_time_s(name)

        before = last_heartbeat()
        try:
            async with asyncio.timeout(_RESPONSE_WAIT_S):
                while not await self._is_agent_responding(name):
                    await context.clock.sleep(_RETRY_S)
        except TimeoutError:
            return last_heartbeat() != before
        return True

    async def _mark_as_lost(
        self, name: str, witnesses: list[str], context: ControllerContext
    ) -> None:
        snapshot = context.new_cache_snapshot()
        if (node := snapshot.get(NODES, "", name)) is not None and not is_lost(node):
            message = f"the machine responds neither to {', '.join(witnesses)} nor to the leader"
            mutate = partial(with_node_lost, message=message, now=snapshot.timestamp)
            result = await send_api_writes(context.registry, [plan_update(node, mutate, "status")])
            result.raise_if_any_write_failed()
            _log.warning("a node is lost", node=name, witnesses=",".join(witnesses))
            context.record_event(node, warning_event(LOST_REASON, message))
        self._marked.add(name)


def with_node_lost(node: Node, message: str, now: str) -> Node:
    """Return a node with the conditions of one that is confirmed lost."""
    node = with_node_conditions_unknown(node, now)
    conditions: list[NodeCondition] = [
        {**condition, "reason": LOST_REASON, "message": message, "lastTransitionTime": now}
        if condition["type"] == "Ready"
        else condition
        for condition in node["status"]["conditions"]
    ]
    return {**node, "status": {**node["status"], "conditions": conditions}}
