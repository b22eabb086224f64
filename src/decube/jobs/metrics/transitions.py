"""Counts the changes of runs that this server commits.

Exactly one server commits each change, so the sum over all servers is the cluster's count. The
label is `job_name`, because Prometheus uses `job` for the scrape's target.
"""

from __future__ import annotations

from collections import Counter as Tally
from dataclasses import dataclass, field
from datetime import datetime
from typing import TYPE_CHECKING, Final

from prometheus_client import Counter, Histogram
from prometheus_client.metrics_core import CounterMetricFamily, GaugeMetricFamily
from prometheus_client.registry import Collector

from decube.jobs.runs.ids import created_at, is_run_id
from decube.model.runs import FAILED_RUN_STATES

if TYPE_CHECKING:
    from collections.abc import Iterator

    from prometheus_client import CollectorRegistry
    from prometheus_client.metrics_core import Metric

    from decube.jobs.runs.types import Run
    from decube.kit.clock import Clock

JOB_NAMES_MAX: Final = 500
OTHER_JOBS: Final = "(other)"
"""The `job_name` of jobs beyond that limit. No job can have this name."""
_IDLE_S: Final = 24 * 3600
"""After this time without a finished run, a job gives up its series if another one needs them."""
_RESULTS: Final = ("SUCCEEDED", "CANCELLED", *FAILED_RUN_STATES)
_STEP_RESULTS: Final = (*_RESULTS, "SKIPPED")
_DURATION_BUCKETS_S: Final = (0.1, 1, 5, 15, 60, 300, 900, 3600, 4 * 3600, 24 * 3600)
_WAIT_BUCKETS_S: Final = (0.01, 0.05, 0.25, 1, 5, 15, 60, 300, 900, 3600)


def kind_of(parent: str, *, is_workflow: bool) -> str:
    """Return the label `kind` of a run."""
    if is_workflow:
        return "workflow"
    return "step" if parent else "job"


@dataclass(slots=True)
class _JobResults:
    counts: Tally[tuple[str, str]] = field(default_factory=Tally)
    updated_s: float = 0.0
    succeeded_s: float = 0.0
    failed_s: float = 0.0


class TransitionMetrics(Collector):
    """The counters and histograms of runs, their attempts, and the steps of workflows."""

    def __init__(self, registry: CollectorRegistry, clock: Clock) -> None:
        self._clock = clock
        # The least recently updated job comes first.
        self._jobs: dict[str, _JobResults] = {}
        durations = Histogram(
            "decube_job_run_duration_seconds",
            "Duration of the last attempt of finished runs",
            ["kind"],
            registry=registry,
            buckets=_DURATION_BUCKETS_S,
        )
        self._durations = {kind: durations.labels(kind) for kind in ("job", "workflow", "step")}
        self._waits = Histogram(
            "decube_job_queue_wait_seconds",
            "Time from queueing a run to its first assignment",
            registry=registry,
            buckets=_WAIT_BUCKETS_S,
        )
        self._retries = Counter(
            "decube_job_retries", "Failed attempts that are retried", registry=registry
        )
        self._losses = Counter(
            "decube_job_attempts_lost", "Attempts that lost their executor", registry=registry
        )
        steps = Counter(
            "decube_workflow_steps_finished", "Finished steps", ["state"], registry=registry
        )
        self._steps = {state: steps.labels(state) for state in _STEP_RESULTS}
        registry.register(self)

    def observe(self, old: Run, new: Run) -> None:
        """Count a committed change of a run."""
        before, after = old.status, new.status
        if after.state == "ASSIGNED" and not before.attempt and is_run_id(new.metadata.name):
            waited = self._clock.now() - created_at(new.metadata.name)
            self._waits.observe(max(waited.total_seconds(), 0))
        if after.failures > before.failures:
            self._retries.inc()
        is_lost = after.state == "LOST" and before.state in ("ASSIGNED", "RUNNING")
        if after.losses > before.losses or (is_lost and not new.spec.is_workflow):
            self._losses.inc()
        if after.steps:
            self._count_finished_steps(old, new)
        if after.finished_at:
            self._count_finished_run(new)

    def describe(self) -> Iterator[Metric]:
        """Return nothing: jobs come and go."""
        return iter(())

    def collect(self) -> Iterator[Metric]:
        """Return the results by job."""
        finished = CounterMetricFamily(
            "decube_job_runs_finished", "Finished runs", labels=("job_name", "kind", "state")
        )
        succeeded, failed = (
            GaugeMetricFamily(
                f"decube_job_last_{result}_timestamp_seconds",
                f"Time of the job's last {result} that this server recorded; 0: none",
                labels=("job_name",),
            )
            for result in ("success", "failure")
        )
        for name, results in self._jobs.items():
            # A series that begins at 1 shows no increase, so all states begin with the first run.
            for kind in sorted({kind for kind, _ in results.counts}):
                for state in _RESULTS:
                    finished.add_metric((name, kind, state), results.counts[kind, state])
            succeeded.add_metric((name,), results.succeeded_s)
            failed.add_metric((name,), results.failed_s)
        return iter((finished, succeeded, failed))

    def _count_finished_steps(self, old: Run, new: Run) -> None:
        earlier = {step.name: step.state for step in old.status.steps}
        for step in new.status.steps:
            is_new = step.state != earlier.get(step.name) and not step.reused_from
            if is_new and step.state in self._steps:
                self._steps[step.state].inc()

    def _count_finished_run(self, run: Run) -> None:
        spec, status = run.spec, run.status
        kind, now_s = (
            kind_of(spec.parent, is_workflow=spec.is_workflow),
            self._clock.unix_s(),
        )
        results = self._results_of(spec.job, now_s)
        results.counts[kind, status.state] += 1
        # The workflow decides whether the failure of a step matters.
        if not spec.parent and status.state == "SUCCEEDED":
            results.succeeded_s = now_s
        elif not spec.parent and status.state in FAILED_RUN_STATES:
            results.failed_s = now_s
        if status.started_at:
            start, end = map(datetime.fromisoformat, (status.started_at, status.finished_at))
            self._durations[kind].observe(max((end - start).total_seconds(), 0))

    def _results_of(self, job: str, now_s: float) -> _JobResults:
        """Return a job's series, or the shared ones if too many jobs have their own."""
        jobs = self._jobs
        if job not in jobs and len(jobs) >= JOB_NAMES_MAX:
            oldest = next(iter(jobs))
            if now_s - jobs[oldest].updated_s > _IDLE_S:
                del jobs[oldest]
            else:
                job = OTHER_JOBS
        results = jobs[job] = jobs.pop(job) if job in jobs else _JobResults()
        results.updated_s = now_s
        return results
