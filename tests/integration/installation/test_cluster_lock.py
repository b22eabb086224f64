"""Servers take turns in an upgrade, and each ends its own turn."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from tests.support.node import NodeProcess
from tests.support.waiting import WAIT_S_MAX

from decube.client.rest import RestClient
from decube.installation.local_server import LocalServer
from decube.installation.upgrade import cluster_lock
from decube.kit.errors import Conflict

if TYPE_CHECKING:
    from pathlib import Path


class LateServer(LocalServer):
    """A server that its first clients do not reach."""

    def __init__(self, directory: Path, failures: int) -> None:
        super().__init__(directory)
        self._failures = failures

    def client(self, timeout_s: float = 0.0) -> RestClient:
        self._failures -= 1
        if self._failures >= 0:
            return RestClient(f"unix:{self.directory}/absent.sock", timeout_s)
        return super().client(WAIT_S_MAX)


def test_the_end_of_a_turn_is_repeated_and_its_failure_reported(tmp_path: Path) -> None:
    """Otherwise one failed request would keep the next server waiting until the lease expires."""
    with NodeProcess(tmp_path) as node:
        node.ensure_started()
        server = LocalServer(tmp_path / "data", WAIT_S_MAX)
        cluster_lock.acquire(server, "first", 60)

        assert cluster_lock.release(server, "second") == ""
        assert "absent.sock" in cluster_lock.release(LateServer(server.directory, 3), "first")
        with pytest.raises(Conflict, match="first is being upgraded"):
            cluster_lock.acquire(server, "second", 60)

        assert cluster_lock.release(LateServer(server.directory, 2), "first") == ""
        cluster_lock.acquire(server, "second", 60)
