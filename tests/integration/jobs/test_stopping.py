"""What becomes of jobs whose executor is stopped in order."""

from __future__ import annotations

import signal
from typing import TYPE_CHECKING, Any

from tests.support.jobs.executor_process import ExecutorProcess
from tests.support.jobs.real_server import RealJobServer
from tests.support.node import NodeProcess
from tests.support.waiting import wait_until

if TYPE_CHECKING:
    from pathlib import Path

    from tests.support.jobs.real_server import RealRun

SCRIPT = "echo started; exec sleep 300"


def facts(server: RealJobServer, run: RealRun) -> dict[str, Any]:
    found: dict[str, Any] = server.client.call("GET", f"/api/v1/runs/{run.id}")["run"]
    return found


def test_the_runs_of_a_stopped_executor_say_so_and_follow_their_policy(tmp_path: Path) -> None:
    """They said that the executor was lost, and their logs had no end."""
    executors: list[ExecutorProcess] = []
    # Runs that waited for the end of the lease would exceed the test's limit.
    with NodeProcess(tmp_path, DECUBE_JOBS_EXECUTOR_TTL="10m") as node:
        node.ensure_started()
        server = RealJobServer(node)
        try:
            first, second = (
                ExecutorProcess(tmp_path / name, node.rest_address) for name in ("one", "two")
            )
            executors += [first, second]
            first.start("--grace", "0.1s")
            retried, failed, kept = (
                server.submit("sh", "-c", SCRIPT, on_lost=policy)
                for policy in ("retry", "fail", "keep")
            )
            for run in (retried, failed, kept):
                wait_until(lambda run=run: run.log == b"started\n", "the job runs")
            second.start()
            first.send(signal.SIGTERM)
            assert first.wait() == 0
            reason = f"executor {first.name} was stopped"
            wait_until(lambda: facts(server, retried)["state"] == "RUNNING", "it runs elsewhere")
            again = facts(server, retried)
            assert (again["attempt"], again["executor"]) == (2, second.name)
            assert [attempt["reason"] for attempt in again["attempts"]] == [reason]
            for run in (failed, kept):
                wait_until(lambda run=run: facts(server, run)["state"] != "RUNNING", "it ended")
                ended = facts(server, run)
                assert (ended["state"], ended["attempt"], ended["reason"]) == ("LOST", 1, reason)
            assert facts(server, failed)["finished_at"]
            assert not facts(server, kept)["finished_at"]
            assert failed.log_and_headers()[1]["decube-log-complete"] == "true"
            second.send(signal.SIGTERM)
            server.cancel(retried)
            assert second.wait() == 0
            assert facts(server, retried)["state"] == "CANCELLED"
        finally:
            for executor in executors:
                executor.close()
