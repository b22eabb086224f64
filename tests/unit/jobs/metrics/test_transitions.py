"""Each change of a run is counted once, with a limited number of series."""

from __future__ import annotations

from datetime import UTC, datetime

from msgspec.structs import replace
from prometheus_client import CollectorRegistry

from decube.jobs.metrics.transitions import JOB_NAMES_MAX, OTHER_JOBS, TransitionMetrics
from decube.jobs.protocol import Report
from decube.jobs.runs.ids import RunIdGenerator
from decube.jobs.runs.states import apply_executor_lost, apply_report, assign, cancel
from decube.jobs.runs.types import Run, RunSpec, RunStatus, StepStatus
from decube.jobs.types import Retries, Task
from decube.kit.clock import ManualClock
from decube.model.metadata import ObjectMeta


class Scene:
    """A run, and the metrics of its changes."""

    def __init__(self, spec: RunSpec) -> None:
        self.clock = ManualClock(datetime(2026, 1, 1, tzinfo=UTC))
        self.registry = CollectorRegistry()
        self.metrics = TransitionMetrics(self.registry, self.clock)
        self.run = Run(ObjectMeta(name=RunIdGenerator(self.clock).new()), spec)

    def change(self, new: Run) -> None:
        self.metrics.observe(self.run, new)
        self.run = new

    def assign(self) -> None:
        self.change(assign(self.run, executor="e", session="s", now=self.clock.now()))

    def fail(self) -> None:
        report = Report(run="", attempt=self.run.status.attempt, state="FAILED", exit_code=1)
        self.change(apply_report(self.run, report, "s", self.clock.now()))

    def value(self, name: str, **labels: str) -> float | None:
        return self.registry.get_sample_value(f"decube_{name}", labels)


async def test_a_run_with_three_attempts_waits_and_fails_once() -> None:
    scene = Scene(RunSpec(job="a", task=Task(retries=Retries(max=1))))
    await scene.clock.advance(7)
    scene.assign()
    scene.change(apply_executor_lost(scene.run, "s", scene.clock.now(), "it is gone"))
    for _ in range(2):
        scene.assign()
        scene.fail()
    assert scene.value("job_queue_wait_seconds_sum") == 7
    assert (scene.value("job_attempts_lost_total"), scene.value("job_retries_total")) == (1, 1)
    for state, count in (("FAILED", 1), ("SUCCEEDED", 0)):
        assert (
            scene.value("job_runs_finished_total", job_name="a", kind="job", state=state) == count
        )
    failed_s = scene.value("job_last_failure_timestamp_seconds", job_name="a")
    assert failed_s == scene.clock.now().timestamp()


def test_a_failed_step_is_no_failure_of_its_workflow() -> None:
    scene = Scene(RunSpec(job="a", parent="1"))
    scene.assign()
    scene.fail()
    assert scene.value("job_runs_finished_total", job_name="a", kind="step", state="FAILED") == 1
    assert scene.value("job_last_failure_timestamp_seconds", job_name="a") == 0


def test_a_step_counts_when_it_ends_and_not_when_it_is_reused() -> None:
    scene = Scene(RunSpec(job="a", is_workflow=True))
    reused, done = StepStatus("a", "SUCCEEDED", reused_from="1"), StepStatus("b", "SUCCEEDED")
    for last in (StepStatus("c", "RUNNING"), StepStatus("c", "FAILED")):
        scene.change(replace(scene.run, status=RunStatus("RUNNING", steps=(reused, done, last))))
    for state in ("SUCCEEDED", "FAILED"):
        assert scene.value("workflow_steps_finished_total", state=state) == 1


async def test_further_jobs_share_a_series_until_another_job_is_idle() -> None:
    scene = Scene(RunSpec())

    def finish(job: str) -> None:
        run = replace(scene.run, spec=RunSpec(job=job))
        scene.metrics.observe(run, cancel(run, "ada", scene.clock.now()))

    def count(job: str) -> float | None:
        return scene.value("job_runs_finished_total", job_name=job, kind="job", state="CANCELLED")

    for number in range(JOB_NAMES_MAX + 2):
        finish(f"job-{number}")
    assert count(OTHER_JOBS) == 2
    await scene.clock.advance(25 * 3600)
    finish("job-0")
    finish("new")
    assert [count(job) for job in ("job-0", "job-1", "new")] == [2, None, 1]
