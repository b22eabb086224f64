"""The readiness of the Kubernetes API, and the problems that degrade a running orchestrator."""

from __future__ import annotations

import asyncio
from collections import Counter
from typing import TYPE_CHECKING, Final

import structlog
from prometheus_client.metrics_core import GaugeMetricFamily
from prometheus_client.registry import Collector

from decube.kit.errors import DecubeError
from decube.kit.tasks import wait_at_most
from decube.parts.orchestrator.model.kinds import NAMESPACES, SERVICE_ACCOUNTS, SERVICES
from decube.parts.orchestrator.registry.storage.unreadable import describe_object_at_key
from decube.store.types import KeyRange, RangeRequest

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Iterator

    from prometheus_client import Metric

    from decube.kit.clock import Clock
    from decube.parts.orchestrator.registry.cache.watch_caches import WatchCacheManager
    from decube.reconcile.supervisor import Supervisor
    from decube.serving.node_info import NodeInfoSource
    from decube.store.protocol import Store

_NAMED_MAX: Final = 5
_REQUIRED_KEYS: Final = (NAMESPACES.key("", "default"), SERVICES.key("default", "kubernetes"))
_DEFAULT_ACCOUNT_KEY: Final = SERVICE_ACCOUNTS.key("default", "default")
_POLL_S: Final = 0.02
_START_S_MAX: Final = 10.0
"""How long server startup waits for readiness. Without a leader it can take longer."""
_log = structlog.get_logger("decube.kubernetes")


class ControlPlaneHealthReporter(Collector):
    """Reports corrupt stored objects and, on the leader, failing controllers."""

    def __init__(self, watch_caches: WatchCacheManager, supervisor: Supervisor) -> None:
        self._watch_caches = watch_caches
        self._supervisor = supervisor

    def problem_summary(self) -> str:
        """Return a summary of the problems that an administrator must repair, or ""."""
        problems = self._supervisor.problems()[:_NAMED_MAX]
        if rows := self._watch_caches.unreadable_object_keys():
            names = [describe_object_at_key(rows[key], key) for key in sorted(rows)[:_NAMED_MAX]]
            more = f" and {len(rows) - len(names)} more" if len(rows) > len(names) else ""
            problems.insert(0, f"unreadable objects: {', '.join(names)}{more}")
        return "; ".join(problems)

    def collect(self) -> Iterator[Metric]:
        """Return Prometheus metrics about unreadable stored objects and about the controllers."""
        unreadable = GaugeMetricFamily(
            "decube_orchestrator_unreadable_objects",
            "Stored Kubernetes objects that cannot be read",
            labels=["resource"],
        )
        counts = Counter(
            kind.group_resource for kind in self._watch_caches.unreadable_object_keys().values()
        )
        for resource, count in counts.items():
            unreadable.add_metric([resource], count)
        yield unreadable
        yield from self._supervisor.collect()


class ApiServerReadinessTracker:
    """Tracks API readiness: RBAC is loaded and the leader has created the system objects.

    Waits for the default ServiceAccount and the Service `kubernetes`, which pods need. `server`
    provides the store's health for `/healthz` and `/readyz`.
    """

    def __init__(
        self,
        store: Store,
        wait_for_roles: Callable[[], Awaitable[None]],
        clock: Clock,
        server: NodeInfoSource | None = None,
        *,
        has_default_account: bool = True,
    ) -> None:
        self.server = server
        self._required_keys = _REQUIRED_KEYS + (
            (_DEFAULT_ACCOUNT_KEY,) if has_default_account else ()
        )
        self._store = store
        self._wait_for_roles = wait_for_roles
        self._clock = clock
        self._ready = asyncio.Event()

    @property
    def is_ready(self) -> bool:
        """Whether RBAC is loaded and the system objects exist."""
        return self._ready.is_set()

    async def wait_until_ready(self) -> None:
        """Wait until the API is ready, or log a warning after a timeout."""
        await wait_at_most(self._ready.wait(), _START_S_MAX)
        if not self.is_ready:
            _log.warning("the Kubernetes API is not ready yet: its first objects are missing")

    async def run(self) -> None:
        """Poll until the API is ready."""
        await self._wait_for_roles()
        while not await self._system_objects_exist():
            await self._clock.sleep(_POLL_S)
        self._ready.set()

    async def _system_objects_exist(self) -> bool:
        try:
            for key in self._required_keys:
                request = RangeRequest(range=KeyRange(key), count_only=True)
                if not (await self._store.range(request)).count:
                    return False
        except DecubeError:
            return False
        return True
