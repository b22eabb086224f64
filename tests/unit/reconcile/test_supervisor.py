"""A controller that crashes is restarted alone, and is reported until it runs again."""

from __future__ import annotations

import asyncio

from prometheus_client import CollectorRegistry
from tests.support.waiting import wait_until_asleep

from decube.kit.clock import ManualClock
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
