"""Runs the proxy as a client of the Kubernetes API."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Final

import structlog

from decube.client.kubernetes.informer import Change
from decube.kit.backoff import Backoff, BackoffPolicy
from decube.kit.errors import Unavailable
from decube.parts.orchestrator.node_state.problems import PROXY_DEGRADED, Problem
from decube.parts.orchestrator.service_proxy.desired_state import DesiredState
from decube.parts.orchestrator.service_proxy.health_checks import HealthCheckServer
from decube.parts.orchestrator.service_proxy.nft import has_nftables
from decube.parts.orchestrator.service_proxy.nftables import NftablesProxier
from decube.parts.orchestrator.service_proxy.userspace import UserspaceProxier

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

    from decube.client.kubernetes.informer import SharedInformer
    from decube.kit.clock import Clock
    from decube.parts.orchestrator.node_state.problems import NodeProblems
    from decube.parts.orchestrator.node_state.services import ServiceInformers

_OTHERS_PROXY: Final = "service.kubernetes.io/service-proxy-name"
"""A label of Services that another proxy serves."""
_CHECK_S: Final = 10.0
_REPLACE_S: Final = 1800.0
_RETRIES: Final = BackoffPolicy(initial_s=0.5, max_s=10.0)
_NOT_LOADED: Final = Problem(PROXY_DEGRADED, "ServiceRulesFailed")
_NOT_SERVED: Final = Problem(PROXY_DEGRADED, "ServiceNotServed")
_log = structlog.get_logger("decube.service_proxy")


class ServiceProxy:
    """Leads connections to Services on one node. Its rules stay when it stops."""

    def __init__(
        self,
        nodes: SharedInformer,
        objects: ServiceInformers,
        node: str,
        problems: NodeProblems,
        clock: Clock,
    ) -> None:
        """`nodes` has the node with this name."""
        self._clock = clock
        self._problems = problems
        self._wanted = DesiredState(node)
        self._rules = NftablesProxier() if has_nftables() else UserspaceProxier()
        self._health = HealthCheckServer(self._wanted)
        self._has_news = asyncio.Event()
        self._followed = (
            (nodes, self._wanted.see_node),
            (objects.services, self._wanted.see_services),
            (objects.slices, self._wanted.see_slices),
        )
        self._missing = len(self._followed)
        self._is_check_due = False

    async def run(self) -> None:
        """Follow the cluster until cancelled. Raises `Unauthenticated`."""
        if isinstance(self._rules, UserspaceProxier):
            _log.warning("services are slow until nftables is installed")
        try:
            async with asyncio.TaskGroup() as tasks:
                for follower, see in self._followed:
                    tasks.create_task(self._follow(follower, see), name="proxied-services")
                tasks.create_task(self._request_checks(), name="checked-service-rules")
                tasks.create_task(self._apply(), name="applied-services")
        finally:
            self._rules.close()
            self._health.close()

    async def _follow(
        self, follower: SharedInformer, see: Callable[[Iterable[Change]], None]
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
                if self._is_check_due:
                    self._is_check_due = False
                    await self._rules.verify(self._wanted)
                await self._rules.apply(self._wanted)
            except Unavailable as error:
                self._problems.report(_NOT_LOADED, f"Services cannot be updated: {error.message}")
                self._has_news.set()
                await delays.pause()
            else:
                delays.reset()
                await self._health.update()
                self._problems.clear(_NOT_LOADED)
                self._problems.report_each(_NOT_SERVED, self._failures())

    def _failures(self) -> dict[str, str]:
        """Return the Services that do not work completely, with the reasons."""
        wanted, ports = self._wanted, self._health.failures
        found = {key: ports[port] for key, port in wanted.health_ports.items() if port in ports}
        for address, reason in self._rules.failures(wanted).items():
            found[wanted.owner_of(address)] = reason
        found |= wanted.invalid
        return {f"Service {namespace}/{name}": text for (namespace, name), text in found.items()}

    async def _request_checks(self) -> None:
        """Let `_apply` verify the table and repeat what has failed. At times it replaces it."""
        replaced_s = self._clock.monotonic_s()
        while True:
            await self._clock.sleep(_CHECK_S)
            if self._clock.monotonic_s() - replaced_s >= _REPLACE_S:
                replaced_s = self._clock.monotonic_s()
                self._rules.is_known = False
            if not self._missing:
                self._is_check_due = True
                self._has_news.set()


def _own(change: Change) -> Change:
    """Return a change without an object that another proxy serves."""
    labels = {} if change.object is None else change.object["metadata"].get("labels", {})
    return Change(change.key, None) if _OTHERS_PROXY in labels else change
