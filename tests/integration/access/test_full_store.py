"""What an administrator needs on a full store works there, and through a login."""

from __future__ import annotations

import asyncio
import json
from contextlib import ExitStack, closing, suppress
from itertools import count
from typing import TYPE_CHECKING

import pytest
from tests.support.access.secured import secure, succeed
from tests.support.cli import Cli
from tests.support.node import EtcdProcess, NodeProcess
from tests.support.orchestrator.server import Orchestrator
from tests.support.replication.replicas import Replicas
from tests.support.replication.three_machines import ClusteredServer, call_rest, free_peer_port
from tests.support.users import as_owner, logged_in
from tests.support.waiting import wait_until

from decube.client.rest import RestClient
from decube.client.routes import ALARMS
from decube.kit.errors import Denied, Exhausted
from decube.store.quota import MIGRATION_FENCE

if TYPE_CHECKING:
    from collections.abc import Callable
    from pathlib import Path

QUOTA_BYTES = 8 << 20
QUOTA = {"DECUBE_ETCD_QUOTA_BACKEND_BYTES": str(QUOTA_BYTES)}
EXHAUSTED, UNAUTHENTICATED, DENIED = 9, 10, 11


def user_of(server: NodeProcess, name: str) -> Callable[..., str]:
    """Return a function that runs a command with a user's own configuration directory."""
    home = {"XDG_CONFIG_HOME": str(server.directory / name)}

    def run(*arguments: str, code: int = 0, typed: str = "") -> str:
        cli = Cli(
            {**home, "DECUBE_ADDRESS": server.rest_address},
            reason="the tests turn access control on, and log in themselves",
        )
        done = cli(*arguments, typed=typed)
        assert done.returncode == code, done.stderr
        return done.stdout.strip()

    return run


def fill(server: NodeProcess, token: str = "") -> None:
    client = RestClient(server.rest_address, 60)
    client.token = token
    with suppress(Exhausted):
        for number in count():
            query = {"key": f"large/{number}"}
            client.call("PUT", "/api/v1/key", query=query, body={"value": "x" * 400_000})
    wait_until(lambda: not accepts_writes(server), "health reports the alarm")


def accepts_writes(server: NodeProcess) -> bool:
    return call_rest(f"http://{server.rest_address}/health", None)[0] == 200


def start(backend: str, directory: Path, stack: ExitStack) -> NodeProcess:
    if backend == "cluster":
        own = f"127.0.0.1:{free_peer_port()}"
        server: NodeProcess = stack.enter_context(
            closing(ClusteredServer(directory / "server", own, own, **QUOTA))
        )
    else:
        server = stack.enter_context(NodeProcess(directory, **QUOTA))
    server.ensure_started()
    return server


@pytest.mark.parametrize("backend", ["embedded", pytest.param("cluster", marks=pytest.mark.slow)])
def test_an_administrator_without_a_token_frees_the_store(tmp_path: Path, backend: str) -> None:
    """`access recover` needed a write, and the other commands a certificate of the etcd port."""
    with ExitStack() as stack:
        server = start(backend, tmp_path, stack)
        lost, ada = user_of(server, "lost"), user_of(server, "ada")
        fill(server, lost("access", "init", "--yes"))
        token = ada("access", "recover", "--data-dir", str(server.directory / "data"))
        ada("login", typed=token)
        assert "NOSPACE" in ada("kv", "alarm", "list")
        assert "NOSPACE" in ada("kv", "alarm", "disarm")
        ada("snapshots", "create")
        ada("kv", "compact", "--physical")
        fill(server, token)
        assert int(ada("kv", "del", "--prefix", "large/")) > 10
        wait_until(lambda: accepts_writes(server), "the server has compacted and disarmed")
        ada("pods", "create", "web")
        wait_until(
            lambda: backend == "embedded" or "stored a token" in server.log.read_text(),
            "the token is in the store",
        )
        server.stop()
        server.ensure_started()
        ada("whoami")


def test_only_administrators_grow_or_maintain_a_full_store(tmp_path: Path) -> None:
    with ExitStack() as stack:
        server = start("embedded", tmp_path, stack)
        ada, bob = user_of(server, "ada"), user_of(server, "bob")
        token = ada("access", "init", "--yes")
        created = json.loads(ada("access", "tokens", "create", "bob", "-o", "json"))
        ada("access", "grant", "admin", "--user", "bob")
        bob("login", typed=created["token"])
        fill(server, token)
        server.stop()
        server.ready_url += "?exclude=NOSPACE"
        server.ensure_started()
        client = RestClient(server.rest_address, 60)
        client.token = created["token"]
        with pytest.raises(Denied):
            client.call("DELETE", ALARMS)
        bob("pods", "create", "web", code=EXHAUSTED)
        ada("kv", "del", "--prefix", "/", code=DENIED)
        assert ada("kv", "del", "--prefix", "/decube/tables/") == "0"
        ada("access", "tokens", "create", "--signed")
        ada("access", "off", "--yes")


@pytest.mark.parametrize("backend", ["embedded", pytest.param("etcd", marks=pytest.mark.slow)])
def test_access_is_withdrawn_on_a_full_store(tmp_path: Path, backend: str) -> None:
    """Only tokens could be revoked, so the users of a role kept it."""
    with ExitStack() as stack:
        settings = QUOTA
        if backend == "etcd":
            quota = f"--quota-backend-bytes={QUOTA_BYTES}"
            etcd = stack.enter_context(EtcdProcess(tmp_path, quota, version="3.4"))
            etcd.ensure_started()
            settings = {
                "DECUBE_STORE_BACKEND": backend,
                "DECUBE_STORE_ENDPOINTS": etcd.etcd_address,
                "DECUBE_CLUSTER_SECRET": "s" * 40,
            }
        (tmp_path / "server").mkdir()
        server = stack.enter_context(Orchestrator(tmp_path / "server", **settings))
        server.ensure_started()
        ada = user_of(server, "ada")
        token = ada("access", "init", "--yes")
        for user in ("bob", "eve"):
            ada("access", "grant", "edit", "--user", user)
        server.kubectl(
            "create", "rolebinding", "team", "--clusterrole=edit", "--user=ann", "--user=joe"
        )
        server.kubectl("create", "role", "reader", "--verb=*", "--resource=secrets")
        server.kubectl("create", "rolebinding", "reader", "--role=reader", "--user=kim")
        fill(server, token)

        def patch(name: str, change: object, *, is_ok: bool = True) -> str:
            return server.kubectl("patch", name, "-p", json.dumps(change), is_ok=is_ok)

        def reading(*verbs: str) -> object:
            return {"rules": [{"apiGroups": [""], "resources": ["secrets"], "verbs": verbs}]}

        ada("access", "revoke", "edit", "--user", "bob")
        patch("rolebinding/team", {"subjects": [{"kind": "User", "name": "ann"}]})
        patch("role/reader", reading("get", "watch"))
        assert "space exceeded" in patch("role/reader", reading("list"), is_ok=False)
        ada("access", "grant", "edit", "--user", "bob", code=EXHAUSTED)
        for user, is_allowed in {"bob": False, "joe": False, "kim": False, "eve": True}.items():
            server.kubectl("auth", "can-i", "list", "secrets", f"--as={user}", is_ok=is_allowed)


@pytest.mark.slow
def test_a_role_is_revoked_right_after_a_cluster_has_filled(tmp_path: Path) -> None:
    with ExitStack() as stack:
        server = start("cluster", tmp_path, stack)
        ada = user_of(server, "ada")
        token = ada("access", "init", "--yes")
        for user in ("bob", "eve"):
            ada("access", "grant", "edit", "--user", user)
        fill(server, token)
        ada("access", "revoke", "edit", "--user", "bob")
        ada("access", "can-i", "get", "pods", "--as", "bob", code=DENIED)
        ada("access", "can-i", "get", "pods", "--as", "eve")


def test_tokens_and_roles_are_revoked_on_a_full_etcd(tmp_path: Path) -> None:
    """A role could not be revoked from one of several subjects."""
    with EtcdProcess(tmp_path, f"--quota-backend-bytes={QUOTA_BYTES}") as etcd:
        etcd.ensure_started()
        settings = {"DECUBE_STORE_BACKEND": "etcd", "DECUBE_STORE_ENDPOINTS": etcd.etcd_address}
        (tmp_path / "server").mkdir()
        with NodeProcess(tmp_path / "server", **settings) as server:
            server.ensure_started()
            ada, bob = user_of(server, "ada"), user_of(server, "bob")
            ada("access", "init", "--yes")
            ada("access", "grant", "edit", "--user", "eve")
            for user in ("eve", "joe", "kim"):
                ada("access", "grant", "view", "--user", user)
            alarm = {"action": "ACTIVATE", "alarm": "NOSPACE", "memberID": "1"}
            call_rest(f"http://{etcd.etcd_address}/v3/maintenance/alarm", alarm)
            recover = ("access", "recover", "--data-dir", str(server.directory / "data"))
            created = json.loads(bob(*recover, "-o", "json"))
            bob("login", typed=created["token"])
            assert created["id"] in ada("access", "tokens", "list")
            ada("access", "tokens", "revoke", created["id"])
            bob("whoami", code=UNAUTHENTICATED)
            ada("access", "revoke", "view", "--user", "eve")
            ada("access", "can-i", "get", "pods", "--as", "joe")
            ada("access", "grant", "view", "--user", "eve", code=EXHAUSTED)

            fence = alarm | {"memberID": str(MIGRATION_FENCE.member_id)}
            call_rest(f"http://{etcd.etcd_address}/v3/maintenance/alarm", fence)
            ada("access", "revoke", "view", "--user", "joe", code=EXHAUSTED)
            ada("access", "revoke", "edit", "--user", "eve")
            ada("access", "can-i", "get", "pods", "--as", "eve", code=DENIED)


async def test_a_standby_forwards_maintenance_and_recovers_after_its_promotion(
    tmp_path: Path,
) -> None:
    """The alarm has the id of the former primary."""
    replicas = Replicas(tmp_path)
    for node in replicas.nodes.values():
        node.environment = {**node.environment, **QUOTA}
    async with replicas:
        await asyncio.to_thread(free_space_on_standby, replicas["a"], replicas["b"])


def free_space_on_standby(primary: NodeProcess, standby: NodeProcess) -> None:
    ada = user_of(standby, "ada")
    fill(primary, user_of(primary, "lost")("access", "init", "--yes"))
    wait_until(lambda: not accepts_writes(standby), "the standby has the alarm")
    token = ada("access", "recover", "--data-dir", str(standby.directory / "data"))
    ada("login", typed=token)
    assert "NOSPACE" in ada("kv", "alarm", "disarm")
    ada("kv", "compact", "--physical")
    fill(standby, token)
    primary.kill()
    ada("replication", "promote", "--yes")
    ada("kv", "del", "--prefix", "large/")
    ada("kv", "compact")  # These servers keep all history.
    wait_until(lambda: accepts_writes(standby), "the new primary has disarmed")


@pytest.mark.parametrize("backend", ["embedded", pytest.param("cluster", marks=pytest.mark.slow)])
def test_the_fence_of_a_migration_stays(tmp_path: Path, backend: str) -> None:
    """The manager of an etcd took it for a full database, and made the source writable again."""
    with ExitStack() as stack:
        server = start(backend, tmp_path, stack)
        url = f"http://{server.etcd_address}/v3/maintenance/alarm"
        for member in (MIGRATION_FENCE.member_id, 1):
            call_rest(url, {"action": "ACTIVATE", "alarm": "NOSPACE", "memberID": str(member)})
        server.wait_until_written(server.log, "`decube migrate` has made this store read-only")
        assert f"{MIGRATION_FENCE.member_id:x}" in user_of(server, "ada")("kv", "alarm", "list")
        wait_until(lambda: not accepts_writes(server), "health reports the alarm")


def test_a_laptop_diagnoses_and_frees_a_secured_server(tmp_path: Path) -> None:
    """Its etcd port needs certificates, and `decube doctor` found no error."""
    with NodeProcess(tmp_path, **QUOTA) as server:
        secure(server)
        server.ensure_started()
        owner = as_owner(server, reason="only the owner has a certificate for the etcd port")
        ada = logged_in(server, "cluster-admin")
        for number in count():
            if owner("kv", "put", f"large/{number}", "x" * 400_000).returncode == EXHAUSTED:
                break
        found = ada("doctor", "cluster/server")
        assert (found.returncode, "the store is full" in found.stdout) == (7, True), found.stdout
        assert "NOSPACE" in succeed(ada, "kv", "alarm", "list")
        listing = ("kv", "get", "--prefix", "--keys-only")
        assert succeed(ada, *listing, "large/") == succeed(owner, *listing, "large/") != ""
        assert "/decube/access/control\n" in succeed(ada, *listing, "/")
        assert succeed(ada, "kv", "get", "large/1") == f"large/1\n{'x' * 400_000}\n"
        for _ in range(2):
            succeed(ada, "kv", "compact")
        succeed(ada, "kv", "del", "--prefix", "large/")
        wait_until(lambda: ada("status").returncode == 0, "the server is healthy")
