"""What an agent with fences tells systemd."""

from __future__ import annotations

import asyncio
import os
from types import SimpleNamespace
from typing import Any

import pytest
from tests.support.waiting import wait_until_asleep

from decube.agent.fencing import watchdog
from decube.agent.fencing.renewer import FenceRenewer
from decube.kit.clock import ManualClock
from decube.kit.tasks import cancel_and_wait
from decube.kube.fencing.protocol import PodReference


@pytest.fixture
def messages(monkeypatch: pytest.MonkeyPatch) -> list[str]:
    sent: list[str] = []
    monkeypatch.setattr(watchdog, "notify_systemd", sent.append)
    monkeypatch.setenv("SYSTEMD_EXEC_PID", str(os.getpid()))
    monkeypatch.delenv("WATCHDOG_USEC", raising=False)
    return sent


def test_an_agent_is_watched_only_while_it_has_fences(messages: list[str]) -> None:
    """The pods of one that hung were cut off for a minute, and their volumes then lost writes."""
    dog = watchdog.FenceWatchdog()
    for step in (dog.close, dog.ping, dog.ping, dog.close, dog.close, dog.ping):
        step()
    armed = "WATCHDOG_USEC=12000000"
    assert messages == [armed, "WATCHDOG=1", "WATCHDOG_USEC=0", armed]


@pytest.mark.parametrize("variable", ["SYSTEMD_EXEC_PID", "WATCHDOG_USEC"])
def test_the_watchdog_of_a_server_is_left_alone(
    variable: str, messages: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv(variable, "30000000")
    watchdog.FenceWatchdog().ping()
    assert not messages


async def test_an_agent_that_is_only_a_partner_is_not_watched(messages: list[str]) -> None:
    """Restarted during an outage of the servers, it would have let the holder's fence close."""
    needs: Any = SimpleNamespace(node="b", clock=ManualClock())
    needs.addresses = SimpleNamespace(own_addresses=())
    needs.problems = SimpleNamespace(report_or_clear_problem_with_details=lambda *_: None)
    renewer = FenceRenewer(needs, lambda: True)
    renewer.state.renewable = frozenset({"term"})
    running = asyncio.create_task(renewer._ask_partners())
    try:
        await wait_until_asleep(needs.clock)
        assert not messages
        renewer.state.add_hold("singleton/shop/cron", PodReference("shop", "cron", "1"))
        await needs.clock.advance(1)
        assert messages
    finally:
        await cancel_and_wait(running)
