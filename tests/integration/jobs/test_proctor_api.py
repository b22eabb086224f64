"""Proctor's routes, as its client uses them."""

from __future__ import annotations

import json
import urllib.error
import urllib.request
from contextlib import contextmanager
from typing import TYPE_CHECKING, Any, NamedTuple

import pytest
from tests.support.cli import Cli
from tests.support.network.http1 import connected
from tests.support.network.websocket import CLOSE, TEXT, WebSocketClient, handshake
from tests.support.node import NodeProcess
from tests.support.users import logged_in, turn_on_access_control

from decube.client.local_token import with_local_token
from decube.client.rest import RestClient
from decube.kit.net.addresses import Address

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

METADATA = {
    "name": "hello",
    "description": "Greets",
    "image_name": "proctor/hello:2",
    "env_vars": {
        "secrets": [{"name": "KEY", "description": "A key"}],
        "args": [{"name": "name", "description": "Whom"}],
    },
    "authorized_groups": ["web"],
    "author": "Ada",
    "contributors": "Ada",
    "organization": "Example",
}
SCHEDULE = {
    "jobName": "hello",
    "args": {"name": "Ann"},
    "tags": "a,b",
    "cron": "*/5 * * * *",
    "notificationEmails": "ops@example.com,ada@example.com",
    "group": "web",
    "enabled": True,
}


class TextResponse(NamedTuple):
    status: int
    body: str

    def json(self) -> Any:  # noqa: ANN401 - what JSON holds
        return json.loads(self.body)


class Proctor(NamedTuple):
    """Proctor's client."""

    node: NodeProcess
    token: str

    @property
    def address(self) -> Address:
        return Address("127.0.0.1", self.node.ports["rest"])

    @property
    def headers(self) -> dict[str, str]:
        credentials = {"Email-Id": "ada@example.com", "Access-Token": self.token}
        return {**credentials, "Client-Version": "v2.0.0"}

    def call(self, method: str, path: str, body: object = None) -> TextResponse:
        data = None if body is None else json.dumps(body).encode()
        request = urllib.request.Request(
            f"http://{self.node.rest_address}{path}", data, self.headers, method=method
        )
        try:
            with urllib.request.urlopen(request, timeout=30) as response:  # noqa: S310 - http
                return TextResponse(response.status, response.read().decode())
        except urllib.error.HTTPError as error:
            return TextResponse(error.code, error.read().decode())

    async def log(self, query: str, route: str = "/execution/logs") -> tuple[list[str], str]:
        """Read a log, and return its lines and the reason of the end."""
        lines: list[str] = []
        async with connected(self) as connection:  # type: ignore[arg-type]  # has an address
            path = f"{route}?{query}"
            await connection.send(handshake(path, str(self.address), **self.headers))
            assert b" 101 " in await connection.reader.readuntil(b"\r\n\r\n")
            client = WebSocketClient(connection)
            while True:
                frame = await client.read()
                if frame.opcode == TEXT:
                    lines.append(frame.payload.decode())
                elif frame.opcode == CLOSE:
                    return lines, frame.payload[2:].decode()


@contextmanager
def running(directory: Path) -> Iterator[Proctor]:
    with NodeProcess(directory, DECUBE_JOBS_PROCTOR_API="true") as node:
        node.ensure_started()
        token = (directory / "data" / "local-token").read_text().strip()
        yield Proctor(node, token)


@pytest.fixture
def proctor(tmp_path: Path) -> Iterator[Proctor]:
    with running(tmp_path) as started:
        yield started


@pytest.fixture(scope="module")
def without_jobs(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Proctor]:
    """Return a server for the tests that change nothing."""
    with running(tmp_path_factory.mktemp("node")) as started:
        yield started


async def test_a_job_is_published_and_run(proctor: Proctor) -> None:
    assert proctor.call("GET", "/ping") == TextResponse(200, "pong")
    assert proctor.call("GET", "/metadata").json() == []
    for _ in range(2):
        assert proctor.call("POST", "/metadata", [METADATA]) == TextResponse(201, "")
    assert proctor.call("GET", "/metadata").json() == [METADATA]
    secrets = {"job_name": "hello", "secrets": {"KEY": "correct horse"}}
    assert proctor.call("POST", "/secret", secrets) == TextResponse(201, "")

    started = proctor.call("POST", "/execution", {"name": "hello", "args": {"name": "Ann"}})
    assert started.status == 201
    execution = started.json()
    run = execution["id"]
    assert execution == {
        "id": run,
        "job_name": "hello",
        "name": f"hello-{run}",
        "image_tag": "2",
        "created_at": execution["created_at"],
        "updated_at": execution["created_at"],
        "status": "CREATED",
    }
    rest = with_local_token(RestClient(proctor.node.rest_address, 30))
    path = "/api/v1/executors/e1"
    registration = {"instance": "a", "runtime": "container"}
    session = rest.call("POST", f"{path}/sessions", body=registration)["session"]
    expected = {"session": session, "free": 1}
    (taken,) = rest.call("POST", f"{path}/work", body=expected)["assignments"]
    assert taken["environment"]["KEY"] == "correct horse"
    append = {"run": str(run), "attempt": 1, "offset": 0, "content": "b25lCnR3bw==", "end": True}
    rest.call("POST", f"{path}/logs", body={"appends": [append]})
    report = {"run": str(run), "attempt": 1, "state": "FAILED", "exit_code": 3}
    rest.call("POST", f"{path}/reports", body={"session": session, "reports": [report]})
    assert proctor.call("GET", f"/execution/{run}/status").json()["status"] == "FAILED"
    assert await proctor.log(f"context_id={run}") == (
        ["one", "two"],
        "Finished Streaming log from pod",
    )
    assert await proctor.log("context_id=x") == (
        [],
        "No valid execution context id provided when fetching logs",
    )


def test_a_schedule_is_created_listed_and_removed(proctor: Proctor) -> None:
    proctor.call("POST", "/metadata", [METADATA])
    assert proctor.call("GET", "/schedule") == TextResponse(204, "")
    created = proctor.call("POST", "/schedule", SCHEDULE)
    assert created.status == 201, created
    schedule = created.json()
    assert {**schedule, **SCHEDULE, "cron": "0 */5 * * * *"} == schedule
    assert proctor.call("POST", "/schedule", SCHEDULE) == TextResponse(
        409, "Schedule job name and args duplicate is found"
    )
    assert proctor.call("GET", "/schedule").json() == [schedule]
    path = f"/schedule/{schedule['id']}"
    assert proctor.call("GET", path).json() == schedule

    # Its runs send mail, in addition to the notifications of the job.
    address = proctor.node.rest_address
    rest = with_local_token(RestClient(address, 30))
    run = rest.call("POST", f"/api/v1/schedules/{schedule['id']}/trigger")["id"]
    owner = Cli({"DECUBE_ADDRESS": address}, reason="only the stored row has the recipients")
    stored = owner("kv", "get", f"/decube/runs/{run}").stdout
    assert "ops@example.com" in stored
    assert "ada@example.com" in stored

    # The run is recorded in the schedule, which is an update.
    triggered = proctor.call("GET", path).json()
    assert triggered["updatedAt"] >= schedule["updatedAt"]
    assert triggered == {**schedule, "updatedAt": triggered["updatedAt"]}
    assert proctor.call("DELETE", path) == TextResponse(200, "Schedule delete is successful")
    assert proctor.call("GET", path).status == 404


@pytest.mark.parametrize(
    ("change", "status", "text"),
    [
        ({"tags": ""}, 400, "Schedule tag(s) are missing"),
        ({"cron": "x"}, 400, "Schedule cron format is invalid"),
        ({"notificationEmails": "a@example.com,b"}, 400, "Email is invalid"),
        ({"group": ""}, 400, "Schedule group is missing"),
        ({"jobName": "absent"}, 404, "Metadata not found"),
        ({"tags": 1}, 400, "Malformed request"),
    ],
)
def test_a_wrong_schedule_gets_the_text_of_proctor(
    without_jobs: Proctor, change: dict[str, Any], status: int, text: str
) -> None:
    assert without_jobs.call("POST", "/schedule", {**SCHEDULE, **change}) == TextResponse(
        status, text
    )


def test_null_is_an_empty_value(proctor: Proctor) -> None:
    """Metadata with null for a text or for env_vars was rejected, which Proctor accepts."""
    job = {**METADATA, "contributors": None, "env_vars": None, "authorized_groups": None}
    assert proctor.call("POST", "/metadata", [job]).status == 201
    (stored,) = proctor.call("GET", "/metadata").json()
    assert (stored["contributors"], stored["authorized_groups"]) == ("", [])
    assert proctor.call("POST", "/execution", {"name": "hello", "args": None}).status == 201


def test_errors_have_the_status_that_the_client_expects(without_jobs: Proctor) -> None:
    malformed = TextResponse(400, "Failed to parse request body from CLI")
    assert without_jobs.call("POST", "/execution", []) == malformed
    assert without_jobs.call("POST", "/execution", {}).status == 400
    assert without_jobs.call("POST", "/execution", {"name": "absent"}).status == 404
    assert without_jobs.call("GET", "/execution/x/status") == TextResponse(
        400, "Failed to translate path parameter to uint64"
    )
    absent = TextResponse(404, "Execution context not Found")
    assert without_jobs.call("GET", "/execution/1/status") == absent
    assert without_jobs._replace(token="").call("GET", "/metadata").status == 401


async def test_the_first_version_has_its_own_routes(proctor: Proctor) -> None:
    assert proctor.call("POST", "/jobs/metadata", [METADATA]).status == 201
    assert proctor.call("GET", "/jobs/metadata").json() == [METADATA]
    assert proctor.call("POST", "/jobs/secrets", {"job_name": "hello"}).status == 201
    name = proctor.call("POST", "/jobs/execute", {"name": "hello"}).json()["name"]
    assert proctor.call("GET", f"/jobs/execute/{name}/status") == TextResponse(200, "WAITING")
    assert proctor.call("GET", "/jobs/execute/absent/status") == TextResponse(404, "")
    rest = with_local_token(RestClient(proctor.node.rest_address, 30))
    rest.call("POST", f"/api/v1/runs/{name}/cancel")
    assert proctor.call("GET", f"/jobs/execute/{name}/status") == TextResponse(200, "FAILED")
    assert (await proctor.log(f"job_name={name}", "/jobs/logs"))[0] == []

    expected = {
        "name": "hello",
        "args": {"name": "Ann"},
        "notification_emails": "ops@example.com",
        "time": "0 3 * * *",
        "tags": "a",
        "group_name": "web",
    }
    schedule = proctor.call("POST", "/jobs/schedule", expected).json()
    assert schedule == {**expected, "id": schedule["id"], "time": "0 0 3 * * *"}
    assert proctor.call("GET", "/jobs/schedule").json() == [schedule]
    assert proctor.call("POST", "/jobs/schedule", {**expected, "time": "x"}) == TextResponse(
        400, "Cron expression invalid"
    )
    path = f"/jobs/schedule/{schedule['id']}"
    assert proctor.call("DELETE", path) == TextResponse(
        200, f"Successfully unscheduled Job ID: {schedule['id']}"
    )
    assert proctor.call("GET", path) == TextResponse(404, "Job not found")


def test_access_control_decides_about_the_token(proctor: Proctor) -> None:
    admin = proctor._replace(token=turn_on_access_control(proctor.node))
    decube = logged_in(proctor.node, "cluster-admin")
    eve = json.loads(decube("access", "tokens", "create", "eve", "-o", "json").stdout)
    decube("access", "grant", "edit", "--user", "eve")
    user = proctor._replace(token=eve["token"])
    assert admin.call("POST", "/metadata", [METADATA]).status == 201
    assert user.call("POST", "/metadata", [METADATA]).status == 403
    assert user.call("GET", "/metadata").json() == []
    run = {"name": "hello", "args": {"name": "Ann"}}
    assert user.call("POST", "/execution", run).status == 403
    assert admin.call("POST", "/execution", run).status == 201
    assert proctor.call("GET", "/metadata").status == 401


def test_the_routes_are_absent_by_default(node: NodeProcess) -> None:
    node.ensure_started()
    assert Proctor(node, "").call("GET", "/ping").status == 404
