"""Plans on a standby, and for a client that leaves."""

from __future__ import annotations

import asyncio
import os
import signal
from pathlib import Path

from tests.support.cli import Cli, InnerCli
from tests.support.orchestrator.server import Orchestrator
from tests.support.replication.replicas import Replicas
from tests.support.waiting import wait_until
from tools.ports import free_port

SAFE = 40
CONFIG_MAP = "{apiVersion: v1, kind: ConfigMap, metadata: {name: a}}"


def children_of(pid: int) -> list[int]:
    files = Path(f"/proc/{pid}/task").glob("*/children")
    return [int(child) for file in files for child in file.read_text().split()]


def test_a_client_that_leaves_ends_its_sandbox(tmp_path: Path) -> None:
    with Orchestrator(tmp_path) as server:
        server.ensure_started()
        assert server.process is not None
        pid = server.process.pid
        with Cli({"DECUBE_ADDRESS": server.rest_address}).start("plan", "--survive", "1") as client:
            wait_until(lambda: children_of(pid), "the sandbox has started")
            (sandbox,) = children_of(pid)
            score = Path(f"/proc/{sandbox}/oom_score_adj")
            wait_until(lambda: score.read_text() == "1000\n", "it is the first victim")
            # So that it cannot end by itself. Before its exec, that would stop the server too.
            os.kill(sandbox, signal.SIGSTOP)
            client.kill()
        wait_until(lambda: not children_of(pid), "the sandbox has ended")
        abandoned = 'decube_change_plans_total{result="abandoned"} 1'
        wait_until(lambda: abandoned in server.kubectl("get", "--raw", "/metrics"), "it is counted")


async def test_a_standby_makes_plans(tmp_path: Path) -> None:
    replicas = Replicas(tmp_path)
    (secret := tmp_path / "secret").write_text("s" * 40)
    for node in replicas.nodes.values():
        node.command.append("--orchestrator")
        node.environment["DECUBE_ORCHESTRATOR_ADDRESS"] = f"127.0.0.1:{free_port()}"
        node.environment["DECUBE_ORCHESTRATOR_SECRET_KEY_FILE"] = str(secret)
    cli = InnerCli({"DECUBE_ADDRESS": replicas["b"].rest_address})
    async with replicas:
        done = await asyncio.to_thread(cli, "plan", "-f", "-", typed=CONFIG_MAP)
    assert done.returncode == SAFE, done
