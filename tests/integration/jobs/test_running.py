"""The commands of the guide, with a real server and a real executor."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING

import pytest
from tests.support.jobs.executor_process import ExecutorProcess
from tests.support.orchestrator.server import Orchestrator
from tests.support.users import as_owner, executor_login, logged_in, turn_on_access_control
from tests.support.waiting import wait_until
lazy from tests.support.cli import Cli

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

    from tests.support.node import NodeProcess

JOB = {
    "name": "hello",
    "command": ["sh", "-c", 'echo "hello $name"; exit ${code:-0}'],
    "env_vars": {"args": [{"name": "name", "required": True}, {"name": "code"}]},
}


def publish(admin: Cli, job: object) -> None:
    admin.succeed("jobs", "create", "--job-path", "-", typed=json.dumps(job))


@pytest.fixture
def decube(node: NodeProcess, tmp_path: Path) -> Iterator[Cli]:
    """Return a user of a server that has the job and an executor."""
    node.ensure_started()
    turn_on_access_control(node)
    cli = logged_in(node, "edit")
    executor = ExecutorProcess(tmp_path / "executor", node.rest_address)
    executor.start(*executor_login(node, executor.name))
    publish(logged_in(node, "admin"), JOB)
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
        cli = as_owner(server, reason="the subject is an executor without a token")
        wait_until(lambda: executor.name in cli("executor", "list").stdout, "it is connected")
    finally:
        executor.close()
        server.kill()


def test_a_run_that_no_executor_can_take_says_so(decube: Cli, node: NodeProcess) -> None:
    """It was PENDING without a reason, and `run --wait` printed nothing."""
    far = {"name": "far", "command": ["true"], "requires": {"zone": "mars", "runtime": "process"}}
    publish(logged_in(node, "admin"), far)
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


def test_without_access_control_the_owner_finds_the_own_runs(node: NodeProcess) -> None:
    """`decube jobs runs --mine` printed nothing: it looked for the runs of system:anonymous."""
    node.ensure_started()
    owner = as_owner(node, reason="the subject is a server without access control")
    decube = owner.with_variables(DECUBE_ADDRESS=node.rest_address)
    publish(decube, JOB)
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


def test_a_run_is_cancelled_and_started_again(decube: Cli, node: NodeProcess) -> None:
    slow = {"name": "slow", "command": ["sleep", "1000"]}
    publish(logged_in(node, "admin"), slow)
    run_id = decube("jobs", "run", "slow").stdout.strip()
    assert decube("jobs", "cancel", run_id).returncode == 0
    decube("jobs", "logs", run_id, "-f")
    ended = json.loads(decube("jobs", "status", run_id, "-o", "json").stdout)
    assert ended["state"] == "CANCELLED"
    again = decube("jobs", "retry", run_id)
    assert again.stdout.strip() > run_id
    assert decube("jobs", "cancel", again.stdout.strip()).returncode == 0
