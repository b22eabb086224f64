"""What an agent with fences tells systemd."""

from __future__ import annotations

import os

import pytest

from decube.agent.fencing import watchdog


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
