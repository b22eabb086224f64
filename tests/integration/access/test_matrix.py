"""Every principal against every API, in every mode.

`matrix.txt` says who may use each route, call and Kubernetes resource. It is written by hand, so a
new one fails until its author has decided that. The etcd port has its own table.
"""

from __future__ import annotations

import http.client
import re
import ssl
from contextlib import closing, contextmanager
from pathlib import Path
from typing import TYPE_CHECKING, Final, Literal, NamedTuple

import grpc
import pytest
from tests.support.access.principals import (
    NAME,
    SOCKET,
    Http,
    Principal,
    create_principals,
    is_call_admitted,
    owner_of,
    rest_of,
)
from tests.support.node import NodeProcess
from tests.support.orchestrator.server import Orchestrator
from tools.permission_tables import calls, parts, routes

import decube
from decube.client.kubernetes.kubeconfig import load_client_config
from decube.client.routes import ACCESS, BACKUP_LOCATION, CLUSTER_SECRET, JOBS, KUBERNETES

if TYPE_CHECKING:
    from collections.abc import Iterator

Mode = Literal["open", "guarded", "access control"]
SOURCE: Final = Path(decube.__file__).parent
OF_ORCHESTRATOR: Final = (
    "/api/v1/keyring",
    KUBERNETES,
    "/healthz",
    "/api/v1/nodes",
    BACKUP_LOCATION,
    CLUSTER_SECRET,
)
PROCTOR: Final = {"DECUBE_JOBS_PROCTOR_API": "true"}
BODIES: Final = {
    "POST /decube/v1/node-certificates": b'{"node": "other", "request": ""}',
    "POST /decube/v1/join/server": b'{"role": "server", "name": "other", "host": "other"}',
}
"""For routes that read their body before they know whose permission counts."""


class Entry(NamedTuple):
    """A line of the table; its header describes the columns."""

    api: str
    rule: str
    role: str
    operation: str


ENTRIES: Final = [
    Entry(*line.split(maxsplit=3))
    for line in Path(__file__).with_name("matrix.txt").read_text().splitlines()
    if line and not line.startswith("#")
]


def entries_of(api: str) -> list[Entry]:
    return [entry for entry in ENTRIES if entry.api == api]


def is_expected(entry: Entry, principal: Principal, mode: Mode) -> bool:
    """Return whether REST or gRPC must admit a request."""
    is_own_work = entry.role == "executor" and principal.name == "executor"
    has_role = is_own_work or principal.has(entry.role.replace("executor", "cluster-admin"))
    if mode == "access control":
        # Public calls ignore the token; REST rejects a wrong one everywhere.
        return has_role or (entry.api, entry.role) == ("grpc", "everybody")
    if principal.name.startswith("owner"):
        return True
    is_guarded = entry.rule in ("guarded", "private")
    return entry.rule == "open" or (is_guarded and (mode == "open" or has_role))


def check_rest_and_grpc(server: NodeProcess, principals: list[Principal], mode: Mode) -> None:
    assert calls().keys() == {entry.operation for entry in entries_of("grpc")}
    wrong = []
    with grpc.insecure_channel(server.grpc_address) as channel:
        for principal in principals:
            with rest_of(server, principal) as rest:
                for entry in entries_of("rest"):
                    method, path = entry.operation.split()
                    if path.startswith(OF_ORCHESTRATOR) and not isinstance(server, Orchestrator):
                        continue
                    if (entry.rule, mode) == ("private", "open"):
                        continue  # Its handler decides, which an invalid body does not reach.
                    is_admitted = rest.is_admitted(method, re.sub(r"{.*?}", NAME, path))
                    if is_admitted != is_expected(entry, principal, mode):
                        wrong.append((principal.name, entry.operation, is_admitted))
            for entry in entries_of("grpc") if principal is not SOCKET else ():
                is_admitted = is_call_admitted(channel, entry.operation, principal)
                if is_admitted != is_expected(entry, principal, mode):
                    wrong.append((principal.name, entry.operation, is_admitted))
    assert not wrong, "\n".join(map(str, wrong))


@contextmanager
def kubernetes_of(server: Orchestrator, principal: Principal) -> Iterator[Http]:
    """Connect to the port of the Kubernetes API. There, the owner has a certificate."""
    context = load_client_config(server.kubeconfig).destination.context
    if principal is not SOCKET:
        context = ssl.create_default_context(cafile=server.kubeconfig.with_name("ca.crt"))
    connection = http.client.HTTPSConnection(server.kubernetes_address, timeout=60, context=context)
    with closing(connection):
        yield Http(connection, principal.token)


def kubernetes_requests(server: Orchestrator) -> dict[str, tuple[str, str]]:
    """Return method and path for a read and a write of each served resource, by its entry."""
    requests = {}
    with kubernetes_of(server, SOCKET) as api:
        groups = [group["preferredVersion"] for group in api.get("/apis")["groups"]]
        for root in ("/api/v1", *(f"/apis/{group['groupVersion']}" for group in groups)):
            group = root.split("/")[2] if root != "/api/v1" else "core"
            for resource in api.get(root)["resources"]:
                plural, _, subresource = resource["name"].partition("/")
                scope = "/namespaces/default" if resource["namespaced"] else ""
                collection = f"{root}{scope}/{plural}"
                item = f"{collection}/absent/{subresource}".rstrip("/")
                paths = {
                    "get": ("GET", item),
                    "create": ("POST", item if subresource else collection),
                    "update": ("PUT", item),
                }
                verbs = [verb for verb in paths if verb in resource["verbs"]][:2]
                requests |= {f"{verb} {group}/{resource['name']}": paths[verb] for verb in verbs}
    return requests


def check_kubernetes(server: Orchestrator, principals: list[Principal], mode: Mode) -> None:
    """Check the Kubernetes API, to which the mode makes a difference only for jobs."""
    requests, wrong = kubernetes_requests(server), []
    assert requests.keys() == {entry.operation for entry in entries_of("kubernetes")}
    for entry in entries_of("path"):
        method, path = entry.operation.split()
        requests[entry.operation] = (method, path.replace("{node}", NAME))
    for principal in principals:
        known = principal._replace(role="user") if principal.name == "account" else principal
        with kubernetes_of(server, principal) as api:
            for entry in (*entries_of("kubernetes"), *entries_of("path")):
                body = BODIES.get(entry.operation, b"[]")
                is_admitted = api.is_admitted(*requests[entry.operation], body)
                is_listed = entry.rule == "all" or known.name in entry.rule.split(",")
                role = (
                    "masters" if entry.rule == "jobs" and mode != "access control" else entry.role
                )
                if is_admitted != (known.has(role) or is_listed):
                    wrong.append((principal.name, entry.operation, is_admitted))
    assert not wrong, "\n".join(map(str, wrong))


def orchestrator_in(directory: Path, **settings: str) -> Orchestrator:
    nodes = directory / "apiserver.yaml"
    nodes.write_text("nodes: [{name: a, ip: 127.0.0.1, port: 10250}]")
    return Orchestrator(directory, MUBE_APISERVER_CONFIG=str(nodes), **PROCTOR, **settings)


def with_account(server: Orchestrator, principals: list[Principal]) -> list[Principal]:
    """Add a service account, which only the Kubernetes API knows."""
    owner, accounts = owner_of(server), "/kubernetes/api/v1/namespaces/default/serviceaccounts"
    owner.call("POST", accounts, body={"metadata": {"name": "web"}})
    token = owner.call("POST", f"{accounts}/web/token", body={"spec": {}})["status"]["token"]
    return [*principals, Principal("account", None, token)]


def test_the_table_has_every_route() -> None:
    declared = {f"{method} {path}" for method, path, _ in routes(optional=True)}
    assert declared == {entry.operation for entry in entries_of("rest")}

    sources = [file.read_text() for file in SOURCE.rglob("*.py")]
    serving = r"(?ms)^class (\w+)\(Part\):(?:(?!^class ).)*?    def (?:rest_routes|grpc_methods)\("
    found = {name for text in sources for name in re.findall(serving, text)}
    listed = {type(part).__name__ for part in parts(optional=True)}
    assert found - listed == {"KubernetesControlPlanePart"}, (
        "tools/permission_tables.py lists all parts"
    )


def test_a_server_without_jobs_and_with_them(tmp_path: Path) -> None:
    with NodeProcess(tmp_path, **PROCTOR) as server:
        server.ensure_started()
        principals = create_principals(server)
        check_rest_and_grpc(server, principals, "open")
        owner_of(server).call("POST", JOBS, body={"name": "kept", "command": ["true"]})
        check_rest_and_grpc(server, principals, "guarded")


@pytest.mark.parametrize("mode", ["guarded", "access control", "open"])
def test_a_server_with_the_orchestrator(tmp_path: Path, mode: Mode) -> None:
    """Anonymous requests to REST created administrators of the Kubernetes API."""
    opt_out = {"DECUBE_ACCESS_INSECURE_OPEN_ROUTES": "true"} if mode == "open" else {}
    with orchestrator_in(tmp_path, **opt_out) as server:
        server.ensure_started()
        principals = with_account(server, create_principals(server))
        owner = owner_of(server)
        served = owner.call("GET", "/openapi.json")["paths"]
        described = {f"{method.upper()} {path}" for path in served for method in served[path]}
        assert described <= {entry.operation for entry in entries_of("rest")}
        if mode == "access control":
            owner.token = next(user.token for user in principals if user.name == "administrator")
            owner.call("PUT", ACCESS, body={"is_on": True})
        check_kubernetes(server, principals, mode)
        check_rest_and_grpc(server, principals, mode)
