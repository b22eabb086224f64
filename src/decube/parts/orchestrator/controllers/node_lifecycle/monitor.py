"""Looks at all nodes every few seconds: which are silent, and which may evict their pods."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Final

import structlog

from decube.kit.errors import DecubeError
from decube.parts.orchestrator.controllers.node_lifecycle.health import GRACE_S, NodeHealth
from decube.parts.orchestrator.controllers.node_lifecycle.orphaned_pods import LostPods
from decube.parts.orchestrator.controllers.runtime.plan import MANAGER, Plan, apply
from decube.parts.orchestrator.controllers.runtime.snapshot import Snapshot
from decube.parts.orchestrator.model.errors import StatusError
from decube.parts.orchestrator.model.kinds import LEASES, NODES, PODS

if TYPE_CHECKING:
    from decube.kit.clock import Clock
    from decube.parts.orchestrator.controllers.runtime.plan import Step
    from decube.parts.orchestrator.registry.cache.watch_caches import WatchCaches
    from decube.parts.orchestrator.registry.service import Registry

_INTERVAL_S: Final = 5.0
_SOON_S: Final = 0.5
_log = structlog.get_logger("decube.nodes")


class NodeMonitor:
    """The running monitor."""

    def __init__(
        self, resources: Registry, feeds: WatchCaches, clock: Clock, grace_s: float = GRACE_S
    ) -> None:
        self._resources = resources
        self._feeds = feeds
        self._clock = clock
        self._health = NodeHealth(resources.last_renewal_s, grace_s)
        self._lost = LostPods()

    async def run(self) -> None:
        """Run until cancelled."""
        while True:
            for kind in (NODES, LEASES, PODS):
                await self._feeds.of(kind).cache.wait_until_loaded()
            pause_s = _INTERVAL_S
            try:
                has_changed = await self._look()
                left_s = self._health.due_s - self._clock.monotonic_s()
                pause_s = _SOON_S if has_changed else min(pause_s, max(left_s, _SOON_S))
            except (StatusError, DecubeError) as error:
                _log.warning("cannot look at the nodes now", error=str(error))
            await self._clock.sleep(pause_s)

    async def _look(self) -> bool:
        """Do what is due now, and return whether that was something about nodes."""
        now_s = self._clock.monotonic_s()
        world = Snapshot(lambda kind: self._feeds.of(kind).cache, self._clock.now())
        steps: list[Step] = []
        for found in self._health.plan(world, now_s):
            steps += found
            await asyncio.sleep(0)
        is_complete = self._feeds.of(PODS).cache.values("node") <= self._health.names
        await self._apply(steps)
        if is_complete:
            # Usually no node is missing, and a look at all pods would delay each request.
            self._lost = LostPods()
            return bool(steps)
        for node, ending in self._lost.plan(world, now_s).items():
            if await self._is_gone(node):
                await self._apply(ending.failures)
                await self._apply(ending.removals)
        return bool(steps)

    async def _apply(self, steps: list[Step]) -> None:
        """Do steps. What fails is planned again."""
        outcome = await apply(self._resources, Plan(steps), MANAGER)
        problem = outcome.error or outcome.refusal
        if problem is not None:
            _log.warning("a node or its pods could not be changed", error=str(problem))

    async def _is_gone(self, node: str) -> bool:
        """Return whether the store does not have a node either."""
        try:
            await self._resources.get(NODES, "", node)
        except StatusError as error:
            return error.reason == "NotFound"
        return False
