"""What is wrong with the orchestrator while it continues to work: for health checks and metrics."""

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
    """Unreadable rows and failing controllers. Only the leader knows all of them."""

    def __init__(self, feeds: WatchCaches, supervisor: Supervisor) -> None:
        self._feeds = feeds
        self._supervisor = supervisor

    def problem(self) -> str:
        """Return what an administrator has to repair, or ""."""
        problems = self._supervisor.problems()[:_NAMED_MAX]
        if rows := self._feeds.unreadable():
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
        counts = Counter(kind.group_resource for kind in self._feeds.unreadable().values())
        for resource, count in counts.items():
            unreadable.add_metric([resource], count)
        yield unreadable
        yield from self._supervisor.collect()
