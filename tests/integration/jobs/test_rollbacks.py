"""Runs and schedules after a restore or a promotion, with real executors."""

from __future__ import annotations

import asyncio
import json
from contextlib import contextmanager
from typing import TYPE_CHECKING, Any

import httpx2
from tests.support.cli import Cli, InnerCli
from tests.support.jobs.executor_process import ExecutorProcess
from tests.support.jobs.plain_http import NO_CAS
from tests.support.node import EtcdProcess, NodeProcess
from tests.support.replication.replicas import Replicas
from tests.support.users import as_owner, executor_login, logged_in, turn_on_access_control
from tests.support.waiting import wait_until

from decube.daemon.recovery.server import PENDING_FILE

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

SETTINGS = {"DECUBE_JOBS_EXECUTOR_TTL": "120s", "DECUBE_SNAPSHOT_ENABLED": "false"}
SCRIPT = 'echo "$DECUBE_RUN_ID" >>"$file.starts"; until [ -e "$file" ]; do sleep 0.05; done'


class Jobs:
    """The jobs `serial` and `free` of a server. Each run has a name and waits for its file."""

    def __init__(self, node: NodeProcess, directory: Path, token: str = "") -> None:
        self.node, self._token = node, token
        self.ids: dict[str, str] = {}
        self._directory = directory
        job = {"command": ["sh", "-c", SCRIPT], "env_vars": {"args": [{"name": "file"}]}}
        self.call("POST", "jobs", {**job, "name": "serial", "max_running": 1})
        self.call("POST", "jobs", {**job, "name": "free"})

    def call(self, method: str, path: str, body: object = None) -> Any:  # noqa: ANN401 - JSON
        token = self._token or (self.node.directory / "data" / "local-token").read_text().strip()
        url = f"http://{self.node.rest_address}/api/v1/{path}"
        headers = {"authorization": f"Bearer {token}"}
        response = httpx2.request(
            method, url, json=body, headers=headers, timeout=60, verify=NO_CAS
        )
        return response.json()

    def queue(self, job: str, *names: str) -> None:
        for name in names:
            body = {"job": job, "arguments": {"file": str(self._directory / name)}}
            self.ids[name] = self.call("POST", "runs", body)["run"]["id"]

    def run(self, name: str) -> dict[str, Any]:
        return dict(self.call("GET", f"runs/{self.ids[name]}").get("run", {}))

    def wait(self, state: str, *names: str) -> None:
        wait_until(
            lambda: all(self.run(name).get("state") == state for name in names),
            f"{names} are {state}",
        )

    def finish(self, *names: str) -> None:
        for name in names:
            (self._directory / name).touch()
        self.wait("SUCCEEDED", *names)

    def starts(self) -> dict[str, int]:
        """Return how often each command was started."""
        files = self._directory.glob("*.starts")
        return {file.stem: len(file.read_text().splitlines()) for file in files}

    def begin(self) -> None:
        """Let `ended` run, while `started` and `waiting` are queued."""
        self.queue("serial", "ended", "started", "waiting")
        self.wait("RUNNING", "ended")

    def advance(self) -> None:
        """Let `ended` end and `started` start, and start `new`."""
        self.finish("ended")
        self.queue("free", "new")
        self.wait("RUNNING", "started", "new")

    def outcomes(self, result: str) -> dict[str, str]:
        listed = {item["name"]: item["outcome"] for item in json.loads(result)["consequences"]}
        return {name: listed[run] for name, run in self.ids.items() if run in listed}


@contextmanager
def executor_of(
    node: NodeProcess, directory: Path, *, logs_in: bool = False
) -> Iterator[ExecutorProcess]:
    executor = ExecutorProcess(directory / "executor", node.rest_address)
    executor.start("--capacity", "4", *(executor_login(node, executor.name) if logs_in else ()))
    try:
        yield executor
    finally:
        executor.close()


def test_a_restore_in_place_keeps_what_became_of_runs(tmp_path: Path) -> None:
    """A run that had ended stayed RUNNING forever, and running ones were killed and repeated."""
    with NodeProcess(tmp_path, **SETTINGS) as node:
        node.ensure_started()
        token = turn_on_access_control(node)
        decube = logged_in(node, "admin")
        with executor_of(node, tmp_path, logs_in=True):
            jobs = Jobs(node, tmp_path, token)
            jobs.begin()
            assert decube("snapshots", "create", "before").returncode == 0
            jobs.advance()
            jobs.queue("serial", "unstarted")

            asked = decube("snapshots", "restore", "before")
            assert f"run/{jobs.ids['ended']}: job serial: has ended as SUCCEEDED" in asked.stderr
            planned = decube("snapshots", "restore", "before", "--dry-run", "-o", "json")
            assert jobs.outcomes(planned.stdout) == {
                "ended": "finished",
                **dict.fromkeys(("started", "waiting", "new"), "continues"),
                "unstarted": "removed",
            }
            assert jobs.run("unstarted")["state"] == "PENDING", "nothing has changed yet"

            done = decube("snapshots", "restore", "before", "--yes", "-o", "json")
            assert jobs.outcomes(done.stdout) == jobs.outcomes(planned.stdout)
            assert jobs.run("ended")["state"] == "SUCCEEDED"
            assert jobs.run("unstarted") == {}
            jobs.finish("started", "new", "waiting")
        assert jobs.starts() == dict.fromkeys(("ended", "started", "waiting", "new"), 1)


def test_a_restore_on_a_new_machine_asks_the_executors(tmp_path: Path) -> None:
    """Queued runs of the snapshot executed a second time, and appended to their old logs."""
    data, old = tmp_path / "data", tmp_path / "old"
    with NodeProcess(tmp_path, **SETTINGS) as node:
        node.ensure_started()
        token = turn_on_access_control(node)
        decube = logged_in(node, "edit")
        with executor_of(node, tmp_path, logs_in=True):
            jobs = Jobs(node, tmp_path, token)
            jobs.begin()
            assert decube("snapshots", "create").returncode == 0
            jobs.advance()
            node.kill()
            data.rename(old)

            restore = ("snapshots", "restore", "--from", str(old), "--data-dir", str(data))
            on_server = InnerCli(reason="it writes the data directory of a stopped server")
            planned = on_server(*restore, "--dry-run", "-o", "json")
            assert set(jobs.outcomes(planned.stdout).values()) == {"in_doubt"}
            assert not data.exists()
            assert on_server(*restore).returncode == 0
            node.ensure_started()

            jobs.wait("SUCCEEDED", "ended")
            jobs.wait("RUNNING", "started", "new")
            jobs.finish("started", "new")
            assert jobs.run("new")["job"] == "free"
            retried = decube("jobs", "retry", jobs.ids["new"])
            assert retried.returncode == 5, "no parameters"
            assert "`decube jobs run free`" in retried.stderr
            held = decube("jobs", "runs", "--state", "in_doubt")
            assert [line.split()[0] for line in held.stdout.splitlines()[1:]] == [
                jobs.ids["waiting"]
            ]
            assert "decube jobs retry" in jobs.run("waiting")["reason"]

            jobs.ids["again"] = decube("jobs", "retry", "--in-doubt").stdout.strip()
            assert jobs.run("waiting")["state"] == "LOST"
            (tmp_path / "waiting").touch()
            jobs.wait("SUCCEEDED", "again")
        assert jobs.starts() == dict.fromkeys(("ended", "started", "waiting", "new"), 1)


def test_a_filled_etcd_and_an_interrupted_promotion_hold_queued_runs(tmp_path: Path) -> None:
    def held(server: NodeProcess) -> str:
        return owner_of(server).succeed("jobs", "runs", "--state", "in_doubt", "-o", "name")

    def owner_of(server: NodeProcess) -> InnerCli:
        return as_owner(server, reason="the owner moves the server's files into an etcd")

    for name in ("etcd", "other"):
        (tmp_path / name).mkdir()
    with NodeProcess(tmp_path, **SETTINGS) as node, EtcdProcess(tmp_path / "etcd") as etcd:
        node.ensure_started()
        decube = owner_of(node)
        jobs = Jobs(node, tmp_path)
        jobs.queue("free", "queued")
        assert decube("snapshots", "create").returncode == 0
        node.kill()
        (tmp_path / "data" / PENDING_FILE).write_text('{"cause": "promotion"}')
        node.ensure_started()
        assert held(node) == f"run/{jobs.ids['queued']}\n"
        assert not (tmp_path / "data" / PENDING_FILE).exists()

        etcd.ensure_started()
        source = ("--from", str(tmp_path / "data"))
        filled = decube("snapshots", "restore", *source, "--to-endpoint", etcd.etcd_address)
        assert f"run/{jobs.ids['queued']}: job free: may have run since" in filled.stderr
        store = {"DECUBE_STORE_BACKEND": "etcd", "DECUBE_STORE_ENDPOINTS": etcd.etcd_address}
        with NodeProcess(tmp_path / "other", **store) as other:
            other.ensure_started()
            assert held(other) == f"run/{jobs.ids['queued']}\n"


async def test_only_a_promotion_that_may_lose_writes_holds_runs(tmp_path: Path) -> None:
    """The new primary started runs again that the old one had started in its lost writes."""

    def scenario(executor: ExecutorProcess) -> None:
        jobs = Jobs(first, tmp_path)
        jobs.begin()
        wait_until(lambda: first.hash_kv() == second.hash_kv(), "the standby has the runs")
        for proxy in (replicas.network("a", "b"), replicas.network("b", "a")):
            proxy.cut()
        jobs.advance()
        first.kill()
        executor.kill()
        second.promote()
        jobs.node, executor.address = second, second.rest_address
        executor.start("--capacity", "4")
        jobs.wait("RUNNING", "started", "new")
        jobs.finish("started", "new")
        decube = Cli(
            {"DECUBE_ADDRESS": second.rest_address},
            reason="the test promotes and compares the replicas without access control",
        )
        assert jobs.ids["waiting"] in decube("jobs", "cancel", "--in-doubt").stdout
        assert jobs.starts() == dict.fromkeys(("ended", "started", "new"), 1)

        for proxy in (replicas.network("a", "b"), replicas.network("b", "a")):
            proxy.heal()
        executor.kill()
        jobs.queue("free", "planned")
        first.ensure_started()
        wait_until(lambda: first.hash_kv() == second.hash_kv(), "the old primary follows")
        second.demote()
        wait_until(lambda: is_caught_up(first.state()), "the old primary has all writes")
        first.promote()
        jobs.node = first
        assert "decube jobs retry" not in jobs.run("planned")["reason"]

    def is_caught_up(state: dict[str, Any]) -> bool:
        peers = [(peer["role"], peer["revision"]) for peer in state["peers"] if peer["connected"]]
        return peers == [("standby", state["revision"])]

    replicas = Replicas(tmp_path)
    for node in replicas.nodes.values():
        node.environment = {**node.environment, **SETTINGS}
    async with replicas:
        first, second = replicas["a"], replicas["b"]
        with executor_of(first, tmp_path) as executor:
            await asyncio.to_thread(scenario, executor)
