"""Executors whose connection, server or store ends."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor
from typing import TYPE_CHECKING, Any

import httpx2
import pytest
from tests.support.jobs.executor_process import ExecutorProcess
from tests.support.jobs.fleet import Fleet
from tests.support.jobs.plain_http import NO_CAS
from tests.support.node import NodeProcess
from tests.support.replication.replicas import Replicas
from tests.support.waiting import wait_until

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

LONG_TTL_S = 120
SCRIPT = 'touch "$file.$DECUBE_ATTEMPT"; until [ -e $file ]; do sleep 0.05; done'
JOB = {
    "name": "wait",
    "command": ["sh", "-c", SCRIPT],
    "env_vars": {"args": [{"name": "file"}]},
}


@pytest.fixture
def node(tmp_path: Path) -> Iterator[NodeProcess]:
    """Return a server with its own store."""
    with NodeProcess(tmp_path, DECUBE_JOBS_EXECUTOR_TTL=f"{LONG_TTL_S}s") as process:
        process.ensure_started()
        yield process


def client(node: NodeProcess) -> httpx2.Client:
    token = (node.directory / "data" / "local-token").read_text().strip()
    return httpx2.Client(
        base_url=f"http://{node.rest_address}/api/v1/",
        headers={"authorization": f"Bearer {token}"},
        timeout=30,
        verify=NO_CAS,
    )


def test_a_stopping_server_ends_long_polls_at_once(node: NodeProcess) -> None:
    """It waited for them with closed ports, which added up to ten seconds to each restart."""
    with client(node) as api, ThreadPoolExecutor() as pool:
        api.post("jobs", json={**JOB, "requires": {"no": "executor"}})
        run = api.post("runs", json={"job": "wait"}).json()["run"]
        waiting = pool.submit(api.get, f"runs/{run['id']}?wait=25")
        session = api.post("executors/idle/sessions", json={"instance": "a"}).json()["session"]
        request = {"session": session, "free": 1, "wait_seconds": 25}
        polls = [pool.submit(api.post, "executors/idle/work", json=request) for _ in range(2)]
        wait_until(lambda: any(poll.done() for poll in polls), "one poll has replaced the other")
        assert node.stop() == 0
        assert [poll.result().status_code for poll in polls] == [200, 200]
        assert waiting.result().json()["run"]["state"] == "PENDING"


def test_an_executor_that_disconnected_gets_no_runs(node: NodeProcess, tmp_path: Path) -> None:
    """A run was given to an executor that had been killed while it waited, and was lost."""

    def register(name: str) -> dict[str, Any]:
        response = api.post(f"executors/{name}/sessions", json={"instance": name})
        return {"session": response.json()["session"], "free": 1, "wait_seconds": 20}

    with client(node) as api:
        api.post("jobs", json=JOB)
        with pytest.raises(httpx2.ReadTimeout):
            api.post("executors/gone/work", json=register("gone"), timeout=0.5)
        arguments = {"file": str(tmp_path)}
        run = api.post("runs", json={"job": "wait", "arguments": arguments}).json()["run"]
        (assignment,) = api.post("executors/here/work", json=register("here")).json()["assignments"]
        assert (assignment["run"], assignment["attempt"]) == (run["id"], 1)


@pytest.fixture
def executor(node: NodeProcess, tmp_path: Path) -> Iterator[ExecutorProcess]:
    """Return an executor of the server."""
    process = ExecutorProcess(tmp_path / "executor", node.rest_address)
    process.start()
    yield process
    process.close()


@pytest.mark.usefixtures("executor")
def test_a_job_outlives_a_crash_of_the_server_and_its_store(
    node: NodeProcess, tmp_path: Path
) -> None:
    """A request that waited for the run's end got a response at once from a new process."""
    file = tmp_path / "end"
    with client(node) as api:
        api.post("jobs", json=JOB)
        body = {"job": "wait", "arguments": {"file": str(file)}}
        run_id = api.post("runs", json=body).json()["run"]["id"]
        wait_until((tmp_path / f"end.{run_id}.1").exists, "the job runs")
        node.kill()
        node.start()
        node.wait_until_ready()
        file.touch()
        ended = api.get(f"runs/{run_id}?wait=60").json()["run"]
        assert (ended["state"], ended["attempt"]) == ("SUCCEEDED", 1)
        # The executor waits at the new process, too.
        run_id = api.post("runs", json=body).json()["run"]["id"]
        assert api.get(f"runs/{run_id}?wait=60").json()["run"]["state"] == "SUCCEEDED"


def test_a_job_outlives_all_servers_and_a_move_of_its_executor(tmp_path: Path) -> None:
    file = tmp_path / "end"
    with Fleet(tmp_path, servers=2, ttl_s=LONG_TTL_S) as fleet:
        executor = fleet.add_executor(fleet.servers[0].rest_address)
        fleet.request("POST", "jobs", JOB)
        body = {"job": "wait", "arguments": {"file": str(file)}}
        run_id = fleet.request("POST", "runs", body)["run"]["id"]
        wait_until((tmp_path / f"end.{run_id}.1").exists, "the job runs")
        for server in fleet.servers:
            server.kill()
        executor.kill()
        fleet.servers[1].start()
        fleet.servers[1].wait_until_ready()
        executor.address = fleet.servers[1].rest_address
        fleet.start(executor)
        file.touch()
        wait_until(lambda: fleet.run(run_id)["state"] == "SUCCEEDED", "the run has ended")
        assert fleet.run(run_id)["attempt"] == 1


async def test_a_job_outlives_the_promotion_of_a_standby(tmp_path: Path) -> None:
    file = tmp_path / "end"
    replicas = Replicas(tmp_path)
    for node in replicas.nodes.values():
        ttl = {"DECUBE_JOBS_EXECUTOR_TTL": f"{LONG_TTL_S}s"}
        node.environment = {**node.environment, **ttl}
    async with replicas:
        primary, standby = replicas["a"], replicas["b"]
        executor = ExecutorProcess(tmp_path / "executor", primary.rest_address)
        executor.start()
        try:
            with client(primary) as api:
                api.post("jobs", json=JOB)
                body = {"job": "wait", "arguments": {"file": str(file)}}
                run_id = api.post("runs", json=body).json()["run"]["id"]
            wait_until((tmp_path / f"end.{run_id}.1").exists, "the job runs")
            await replicas.wait_until_equal()
            with client(standby) as api:
                rejected = api.post("runs", json=body)
            assert "only the primary accepts jobs" in rejected.text
            primary.kill()
            executor.kill()
            standby.promote()
            executor.address = standby.rest_address
            executor.start()
            file.touch()
            with client(standby) as api:
                for queued_id in (run_id, api.post("runs", json=body).json()["run"]["id"]):
                    ended = api.get(f"runs/{queued_id}?wait=60", timeout=90).json()["run"]
                    assert (ended["state"], ended["attempt"]) == ("SUCCEEDED", 1)
        finally:
            executor.close()
