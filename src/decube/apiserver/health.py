"""The readiness of the Kubernetes API, and the problems that degrade a running orchestrator."""

from __future__ import annotations

import asyncio
from collections import Counter
from contextlib import contextmanager, suppress
from typing import TYPE_CHECKING, Final

import structlog
from prometheus_client.metrics_core import GaugeMetricFamily
from prometheus_client.registry import Collector

from decube.kit.errors import DecubeError
from decube.kit.tasks import wait_at_most
from decube.kube.kinds import (
    API_SERVICES,
    CUSTOM_RESOURCE_DEFINITIONS,
    NAMESPACES,
    SERVICE_ACCOUNTS,
    SERVICES,
)
from decube.registry.storage.unreadable import resource_and_name_from_key
from decube.store.types import KeyRange, RangeRequest

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Iterator

    from prometheus_client import Metric

    from decube.kit.clock import Clock
    from decube.reconcile.supervisor import Supervisor
    from decube.registry.cache.watch_caches import WatchCacheManager
    from decube.serving.node_info import NodeInfoSource

_NAMED_MAX: Final = 5
_ROLES_HOOK: Final = "rbac/bootstrap-roles"
_KINDS_BY_HOOK: Final = {
    "crd-informer-synced": CUSTOM_RESOURCE_DEFINITIONS,
    "start-kube-aggregator-informers": API_SERVICES,
}
_KEYS_BY_HOOK: Final = {
    "start-system-namespaces-controller": NAMESPACES.key("", "default"),
    "bootstrap-controller": SERVICES.key("default", "kubernetes"),
}
POST_START_HOOKS: Final = (_ROLES_HOOK, *_KINDS_BY_HOOK, *_KEYS_BY_HOOK)
"""The steps of a start that kube-apiserver has too, by the names of its hooks."""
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
            names = [
                resource_and_name_from_key(rows[key], key) for key in sorted(rows)[:_NAMED_MAX]
            ]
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
    """Tracks whether the API server is ready: its caches are loaded, and system objects exist.

    The caches are those of RBAC, CRDs and APIServices. The objects are the default ServiceAccount
    and the Service `kubernetes`, which pods need. `server` provides the store's health for
    `/healthz` and `/readyz`.
    """

    def __init__(
        self,
        caches: WatchCacheManager,
        wait_for_roles: Callable[[], Awaitable[None]],
        clock: Clock,
        server: NodeInfoSource | None = None,
        *,
        has_default_account: bool = True,
    ) -> None:
        self.server = server
        self.finished_hooks: set[str] = set()
        self._has_default_account = has_default_account
        self._caches = caches
        self._wait_for_roles = wait_for_roles
        self._clock = clock
        self._ready = asyncio.Event()
        self._is_postponed = False

    @contextmanager
    def postponed(self) -> Iterator[None]:
        """Keep a starting server from becoming ready, while it migrates objects as the leader."""
        self._is_postponed = True
        try:
            yield
        finally:
            self._is_postponed = False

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
        self.finished_hooks.add(_ROLES_HOOK)
        for hook, kind in _KINDS_BY_HOOK.items():
            await self._caches.for_kind(kind).cache.wait_until_loaded()
            self.finished_hooks.add(hook)
        for hook, key in _KEYS_BY_HOOK.items():
            await self._wait_until_storage_key_exists(key)
            self.finished_hooks.add(hook)
        if self._has_default_account:
            await self._wait_until_storage_key_exists(_DEFAULT_ACCOUNT_KEY)
        while self._is_postponed:
            await self._clock.sleep(_POLL_S)
        self._ready.set()

    async def _wait_until_storage_key_exists(self, key: bytes) -> None:
        request = RangeRequest(range=KeyRange(key), count_only=True)
        while True:
            with suppress(DecubeError):
                if (await self._caches.store.range(request)).count:
                    return
            await self._clock.sleep(_POLL_S)
