"""The maintenance part: compacts the store, monitors its health, and ends its alarms."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING

from decube.daemon.maintenance.rest import MaintenanceRoutes
from decube.daemon.maintenance.tasks.history_compaction import EarlyCompaction, HistoryCompaction
from decube.daemon.maintenance.tasks.object_counts import ObjectCounts
from decube.daemon.maintenance.tasks.quota_recovery import QuotaRecovery
from decube.daemon.maintenance.tasks.store_alarms import monitor_store
from decube.serving.part import Part, Task
from decube.serving.rest.routing import RestRoutes, RestStreams

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping, Sequence

    from prometheus_client import CollectorRegistry

    from decube.daemon.maintenance.tasks.store_alarms import StoreErrors
    from decube.store.protocol import MaintainedStore, Store
    from decube.store.types import KeyRange


class MaintenancePart(Part):
    """The maintenance tasks of a store. The `add_*` methods add those of specific backends.

    `resources` are the key ranges whose objects are counted, by the name of the resource.
    """

    def __init__(
        self, store: MaintainedStore, resources: Mapping[str, KeyRange], metrics: CollectorRegistry
    ) -> None:
        self._store = store
        self._metrics = metrics
        counts = ObjectCounts(store, resources, metrics=metrics)
        self._tasks = [Task("object-counts", counts.run)]

    def add_monitor(
        self,
        store_errors: StoreErrors,
        alarm: Callable[[], str],
        report_problem: Callable[[str], None],
    ) -> None:
        """Log the errors and alarms of an embedded store; see `monitor_store`."""
        monitor = partial(monitor_store, store_errors, alarm, report_problem=report_problem)
        self._tasks.append(Task("store-alarms", monitor))

    def add_compaction(self, local_store: Store, retention_s: float) -> None:
        """Compact the store by time; 0 keeps all history.

        An etcd cluster compacts itself as its own flags say.
        """
        if retention_s:
            # A standby's store rejects it: it gets the compactions of its primary from the log.
            compaction = HistoryCompaction(local_store, retention_s, metrics=self._metrics)
            self._tasks.append(Task("history-compaction", compaction.run))

    def add_early_compaction(self, local_store: Store, quota_bytes: int) -> None:
        """Shorten the history when the store nears its quota; 0 means that it has none."""
        if quota_bytes:
            compaction = EarlyCompaction(local_store, quota_bytes, metrics=self._metrics)
            self._tasks.append(Task("early-compaction", compaction.run))

    def add_quota_recovery(
        self, local_store: MaintainedStore, quota_bytes: int, *, may_compact: bool
    ) -> None:
        """End the alarm NOSPACE of an embedded store; the manager of an etcd ends its own."""
        recovery = QuotaRecovery(local_store, quota_bytes, may_compact=may_compact)
        self._tasks.append(Task("quota-recovery", recovery.run))

    def rest_routes(self, streams: RestStreams) -> RestRoutes:  # noqa: ARG002
        """Return the routes of compaction and alarms."""
        return RestRoutes(MaintenanceRoutes(self._store))

    def background_tasks(self) -> Sequence[Task]:
        """Return all tasks."""
        return self._tasks
