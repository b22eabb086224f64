"""Executors of a protected server run jobs with tokens of their own."""

from __future__ import annotations

import http.client
import json
from contextlib import closing, contextmanager
from functools import partial
from typing import TYPE_CHECKING, Any

import grpc
import pytest
from tests.support.access.principals import user_with_rules
from tests.support.jobs.executor_process import ExecutorProcess
from tests.support.pb.octavius import octavius_pb2_grpc as stubs
from tests.support.waiting import wait_until

from decube.access.permissions import GROUP
from decube.client.local_token import with_local_token
from decube.client.rest import RestClient
from decube.client.routes import TOKENS
from decube.kit.errors import Conflict, Denied, Invalid
from decube.pb.octavius import octavius_pb2 as pb

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

    from tests.support.cli import Cli
    from tests.support.node import NodeProcess

MIGRATE = {"name": "migrate", "command": ["true"], "requires": {"env": "production"}}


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


def token_of(decube: Cli, name: str, *options: str) -> str:
    """Return a new token of an executor."""
    created = decube("access", "tokens", "create", "--executor", name, "-o", "json", *options)
    return str(json.loads(created.stdout)["token"])


def client_with(admin: RestClient, token: str) -> RestClient:
    """Return a client of the same server with another token."""
    client = RestClient(admin.address, timeout_s=30)
    client.token = token
    return client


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


def test_an_executor_has_the_labels_of_its_token(
    admin: RestClient, decube: Cli, tmp_path: Path
) -> None:
    admin.call("POST", "/api/v1/jobs", body=MIGRATE)
    with closing(ExecutorProcess(tmp_path / "executor", admin.address)) as executor:
        token = token_of(decube, executor.name, "--label", "env=production")
        executor.start(environment={"DECUBE_TOKEN": token})
        assert finished(admin, "migrate")["state"] == "SUCCEEDED"
    listed = decube("executor", "labels", "list").stdout.split()
    assert listed[-2:] == ["env=production", executor.name]


def test_a_granted_label_cannot_be_claimed_until_it_is_released(
    admin: RestClient, decube: Cli
) -> None:
    """The token of any executor got the runs of production, with their secrets."""
    admin.call("POST", "/api/v1/jobs", body=MIGRATE)
    laptop, path = client_with(admin, token_of(decube, "laptop")), "/api/v1/executors/laptop"
    claim = {"instance": "x", "labels": {"env": "production", "zone": "a"}}
    session = laptop.call("POST", f"{path}/sessions", body=claim)["session"]
    work = {"session": session, "free": 1, "wait_seconds": 20}
    with waiting(laptop, "POST", f"{path}/work", work):
        grant = ("--executor", "prod", "--label", "env=production")
        warning = decube("access", "tokens", "create", *grant).stderr
        assert "executor laptop loses env=production" in warning
        run = admin.call("POST", "/api/v1/runs", body={"job": "migrate"})["run"]["id"]
        laptop.call("POST", f"{path}/work", body=work | {"wait_seconds": 0})
    assert admin.call("GET", f"/api/v1/runs/{run}")["run"]["state"] == "PENDING"
    executors = partial(admin.call, "GET", "/api/v1/executors")
    wait_until(lambda: executors()["executors"][0]["labels"] == {"zone": "a"}, "it lost the label")

    release = partial(
        admin.call, "DELETE", "/api/v1/executor-labels", query={"label": "env=production"}
    )
    with pytest.raises(Conflict, match="tokens still grant"):
        release()
    decube("access", "tokens", "revoke", "--user", "system:executor:prod")
    for client in (laptop, admin):
        with pytest.raises(Denied, match="may not claim the label env=production"):
            client.call("POST", f"{path}/sessions", body=claim)
    resuming = claim | {"resumed": [{"run": run, "attempt": 1}]}
    work = {"session": laptop.call("POST", f"{path}/sessions", body=resuming)["session"], "free": 1}
    assert not laptop.call("POST", f"{path}/work", body=work | {"wait_seconds": 0})["assignments"]

    assert "released" in decube("executor", "labels", "release", "env=production").stdout
    assert not release()["deleted"]
    work["session"] = laptop.call("POST", f"{path}/sessions", body=claim)["session"]
    assert laptop.call("POST", f"{path}/work", body=work)["assignments"]


def test_an_executor_of_octavius_has_only_the_labels_of_its_token(
    admin: RestClient, decube: Cli, node: NodeProcess
) -> None:
    """It continues any session of its name that looks like one of Octavius."""
    admin.call("POST", "/api/v1/jobs", body=MIGRATE | {"command": [], "image_name": "migrate"})
    plain = token_of(decube, "old")
    claim = {"instance": "octavius", "runtime": "kubernetes", "labels": {"env": "production"}}
    client_with(admin, plain).call("POST", "/api/v1/executors/old/sessions", body=claim)
    granted = token_of(decube, "old", "--label", "env=production")
    admin.call("POST", "/api/v1/runs", body={"job": "migrate"})
    with grpc.insecure_channel(node.grpc_address) as channel:

        def gets_job(token: str) -> bool:
            request = pb.RegisterRequest(ID="old", executor_info=pb.ExecutorInfo(info=token))
            stubs.RegistrationServiceStub(channel).Register(request)
            return bool(stubs.JobServiceStub(channel).Get(pb.ExecutorID(ID="old")).has_job)

        assert not gets_job(plain)
        wait_until(lambda: gets_job(granted), "it gets the run")


def test_labels_are_granted_only_to_executors_by_who_may_create_all(admin: RestClient) -> None:
    rules = [
        {"apiGroups": [GROUP], "resources": ["tokens"], "verbs": ["create"]},
        {
            "apiGroups": [GROUP],
            "resources": ["executors"],
            "verbs": ["create"],
            "resourceNames": ["a"],
        },
    ]
    eve = user_with_rules(admin, "eve", rules)
    body = {"name": "a", "kind": "executor", "labels": {"env": "production"}}
    eve.call("POST", TOKENS, body=body | {"labels": {}})
    with pytest.raises(Denied):
        eve.call("POST", TOKENS, body=body)
    for change in (
        {"kind": "user"},
        {"labels": {"runtime": "process"}},
        {"labels": {" name": "b"}},
    ):
        with pytest.raises(Invalid, match="labels"):
            admin.call("POST", TOKENS, body=body | change)
    assert admin.call("GET", "/api/v1/executor-labels")["labels"] == []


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
