"""Sessions of the web page on a server with access control and the Kubernetes API."""

from __future__ import annotations

import json
import urllib.error
import urllib.request
from typing import TYPE_CHECKING, Any

import pytest
from tests.support.cli import Cli
from tests.support.orchestrator.server import Orchestrator
from tests.support.users import with_token
from tests.support.waiting import wait_until

if TYPE_CHECKING:
    from collections.abc import Iterator


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Orchestrator]:
    with Orchestrator(tmp_path_factory.mktemp("server")) as opened:
        opened.ensure_started()
        yield opened


@pytest.fixture(scope="module")
def decube(server: Orchestrator) -> Cli:
    cli = Cli(
        {"DECUBE_ADDRESS": server.rest_address, "HOME": str(server.directory)},
        reason="only the owner can turn access control on",
    )
    assert cli("access", "init", "--user", "ada", "--yes").returncode == 0
    return cli


def asked(
    server: Orchestrator, path: str, token: str, method: str = "GET", body: object = None
) -> tuple[int, dict[str, Any]]:
    """Send a request as a page does, and return the status and the first line of the response."""
    headers = {"Authorization": f"Bearer {token}"} if token else {}
    content = None if body is None else json.dumps(body).encode()
    request = urllib.request.Request(
        f"http://{server.rest_address}{path}",
        data=content,
        headers={**headers, "Content-Type": "application/json"},
        method=method,
    )
    try:
        with urllib.request.urlopen(request, timeout=30) as response:  # noqa: S310 - http
            return response.status, json.loads(response.readline())
    except urllib.error.HTTPError as error:
        return error.code, json.loads(error.read())


def session(server: Orchestrator, cli: Cli) -> str:
    """Sign a page in with a code of the command line."""
    code = cli("login", "--web", "-o", "name").stdout.strip()
    status, opened = asked(server, "/api/v1/web/sessions", "", "POST", {"code": code})
    assert status == 201, opened
    return str(opened["token"])


def test_a_page_has_the_permissions_of_its_user(server: Orchestrator, decube: Cli) -> None:
    created = json.loads(decube("access", "tokens", "create", "eve", "-o", "json").stdout)
    assert decube("access", "grant", "view", "--user", "eve").returncode == 0
    eve = session(server, with_token(server, created["token"]))
    assert asked(server, "/api/v1/access/user", eve)[1]["user"] == "eve"
    assert asked(server, "/api/v1/live", eve)[0] == 200
    assert asked(server, "/kubernetes/api/v1/pods", eve)[0] == 200
    assert asked(server, "/kubernetes/api/v1/secrets", eve)[0] == 403
    assert asked(server, "/api/v1/keys", eve)[0] == 403


def test_a_page_signs_in_no_other_page_and_can_sign_out(server: Orchestrator, decube: Cli) -> None:
    """A session could renew itself without an end."""
    ada = session(server, decube)
    assert asked(server, "/api/v1/web/codes", ada, "POST")[0] == 403
    assert asked(server, "/api/v1/web/sessions", ada, "DELETE") == (200, {"deleted": True})
    assert asked(server, "/api/v1/leases", ada)[0] == 401


def test_the_audit_log_names_who_reads_a_secret(server: Orchestrator, decube: Cli) -> None:
    """Requests of the Kubernetes API had no entries."""
    server.kubectl("create", "secret", "generic", "db", "--from-literal=password=hidden")
    path = "/kubernetes/api/v1/namespaces/default/secrets/db"
    assert asked(server, path, session(server, decube))[0] == 200
    assert asked(server, path, "")[0] == 403
    log = server.directory / "data" / "audit.log"

    def entries() -> set[tuple[str, str, str]]:
        lines = [json.loads(line) for line in log.read_text().splitlines()]
        return {
            (entry["user"], entry["verb"], entry["result"])
            for entry in lines
            if entry.get("name") == "db"
        }

    expected = {("ada", "get", "allowed"), ("system:anonymous", "get", "refused")}
    wait_until(lambda: expected <= entries(), "the entries are written")
