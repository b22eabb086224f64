"""Plans on a standby, and for a client that leaves."""

from __future__ import annotations

import asyncio
import os
import signal
from contextlib import suppress
from pathlib import Path

from tests.support.orchestrator.server import Orchestrator
from tests.support.replication.replicas import Replicas
from tests.support.users import as_owner, logged_in, with_token
from tests.support.waiting import wait_until
from tools.ports import free_port

SAFE = 40
CONFIG_MAP = "{apiVersion: v1, kind: ConfigMap, metadata: {name: a}}"


def children_of(pid: int) -> list[int]:
    children: list[int] = []
    for file in Path(f"/proc/{pid}/task").glob("*/children"):
        with suppress(OSError):  # The thread has ended.
            children += map(int, file.read_text().split())
    return children


def sandboxes_of(pid: int) -> list[int]:
    """Leave out the short-lived programs that a server also runs."""
    sandboxes = []
    for child in children_of(pid):
        with suppress(OSError):
            if b"decube.plans.sandbox" in Path(f"/proc/{child}/cmdline").read_bytes():
                sandboxes.append(child)
    return sandboxes


def test_a_client_that_leaves_ends_its_sandbox(tmp_path: Path) -> None:
    with Orchestrator(tmp_path) as server:
        server.ensure_started()
        assert server.process is not None
        pid = server.process.pid
        long_plan = ("plan", "--add-machines", "100", "--survive", "1")
        with logged_in(server, "cluster-admin").start(*long_plan) as client:
            wait_until(lambda: sandboxes_of(pid), "the sandbox has started")
            (sandbox,) = sandboxes_of(pid)
            score = Path(f"/proc/{sandbox}/oom_score_adj")
            wait_until(lambda: score.read_text() == "1000\n", "it is the first victim")
            os.kill(sandbox, signal.SIGSTOP)  # so that it cannot end by itself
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

    def plan() -> None:
        owner = as_owner(replicas["a"], reason="somebody has to create the first token")
        owner.succeed("access", "grant", "edit", "--user", "ann", "-n", "default")
        ann = with_token(replicas["b"], owner.succeed("access", "tokens", "create", "ann").strip())
        may_create = ("access", "can-i", "create", "configmaps", "-n", "default")
        wait_until(lambda: ann(*may_create).returncode == 0, "the standby knows the user")
        done = ann("plan", "-f", "-", typed=CONFIG_MAP)
        assert done.returncode == SAFE, done

    async with replicas:
        await asyncio.to_thread(plan)
