"""Mube's states and settings."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta
from typing import TYPE_CHECKING

import pytest

from decube.kit.errors import Invalid
from decube.orchestrator.node_registry.configuration import read_node_heartbeat_config
from decube.orchestrator.node_registry.nodes import readiness_from_last_heartbeat

if TYPE_CHECKING:
    from pathlib import Path

START = datetime(2026, 1, 2, tzinfo=UTC)


@pytest.mark.parametrize(
    ("heard_s", "now_s", "state"),
    [
        (None, 30, "Unknown"),
        (None, 31, "NotReady"),
        (5, 35, "Ready"),
        (5, 36, "NotReady"),
    ],
)
def test_the_state_depends_on_the_last_heartbeat(
    heard_s: int | None, now_s: int, state: str
) -> None:
    heard = None if heard_s is None else START + timedelta(seconds=heard_s)
    assert (
        readiness_from_last_heartbeat(heard, START, START + timedelta(seconds=now_s), 30) == state
    )


@pytest.mark.parametrize(
    ("text", "seconds"), [("10s", 10), ("1m30s", 90), ("", 30), ("-1s", 30), ("soon", 30)]
)
def test_a_wrong_timeout_has_no_effect(tmp_path: Path, text: str, seconds: float) -> None:
    file = tmp_path / "nodes.yaml"
    file.write_text("nodes: [{name: a, ip: 10.0.0.1, port: 1}]")
    variables = {"MUBE_APISERVER_CONFIG": str(file), "MUBE_NODE_NOTREADY_TIMEOUT": text}
    found = read_node_heartbeat_config(variables)
    assert found is not None
    assert (list(found.nodes), found.timeout_s) == (["a"], seconds)


@pytest.mark.parametrize(
    ("content", "problem"),
    [
        ("nodes: []", "has no nodes"),
        ("nodes: [{ip: 10.0.0.1, port: 1}]", r"nodes\[0\].name"),
        ("nodes: [{name: a, port: 1}]", "ip is empty"),
        ("nodes: [{name: a, ip: 10.0.0.1, port: 65536}]", "port: 65536"),
        ("nodes: [", "cannot read"),
    ],
)
def test_a_wrong_list_is_rejected(tmp_path: Path, content: str, problem: str) -> None:
    file = tmp_path / "nodes.yaml"
    file.write_text(content)
    with pytest.raises(Invalid, match=problem):
        read_node_heartbeat_config({"MUBE_APISERVER_CONFIG": str(file)})


def test_without_a_file_there_is_no_registry() -> None:
    assert read_node_heartbeat_config({}) is None
