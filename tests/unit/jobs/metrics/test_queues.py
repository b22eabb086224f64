"""The gauges say why runs wait."""

from __future__ import annotations

from prometheus_client import CollectorRegistry
from tests.support.cost import longest_stall
from tests.support.jobs.executors import FakeExecutor, catch_up, dispatching
from tests.support.jobs.queued_runs import queue
from tests.support.store.backends import embedded

from decube.jobs.metrics.queues import QueueMetrics
from decube.jobs.runs.storage import RUNS
from decube.jobs.types import Retries, Task
from decube.kit.clock import SystemClock
from decube.kit.metrics import render_metrics
from decube.store.types import Put, Txn


async def test_pending_runs_have_their_reasons() -> None:
    async with embedded() as store, dispatching(store) as dispatcher:
        executor = await FakeExecutor.connect(dispatcher, capacity=2)
        await queue(store, 1, job="flaky", task=Task(retries=Retries(max=1, delay_seconds=600)))
        (assignment,) = (await executor.work(wait_s=10)).assignments
        await executor.report(assignment, "FAILED", 1)
        await queue(store, 3, job="alone", limits={"job/alone": 1})
        await catch_up(store, dispatcher)
        await executor.work(wait_s=10)
        await queue(store, 2, job="a", task=Task(requires={"gpu": "yes"}))
        await queue(store, 1, job="a")
        # Somebody has written a key that is no run's.
        await store.txn(Txn(success=(Put(RUNS.prefix() + b"stray", b"{}"),)))
        await catch_up(store, dispatcher)

        registry = CollectorRegistry()
        registry.register(QueueMetrics(dispatcher, dict, SystemClock()))
        page = (await render_metrics(registry)).decode().splitlines()
    assert {
        'decube_job_runs_pending{job_name="flaky",reason="backoff"} 1.0',
        'decube_job_runs_pending{job_name="alone",reason="limit"} 2.0',
        'decube_job_runs_pending{job_name="a",reason="no_executor"} 2.0',
        'decube_job_runs_pending{job_name="a",reason="capacity"} 1.0',
        'decube_job_runs_active{job_name="alone",kind="job",state="ASSIGNED"} 1.0',
        'decube_executor_capacity{executor="e1",runtime="process"} 2.0',
        'decube_executor_runs{executor="e1",runtime="process"} 1.0',
    } <= set(page)


async def test_other_tasks_run_while_a_scrape_counts_runs() -> None:
    """Each scrape blocked the server while it visited all pending runs."""
    async with embedded() as store, dispatching(store) as dispatcher:
        await queue(store, 2000)
        await catch_up(store, dispatcher)
        registry = CollectorRegistry()
        registry.register(QueueMetrics(dispatcher, dict, SystemClock()))
        assert await longest_stall(lambda: render_metrics(registry)) < 0.7
