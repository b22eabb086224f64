"""A heartbeat updates a Node, whatever other clients have written to its status."""

from __future__ import annotations

from datetime import UTC, datetime

from decube.orchestrator.node_registry.configuration import AllowedHeartbeatNode
from decube.orchestrator.node_registry.nodes import Heartbeat, node_with_heartbeat_status


def test_a_ready_condition_without_a_transition_time_gets_one() -> None:
    node = {"status": {"conditions": [{"type": "Ready", "status": "True"}]}}
    heartbeat, now = Heartbeat("a", "runc", "1", 1), datetime(2026, 1, 1, tzinfo=UTC)
    updated = node_with_heartbeat_status(node, AllowedHeartbeatNode("a"), heartbeat, now)
    assert updated["status"]["conditions"][0]["lastTransitionTime"] == "2026-01-01T00:00:00Z"
