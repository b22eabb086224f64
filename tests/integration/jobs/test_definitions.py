"""Jobs and their secrets over REST."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

import pytest
from tests.support.node import NodeProcess

from decube.client.local_token import with_local_token
from decube.client.rest import RestClient
from decube.kit.errors import AlreadyExists, Conflict, Invalid, NotFound, Unauthenticated

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

JOBS = "/api/v1/jobs"
OCTAVIUS: dict[str, Any] = {
    "name": "hello-friend",
    "description": "Greets a friend",
    "image_name": "octavius/hello",
    "env_vars": {
        "secrets": [{"name": "KEY", "description": "A key"}],
        "args": [{"name": "name", "description": "Whom", "required": True}],
    },
    "authorized_groups": ["web"],
    "author": "Ada",
    "contributors": "Ada, Bob",
    "organization": "Example",
}


@pytest.fixture(scope="module")
def running(tmp_path_factory: pytest.TempPathFactory) -> Iterator[NodeProcess]:
    """Start one server. Each test uses jobs of its own, or deletes them."""
    with NodeProcess(tmp_path_factory.mktemp("node")) as process:
        process.ensure_started()
        yield process


@pytest.fixture
def client(running: NodeProcess) -> RestClient:
    return with_local_token(RestClient(running.rest_address, 30))


def test_a_job_is_published_changed_and_deleted(client: RestClient) -> None:
    created = client.call("POST", JOBS, body=OCTAVIUS)["job"]
    assert {name: created[name] for name in OCTAVIUS} == OCTAVIUS
    assert (created["timeout_seconds"], created["on_lost"], created["command"]) == (
        3600,
        "fail",
        [],
    )
    with pytest.raises(AlreadyExists):
        client.call("POST", JOBS, body=OCTAVIUS)

    # What is read can be sent back, and then changes nothing.
    path = f"{JOBS}/hello-friend"
    read = client.call("GET", path)["job"]
    same = client.call("PUT", path, body=read)["job"]
    assert same["generation"] == 1
    changed = client.call("PUT", path, body={"command": ["true"], "labels": {"team": "web"}})["job"]
    assert (changed["generation"], changed["description"]) == (2, "")
    with pytest.raises(Conflict):
        client.call("PUT", path, body=read)
    assert client.call("GET", JOBS, query={"label_selector": "team=web"})["count"] == 1
    assert client.call("GET", JOBS, query={"label_selector": "team=ops"})["count"] == 0

    assert client.call("DELETE", path) == {"deleted": True}
    assert client.call("DELETE", path) == {"deleted": False}
    with pytest.raises(NotFound):
        client.call("GET", path)


@pytest.mark.parametrize(
    ("field", "change"),
    [
        ("comand", {"comand": ["true"]}),
        ("env_vars.args[0].requird", {"env_vars": {"args": [{"name": "a", "requird": True}]}}),
        ("retries.delay", {"retries": {"delay": 1}}),
        ("name", {"name": "a/b"}),
    ],
)
def test_a_wrong_field_is_named_at_every_level(
    client: RestClient, field: str, change: dict[str, Any]
) -> None:
    with pytest.raises(Invalid) as rejected:
        client.call("POST", JOBS, body={**OCTAVIUS, **change})
    assert rejected.value.details["field"] == field


def test_every_route_needs_the_token(client: RestClient) -> None:
    client.token = ""
    path = f"{JOBS}/hello-friend"
    for method, route, body in (
        ("GET", JOBS, None),
        ("POST", JOBS, OCTAVIUS),
        ("GET", path, None),
        ("PUT", path, OCTAVIUS),
        ("DELETE", path, None),
        ("GET", f"{path}/secrets", None),
        ("PUT", f"{path}/secrets/KEY", {"value": "horse"}),
        ("DELETE", f"{path}/secrets/KEY", None),
        ("POST", "/api/v1/job-secrets/encrypt-again", None),
    ):
        with pytest.raises(Unauthenticated):
            client.call(method, route, body=body)


def test_the_key_file_of_the_settings_encrypts_secrets(tmp_path: Path) -> None:
    """`jobs.secret_key_file` is created when it is missing. No response contains a value."""
    key = tmp_path / "own.key"
    with NodeProcess(tmp_path, DECUBE_JOBS_SECRET_KEY_FILE=str(key)) as node:
        node.ensure_started()
        assert key.stat().st_mode & 0o777 == 0o600
        assert not (tmp_path / "data" / "jobs.key").exists()
        client = with_local_token(RestClient(node.rest_address, 30))
        client.call("POST", JOBS, body=OCTAVIUS)
        secret = f"{JOBS}/hello-friend/secrets/KEY"
        assert client.call("PUT", secret, body={"value": "horse"}) == {"name": "KEY"}
        listed = client.call("GET", f"{JOBS}/hello-friend/secrets")
        assert listed["secrets"] == [{"name": "KEY", "description": "A key", "is_set": True}]
        key.write_text("n" * 40)
        assert client.call("DELETE", secret) == {"deleted": True}
        assert "horse" not in node.log.read_text()
