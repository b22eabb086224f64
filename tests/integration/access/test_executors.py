"""Executors of a protected server run jobs with tokens of their own."""

from __future__ import annotations

import http.client
import json
from contextlib import closing, contextmanager
from typing import TYPE_CHECKING, Any

import pytest
from tests.support.jobs.executor_process import ExecutorProcess
from tests.support.waiting import wait_until

from decube.client.local_token import with_local_token
from decube.client.rest import RestClient
from decube.kit.errors import Denied

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

    from tests.support.cli import Cli
    from tests.support.node import NodeProcess


@pytest.fixture
def admin(node: NodeProcess, decube: Cli) -> RestClient:
    """Return the administrator of a protected server."""
    node.ensure_started()
    client = RestClient(node.rest_address, timeout_s=30)
    client.token = decube("access", "init", "--yes").stdout.strip()
    return client


@pytest.fixture
def executor(admin: RestClient, decube: Cli, tmp_path: Path) -> Iterator[ExecutorProcess]:
    """Run an executor with its token."""
    process = ExecutorProcess(tmp_path / "executor", admin.address)
    process.start(environment={"DECUBE_TOKEN": token_of(decube, process.name)})
    yield process
    process.close()


def token_of(decube: Cli, name: str) -> str:
    """Return a new token of an executor."""
    created = decube("access", "tokens", "create", "--executor", name, "-o", "json").stdout
    return str(json.loads(created)["token"])


def finished(client: RestClient, job: str) -> dict[str, Any]:
    """Run a job and return its result."""
    run = client.call("POST", "/api/v1/runs", body={"job": job})["run"]["id"]
    found: dict[str, Any] = {}

    def is_finished() -> bool:
        found.update(client.call("GET", f"/api/v1/runs/{run}", query={"wait": "5"})["run"])
        return bool(found["finished_at"])

    wait_until(is_finished, "the run has finished")
    return found


def test_an_executor_runs_jobs_with_its_own_token(
    admin: RestClient, executor: ExecutorProcess
) -> None:
    """It was rejected, because no role allowed an executor its work."""
    admin.call("POST", "/api/v1/jobs", body={"name": "hello", "command": ["echo", "hello"]})
    run = finished(admin, "hello")
    assert (run["state"], run["executor"]) == ("SUCCEEDED", executor.name)


@pytest.mark.usefixtures("executor")
def test_an_executor_cannot_do_the_work_of_others(admin: RestClient, decube: Cli) -> None:
    admin.call("POST", "/api/v1/jobs", body={"name": "hello", "command": ["echo", "hello"]})
    run = finished(admin, "hello")["id"]
    other = RestClient(admin.address, timeout_s=30)
    other.token = token_of(decube, "two")
    with pytest.raises(Denied, match="it needs its own token") as rejected:
        other.call("POST", "/api/v1/executors/one/work", body={"session": "x"})
    assert "tokens create --executor one" in rejected.value.details["hint"]

    append = {"run": run, "attempt": 1, "offset": 0, "content": "Zm9yZ2Vk"}
    response = other.call("POST", "/api/v1/executors/two/logs", body={"appends": [append]})
    assert response["outcomes"][0]["code"] == "denied"


@contextmanager
def waiting(client: RestClient, method: str, path: str, body: object = None) -> Iterator[list[int]]:
    """Send a request that waits. After the block, the list has the status of its response."""
    connection = http.client.HTTPConnection(client.address.removeprefix("http://"), timeout=30)
    headers = {"Authorization": f"Bearer {client.token}", "Content-Type": "application/json"}
    with closing(connection):
        connection.request(method, path, json.dumps(body) if body else None, headers)
        found: list[int] = []
        yield found
        found.append(connection.getresponse().status)


def test_a_request_that_waits_ends_with_its_token(admin: RestClient, decube: Cli) -> None:
    """A revoked executor still got a run with its secrets, and a revoked user a result."""
    admin.call("POST", "/api/v1/jobs", body={"name": "hello", "command": ["echo", "hello"]})
    admin.call("POST", "/api/v1/jobs", body={"name": "b", "command": ["a"], "requires": {"a": "b"}})
    executor, bob = (RestClient(admin.address, timeout_s=30) for _ in range(2))
    executor.token = token_of(decube, "one")
    bob.token = decube("access", "tokens", "create", "bob").stdout.strip()
    decube("access", "grant", "view", "--user", "bob")
    path = "/api/v1/executors/one"
    session = executor.call("POST", f"{path}/sessions", body={"instance": "x"})["session"]
    run = f"/api/v1/runs/{admin.call('POST', '/api/v1/runs', body={'job': 'b'})['run']['id']}"

    work = {"session": session, "free": 1, "wait_seconds": 20}
    with (
        waiting(executor, "POST", f"{path}/work", work) as executors_response,
        waiting(bob, "GET", f"{run}?wait=20") as bobs_response,
    ):
        for token in admin.call("GET", "/api/v1/access/tokens")["tokens"]:
            if token["user"] in ("bob", "system:executor:one"):
                admin.call("DELETE", f"/api/v1/access/tokens/{token['id']}")
        queued = admin.call("POST", "/api/v1/runs", body={"job": "hello"})["run"]["id"]
        admin.call("POST", f"{run}/cancel")
    assert (executors_response, bobs_response) == ([401], [401])
    assert admin.call("GET", f"/api/v1/runs/{queued}")["run"]["state"] == "PENDING"


def test_init_names_the_executors_that_need_tokens(
    node: NodeProcess, decube: Cli, tmp_path: Path
) -> None:
    """Their jobs ended without a warning."""
    node.ensure_started()
    client = with_local_token(RestClient(node.rest_address, timeout_s=30))
    executor = ExecutorProcess(tmp_path / "executor", node.rest_address)
    executor.start(environment={"DECUBE_TOKEN": token_of(decube, executor.name)})
    try:
        wait_until(lambda: client.call("GET", "/api/v1/executors")["count"], "it is connected")
        done = decube("access", "init", "--yes")
        assert f"these executors need a token to keep their jobs: {executor.name}" in done.stderr
        client.token = done.stdout.strip()
        client.call("POST", "/api/v1/jobs", body={"name": "hello", "command": ["true"]})
        assert finished(client, "hello")["state"] == "SUCCEEDED", "with its token, it continues"
    finally:
        executor.close()


def test_init_says_that_the_owners_executors_use_the_login(
    node: NodeProcess, decube: Cli, tmp_path: Path
) -> None:
    """It warned that they lose their jobs."""
    node.ensure_started()
    client = with_local_token(RestClient(node.rest_address, timeout_s=30))
    executor = ExecutorProcess(tmp_path / "executor", node.rest_address)
    executor.start(environment=dict(decube.environment))
    with closing(executor):
        wait_until(lambda: client.call("GET", "/api/v1/executors")["count"], "it is connected")
        done = decube("access", "init", "--yes")
        client.token = done.stdout.strip()
        client.call("POST", "/api/v1/jobs", body={"name": "hello", "command": ["true"]})
        assert finished(client, "hello")["state"] == "SUCCEEDED"
        assert f"on this computer for {client.address} will use your login" in done.stderr
