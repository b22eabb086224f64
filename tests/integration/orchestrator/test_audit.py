"""The audit log has the facts of kube-apiserver's audit events."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING, Any, NamedTuple

import pytest
from tests.support.cli import Cli
from tests.support.orchestrator.api_servers import ADMIN_TOKEN, RealApiServer
from tests.support.orchestrator.kubernetes_requests import response_of
from tests.support.orchestrator.server import Orchestrator
from tests.support.waiting import wait_until

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

CORE = "/api/v1/namespaces/default"
LEASES = "/apis/coordination.k8s.io/v1/namespaces/default/leases"
AS_BOB = {"Impersonate-User": "bob"}
AS_ROOT = {"Impersonate-User": "root", "Impersonate-Group": "system:masters"}
METADATA = {"Accept": "application/json;as=PartialObjectMetadata;g=meta.k8s.io;v=v1"}
MERGE = {"Content-Type": "application/merge-patch+json"}
POD = {"metadata": {"name": "web"}, "spec": {"containers": [{"name": "main", "image": "any"}]}}


class Call(NamedTuple):
    method: str
    path: str
    body: Any = None
    headers: dict[str, str] | None = None


CALLS = (
    Call("POST", f"{CORE}/secrets", {"metadata": {"name": "db"}}),
    Call("POST", f"{CORE}/secrets", {"metadata": {"name": "db"}}),
    Call("POST", f"{CORE}/secrets", {"metadata": {"name": "Invalid"}}),
    Call("GET", f"{CORE}/secrets/db", headers=METADATA),
    Call("GET", f"{CORE}/secrets/db", headers=AS_BOB),
    Call("GET", f"{CORE}/secrets/db", headers={"Authorization": "Bearer wrong"}),
    Call("GET", f"{CORE}/secrets?fieldSelector=metadata.name%3Ddb"),
    Call("GET", "/api/v1/secrets?watch=1&timeoutSeconds=1"),
    Call("PATCH", f"{CORE}/secrets/db", {"metadata": {"labels": {"a": "b"}}}, MERGE),
    Call("DELETE", f"{CORE}/secrets/db", headers=AS_ROOT),
    Call("DELETE", f"{CORE}/secrets"),
    Call("POST", LEASES, {"metadata": {"name": "lock"}}),
    Call("GET", f"{LEASES}/lock", headers={"X-Forwarded-For": "192.0.2.1"}),
    Call("POST", "/api/v1/nodes", {"metadata": {"name": "one"}}),
    Call("PATCH", "/api/v1/nodes/one/status", {"status": {}}, MERGE),
    Call("POST", f"{CORE}/pods", POD),
    Call("POST", f"{CORE}/pods/web/binding", {**POD, "spec": None, "target": {"name": "one"}}),
    Call("POST", f"{CORE}/pods/web/exec?command=id", headers=AS_BOB),
    Call("GET", f"{CORE}/status"),
    Call("GET", "/apis/example.com/v2/namespaces/default/widgets/a"),
    Call("POST", "/unknown", {}),
    Call("GET", "/apis"),
)


class Audited(NamedTuple):
    """A server, the token of its user `admin`, and its audit log."""

    url: str
    token: str
    log: Path

    def entries_of(self, call: Call) -> list[dict[str, Any]]:
        """Send a request, and return its entries by the id in the response."""
        body = None if call.body is None else json.dumps(call.body)
        headers = {"User-Agent": "tests/1", **(call.headers or {})}
        with response_of(self.url + call.path, self.token, call.method, body, headers) as response:
            response.read()
            audit_id = response.headers["Audit-Id"]

        def lines() -> list[str]:
            return [line for line in self.log.read_text().splitlines() if audit_id in line]

        ends = ('"event":"request"', '"stage":"ResponseComplete"', '"code":401')
        wait_until(lambda: any(end in line for line in lines() for end in ends), "the last entry")
        return [json.loads(line) for line in lines()]


@pytest.fixture(scope="module")
def ours(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Audited]:
    directory = tmp_path_factory.mktemp("audited")
    with Orchestrator(directory, DECUBE_ACCESS_AUDIT_LEVEL="request-response") as server:
        server.ensure_started()
        environment = {"DECUBE_ADDRESS": server.rest_address, "HOME": str(directory)}
        cli = Cli(environment, reason="only the owner can turn access control on")
        assert cli("access", "init", "--user", "admin", "--yes").returncode == 0
        assert cli("access", "grant", "cluster-admin", "--user", "admin").returncode == 0
        token = cli("access", "tokens", "create", "admin").stdout.strip()
        yield Audited(f"https://{server.kubernetes_address}", token, directory / "data/audit.log")


@pytest.fixture
def real(tmp_path: Path) -> Iterator[Audited]:
    policy, log = tmp_path / "policy.json", tmp_path / "audit.log"
    rule = {"level": "Metadata", "omitStages": ["RequestReceived"]}
    policy.write_text(
        json.dumps({"apiVersion": "audit.k8s.io/v1", "kind": "Policy", "rules": [rule]})
    )
    with RealApiServer(tmp_path, f"--audit-policy-file={policy}", f"--audit-log-path={log}") as api:
        api.ensure_started()
        yield Audited(api.address, ADMIN_TOKEN, log)


def facts_of_event(event: dict[str, Any]) -> dict[str, Any]:
    """Return the facts of Kubernetes' event under the names of DeCube's log."""
    about, impersonated = event.get("objectRef", {}), event.get("impersonatedUser", {})
    *forwarded, address = event["sourceIPs"]
    return {
        "user": event["user"].get("username", "system:anonymous"),
        "impersonated_user": impersonated.get("username"),
        "impersonated_groups": impersonated.get("groups"),
        "verb": event["verb"],
        "api_group": about.get("apiGroup"),
        "api_version": about.get("apiVersion"),
        "resource": "/".join(about[key] for key in ("resource", "subresource") if key in about)
        or None,
        "subresource": about.get("subresource"),
        "namespace": about.get("namespace"),
        "name": about.get("name"),
        "request_uri": event["requestURI"],
        "address": address,
        "forwarded_for": ", ".join(forwarded) or None,
        "user_agent": event["userAgent"],
        "status": event["responseStatus"]["code"],
    }


def test_entries_have_the_facts_of_kubernetes(ours: Audited, real: Audited) -> None:
    """They lacked the impersonator, new names, Leases and more, and `Accept` changed them."""
    for call in CALLS:
        expected = facts_of_event(real.entries_of(call)[-1])
        entry = ours.entries_of(call)[-1]
        assert {name: entry.get(name) for name in expected} == expected, call


def test_a_watch_has_an_entry_at_its_start_and_at_its_end(ours: Audited) -> None:
    entries = ours.entries_of(Call("GET", f"{CORE}/pods?watch=1&timeoutSeconds=1"))
    assert [entry["event"] for entry in entries] == ["stream started", "request"]


def test_a_generated_name_and_the_bodies_are_logged(ours: Audited) -> None:
    sent = {"metadata": {"generateName": "settings-"}, "data": {"color": "red"}}
    (entry,) = ours.entries_of(Call("POST", f"{CORE}/configmaps", sent))
    assert entry["name"] == entry["response_body"]["metadata"]["name"] != "settings-"
    assert entry["request_body"] == sent


def test_credentials_are_never_logged(ours: Audited) -> None:
    secret = {"metadata": {"name": "login"}, "stringData": {"a": "planted"}}
    command = "command=login&command=--password&command=planted&command=TOKEN%3Dplanted"
    for call in (
        Call("POST", f"{CORE}/secrets", secret),
        Call("POST", f"{CORE}/serviceaccounts/default/token", {"spec": {}}),
        Call("POST", "/decube/v1/node-tokens", {}),
        Call("POST", f"{CORE}/pods/missing/exec?{command}"),
    ):
        (entry,) = ours.entries_of(call)
        assert (entry["user"], entry["result"], bool(entry["name"])) == ("admin", "allowed", True)
        assert "planted" not in json.dumps(entry)
        assert entry["status"] == 404 or "response_body" not in entry


def test_a_revert_is_logged_as_a_write_to_its_object_without_bodies(ours: Audited) -> None:
    ours.entries_of(Call("POST", f"{CORE}/configmaps", {"metadata": {"name": "reverted"}}))
    path = f"/decube/v1/history{CORE}/configmaps/reverted"
    with response_of(ours.url + path, ours.token, "GET", None, {}) as response:
        (created,) = json.loads(response.read())["items"]
    (entry,) = ours.entries_of(Call("POST", path, {"revision": created["revision"]}))
    assert (entry["verb"], entry["resource"], entry["name"]) == ("update", "configmaps", "reverted")
    assert entry["status"] == 200
    assert "changes" not in json.dumps(entry)
