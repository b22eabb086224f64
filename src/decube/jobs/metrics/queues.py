"""The gauges of unfinished runs and of executors, read from the caches when they are scraped.

Every server reports the whole cluster, so queries take the maximum over servers. A server reports
nothing until its caches are loaded: an empty cache would look like missing executors.
"""

from __future__ import annotations

from collections import Counter
from typing import TYPE_CHECKING, Final

from prometheus_client.metrics_core import GaugeMetricFamily

from decube.jobs.metrics.transitions import kind_of
from decube.jobs.runs.dispatch.matching import labels_required_by
from decube.jobs.runs.dispatch.queue import run_id_of
from decube.jobs.runs.ids import created_at, is_run_id
from decube.kit.metrics import ScanningCollector
from decube.kit.tasks import cooperative_batches
from decube.model.timestamps import rfc3339_micro

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Callable, Iterator, Mapping, Sequence

    from prometheus_client.metrics_core import Metric

    from decube.jobs.runs.dispatch.dispatcher import Dispatcher
    from decube.jobs.runs.dispatch.summary import RunSummary
    from decube.kit.clock import Clock
    from decube.objects.cache_storage import Entry

    Samples = Mapping[tuple[str, ...], float]

_RUNS_PER_YIELD: Final = 1000


def gauge(name: str, help_text: str, labels: Sequence[str], values: Samples) -> GaugeMetricFamily:
    """Return a gauge with one series for each tuple of label values."""
    family = GaugeMetricFamily(name, help_text, labels=labels)
    for label_values, value in values.items():
        family.add_metric(label_values, value)
    return family


class QueueMetrics(ScanningCollector):
    """Reports pending and active runs, approvals and executors."""

    def __init__(
        self, dispatcher: Dispatcher, approvals: Callable[[], Mapping[str, int]], clock: Clock
    ) -> None:
        self._dispatcher = dispatcher
        self._approvals = approvals
        self._clock = clock
        self._run_gauges: list[Metric] = []

    def describe(self) -> Iterator[Metric]:
        """Return nothing: jobs and executors come and go."""
        return iter(())

    async def scan(self) -> None:
        """Count the unfinished runs."""
        if self._dispatcher.runs.revision and self._dispatcher.sessions.cache.revision:
            self._run_gauges = [family async for family in self._collect_runs()]

    def collect(self) -> Iterator[Metric]:
        """Return the current values."""
        if self._run_gauges:
            yield from self._run_gauges
            yield from self._collect_executors()
            approvals: Samples = {(job,): count for job, count in self._approvals().items()}
            help_text = "Steps that await approval"
            yield gauge("decube_workflow_approvals_pending", help_text, ("job_name",), approvals)

    async def _collect_runs(self) -> AsyncIterator[Metric]:
        now, in_doubt = self._clock.now(), 0
        reasons = _PendingReasons(self._dispatcher, rfc3339_micro(now))
        active: Counter[tuple[str, ...]] = Counter()
        pending: Counter[tuple[str, ...]] = Counter()
        oldest: dict[tuple[str, ...], Entry[RunSummary]] = {}
        async for batch in cooperative_batches(self._dispatcher.runs.entries(), _RUNS_PER_YIELD):
            for entry in batch:
                spec, status = entry.view.spec, entry.view.status
                in_doubt += status.is_in_doubt
                if status.state == "PENDING":
                    series = (spec.job, reasons.of(entry))
                    pending[series] += 1
                    if entry.row.key < oldest.setdefault(series, entry).row.key:
                        oldest[series] = entry
                else:
                    kind = kind_of(spec.parent, is_workflow=spec.is_workflow)
                    active[spec.job, kind, status.state] += 1
        ages = {
            series: max((now - created_at(run_id)).total_seconds(), 0)
            for series, entry in oldest.items()
            if is_run_id(run_id := run_id_of(entry))
        }
        labels = ("job_name", "reason")
        yield gauge("decube_job_runs_pending", "Runs that wait", labels, pending)
        yield gauge("decube_job_oldest_pending_seconds", "Age of the oldest of them", labels, ages)
        help_text = "Unfinished runs that have left the queue"
        yield gauge("decube_job_runs_active", help_text, ("job_name", "kind", "state"), active)
        help_text = "Runs whose state is unknown after a rollback of the store"
        yield GaugeMetricFamily("decube_job_runs_in_doubt", help_text, value=in_doubt)

    def _collect_executors(self) -> Iterator[Metric]:
        executors = self._dispatcher.executors()
        yield GaugeMetricFamily("decube_executors", "Connected executors", value=len(executors))
        capacities: dict[tuple[str, ...], int] = {}
        running: dict[tuple[str, ...], int] = {}
        for executor, count in executors:
            series = (executor.metadata.name, executor.spec.runtime)
            capacities[series], running[series] = executor.spec.capacity, count
        labels = ("executor", "runtime")
        yield gauge("decube_executor_capacity", "Runs that it accepts at once", labels, capacities)
        yield gauge("decube_executor_runs", "Runs that it has", labels, running)


class _PendingReasons:
    """Finds the label `reason` of pending runs during one scrape, cheaply for similar ones."""

    def __init__(self, dispatcher: Dispatcher, now: str) -> None:
        self._now = now
        self._queue = dispatcher.queue
        self._no_executor_reason = dispatcher.sessions.no_executor_reason
        self._latest: dict[str, tuple[object, str]] = {}

    def of(self, run: Entry[RunSummary]) -> str:
        spec, status = run.view.spec, run.view.status
        if status.is_in_doubt:
            return "in_doubt"
        if status.is_blocked:
            return "blocked"
        if status.not_before > self._now:
            return "backoff"
        latest = self._latest.get(spec.job)
        if latest is None or latest[0] != spec:
            latest = self._latest[spec.job] = (spec, self._of_dispatchable(run))
        return latest[1]

    def _of_dispatchable(self, run: Entry[RunSummary]) -> str:
        spec = run.view.spec
        required = labels_required_by(spec)
        if not spec.is_workflow and self._no_executor_reason(required):
            return "no_executor"
        limits = self._queue.limits.of(run).items()
        return "limit" if any(self._queue.is_full(*limit) for limit in limits) else "capacity"
