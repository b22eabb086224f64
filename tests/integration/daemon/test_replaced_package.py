"""A server and an executor whose package is replaced while they run say so, and keep their jobs."""

from __future__ import annotations

import json
import os
import signal
from contextlib import closing
from typing import TYPE_CHECKING

import grpc
import httpx2
import pytest
from tests.support.cli import InnerCli
from tests.support.jobs.executor_process import ExecutorProcess
from tests.support.node import NodeProcess
from tests.support.package_copy import PackageCopy
from tests.support.users import logged_in, turn_on_access_control
from tests.support.waiting import WAIT_S_MAX, wait_until

if TYPE_CHECKING:
    from pathlib import Path

REPORT = "was replaced while"


def test_a_server_reports_it_and_stays_healthy(tmp_path: Path) -> None:
    """Its first gRPC call failed without a reason, and nothing else said anything."""
    package = PackageCopy(tmp_path / "site")
    with NodeProcess(tmp_path, **package.environment) as server:
        server.ensure_started()
        turn_on_access_control(server)
        decube = logged_in(server, "view")
        assert REPORT not in decube("status").stdout
        package.replace()
        assert REPORT in decube("status").stdout
        assert REPORT in decube("doctor").stdout
        assert httpx2.get(f"http://{server.rest_address}/health").is_success
        with (
            grpc.insecure_channel(server.grpc_address) as channel,
            pytest.raises(grpc.RpcError, match=f"{REPORT}.*restart it"),
        ):
            channel.unary_unary("/grpc.health.v1.Health/Check")(b"", timeout=WAIT_S_MAX)
        server.running.terminate()
        assert server.running.wait(WAIT_S_MAX) == 0


def test_an_executor_finishes_its_job_and_is_listed_until_its_restart(tmp_path: Path) -> None:
    package, gate = PackageCopy(tmp_path / "site"), tmp_path / "gate"
    job = {"name": "a", "command": ["sh", "-c", f"until [ -e {gate} ]; do sleep 0.1; done"]}
    with (
        NodeProcess(tmp_path) as server,
        closing(ExecutorProcess(tmp_path / "executor", server.rest_address)) as executor,
    ):
        server.ensure_started()
        executor.start(environment=package.environment)
        decube = InnerCli(
            {"DECUBE_ADDRESS": server.rest_address},
            reason="it replaces the package of an executor that has no token",
        )

        def is_listed() -> bool:
            report = decube("doctor", "--data-dir", str(tmp_path / "data")).stdout
            return f"Executor {executor.name}: DeCube's package {REPORT}" in report

        decube("jobs", "create", "-f", "-", typed=json.dumps(job))
        run = decube("jobs", "run", "a", "-o", "name").stdout.strip()
        wait_until(lambda: "RUNNING" in decube("jobs", "status", run).stdout, "the job runs")
        package.replace()
        wait_until(lambda: REPORT in executor.output.read_text(), "the executor has noticed it")
        gate.touch()
        wait_until(lambda: "SUCCEEDED" in decube("jobs", "status", run).stdout, "it has succeeded")
        wait_until(is_listed, "the executor is a problem")

        os.kill(executor.supervisor(), signal.SIGKILL)
        reason = "does not start: DeCube's package"
        wait_until(lambda: reason in executor.output.read_text(), "the failure names its cause")
        executor.stop()
        executor.start()
        assert decube("jobs", "run", "a", "--wait").returncode == 0
        wait_until(lambda: not is_listed(), "the problem is gone")
