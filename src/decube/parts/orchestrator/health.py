"""The readiness of the Kubernetes API, and the problems that degrade a running orchestrator."""

from __future__ import annotations

from collections import Counter
from typing import TYPE_CHECKING, Final

from prometheus_client.metrics_core import GaugeMetricFamily
from prometheus_client.registry import Collector

from decube.parts.orchestrator.registry.storage.unreadable import object_name

if TYPE_CHECKING:
    from collections.abc import Iterator

    from prometheus_client import Metric

    from decube.parts.orchestrator.registry.cache.watch_caches import WatchCaches
    from decube.reconcile.supervisor import Supervisor

_NAMED_MAX: Final = 5


class OrchestratorHealth(Collector):
    """Reports unreadable objects and failing controllers. Only the leader knows all of them."""

    def __init__(self, watch_caches: WatchCaches, supervisor: Supervisor) -> None:
        self._watch_caches = watch_caches
        self._supervisor = supervisor

    def problem(self) -> str:
        """Return a summary of the problems that an administrator must repair, or ""."""
        problems = self._supervisor.problems()[:_NAMED_MAX]
        if rows := self._watch_caches.unreadable():
            names = [object_name(rows[key], key) for key in sorted(rows)[:_NAMED_MAX]]
            more = f" and {len(rows) - len(names)} more" if len(rows) > len(names) else ""
            problems.insert(0, f"unreadable objects: {', '.join(names)}{more}")
        return "; ".join(problems)

    def collect(self) -> Iterator[Metric]:
        """Return the metrics of unreadable rows and of the controllers."""
        unreadable = GaugeMetricFamily(
            "decube_orchestrator_unreadable_objects",
            "Stored Kubernetes objects that cannot be read",
            labels=["resource"],
        )
        counts = Counter(kind.group_resource for kind in self._watch_caches.unreadable().values())
        for resource, count in counts.items():
            unreadable.add_metric([resource], count)
        yield unreadable
        yield from self._supervisor.collect()
