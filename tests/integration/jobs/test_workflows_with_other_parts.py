"""Workflows on a server with the orchestrator and access control, restores, and older programs."""

from __future__ import annotations

import json
import shutil
from collections import Counter
from contextlib import ExitStack, closing
from typing import TYPE_CHECKING, Any

import grpc
import httpx2
import pytest
from tests.support.access.principals import owner_of
from tests.support.cli import InnerCli
from tests.support.jobs.executor_process import ExecutorProcess
from tests.support.jobs.plain_http import NO_CAS
from tests.support.jobs.workflows import step
from tests.support.old_release import OLDEST_MIXED, extract_old_program
from tests.support.orchestrator.server import Orchestrator
from tests.support.pb.octavius.octavius_pb2_grpc import JobServiceStub
from tests.support.waiting import wait_until

from decube.client.rest import RestClient
from decube.client.routes import ACCESS, JOBS, RUNS, TOKENS
from decube.pb.octavius import octavius_pb2 as octavius

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

pytestmark = pytest.mark.slow

SETTINGS = {
    "DECUBE_JOBS_EXECUTOR_TTL": "120s",
    "DECUBE_JOBS_PROCTOR_API": "true",
    "DECUBE_SNAPSHOT_ENABLED": "false",
}
BUILD = """
echo build >> "$work/starts"
echo VERSION=7 >> "$DECUBE_OUTPUTS"; echo shop > "$DECUBE_RESULTS/app"
"""
DEPLOY = """
echo "$EXECUTOR_NAME" >> "$work/starts"
until [ -e "$work/go" ]; do sleep 0.05; done
echo "$(cat "$APP") $VERSION" > "$work/$EXECUTOR_NAME"
"""
SHIP = {
    "name": "ship",
    "max_running": 0,
    "env_vars": {"args": [{"name": "work", "required": True}]},
    "steps": [
        step("build", command=["sh", "-ec", BUILD], outputs=["VERSION"], results=["app"]),
        step("approve", "build", approval={"groups": ["release"]}),
        step(
            "deploy",
            "approve",
            command=["sh", "-ec", DEPLOY],
            requires={"role": "web"},
            fan_out={"machines_min": 2, "parallel_max": 1},
            inputs=[
                {"step": "build", "value": "VERSION"},
                {"step": "build", "file": "app", "name": "APP"},
            ],
        ),
    ],
}
ONCE_EACH = {"build": 1, "web-1": 1, "web-2": 1}


class Team:
    """Ann requests runs, and Bob approves them. `old` is an executor of 0.7.0."""

    def __init__(self, server: Orchestrator, processes: ExitStack) -> None:
        self.server = server
        self.owner = owner_of(server)
        self._processes = processes
        admin = self.owner.call("POST", f"{ACCESS}/init", body={"user": "ada"})["token"]
        self.tokens = {"ada": admin}
        client = RestClient(server.rest_address, 30)
        client.token = admin
        client.call("PUT", ACCESS, body={"is_on": True})
        for name, groups in (("ann", []), ("bob", ["release"])):
            user = {"name": name, "groups": groups}
            self.tokens[name] = self.owner.call("POST", TOKENS, body=user)["token"]
            self.owner.call("PUT", f"{ACCESS}/grants", query={"role": "edit", "user": name})
        self.owner.call("POST", JOBS, body=SHIP)
        self._start_executor("web-1", "web")
        self._start_executor("web-2", "web")
        self._start_executor("old", "old")
        self.wait_for_executors()

    def _start_executor(self, name: str, role: str) -> None:
        directory = self.server.directory
        executor = ExecutorProcess(directory / name, self.server.rest_address)
        self._processes.enter_context(closing(executor))
        executor.name = name
        if name == "old":
            (release := directory / "release").mkdir()
            executor.program = extract_old_program(release, OLDEST_MIXED)
        created = self.owner.call("POST", TOKENS, body={"name": name, "kind": "executor"})
        (token := directory / f"{name}.token").write_text(created["token"])
        executor.start(f"--token-file={token}", f"--label=role={role}")

    def wait_for_executors(self) -> None:
        wait_until(lambda: self.cli("ada", "executor", "list").count("role=") == 3, "3 executors")

    def cli(self, user: str, *arguments: str, is_ok: bool = True) -> str:
        environment = {
            "DECUBE_ADDRESS": self.server.rest_address,
            "DECUBE_TOKEN": self.tokens[user],
        }
        reason = "each user has a token, and Ada also restores the server's data directory"
        done = InnerCli(environment, reason=reason)(*arguments)
        assert (done.returncode == 0) is is_ok, done.stdout + done.stderr
        return done.stdout + ("" if is_ok else done.stderr)

    def run(self, run_id: str) -> Any:  # noqa: ANN401 - JSON
        return self.owner.call("GET", f"{RUNS}/{run_id}")["run"]

    def steps(self, run_id: str) -> Any:  # noqa: ANN401 - JSON
        return self.owner.call("GET", f"{RUNS}/{run_id}/steps")["steps"]

    def wait_for_success(self, run_id: str) -> None:
        wait_until(lambda: self.run(run_id)["finished_at"], f"run {run_id} has ended")
        assert self.run(run_id)["state"] == "SUCCEEDED", self.steps(run_id)


class Shipment:
    """A run of `ship` that awaits its approval. Its deployments end after `release`."""

    def __init__(self, team: Team, work: Path) -> None:
        work.mkdir()
        self._team, self._work = team, work
        self.id = team.cli("ann", "jobs", "run", "ship", f"work={work}").strip()
        self.wait_for_approval()

    def wait_for_approval(self) -> None:
        wait_until(
            lambda: self._team.steps(self.id)[1]["state"] == "AWAITING_APPROVAL", "it awaits Bob"
        )

    def approve(self) -> None:
        self._team.cli("bob", "jobs", "approve", self.id)
        wait_until(lambda: "web-1" in self.starts(), "the first machine has started")

    def release(self) -> None:
        (self._work / "go").touch()

    def retry(self) -> None:
        self.id = self._team.cli("ann", "jobs", "retry", self.id, "--from-failed").strip()

    def finish(self) -> None:
        self.release()
        self._team.wait_for_success(self.id)
        assert [path.read_text() for path in self._work.glob("web-*")] == ["shop 7\n"] * 2

    def starts(self) -> dict[str, int]:
        return Counter((self._work / "starts").read_text().split())


@pytest.fixture(scope="module")
def team(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Team]:
    with Orchestrator(tmp_path_factory.mktemp("team"), **SETTINGS) as server, ExitStack() as stack:
        server.ensure_started()
        yield Team(server, stack)


def test_a_value_and_a_file_reach_all_machines_after_an_approval(
    team: Team, tmp_path: Path
) -> None:
    shipment = Shipment(team, tmp_path / "work")
    assert "ann may not decide" in team.cli("ann", "jobs", "approve", shipment.id, is_ok=False)
    shipment.approve()
    shipment.finish()
    assert shipment.starts() == ONCE_EACH


def test_an_executor_of_0_7_takes_part_in_a_workflow(team: Team) -> None:
    old, hello = {"role": "old"}, ["sh", "-c", 'echo "hello $STEP_NAME"']
    producer = step("make", command=["sh", "-c", 'echo V=1 > "$DECUBE_OUTPUTS"'], outputs=["V"])
    consumer = step("use", "make", command=["sh", "-c", 'echo "got $V"'], requires=old)
    consumer["inputs"] = [{"step": "make", "value": "V"}]
    everywhere = step("all", "use", command=hello, fan_out={"machines_min": 3})
    team.owner.call("POST", JOBS, body={"name": "mixed", "steps": [producer, consumer, everywhere]})
    logs = team.cli("ann", "jobs", "run", "mixed", "--wait").splitlines()
    assert {"[use] got 1", "[all/old] hello all", "[all/web-1] hello all"} <= set(logs)


def test_the_clients_of_octavius_and_proctor_start_a_workflow(team: Team) -> None:
    steps = [step("a", command=["true"]), step("b", "a", command=["sh", "-c", 'exit "$code"'])]
    job = {"name": "two", "env_vars": {"args": [{"name": "code"}]}, "steps": steps}
    team.owner.call("POST", JOBS, body=job)
    info = octavius.ClientInfo(client_email="ann", access_token=team.tokens["ann"])
    with grpc.insecure_channel(team.server.grpc_address) as channel:
        calls = JobServiceStub(channel)
        request = octavius.RequestToExecute(
            client_info=info, job_name="two", job_data={"code": "0"}
        )
        run_id = calls.Execute(request).status
        team.wait_for_success(run_id)
        log = calls.Logs(octavius.RequestToGetLogs(client_info=info, job_name=run_id)).log
        assert "the workflow is SUCCEEDED" in log

    headers = {"Email-Id": "ann", "Access-Token": team.tokens["ann"], "Client-Version": "v2.0.0"}
    url = f"http://{team.server.rest_address}"
    with httpx2.Client(base_url=url, headers=headers, verify=NO_CAS, timeout=30) as proctor:
        for code, status in (("0", "SUCCEEDED"), ("3", "FAILED")):
            started = proctor.post("/execution", json={"name": "two", "args": {"code": code}})
            run_id = str(started.json()["id"])
            assert team.owner.call("GET", f"{RUNS}/{run_id}", query={"wait": "20"})
            assert proctor.get(f"/execution/{run_id}/status").json()["status"] == status


def test_workflows_continue_after_a_restore_in_place(team: Team, tmp_path: Path) -> None:
    waiting, approved, running = (Shipment(team, tmp_path / name) for name in "abc")
    running.approve()
    team.cli("ada", "snapshots", "create", "before")
    approved.approve()
    running.finish()
    team.cli("ada", "snapshots", "restore", "before", "--yes")
    team.wait_for_executors()
    waiting.approve()
    for shipment in (waiting, approved, running):
        shipment.finish()
        assert shipment.starts() == ONCE_EACH


def test_workflows_wait_for_a_retry_after_a_restore_on_a_new_machine(
    team: Team, tmp_path: Path
) -> None:
    waiting, running = (Shipment(team, tmp_path / name) for name in "ab")
    running.approve()
    team.cli("ada", "snapshots", "create")
    team.server.kill()
    data, old = team.server.directory / "data", tmp_path / "old"
    data.rename(old)
    team.cli("ada", "snapshots", "restore", "--from", str(old), "--data-dir", str(data))
    team.server.ensure_started()
    team.owner = owner_of(team.server)
    team.wait_for_executors()

    assert "may still be running" in team.cli("ann", "jobs", "retry", running.id, is_ok=False)
    running.release()
    wait_until(lambda: team.steps(running.id)[2]["runs"][0]["finished_at"], "web-1 has ended")
    for shipment in (waiting, running):
        assert "went back in time" in team.cli("ann", "jobs", "status", shipment.id)
    held = json.loads(team.cli("ann", "jobs", "runs", "--state", "in_doubt", "-o", "json"))
    assert {run["id"] for run in held["runs"]} == {waiting.id, running.id}
    assert (waiting.starts(), running.starts()) == ({"build": 1}, {"build": 1, "web-1": 1})

    # No snapshot has the files. The retry failed at its next step, a minute later, each time.
    refusal = team.cli("ann", "jobs", "retry", running.id, "--from-failed", is_ok=False)
    assert "need the file 'app' of step build" in refusal
    shutil.copytree(old / "job-files", data / "job-files", dirs_exist_ok=True)
    waiting.retry()
    waiting.wait_for_approval()
    waiting.approve()
    running.retry()
    for shipment in (waiting, running):
        shipment.finish()
        assert shipment.starts() == ONCE_EACH
