"""Without access control, a server with Kubernetes objects or jobs still rejects strangers.

`test_matrix` checks each route. These tests are about the owner's commands, and about the moments
at which the mode begins and ends.
"""

from __future__ import annotations

import asyncio
import json
from typing import TYPE_CHECKING

import httpx2
import pytest
from tests.support.cli import InnerCli
from tests.support.node import NodeProcess
from tests.support.orchestrator.server import Orchestrator
from tests.support.replication.replicas import Replicas
from tests.support.users import with_token
from tests.support.waiting import wait_until

from decube.client import tokens
from decube.client.local_token import with_local_token
from decube.client.rest import RestClient
from decube.client.routes import ACCESS, JOBS, SNAPSHOTS, TOKENS
from decube.kit.errors import Denied, Unauthenticated, Unavailable

if TYPE_CHECKING:
    from pathlib import Path

JOB = {"name": "a", "command": ["true"]}
ADMINISTRATOR = {"name": "guest", "groups": ["system:masters"]}
PROMOTE = "/api/v1/replication/promote"
SECRETS = "/kubernetes/api/v1/secrets"


def client_of(server: NodeProcess, token: str = "") -> RestClient:
    client = RestClient(server.rest_address, 30)
    client.token = token
    return client


def cli_of(server: NodeProcess) -> InnerCli:
    home = str(server.directory / "config")
    return InnerCli(
        {"DECUBE_ADDRESS": server.rest_address, "XDG_CONFIG_HOME": home},
        reason="it compares the owner with others in guarded mode",
    )


def output_of(cli: InnerCli, command: str) -> str:
    done = cli(*command.split())
    assert done.returncode == 0, (command, done.stderr)
    return done.stdout.strip()


def status_of(server: NodeProcess, path: str, token: str = "") -> int:
    headers = {"Authorization": f"Bearer {token}"} if token else {}
    return httpx2.get(
        f"http://{server.rest_address}{path}", headers=headers, timeout=30
    ).status_code


def test_the_commands_of_the_owner_need_no_flags(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The owner's token depended on jobs. A token of an earlier server is often still stored."""
    with Orchestrator(tmp_path, DECUBE_JOBS_ENABLED="false") as server:
        server.ensure_started()
        cli, archive = cli_of(server), tmp_path / "snapshot.tar"
        monkeypatch.setenv("XDG_CONFIG_HOME", cli.environment["XDG_CONFIG_HOME"])
        tokens.save_token(f"http://{server.rest_address}", "dc_of_an_earlier_server")

        snapshot = output_of(cli, "snapshots create -o name")
        output_of(cli, f"snapshots verify {snapshot}")
        output_of(cli, f"snapshots download {snapshot} {archive}")
        output_of(cli, f"snapshots delete {snapshot} --yes")
        output_of(cli, f"snapshots upload {archive}")
        output_of(cli, f"snapshots restore {snapshot} --yes")
        assert output_of(cli, "whoami -o name") == "user/system:owner"
        assert "default" in output_of(cli, "get namespaces")
        assert "guarded mode" in output_of(cli, "access status")

        eve = output_of(cli, "access tokens create eve")
        output_of(cli, "access grant view --user eve")
        as_eve = with_token(server, eve)
        assert as_eve("snapshots", "restore", snapshot, "--yes").returncode == 11
        wrong = cli.with_variables(DECUBE_TOKEN="wrong")  # noqa: S106
        assert wrong("access", "tokens", "list").returncode == 10

        output_of(cli, "access init --user ada --yes")
        output_of(cli, "access off --yes")
        assert output_of(cli, "whoami -o name") == "user/ada"
        with pytest.raises(Unauthenticated, match="only its owner or an administrator"):
            client_of(server).call("POST", f"{ACCESS}/init", body={})


def test_a_user_cannot_give_out_more_than_it_has(tmp_path: Path) -> None:
    """Without access control, the routes skipped the checks against escalation."""
    with Orchestrator(tmp_path) as server:
        server.ensure_started()
        owner = with_local_token(client_of(server))
        rule = {"apiGroups": ["*"], "resources": ["tokens", "rolebindings"], "verbs": ["create"]}
        kind = {"apiVersion": "rbac.authorization.k8s.io/v1", "kind": "ClusterRole"}
        role = {**kind, "metadata": {"name": "clerk"}, "rules": [rule]}
        owner.call("PUT", f"{ACCESS}/clusterroles/clerk", body=role)
        owner.call("PUT", f"{ACCESS}/grants", query={"role": "clerk", "user": "bob"})
        bob = client_of(server, owner.call("POST", TOKENS, body={"name": "bob"})["token"])
        bob.call("POST", TOKENS, body={"name": "bob"})
        grant = {"role": "cluster-admin", "user": "bob"}
        for method, path, arguments in (
            ("POST", TOKENS, {"body": ADMINISTRATOR}),
            ("POST", f"{ACCESS}/init", {"body": {"user": "bob"}}),
            ("PUT", f"{ACCESS}/namespaces/default/grants", {"query": grant}),
        ):
            with pytest.raises(Denied):
                bob.call(method, path, **arguments)  # type: ignore[arg-type]


def test_what_a_stranger_planted_does_not_open_the_orchestrator(tmp_path: Path) -> None:
    """Tokens and grants from the time of the open server counted on the Kubernetes API."""
    with NodeProcess(tmp_path) as plain:
        plain.ensure_started()
        stranger, cli = client_of(plain), cli_of(plain)
        planted = [
            stranger.call("POST", TOKENS, body=ADMINISTRATOR)["token"],
            stranger.call("POST", f"{ACCESS}/init", body={})["token"],
        ]
        for subject in ({"user": "system:anonymous"}, {"group": "system:authenticated"}):
            stranger.call("PUT", f"{ACCESS}/grants", query={"role": "cluster-admin", **subject})
        name = "system:public-info-viewer"
        role = stranger.call("GET", f"{ACCESS}/clusterroles/{name}")
        role["rules"].append({"apiGroups": ["*"], "resources": ["*"], "verbs": ["*"]})
        stranger.call("PUT", f"{ACCESS}/clusterroles/{name}", body=role)
        bob, eve = (output_of(cli, f"access tokens create {user}") for user in ("bob", "eve"))
        output_of(cli, "access grant edit --user bob")
        plain.stop()

    with Orchestrator(tmp_path) as server:
        server.ensure_started()
        for token in planted:
            assert status_of(server, SECRETS, token) == status_of(server, TOKENS, token) == 401
        assert [status_of(server, SECRETS, token) for token in ("", eve, bob)] == [403, 403, 200]
        assert "a grant is removed" in server.log.read_text()
        output_of(cli_of(server), "access grant view --user system:anonymous")
        server.stop()
        server.ensure_started()
        assert status_of(server, "/kubernetes/api/v1/pods") == 200, "later grants stay"
        server.stop()

    with NodeProcess(tmp_path) as without_orchestrator:
        without_orchestrator.ensure_started()
        assert status_of(without_orchestrator, TOKENS) == 401


def test_the_mode_follows_the_jobs_of_the_store(node: NodeProcess) -> None:
    """A stranger could restore a snapshot with its own jobs, which the owner's executors ran."""
    node.ensure_started()
    stranger, owner = client_of(node), with_local_token(client_of(node))
    planted = stranger.call("POST", TOKENS, body=ADMINISTRATOR)["token"]
    trusted = owner.call("POST", TOKENS, body=ADMINISTRATOR)["token"]
    stranger.call("POST", SNAPSHOTS, body={"name": "open"})
    assert stranger.call("POST", f"{SNAPSHOTS}/open/verify")["valid"]
    owner.call("POST", JOBS, body=JOB)
    for path in (SNAPSHOTS, f"{SNAPSHOTS}/open/verify"):
        with pytest.raises(Unauthenticated):
            stranger.call("POST", path)
    assert [status_of(node, TOKENS, token) for token in ("", planted, trusted)] == [401, 401, 200]
    with pytest.raises(Unauthenticated):
        client_of(node, planted).call("PUT", ACCESS, body={"is_on": True})
    owner.call("DELETE", f"{JOBS}/a")
    # The mode ends when the server has also removed its secret for jobs.
    wait_until(lambda: status_of(node, TOKENS) == 200, "the routes are open again")


async def test_a_standby_rejects_what_its_primary_rejects(tmp_path: Path) -> None:
    """A standby forwards with the rights of a server, and can be promoted."""

    def check(primary: NodeProcess, standby: NodeProcess) -> None:
        with_local_token(client_of(primary)).call("POST", JOBS, body=JOB)
        for path, body in (
            (TOKENS, ADMINISTRATOR),
            (f"{SNAPSHOTS}/a/restore", {}),
            (PROMOTE, None),
        ):
            with pytest.raises((Unauthenticated, Unavailable)):
                client_of(standby).call("POST", path, body=body)

    async with Replicas(tmp_path) as servers:
        await asyncio.to_thread(check, servers["a"], servers["b"])
        await servers.wait_until_equal()
        servers["a"].kill()
        with pytest.raises(Unauthenticated):
            client_of(servers["b"]).call("POST", PROMOTE)
        promoted = output_of(cli_of(servers["b"]), "replication promote --yes -o json")
        assert json.loads(promoted)["role"] == "primary"


def test_the_opt_out_opens_the_routes_and_warns(tmp_path: Path) -> None:
    """A script gets a working token without one, as before `access.insecure_open_routes`."""
    with Orchestrator(tmp_path, DECUBE_ACCESS_INSECURE_OPEN_ROUTES="true") as server:
        server.ensure_started()
        token = client_of(server).call("POST", TOKENS, body=ADMINISTRATOR)["token"]
        assert status_of(server, SECRETS, token) == 200
        assert "access.insecure_open_routes" in server.log.read_text()
