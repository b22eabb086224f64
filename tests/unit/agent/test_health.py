"""Wrong values of Mube's variables mean their defaults."""

from __future__ import annotations

import pytest

from decube.agent.health import legacy_heartbeat_interval_s, status_endpoint_overrides_from_env


@pytest.mark.parametrize("text", ["", "often", "5", "0", "-1s"])
def test_a_wrong_interval_is_ten_seconds(text: str) -> None:
    """An unreadable one ended the agent, and 0 sent heartbeats without a pause."""
    assert legacy_heartbeat_interval_s({"MUBELET_HEARTBEAT_INTERVAL": text}) == 10


def test_an_interval_has_the_notation_of_go() -> None:
    assert legacy_heartbeat_interval_s({"MUBELET_HEARTBEAT_INTERVAL": "1m30s"}) == 90


@pytest.mark.parametrize("text", ["", "many", "0", "-3"])
def test_a_wrong_capacity_is_ignored(text: str) -> None:
    assert not status_endpoint_overrides_from_env({"MUBELET_CAPACITY": text, "MUBELET_RUNTIME": ""})
