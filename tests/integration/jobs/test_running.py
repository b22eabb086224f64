"""The commands of the guide, with a real server and a real executor."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING

import pytest
from tests.support.cli import Cli
from tests.support.jobs.executor_process import ExecutorProcess
from tests.support.orchestrator.server import Orchestrator
from tests.support.waiting import wait_until

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

    from tests.support.node import NodeProcess

JOB = {
    "name": "hello",
    "command": ["sh", "-c", 'echo "hello $name"; exit ${code:-0}'],
    "env_vars": {"args": [{"name": "name", "required": True}, {"name": "code"}]},
}


@pytest.fixture
def decube(node: NodeProcess, tmp_path: Path) -> Iterator[Cli]:
    """Return the command for a server that has the job and an executor."""
    node.ensure_started()
    cli = Cli({"DECUBE_ADDRESS": node.rest_address, "HOME": str(tmp_path)})
    executor = ExecutorProcess(tmp_path / "executor", node.rest_address)
    executor.start()
    (tmp_path / "hello.json").write_text(json.dumps(JOB))
    created = cli("jobs", "create", "--job-path", str(tmp_path / "hello.json"))
    assert created.returncode == 0, created.stderr
    wait_until(lambda: executor.name in cli("executor", "list").stdout, "it is connected")
    yield cli
    executor.close()


def test_a_run_is_followed_and_its_exit_code_is_that_of_the_command(decube: Cli) -> None:
    run = decube("jobs", "run", "hello", "name=Ann=x,y", "-w")
    assert (run.stdout, run.returncode) == ("hello Ann=x,y\n", 0), run.stderr
    failed = decube("jobs", "run", "hello", "name=Bob", "code=7", "--wait")
    assert (failed.stdout, failed.returncode) == ("hello Bob\n", 7), failed.stderr
    listed = json.loads(decube("jobs", "runs", "--job", "hello", "-o", "json").stdout)["runs"]
    assert [(entry["state"], entry["exit_code"]) for entry in listed] == [
        ("FAILED", 7),
        ("SUCCEEDED", 0),
    ]


def test_an_executor_connects_to_a_server_with_the_kubernetes_api(tmp_path: Path) -> None:
    """It stopped with "user is reserved"."""
    server = Orchestrator(tmp_path)
    executor = ExecutorProcess(tmp_path / "executor", "")
    try:
        server.ensure_started()
        executor.address = server.rest_address
        executor.start()
        cli = Cli({"DECUBE_ADDRESS": server.rest_address, "HOME": str(tmp_path)})
        wait_until(lambda: executor.name in cli("executor", "list").stdout, "it is connected")
    finally:
        executor.close()
        server.kill()


def test_a_run_that_no_executor_can_take_says_so(decube: Cli, tmp_path: Path) -> None:
    """It was PENDING without a reason, and `run --wait` printed nothing."""
    far = {"name": "far", "command": ["true"], "requires": {"zone": "mars", "runtime": "process"}}
    (tmp_path / "far.json").write_text(json.dumps(far))
    decube("jobs", "create", "--job-path", str(tmp_path / "far.json"))
    queued = decube("jobs", "run", "far")
    reason = "no connected executor has the labels runtime=process, zone=mars"
    assert queued.stderr == f"decube: it waits: {reason}\n"
    assert reason in decube("jobs", "status", queued.stdout.strip()).stdout
    assert reason in decube("jobs", "runs", "--state", "pending", "-o", "json").stdout


def test_the_connected_executors_are_listed(decube: Cli) -> None:
    """No command showed whether an executor is connected, and with which labels."""
    listed = json.loads(decube("executor", "list", "-o", "json").stdout)
    (executor,) = listed["executors"]
    assert (listed["count"], executor["labels"]) == (1, {"runtime": "process"})
    head, row = decube("executor", "list").stdout.splitlines()
    assert head.split()[:3] == ["NAME", "RUNNING", "LABELS"]
    assert row.split()[:3] == [executor["name"], "0/10", "runtime=process"]


def test_without_access_control_the_owner_finds_the_own_runs(decube: Cli) -> None:
    """`decube jobs runs --mine` printed nothing: it looked for the runs of system:anonymous."""
    run_id = decube("jobs", "run", "hello", "name=Ann").stdout.strip()
    assert decube("jobs", "runs", "--mine", "-o", "name").stdout == f"run/{run_id}\n"


def test_octavius_commands_run_a_job_and_show_its_log(decube: Cli) -> None:
    queued = decube("jobs", "execute", "--job-name", "hello", "--args", "name=a,b,code=0")
    assert queued.returncode == 0, queued.stderr
    run_id = queued.stdout.strip()
    logged = decube("jobs", "getlogs", "--job-id", run_id, "-f")
    assert logged.stdout == "hello a,b\n", logged.stderr
    assert decube("jobs", "execute", "--job-name", "hello").returncode == 2
    assert decube("jobs", "execute", "--job-name", "other").returncode == 3


def test_a_run_is_cancelled_and_started_again(decube: Cli, tmp_path: Path) -> None:
    slow = {"name": "slow", "command": ["sleep", "1000"]}
    (tmp_path / "slow.json").write_text(json.dumps(slow))
    decube("jobs", "create", "--job-path", str(tmp_path / "slow.json"))
    run_id = decube("jobs", "run", "slow").stdout.strip()
    assert decube("jobs", "cancel", run_id).returncode == 0
    decube("jobs", "logs", run_id, "-f")
    ended = json.loads(decube("jobs", "status", run_id, "-o", "json").stdout)
    assert ended["state"] == "CANCELLED"
    again = decube("jobs", "retry", run_id)
    assert again.stdout.strip() > run_id
    assert decube("jobs", "cancel", again.stdout.strip()).returncode == 0
