"""Teams that share a name one after the other, or a limit at the same time, stay apart.

The requests are the generated ones of `test_two_teams.py`, also aimed at the past.
"""

from __future__ import annotations

import json
import re
from contextlib import ExitStack, closing
from typing import TYPE_CHECKING, Final

import pytest
from tests.support.jobs.two_teams.caller import Caller
from tests.support.jobs.two_teams.cluster import CANARY, KNOWN, OWN, Team, administrator_of
from tests.support.jobs.two_teams.requests import (
    Request,
    Target,
    grpc_requests,
    kubernetes_requests,
    rest_requests,
)
from tests.support.orchestrator.server import Orchestrator
from tests.support.users import logged_in
from tests.support.waiting import wait_until
from tools.ports import free_port

if TYPE_CHECKING:
    from collections.abc import Iterator

    from tests.support.jobs.runbooks import Member

CORE: Final = f"/api/v1/namespaces/{KNOWN}"
SECRET_HISTORY: Final = f"/kubernetes/decube/v1/history{CORE}/secrets/{KNOWN}"
DENIED: Final = 11
CONFIG_MAP: Final = {"apiVersion": "v1", "kind": "ConfigMap"}


class Cluster:
    """A namespace that was filled and deleted, and the team that has its name now."""

    def __init__(self, node: Orchestrator) -> None:
        self.node, self.ada = node, administrator_of(node)
        earlier = Team(node, self.ada, KNOWN, CANARY)
        self.empty_revision = self._revision()
        earlier.fill()
        self.full_revision = self._revision()
        self.secret_revision = earlier.admin.call("GET", SECRET_HISTORY)["items"][0]["revision"]
        jobs = earlier.admin.call("GET", "/api/v1/jobs", query={"namespace": KNOWN, "limit": "1"})
        self.jobs_token = jobs["continue"]
        self.target = Target(KNOWN, tuple(earlier.runs.values()), earlier.sha256, earlier.session)
        earlier.finish()
        self.label_as_team()
        self.ada.call("DELETE", f"/kubernetes{CORE}")
        wait_until(lambda: KNOWN not in self._namespaces(), "the namespace is gone")
        self.successor = Team(node, self.ada, KNOWN, "harmless")
        self.other = Team(node, self.ada, OWN, "harmless")
        for team in (self.successor, self.other):
            wait_until(lambda team=team: may_list(node, team.admin, team.name), "the role applies")

    def label_as_team(self) -> None:
        """Make the namespace a team's."""
        self.set_metadata(labels={"decube.io/team": "true"})

    def set_metadata(self, **fields: dict[str, str]) -> None:
        """Replace fields of the Namespace's metadata, as the administrator."""
        namespace = self.ada.call("GET", f"/kubernetes{CORE}")
        namespace["metadata"] |= fields
        self.ada.call("PUT", f"/kubernetes{CORE}", body=namespace)

    def _revision(self) -> str:
        path = f"/kubernetes{CORE}/configmaps"
        return str(self.ada.call("GET", path)["metadata"]["resourceVersion"])

    def _namespaces(self) -> list[str]:
        items = self.ada.call("GET", "/kubernetes/api/v1/namespaces")["items"]
        return [item["metadata"]["name"] for item in items]

    def reads(self) -> Iterator[Request]:
        """Yield each generated read, and its variants at earlier revisions."""
        index = self.ada.call("GET", "/kubernetes/")
        roots = (path for path in index["paths"] if re.fullmatch(r"/api/v1|/apis/.+/.+", path))
        discovery = {root: self.ada.call("GET", f"/kubernetes{root}") for root in roots}
        document, session = self.ada.call("GET", "/openapi.json"), self.successor.session
        yield from rest_requests(document, self.node.rest_address, self.target, session)
        yield from grpc_requests(self.target, session)
        for request in kubernetes_requests(discovery | {"/": {"paths": []}}, self.target):
            path = f"/kubernetes{request.path}"
            if request.operation.startswith("watch"):
                path += f"&resourceVersion={self.empty_revision}"
            elif request.operation.startswith("list") and "?" not in path:
                path += f"?resourceVersion={self.full_revision}&resourceVersionMatch=Exact"
            if f"/{KNOWN}" in path:
                yield request._replace(path=path)
        yield get(
            f"/api/v1/pods?namespace={KNOWN}&watch=true&resource_version={self.empty_revision}"
        )
        yield get(f"/api/v1/jobs?namespace={KNOWN}&continue={self.jobs_token}")


def get(path: str) -> Request:
    return Request(f"GET {path}", "GET", path)


def may_list(node: Orchestrator, member: Member, namespace: str) -> bool:
    with closing(Caller(node, member.token)) as caller:
        return caller.send(get(f"/kubernetes/api/v1/namespaces/{namespace}/secrets")).is_ok


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    directory = tmp_path_factory.mktemp("teams-over-time")
    settings = {
        "DECUBE_JOBS_EXECUTOR_TTL": "1h",
        "DECUBE_JOBS_VAULT_ADDRESS": f"http://127.0.0.1:{free_port()}",  # It has no credentials.
        "DECUBE_JOBS_VAULT_NAMESPACE_PATHS": "secret/{namespace}",
    }
    with Orchestrator(directory, **settings) as node:
        node.ensure_started()
        yield Cluster(node)


def test_a_team_learns_nothing_of_the_earlier_one_with_its_name(cluster: Cluster) -> None:
    """The history, a watch, an exact list and a continue token had the earlier team's objects."""
    with closing(Caller(cluster.node, cluster.successor.admin.token)) as caller:
        reads = [request for request in dict.fromkeys(cluster.reads()) if request.is_read]
        leaks = [request.path for request in reads if CANARY in caller.send(request).text]
    assert not leaks


def test_only_who_reads_all_namespaces_reverts_to_an_earlier_team(cluster: Cluster) -> None:
    body = json.dumps({"revision": cluster.secret_revision}).encode()
    revert = Request("", "POST", f"{SECRET_HISTORY}?dryRun=All", body)
    exact = f"resourceVersion={cluster.full_revision}&resourceVersionMatch=Exact"
    with closing(Caller(cluster.node, cluster.successor.admin.token)) as caller:
        assert caller.send(revert).status == "404"
    with closing(Caller(cluster.node, cluster.ada.token)) as caller:
        assert caller.send(revert).is_ok
        assert CANARY in caller.send(get(f"/kubernetes{CORE}/configmaps?{exact}")).text


def test_a_team_has_its_own_history_from_the_start(cluster: Cluster) -> None:
    member, path = cluster.successor.admin, f"{CORE}/configmaps"
    member.call("POST", f"/kubernetes{path}", body={"metadata": {"name": "own"}})
    member.call("DELETE", f"/kubernetes{path}/own")
    entries = member.call("GET", f"/kubernetes/decube/v1/history{path}/own")["items"]
    assert [entry["type"] for entry in entries] == ["Deleted", "Created"]
    revert = {"revision": entries[-1]["revision"]}
    member.call("POST", f"/kubernetes/decube/v1/history{path}/own", body=revert)
    assert member.call("GET", f"/kubernetes{path}/own")


def test_a_team_gets_the_name_of_an_earlier_one_outside_only_from_an_administrator(
    cluster: Cluster,
) -> None:
    """It read the earlier team's path in Vault, and its tokens had the same subjects."""
    team, query = cluster.successor, {"namespace": KNOWN}
    cluster.label_as_team()
    run_token = team.start_run_as_account()
    secrets = [{"name": "KEY", "vault": {"path": f"secret/{KNOWN}/db", "key": "password"}}]
    job = {"name": "vault", "command": ["true"], "env_vars": {"secrets": secrets}}
    team.admin.call("POST", "/api/v1/jobs", query=query, body=job)
    account = f"/kubernetes{CORE}/serviceaccounts/{KNOWN}/token"

    def post(token: str, path: str, **body: object) -> str:
        with closing(Caller(cluster.node, token)) as caller:
            outcome = caller.send(Request("", "POST", path, json.dumps(body).encode()))
        return "issued" if outcome.is_ok else outcome.text

    def outcomes() -> list[str]:
        return [
            post(run_token, "/api/v1/oidc-tokens", audience="cloud"),
            post(team.admin.token, account, spec={"audiences": ["cloud"]}),
            str(team.admin.call("GET", "/api/v1/jobs/vault/secrets", query=query)),
        ]

    for outcome in outcomes():
        assert f"an earlier namespace had the name {KNOWN}" in outcome
    assert post(team.admin.token, account, spec={}) == "issued", "for the cluster itself"
    cluster.set_metadata(annotations={"decube.io/inherit-trust": "true"})
    of_run, of_account, of_vault = outcomes()
    assert (of_run, of_account) == ("issued", "issued")
    assert "set jobs.vault.token_file" in of_vault


def test_the_job_commands_of_a_member_use_its_team(cluster: Cluster) -> None:
    """They needed `-n`, although such a user can reach no global job."""
    cluster.label_as_team()
    member, job = logged_in(cluster.node, "", user=KNOWN), {"name": "report", "command": ["true"]}
    member.succeed("jobs", "create", "-f", "-", typed=json.dumps(job))
    assert f"{KNOWN}/report" in member.succeed("jobs", "list")
    member.succeed("jobs", "schedule", "create", "once", "report", "--at", "2099-01-01T00:00:00")
    as_global = json.dumps(job | {"namespace": ""})
    assert member("jobs", "create", "-f", "-", typed=as_global).returncode == DENIED
    assert member("jobs", "runs", "--job", f"{OWN}/report").returncode == DENIED

    # Where all users may run global jobs, a script for one must not start the team's.
    kubectl, everybody = cluster.node.kubectl, "--group=system:authenticated"
    kubectl("create", "clusterrolebinding", "all", "--clusterrole=view", everybody)
    try:
        wait_until(lambda: f"{KNOWN}/report" not in member.succeed("jobs", "list"), "it is global")
    finally:
        kubectl("delete", "clusterrolebinding", "all")
    wait_until(lambda: f"{KNOWN}/report" in member("jobs", "list").stdout, "the role is gone")


def tokens_of_accounts(cluster: Cluster, *names: str) -> list[str]:
    """Return the tokens of new service accounts that may edit the namespace."""
    tokens, member = [], cluster.successor.admin
    for name in names:
        accounts = f"/kubernetes{CORE}/serviceaccounts"
        member.call("POST", accounts, body={"metadata": {"name": name}})
        cluster.successor.bind(f"system:serviceaccount:{KNOWN}:{name}", "edit")
        issued = member.call("POST", f"{accounts}/{name}/token", body={"spec": {}})
        tokens.append(issued["status"]["token"])
        with closing(Caller(cluster.node, tokens[-1])) as caller:
            secrets = get(f"/kubernetes{CORE}/secrets")
            wait_until(lambda: caller.send(secrets).is_ok, "the role applies")  # noqa: B023
    return tokens


def test_the_accounts_and_members_of_a_team_have_one_share(cluster: Cluster) -> None:
    """Each service account had the limit of a user, and a team can create any number."""
    tokens = [*tokens_of_accounts(cluster, "a", "b"), cluster.successor.admin.token]
    with ExitStack() as stack:

        def watch(token: str, namespace: str) -> int:
            path = f"/kubernetes/apis/jobs.decube.io/v1/namespaces/{namespace}/jobdefinitions"
            caller = stack.enter_context(closing(Caller(cluster.node, token)))
            return stack.enter_context(caller.open(get(f"{path}?watch=true"))).status

        assert [watch(token, KNOWN) for token in tokens * 11] == [200] * 32 + [429]
        assert watch(cluster.other.admin.token, OWN) == 200


@pytest.mark.slow
def test_a_team_cannot_fill_the_queue_of_plans(cluster: Cluster) -> None:
    tokens = [*tokens_of_accounts(cluster, "c", "d"), cluster.successor.admin.token]
    with ExitStack() as stack:

        def plan(token: str, namespace: str) -> Caller:
            metadata = {"name": "planned", "namespace": namespace}
            change = {"type": "apply", "manifest": CONFIG_MAP | {"metadata": metadata}}
            body = json.dumps({"changes": [change]}).encode()
            caller = stack.enter_context(closing(Caller(cluster.node, token)))
            caller.start(Request("", "POST", "/kubernetes/decube/v1/change-plans", body))
            return caller

        flood = [plan(token, KNOWN) for token in tokens * 3]
        assert plan(cluster.other.admin.token, OWN).finish().status == "200"
        rejected = [outcome for caller in flood if not (outcome := caller.finish()).is_ok]
    assert rejected
    assert all("has 3 unfinished plans" in outcome.text for outcome in rejected)
