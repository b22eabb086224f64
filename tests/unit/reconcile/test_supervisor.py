"""A controller that crashes is restarted alone, and is reported until it runs again."""

from __future__ import annotations

import asyncio

from prometheus_client import CollectorRegistry
from tests.support.waiting import wait_until_asleep

from decube.kit.clock import ManualClock
from decube.reconcile.loop import ReconcileLoop
from decube.reconcile.supervisor import ControllerStatus, Supervisor


async def test_a_crash_restarts_only_its_controller() -> None:
    """All controllers shared one task group, so one error cancelled all of them."""
    clock, starts = ManualClock(), list[str]()
    supervisor, metrics = Supervisor(clock), CollectorRegistry()
    metrics.register(supervisor)

    async def steady(_: ControllerStatus) -> None:
        starts.append("steady")
        await asyncio.Event().wait()

    async def crashing_once(_: ControllerStatus) -> None:
        starts.append("crashing")
        if starts.count("crashing") == 1:
            raise KeyError("a value of an object")
        await asyncio.Event().wait()

    running = asyncio.create_task(supervisor.run({"steady": steady, "crashing": crashing_once}))
    await wait_until_asleep(clock)
    assert supervisor.problems() == ["the controller crashing restarts after KeyError"]
    await clock.advance(2)
    assert starts == ["steady", "crashing", "crashing"]
    assert supervisor.problems()
    await clock.advance(10)
    assert not supervisor.problems()
    labels = {"controller": "crashing"}
    assert metrics.get_sample_value("decube_controller_restarts_total", labels) == 1
    running.cancel()


async def test_metrics_report_the_due_keys_and_the_duration_of_reconciliations() -> None:
    clock, metrics = ManualClock(), CollectorRegistry()
    supervisor = Supervisor(clock)
    metrics.register(supervisor)

    async def reconcile(key: str) -> float:
        await clock.sleep(2)
        if key == "failing":
            raise KeyError(key)
        return 3600

    async def start(status: ControllerStatus) -> None:
        loop = ReconcileLoop("slow", reconcile, clock=clock, status=status)
        for key in ("a", "failing", "b"):
            loop.add(key)
        await loop.run()

    def value(name: str, **labels: str) -> float | None:
        return metrics.get_sample_value(
            f"decube_controller_{name}", {"controller": "slow", **labels}
        )

    running = asyncio.create_task(supervisor.run({"slow": start}))
    await wait_until_asleep(clock)
    assert (value("queue_depth"), value("reconciles_total")) == (2, 0)
    for _ in range(2):
        await clock.advance(2)
        await wait_until_asleep(clock)
    assert (value("queue_depth"), value("reconciles_total"), value("errors_total")) == (0, 2, 1)
    assert value("reconcile_duration_seconds_sum") == 4
    assert value("reconcile_duration_seconds_bucket", le="0.5") == 0
    assert value("reconcile_duration_seconds_bucket", le="2.5") == 2
    running.cancel()
