"""Runs the proxy as a client of the Kubernetes API."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Final

import structlog

from decube.client.kubernetes.following import Change
from decube.kit.backoff import Backoff, BackoffPolicy
from decube.kit.errors import Unavailable
from decube.parts.orchestrator.service_proxy.health_checks import HealthChecks
from decube.parts.orchestrator.service_proxy.kernel import KernelRules
from decube.parts.orchestrator.service_proxy.programs import has_nftables, has_table
from decube.parts.orchestrator.service_proxy.userspace import UserspaceRules
from decube.parts.orchestrator.service_proxy.wanted import Wanted

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

    from decube.client.kubernetes.sharing import SharedFollower
    from decube.kit.clock import Clock
    from decube.parts.orchestrator.services import ServiceObjects

_OTHERS_PROXY: Final = "service.kubernetes.io/service-proxy-name"
"""A label of Services that another proxy serves."""
_CHECK_S: Final = 30.0
_CHECKS_UNTIL_REPLACED: Final = 60
_RETRIES: Final = BackoffPolicy(initial_s=0.5, max_s=30.0)
_log = structlog.get_logger("decube.service_proxy")


class ServiceProxy:
    """Leads connections to Services on one node. Its rules stay when it stops."""

    def __init__(
        self, nodes: SharedFollower, objects: ServiceObjects, node: str, clock: Clock
    ) -> None:
        """`nodes` has the node with this name."""
        self._clock = clock
        self._wanted = Wanted(node)
        self._rules = KernelRules() if has_nftables() else UserspaceRules()
        self._health = HealthChecks(self._wanted)
        self._has_news = asyncio.Event()
        self._followed = (
            (nodes, self._wanted.see_node),
            (objects.services, self._wanted.see_services),
            (objects.slices, self._wanted.see_slices),
        )
        self._missing = len(self._followed)

    async def run(self) -> None:
        """Follow the cluster until cancelled. Raises `Unauthenticated`."""
        if isinstance(self._rules, UserspaceRules):
            _log.warning("services are slow until nftables is installed")
        try:
            async with asyncio.TaskGroup() as tasks:
                for follower, see in self._followed:
                    tasks.create_task(self._follow(follower, see), name="proxied-services")
                tasks.create_task(self._check(), name="checked-service-rules")
                tasks.create_task(self._apply(), name="applied-services")
        finally:
            self._rules.close()
            self._health.close()

    async def _follow(
        self, follower: SharedFollower, see: Callable[[Iterable[Change]], None]
    ) -> None:
        is_first = True
        async for changes in follower.changes():
            see(map(_own, changes))
            self._missing -= is_first
            is_first = False
            # A Service without its endpoints would refuse connections.
            if not self._missing:
                self._has_news.set()

    async def _apply(self) -> None:
        """Commit what has changed. During a commit, the next changes gather."""
        delays = Backoff(_RETRIES, clock=self._clock)
        while True:
            await self._has_news.wait()
            self._has_news.clear()
            try:
                await self._rules.apply(self._wanted)
            except Unavailable as error:
                _log.warning("services could not be updated", error=str(error))
                self._has_news.set()
                await delays.pause()
            else:
                delays.reset()
                await self._health.update()

    async def _check(self) -> None:
        """Replace the table at times, and soon after another program has removed it."""
        checks = 0
        while True:
            await self._clock.sleep(_CHECK_S)
            checks += 1
            if self._health.is_incomplete:
                self._has_news.set()
            if isinstance(self._rules, UserspaceRules):
                self._has_news.set()  # A port may be free now.
                continue
            try:
                is_there = await has_table()
            except Unavailable:
                continue  # The next change reports it.
            if not self._missing and (not is_there or checks >= _CHECKS_UNTIL_REPLACED):
                checks = 0
                self._rules.is_known = False
                self._has_news.set()


def _own(change: Change) -> Change:
    """Return a change without an object that another proxy serves."""
    labels = {} if change.object is None else change.object["metadata"].get("labels", {})
    return Change(change.key, None) if _OTHERS_PROXY in labels else change
