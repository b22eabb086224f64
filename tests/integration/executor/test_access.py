"""An executor with a token of its own, on a server with access control."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from tests.support.jobs.executor_process import ExecutorProcess
from tests.support.jobs.real_server import RealJobServer
from tests.support.waiting import wait_until

from decube.client.routes import ACCESS, TOKENS

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

    from tests.support.node import NodeProcess


@pytest.fixture
def server(node: NodeProcess) -> RealJobServer:
    node.ensure_started()
    return RealJobServer(node)


@pytest.fixture
def executor(server: RealJobServer, tmp_path: Path) -> Iterator[ExecutorProcess]:
    process = ExecutorProcess(tmp_path / "executor", server.address)
    yield process
    process.close()


def test_an_executor_needs_its_token(server: RealJobServer, executor: ExecutorProcess) -> None:
    server.client.token = server.client.call("POST", f"{ACCESS}/init", body={})["token"]
    server.client.call("PUT", ACCESS, body={"is_on": True})
    executor.start()
    assert executor.wait() == 10
    body = {"name": executor.name, "kind": "executor"}
    token = server.client.call("POST", TOKENS, body=body)["token"]
    executor.start("--token", token)
    run = server.wait(server.submit("sh", "-c", "echo $KEY", environment={"KEY": "a"}))
    assert (run.state, run.log) == ("SUCCEEDED", b"a\n")


def test_an_executor_survives_a_restart_of_its_server(
    server: RealJobServer, executor: ExecutorProcess, node: NodeProcess, tmp_path: Path
) -> None:
    executor.start()
    goes_on = tmp_path / "on"
    run = server.submit("sh", "-c", f"echo a; until [ -e {goes_on} ]; do sleep 0.01; done; echo b")
    wait_until(lambda: run.log == b"a\n", "the job runs")
    node.kill()
    node.ensure_started()
    goes_on.touch()
    server.wait(run)
    assert (run.state, run.attempt, run.log) == ("SUCCEEDED", 1, b"a\nb\n")
