"""Calls to a manager that hangs."""

from __future__ import annotations

import socket
from pathlib import Path

import pytest

from decube.cli.cluster.client import ManagerClient
from decube.cli.terminal.errors import hint_for_error
from decube.kit.errors import Unavailable


def test_the_hint_for_a_frozen_manager_is_about_the_manager(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """It suggested `decube up` and `--address`, which these commands do not have."""
    monkeypatch.chdir(tmp_path)
    with (
        socket.create_server("manager.sock", family=socket.AF_UNIX),
        pytest.raises(Unavailable) as caught,
    ):
        ManagerClient(Path("manager.sock"), 0.01).call("GET", "/cluster")
    assert "another machine" in str(hint_for_error(caught.value))
