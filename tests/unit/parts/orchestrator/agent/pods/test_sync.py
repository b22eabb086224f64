"""Deleted pods get their whole grace period, whatever the clocks say."""

from __future__ import annotations

from decube.parts.orchestrator.agent.pods.sync import grace_s


def test_the_grace_period_does_not_depend_on_the_clock_of_the_server() -> None:
    """Containers were killed at once on nodes whose clock was half a minute fast."""
    metadata = {"deletionTimestamp": "2020-01-01T00:00:00Z", "deletionGracePeriodSeconds": 5}
    spec = {"terminationGracePeriodSeconds": 60}
    assert grace_s({"metadata": metadata, "spec": spec}) == 5
    assert grace_s({"metadata": {}, "spec": spec}) == 60
