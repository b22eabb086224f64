"""Every route below `/decube/v1/` works through every way of connecting, and is audited.

The routes come from the source and the requests from their examples, so a new route needs no test
here. Commands once failed after a login, because their paths existed only on the Kubernetes port.
"""

from __future__ import annotations

import json
import re
import ssl
from contextlib import ExitStack
from typing import TYPE_CHECKING, Any, NamedTuple

import httpx2
import pytest
from tests.support.cli import InnerCli
from tests.support.orchestrator.server import Orchestrator
from tests.support.replication.replicas import TOKEN
from tests.support.waiting import wait_until
from tools.cluster_routes import cluster_endpoints
from tools.ports import free_port

from decube.access.permissions import PUBLIC
from decube.access.users import User
from decube.apiserver.http.responses import path_not_found_error
from decube.client.kubernetes.kubeconfig import load_client_config
from decube.plans.api import PLANS_PATH
from decube.serving.rest.parameters import Path as PathParameter

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

    from decube.serving.rest.routing import Endpoint

ACCOUNT = "system:serviceaccount:default:robot"
ACCOUNTS = "/api/v1/namespaces/default/serviceaccounts"
USERS = {
    "certificate": "decube-admin",
    "token": "root",
    "service-account": ACCOUNT,
    "login": "root",
    "owner-socket": "system:owner",
    "standby": "root",
    "login-on-standby": "root",
}
"""The administrator of each way of connecting."""
CHEAP_BODIES: dict[str, object] = {PLANS_PATH: {"changes": []}}
"""In place of examples that would run for seconds."""


class Outcome(NamedTuple):
    """The response to the example of a route, and its audit entry."""

    endpoint: Endpoint
    status: int
    message: str
    entry: dict[str, Any]

    @property
    def is_denied(self) -> bool:
        return self.status in (401, 403)

    def __str__(self) -> str:
        route = self.endpoint.route
        return f"{route.method} {route.path}: {self.status} {self.message}"


class Way(NamedTuple):
    """A way of connecting, and the audit log of its server."""

    client: httpx2.Client
    log: Path

    def try_all_routes(self, label: str, bodies: dict[str, object]) -> list[Outcome]:
        ids = {f"{label}-{index}": each for index, each in enumerate(cluster_endpoints())}
        responses = {audit_id: self._send(each, audit_id, bodies) for audit_id, each in ids.items()}

        def entries() -> dict[str, Any]:
            lines = self.log.read_text().split("\n")[:-1]
            return {entry["request_id"]: entry for entry in map(json.loads, lines)}

        wait_until(lambda: ids.keys() <= entries().keys(), "each request has an audit entry")
        found = entries()
        return [Outcome(each, *responses[key], found[key]) for key, each in ids.items()]

    def _send(
        self, endpoint: Endpoint, audit_id: str, bodies: dict[str, object]
    ) -> tuple[int, str]:
        route, arguments = endpoint.route, endpoint.signature.arguments
        request = self.client.stream(
            route.method,
            route.template.format_map(path_examples(endpoint)),
            params={a.name: a.parameter.example for a in arguments if a.parameter.required},
            json=bodies.get(route.path, route.example),
            headers={"Audit-Id": audit_id},
        )
        with request as response:  # A successful one may be endless.
            return response.status_code, response.read().decode() if response.is_error else ""


def path_examples(endpoint: Endpoint) -> dict[str, str]:
    return {
        argument.name: argument.parameter.example
        for argument in endpoint.signature.arguments
        if isinstance(argument.parameter, PathParameter)
    }


def new_server(directory: Path, role: str, port: int, peer_port: int) -> Orchestrator:
    directory.mkdir()
    return Orchestrator(
        directory,
        DECUBE_NODE_ID=role,
        DECUBE_CLUSTER_SECRET="the same secret on both servers of the test",  # noqa: S106
        DECUBE_NODE_PEER_ADDRESSES=f"127.0.0.1:{peer_port}",
        DECUBE_REPLICATION_ROLE=role,
        DECUBE_REPLICATION_LISTEN_ADDRESS=f"127.0.0.1:{port}",
        DECUBE_REPLICATION_TOKEN=TOKEN,
        DECUBE_REPLICATION_RETRY_INTERVAL="100ms",
        DECUBE_ACCESS_AUDIT_LEVEL="metadata",
        DECUBE_ORCHESTRATOR_LOAD_BALANCER_POOL="192.0.2.100",
    )


@pytest.fixture(scope="module")
def ways(tmp_path_factory: pytest.TempPathFactory) -> Iterator[dict[str, Way]]:
    """Run a primary and a standby with access control."""
    directory, ports = tmp_path_factory.mktemp("routes"), (free_port(), free_port())
    with ExitStack() as stack:
        primary = stack.enter_context(new_server(directory / "a", "primary", *ports))
        standby = stack.enter_context(new_server(directory / "b", "standby", *ports[::-1]))
        for step in (Orchestrator.start, Orchestrator.wait_until_ready):
            step(primary)
            step(standby)
        cli = InnerCli(
            {"DECUBE_ADDRESS": primary.rest_address, "XDG_CONFIG_HOME": str(directory)},
            reason="it creates the users of the tests",
        )

        def run(*arguments: str) -> str:
            done = cli(*arguments)
            assert done.returncode == 0, done.stderr
            return done.stdout.strip()

        run("access", "init", "--user", "first", "--yes")
        for user in ("root", ACCOUNT):
            run("access", "grant", "cluster-admin", "--user", user)
        root, nobody = (run("access", "tokens", "create", name) for name in ("root", "nobody"))
        owner = load_client_config(primary.kubeconfig).destination.context
        assert owner is not None
        anyone = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        anyone.check_hostname, anyone.verify_mode = False, ssl.CERT_NONE

        def way(server: Orchestrator, url: str, token: str = "", **transport: Any) -> Way:  # noqa: ANN401
            client = httpx2.Client(
                base_url=url,
                headers={"Authorization": f"Bearer {token}"} if token else {},
                transport=httpx2.HTTPTransport(**{"verify": anyone, **transport}),
                timeout=60,
            )
            return Way(stack.enter_context(client), server.directory / "data" / "audit.log")

        port, socket = f"https://{primary.kubernetes_address}", directory / "a/data/rest.sock"
        found = {
            "certificate": way(primary, port, verify=owner),
            "token": way(primary, port, root),
            "login": way(primary, f"http://{primary.rest_address}/kubernetes", root),
            "owner-socket": way(primary, "http://localhost/kubernetes", uds=str(socket)),
            "standby": way(standby, f"https://{standby.kubernetes_address}", root),
            "login-on-standby": way(standby, f"http://{standby.rest_address}/kubernetes", root),
            "without-roles": way(primary, port, nobody),
            "anonymous": way(primary, port),
        }
        client = found["token"].client
        client.post(ACCOUNTS, json={"metadata": {"name": "robot"}}).raise_for_status()
        issued = client.post(f"{ACCOUNTS}/robot/token", json={"spec": {}}).json()["status"]
        found["service-account"] = way(primary, port, issued["token"])
        wait_until(
            lambda: found["standby"].client.get(ACCOUNTS).is_success, "the standby has roles"
        )
        yield found


def is_admitted_by_identity(outcome: Outcome) -> bool:
    permission, entry = outcome.endpoint.route.permission, outcome.entry
    user = User(name=entry["user"], groups=tuple(entry["groups"]), method=entry["authentication"])
    admits = permission.admits
    return admits is not None and admits(user, path_examples(outcome.endpoint))


@pytest.mark.parametrize("name", USERS)
def test_an_administrator_reaches_every_route_and_is_audited(
    ways: dict[str, Way], name: str
) -> None:
    for outcome in ways[name].try_all_routes(name, CHEAP_BODIES):
        permission, entry = outcome.endpoint.route.permission, outcome.entry
        # The objects of the examples need not exist, but a handler must have said so.
        assert outcome.status not in (405, 500), str(outcome)
        assert path_not_found_error().message not in outcome.message, str(outcome)
        assert "the body of the request cannot be read" not in outcome.message, str(outcome)
        is_for_others = permission.kind == "credential" or (
            permission.kind == "identity" and not is_admitted_by_identity(outcome)
        )
        assert outcome.is_denied == is_for_others, str(outcome)
        assert entry["status"] == outcome.status, str(outcome)
        if permission.authenticates_user:
            assert entry["user"] == USERS[name], str(outcome)
        assert entry.get("resource") or entry.get("path"), str(outcome)
        if path_examples(outcome.endpoint):
            assert entry.get("name") or entry.get("namespace"), str(outcome)


@pytest.mark.parametrize("name", ["without-roles", "anonymous"])
def test_others_reach_only_the_routes_that_say_so(ways: dict[str, Way], name: str) -> None:
    for outcome in ways[name].try_all_routes(name, {}):
        is_public = outcome.endpoint.route.permission.permission == PUBLIC
        assert outcome.is_denied != (is_public or is_admitted_by_identity(outcome)), str(outcome)
        assert (outcome.entry["result"] == "refused") == outcome.is_denied, str(outcome)


def test_openapi_describes_exactly_the_declared_routes(ways: dict[str, Way]) -> None:
    response = ways["login"].client.get("/decube/v1/openapi.json")
    document = response.json()
    operations = {
        (method.upper(), path): operation
        for path, methods in document["paths"].items()
        for method, operation in methods.items()
    }
    assert operations.keys() == {(e.route.method, e.route.template) for e in cluster_endpoints()}
    assert len({operation["operationId"] for operation in operations.values()}) == len(operations)
    for operation in operations.values():
        assert operation["summary"]
        assert operation["x-decube-permission"]
    references = set(re.findall(r'"\$ref":"#/components/schemas/([^"]*)"', response.text))
    assert references == document["components"]["schemas"].keys()


@pytest.mark.parametrize(
    ("request_line", "body", "status", "message"),
    [
        ("GET unknown", "", 404, "could not find the requested resource"),
        ("GET backups/Default", "", 404, "could not find the requested resource"),
        ("POST backups/_", "", 405, "only supports GET"),
        ("GET backups/default?unknown=1", "", 200, ""),
        ("PUT backups/default/schedule", "{", 400, "cannot be read"),
        ("PUT backups/default/schedule", " " * 70_000, 413, "more than 65536 bytes"),
        (f"PUT images/default/layers/sha256:{'0' * 64}?size=1", "", 400, "offset is required"),
        ("GET history/api/v1/namespaces/default?limit=x", "", 400, "limit is not a number"),
    ],
    ids=lambda value: str(value)[:30],
)
def test_a_wrong_request_gets_a_status_object(
    ways: dict[str, Way], request_line: str, body: str, status: int, message: str
) -> None:
    method, path = request_line.split()
    response = ways["token"].client.request(method, f"/decube/v1/{path}", content=body)
    assert response.status_code == status
    assert message in response.json().get("message", "")
