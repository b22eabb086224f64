"""Settings of the job runner."""

from __future__ import annotations

from contextlib import closing
from typing import TYPE_CHECKING

import pytest
from tests.support.jobs.executor_process import ExecutorProcess
from tests.support.jobs.real_server import RealJobServer
from tests.support.node import NodeProcess

from decube.client.rest import RestClient
from decube.client.routes import JOBS
from decube.kit.errors import Unimplemented

if TYPE_CHECKING:
    from pathlib import Path


def test_disabled_jobs_cost_nothing(tmp_path: Path) -> None:
    """With `jobs.enabled: false` a server imports no code about jobs, and has no routes."""
    settings = {"DECUBE_JOBS_ENABLED": "false", "PYTHONPROFILEIMPORTTIME": "1"}
    with NodeProcess(tmp_path, **settings) as node:
        node.ensure_started()
        imported = node.log.read_text()
        assert "decube.api.pods" in imported
        assert "decube.jobs" not in imported
        with pytest.raises(Unimplemented):
            RestClient(node.rest_address, 10).call("GET", JOBS)


def test_an_executor_applies_the_log_limit_of_the_server(tmp_path: Path) -> None:
    """It had its own limit of 100 MiB, so a higher setting had no effect."""
    with (
        NodeProcess(tmp_path, DECUBE_JOBS_LOG_MAX_BYTES="1000") as node,
        closing(ExecutorProcess(tmp_path / "executor", node.rest_address)) as executor,
    ):
        node.ensure_started()
        executor.start()
        server = RealJobServer(node)
        run = server.wait(server.submit("seq", "1000"))
        assert b"the log ends at its limit of 1000 bytes" in run.log
