"""docs/reference/permissions.md is true: for users with each role, an executor and a service."""

from __future__ import annotations

import itertools
import json
import re
import urllib.error
import urllib.request
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

import grpc
import pytest
from google.protobuf.descriptor_pool import Default
from tests.support.waiting import wait_until
from tools.permission_tables import COMMANDS, calls, least_role, permission_in, routes

from decube.access.authorization.resolver import WORK
from decube.access.permissions import PUBLIC, Attributes
from decube.cli.main import run
from decube.client.rest import RestClient

if TYPE_CHECKING:
    from pathlib import Path

    from tests.support.cli import Cli
    from tests.support.node import NodeProcess

ROLES = ("everybody", "every user", "view", "edit", "admin", "cluster-admin")
MARKS = itertools.count(1)
USERS = {
    "victor": "view",
    "eve": "edit",
    "oscar": "admin",
    "system:executor:build": "every user",
    "system:service:web": "view",
}


@dataclass
class Team:
    """The tokens of all users, and the audit log."""

    tokens: dict[str, str]
    log: Path
    seen_bytes: int = 0

    def new_entries(self, node: NodeProcess) -> list[dict[str, Any]]:
        """Return the entries since the last call. The log writes them in order, a moment later."""
        mark = f"mark-{next(MARKS)}".encode()
        status_of(node, "GET", "/api/v1/access/user", self.tokens["admin"], mark.decode())
        marked = re.compile(rb".*%s\b[^\n]*\n" % mark, re.DOTALL)
        wait_until(lambda: marked.match(self._unread()), "the entry is written")
        found = marked.match(self._unread())
        assert found is not None
        self.seen_bytes += found.end()
        entries = [json.loads(line) for line in found[0].splitlines()]
        return [each for each in entries if not each["request_id"].startswith("mark-")]

    def _unread(self) -> bytes:
        with self.log.open("rb") as log:
            log.seek(self.seen_bytes)
            return log.read()


@pytest.fixture
def team(node: NodeProcess, decube: Cli) -> Team:
    """Return the team of a protected server: an administrator and `USERS`."""
    node.ensure_started()
    tokens = {"": "", "admin": decube("access", "init", "--yes").stdout.strip()}
    for user, role in USERS.items():
        kind, _, name = user.removeprefix("system:").partition(":")
        option = [f"--{kind}", name] if name else [user]
        created = decube("access", "tokens", "create", *option, "-o", "json")
        tokens[user] = json.loads(created.stdout)["token"]
        if role != "every user":
            assert decube("access", "grant", role, "--user", user).returncode == 0
    return Team(tokens, node.directory / "data" / "audit.log")


def status_of(node: NodeProcess, method: str, path: str, token: str, request_id: str = "x") -> int:
    """Send a request whose body no route accepts."""
    headers = {"Content-Type": "application/json", "X-Request-ID": request_id}
    if token:
        headers["Authorization"] = f"Bearer {token}"
    request = urllib.request.Request(
        f"http://{node.rest_address}{path}", data=b"[]", headers=headers, method=method
    )
    try:
        with urllib.request.urlopen(request, timeout=30) as response:  # noqa: S310 - http
            return int(response.status)
    except urllib.error.HTTPError as error:
        return error.code


def code_of(channel: grpc.Channel, service: str, name: str, token: str) -> grpc.StatusCode:
    """Send an empty message, and return how the call ends."""
    method = Default().FindServiceByName(service).methods_by_name[name]
    metadata = (("authorization", f"Bearer {token}"),) if token else ()
    send = channel.unary_stream if method.server_streaming else channel.unary_unary
    call = send(f"/{service}/{name}")
    if not method.server_streaming:
        return call.future(b"", metadata=metadata, timeout=30).code()
    return call(b"", metadata=metadata, timeout=30).code()


def text_of(node: NodeProcess, path: str) -> str:
    """Read a public page."""
    with urllib.request.urlopen(f"http://{node.rest_address}{path}", timeout=30) as response:
        return str(response.read().decode())


def may(user: str, role: str) -> bool:
    """Return whether the table allows something to a user of the team."""
    own = {"": "everybody", "admin": "cluster-admin", **USERS}[user]
    return ROLES.index(own) >= ROLES.index(role)


def test_each_route_and_call_allows_what_the_table_says(node: NodeProcess, team: Team) -> None:
    served = json.loads(text_of(node, "/openapi.json"))["paths"]
    described = {(method.upper(), path) for path, each in served.items() for method in each}
    assert described <= {(method, path) for method, path, _ in routes()}, "the table has all routes"
    team.new_entries(node)
    expected: list[tuple[str, bool]] = []
    for method, path, needed in routes():
        if path in ("/api/v1/live", "/api/v1/problems/watch"):
            continue  # its entry is written at its end, which has no order
        url_path = path.replace("{id}", "x").replace("{namespace}", "default")
        url_path = url_path.replace("{name}", "build" if needed.permission == WORK else "x")
        for user, token in team.tokens.items():
            status = status_of(node, method, url_path, token)
            is_own_work = needed.permission == WORK and user == "system:executor:build"
            is_allowed = is_own_work or may(user, least_role(needed.permission))
            rejection = 403 if token else 401
            if path.endswith("/{namespace}/triggers/{name}/deliveries"):
                assert status == 401, "a team's webhook needs a signature, which no token replaces"
                is_allowed = False
            else:
                assert (status == rejection) is not is_allowed, (method, path, user, status)
            # Webhooks need no token, but are audited.
            if needed.permission != PUBLIC or path.endswith("/deliveries"):
                expected.append((user or "system:anonymous", is_allowed))

    with grpc.insecure_channel(node.grpc_address) as channel:
        for path, needed in calls().items():
            service, _, name = path.rpartition("/")
            for user, token in team.tokens.items():
                is_allowed = may(user, least_role(needed.permission))
                code = code_of(channel, service or "proto.DeCubeService", name, token)
                rejections = {grpc.StatusCode.PERMISSION_DENIED}
                if not token:
                    rejections.add(grpc.StatusCode.UNAUTHENTICATED)
                assert (code in rejections) is not is_allowed, (path, user, code)
                if needed.permission != PUBLIC:
                    expected.append((user or "system:anonymous", is_allowed))

    found = [
        (each["user"], each["result"] == "allowed")
        for each in team.new_entries(node)
        if each["event"] == "request"
    ]
    assert found == expected


def test_a_request_is_authorized_for_the_namespace_that_its_handler_reads(
    node: NodeProcess, decube: Cli
) -> None:
    """A role in `web` passed for objects of `web `, and lists of roles ignored no spaces."""
    node.ensure_started()
    decube("access", "init", "--yes")
    token = json.loads(decube("access", "tokens", "create", "bob", "-o", "json").stdout)["token"]
    assert decube("access", "grant", "admin", "--user", "bob", "-n", "web").returncode == 0
    bob = RestClient(node.rest_address, timeout_s=30)
    bob.token = token
    bob.call("POST", "/api/v1/pods", body={"name": "a", "namespace": "web"})
    for route, field in (("/api/v1/pods", "pods"), ("/api/v1/access/rolebindings", "items")):
        assert len(bob.call("GET", route, query={"namespace": "web "})[field]) == 1
        assert status_of(node, "DELETE", f"{route}/a?namespace=web%20", token) == 403


SAMPLES = {
    "pods create": "pods create new",
    "pods get": "pods get a",
    "pods update": "pods update a --status x",
    "pods delete": "pods delete a",
    "jobs create": "jobs create -f {job}",
    "jobs update": "jobs update -f {job}",
    "jobs delete": "jobs delete absent",
    "jobs describe": "jobs describe a",
    "jobs template": "jobs template a",
    "jobs files": "jobs files 1851234567890123456",
    "jobs download": "jobs download 1851234567890123456",
    "jobs logs": "jobs logs 1851234567890123456",
    "jobs getlogs": "jobs getlogs --job-id 1851234567890123456",
    "jobs secrets set": "jobs secrets set a KEY -f {job}",
    "jobs secrets list": "jobs secrets list a",
    "jobs secrets remove": "jobs secrets remove a KEY",
    "jobs prune": "jobs prune -n a --older-than 1d --yes",
    "jobs shared-secrets set": "jobs shared-secrets set a -f {job}",
    "jobs shared-secrets remove": "jobs shared-secrets remove a",
    "jobs sources add": "jobs sources add a https://localhost/a.git --no-wait",
    "jobs sources show": "jobs sources show a",
    "jobs sources update": "jobs sources update a --no-wait",
    "jobs sources sync": "jobs sources sync a --no-wait",
    "jobs sources remove": "jobs sources remove a",
    "jobs run": "jobs run a",
    "jobs status": "jobs status 1851234567890123456",
    "jobs cancel": "jobs cancel 1851234567890123456",
    "jobs retry": "jobs retry 1851234567890123456",
    "jobs steps": "jobs steps 1851234567890123456",
    "jobs schedule create": "jobs schedule create a a --cron @yearly",
    "jobs schedule describe": "jobs schedule describe a",
    "jobs schedule pause": "jobs schedule pause a",
    "jobs schedule resume": "jobs schedule resume a",
    "jobs schedule trigger": "jobs schedule trigger a",
    "jobs schedule remove": "jobs schedule remove a",
    "jobs triggers create": "jobs triggers create a a",
    "jobs triggers describe": "jobs triggers describe a",
    "jobs triggers update": "jobs triggers update a a",
    "jobs triggers pause": "jobs triggers pause a",
    "jobs triggers resume": "jobs triggers resume a",
    "jobs triggers rotate": "jobs triggers rotate a",
    "jobs triggers remove": "jobs triggers remove a",
    "leases create": "leases create me",
    "leases get": "leases get lease-0000000000000001",
    "leases renew": "leases renew lease-0000000000000001",
    "leases delete": "leases delete lease-0000000000000001",
    "leases run": "leases run --name x -- true",
    "snapshots get": "snapshots get {snapshot}",
    "snapshots verify": "snapshots verify {snapshot}",
    "snapshots delete": "snapshots delete {snapshot} --yes",
    "snapshots restore": "snapshots restore {snapshot} --yes",
    "snapshots download": "snapshots download {snapshot} {file}",
    "replication promote": "replication promote --yes",
    "replication demote": "replication demote --yes",
    "access off": "access off --yes",
    "access tokens create": "access tokens create x",
    "access tokens revoke": "access tokens revoke x",
    "access can-i": "access can-i list pods",
    "access who-can": "access who-can list pods",
    "access grant": "access grant view --user x",
    "access revoke": "access revoke view --user x",
    "access get": "access get clusterroles",
    "access delete": "access delete clusterroles x",
}
LAST = ("snapshots restore", "snapshots delete", "access off")
OTHERWISE_TESTED = (
    "login",
    "pods watch",
    "pods apply",
    "snapshots upload",
    "access apply",
    "jobs approve",
    "jobs reject",
    # They need the orchestrator; test_matrix.py has their routes.
    *("keyring status", "keyring rotate", "keyring finish", "cluster-secret save"),
    # They need it too; tests/integration/backups has their permissions.
    *(name for name in COMMANDS if name.startswith(("backups ", "volumes "))),
    # And tests/integration/applications/test_variables.py has these.
    *(name for name in COMMANDS if name.startswith("apps env ")),
    # After a denial, these use the etcd port.
    *("kv get", "kv del", "kv compact", "kv alarm list", "kv alarm disarm"),
)


def test_each_command_needs_what_the_table_says(
    node: NodeProcess,
    decube: Cli,
    team: Team,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
) -> None:
    """A command for which a token is missing names `decube login`."""
    tmp_path = node.directory
    monkeypatch.setenv("DECUBE_ADDRESS", decube.environment["DECUBE_ADDRESS"])
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path / "nobody"))
    decube("pods", "create", "a")
    snapshot = decube("snapshots", "create", "-o", "name").stdout.strip()
    job = tmp_path / "job.json"
    job.write_text('{"name": "a", "command": ["true"], "env_vars": {"secrets": [{"name": "KEY"}]}}')
    commands = [name for name in COMMANDS if name not in (*OTHERWISE_TESTED, *LAST)]
    # A command can ask for the user's team, and goes on if that is denied.
    optional = {permission_in(text) for text in COMMANDS["whoami"]}
    team.new_entries(node)
    for name in (*commands, *LAST):
        typed = SAMPLES.get(name, name).format(
            snapshot=snapshot, file=tmp_path / "file.tar", job=job
        )
        needed = {permission_in(text) for text in COMMANDS[name]}
        role = max((least_role(each) for each in needed), key=ROLES.index)
        for user in ("", "victor", "eve", "admin"):
            monkeypatch.setenv("DECUBE_TOKEN", team.tokens[user])
            code = run(typed.split())
            shown = capsys.readouterr()
            entries = team.new_entries(node)
            if not user:
                assert (code, "decube login" in shown.err) == (10, True), (name, shown)
            elif not may(user, role):
                assert code == 11, (name, user, shown)
            else:
                assert code not in (10, 11), (name, user, shown)
                done = {
                    Attributes(
                        permission_in(f"{e['verb']} {e['resource']}.{e.get('api_group', '')}")
                    )
                    for e in entries
                    if e.get("resource")
                }
                assert {each.permission for each in done} <= needed | optional, (name, done)
