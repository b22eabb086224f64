"""`decube keyring` replaces the CAs and keys of a server, and its clients follow."""

from __future__ import annotations

import asyncio
import base64
import json
import os
import ssl
import subprocess
from contextlib import contextmanager
from datetime import timedelta
from typing import TYPE_CHECKING, Any

import httpx2
import pytest
from tests.support.nodes.agent import Agent, Cluster
from tests.support.nodes.containerd import IMAGE, private_containerd
from tests.support.nodes.simulated_runtime import SimulatedRuntime
from tests.support.users import as_owner, laptop_beside, logged_in
from tests.support.waiting import wait_until
from tools.servers import DECUBE

from decube.agent.bootstrap import join_cluster
from decube.apiserver.identity.cluster import derive_cluster_ca
from decube.apiserver.identity.token_key import derive_token_signing_key
from decube.cli.server_selection import read_secured_server
from decube.client.kubernetes.kubeconfig import read_client_certificate, read_cluster
from decube.client.servers import split_cas
from decube.installation.layout import Installation, Layout
from decube.installation.steps import write_file
from decube.installation.updater.connection import ClusterConnection
from decube.kit.clock import SystemClock
from decube.kit.crypto.ca import LeafRequest, Validity, issue_certificate
from decube.kit.crypto.pem import load_pem_pair
from decube.kit.errors import Denied
from decube.kube.service_accounts import TOKEN_SECRET_TYPE
from decube.machine_updates.types import Report
from decube.model import https

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

    from tests.support.cli import InnerCli

LEAKED = "the-identity-secret-that-has-leaked-0123456789"
SECRETS = "/api/v1/namespaces/default/secrets"
ACCOUNT = "/api/v1/namespaces/default/serviceaccounts/default"
WAIT_S_MAX = 90


class Server(Cluster):
    """A server that issues its certificates from a secret which the test knows."""

    def __init__(self, directory: Path) -> None:
        self.data = directory / "data"
        (self.data / "kubernetes").mkdir(parents=True, mode=0o700)
        (self.data / "kubernetes" / "secret.key").write_text(LEAKED)
        super().__init__(
            directory,
            DECUBE_SECURITY_ISSUE_CERTIFICATES="true",
            DECUBE_SECURITY_RELOAD_INTERVAL="100ms",
            DECUBE_ACCESS_REQUIRED="true",
        )
        self.owner = as_owner(self, reason="nobody can log in before the server is healthy")

    @property
    def cli(self) -> InnerCli:
        return logged_in(self, "cluster-admin")

    def begin(self) -> None:
        self.start()
        # Until then, commands would not find it.
        wait_until(lambda: read_secured_server(self.data) is not None, "it is ready", WAIT_S_MAX)
        wait_until(lambda: self.owner("health").returncode == 0, "it is healthy", WAIT_S_MAX)

    def decube(self, *arguments: str) -> str:
        done = self.cli(*arguments)
        assert done.returncode == 0, done.stderr
        return done.stdout

    def key(self, name: str) -> dict[str, Any]:
        keys = json.loads(self.decube("keyring", "status", "-o", "json"))["keys"]
        return next(key for key in keys if key["name"] == name)

    def wait_for_dependents(self, name: str, *expected: str) -> None:
        def are_named() -> bool:
            found = {f"{item['kind']}/{item['name']}" for item in self.key(name)["dependents"]}
            return found == set(expected)

        wait_until(are_named, f"{name} waits for {expected}", WAIT_S_MAX)

    def client(self, pair: tuple[bytes, bytes] | None = None, token: str = "") -> httpx2.Client:
        """Return a client with one connection, which trusts the server's present CAs."""
        context = ssl.create_default_context(cadata=read_cluster(self.kubeconfig)[1].decode())
        if not token:
            load_pem_pair(context, *(pair or read_client_certificate(self.kubeconfig)))
        return httpx2.Client(
            base_url=f"https://{self.kubernetes_address}",
            verify=context,
            headers={"authorization": f"Bearer {token}"} if token else {},
            limits=httpx2.Limits(keepalive_expiry=600),
            timeout=30,
            trust_env=False,
        )

    def call(self, method: str, path: str, body: object = None) -> dict[str, Any]:
        with self.client() as client:
            return dict(client.request(method, path, json=body).raise_for_status().json())


def leaked_certificate(user: str) -> tuple[bytes, bytes]:
    request = LeafRequest(user, (), server=False, client=True, groups=("system:masters",))
    validity = Validity(SystemClock().now(), timedelta(days=1))
    return issue_certificate(derive_cluster_ca(LEAKED).signer(), request, validity)


def claims_of(token: str) -> dict[str, Any]:
    return dict(json.loads(base64.urlsafe_b64decode(token.split(".")[1] + "==")))


@contextmanager
def executor_of(server: Server) -> Iterator[Path]:
    """Run an executor, and yield the file in which it saves what it trusts."""
    token = json.loads(server.decube("access", "tokens", "create", "--executor", "e", "-o", "json"))
    directory = server.directory / "executor"
    command = [
        DECUBE,
        "executor",
        "start",
        "--name",
        "e",
        "--user",
        "root",
        "--data-dir",
        directory,
    ]
    command += [
        "--server",
        f"https://{server.rest_address}",
        "--ca-fingerprint",
        server.key("ca")["id"],
    ]
    with (
        (server.directory / "executor.log").open("w") as log,
        subprocess.Popen(
            command, env=os.environ | {"DECUBE_TOKEN": token["token"]}, stderr=log
        ) as process,
    ):
        try:
            yield directory / "servers.json"
        finally:
            process.terminate()


@contextmanager
def installed_executor_of(server: Server, layout: Layout) -> Iterator[None]:
    """Run an executor with the files that `decube join` writes."""
    token = json.loads(server.decube("access", "tokens", "create", "--executor", "e", "-o", "json"))
    write_file(layout.executor_token, token["token"].encode(), 0o600)
    write_file(layout.executor_ca, read_cluster(server.kubeconfig)[1])
    command: list[str | Path] = [DECUBE, "executor", "start", "--name", "e", "--user", "root"]
    command += ["--server", f"https://{server.rest_address}", "--data-dir", layout.executor_runs]
    command += ["--cacert", layout.executor_ca, "--token-file", layout.executor_token]
    with (
        (server.directory / "executor.log").open("w") as log,
        subprocess.Popen(command, stderr=log) as process,
    ):
        try:
            yield
        finally:
            process.terminate()


@pytest.mark.requires("root")
def test_a_node_its_pod_and_an_executor_follow_the_replacement_of_all_keys(tmp_path: Path) -> None:
    with (
        private_containerd(kind=SimulatedRuntime) as containerd,
        containerd.network.entered(),
        Server(tmp_path) as server,
    ):
        containerd.set_network(has_pods=False)
        server.begin()
        agent = Agent(server, containerd, "one", "127.0.0.1")
        agent.start()
        try:
            with executor_of(server) as saved:
                pod = {"containers": [{"name": "main", "image": IMAGE}], "hostNetwork": True}
                pods = "/api/v1/namespaces/default/pods"
                server.call("POST", pods, {"metadata": {"name": "web"}, "spec": pod})
                volumes = agent.directory / "data" / "pods"
                link = "*/volumes/kube-api-access-*/token"
                wait_until(lambda: any(volumes.glob(link)), "the pod has a token")
                mounted = next(volumes.glob(link)).parent
                old_token, old_ca = (mounted / "token").read_text(), server.key("ca")["id"]

                server.decube(
                    "keyring",
                    "rotate",
                    "ca",
                    "tokens",
                    "secrets",
                    "jobs",
                    "ingress-ca",
                    "cluster-secret",
                )

                new_ca = server.key("ca")["id"]
                assert list(split_cas(read_cluster(agent.kubeconfig)[1])) == [new_ca] != [old_ca]
                assert new_ca in split_cas(json.loads(saved.read_text())["ca_pem"])
                wait_until(
                    lambda: (
                        split_cas((mounted / "ca.crt").read_text()).keys() & {old_ca, new_ca}
                        == {new_ca}
                    ),
                    "the pod trusts only the new CA",
                )
                for token, status in ((old_token, 401), ((mounted / "token").read_text(), 200)):
                    with server.client(token=token) as client:
                        assert client.get("/api").status_code == status
                assert "TaskCrashed" not in server.decube("events", "-A")
        finally:
            agent.stop()


def test_only_nodes_that_do_not_answer_are_left_behind(tmp_path: Path) -> None:
    """`--ignore nodes` locked out all nodes, and named none."""

    def report(name: str, status: str) -> None:
        conditions = [{"type": "Ready", "status": status}]
        node = {"metadata": {"name": name}, "status": {"conditions": conditions}}
        server.call("PUT", f"/api/v1/nodes/{name}/status", node)

    with Server(tmp_path) as server:
        server.begin()
        for name, status in {"ready": "True", "unready": "False", "down": "Unknown"}.items():
            server.call("POST", "/api/v1/nodes", {"metadata": {"name": name}})
            report(name, status)
        server.decube("keyring", "rotate", "ca", "--ignore", "nodes", "--no-wait")
        server.decube("keyring", "finish", "--force", "--no-wait")
        server.wait_for_dependents("ca", "nodes/ready", "nodes/unready")
        assert server.key("ca")["phase"] == "trust"

        server.call("DELETE", "/api/v1/nodes/ready")
        report("unready", "Unknown")
        wait_until(lambda: server.key("ca")["phase"] == "done", "it has ended", WAIT_S_MAX)
        assert server.key("ca")["left_behind"] == ["nodes/down", "nodes/unready"]
        assert "nodes/down: was down, and needs `decube join`" in server.decube("keyring", "status")


def test_the_holder_of_a_leaked_key_gains_nothing_from_its_replacement(tmp_path: Path) -> None:
    with Server(tmp_path) as server:
        server.begin()
        now, down = SystemClock().now(), tmp_path / "down"
        join_token = server.node_token()
        asyncio.run(join_cluster(server.kubernetes_address, join_token, "down", down, now))
        token = server.call("POST", f"{ACCOUNT}/token", {"spec": {}})["status"]["token"]
        forged_token = derive_token_signing_key(LEAKED).sign(claims_of(token) | {"jti": "forged"})
        with (
            server.client(read_client_certificate(down)) as node,
            server.client(leaked_certificate("ada")) as ada,
            server.client(token=token) as account,
        ):
            node.post("/api/v1/nodes", json={"metadata": {"name": "down"}}).raise_for_status()
            assert [client.get("/api").status_code for client in (ada, account)] == [200, 200]
            server.decube("keyring", "rotate", "ca", "tokens", "--no-wait")
            user = "users/system:serviceaccount:default:default at 127.0.0.1"
            server.wait_for_dependents("ca", "nodes/down", user)
            server.wait_for_dependents("tokens", user)

            server.kill()
            server.begin()
            # A restart used to forget the token's holder, and ended its rotation.
            server.wait_for_dependents("tokens", user)
            assert [client.get("/api").status_code for client in (node, ada, account)] == [200] * 3
            with server.client(leaked_certificate("eve")) as eve:
                assert "is being replaced" in eve.get("/api").json()["message"]
            with server.client(token=forged_token) as eve:
                assert eve.post(f"{ACCOUNT}/token", json={"spec": {}}).status_code == 401
            with server.client(token=join_token) as eve:
                body = {"node": "new", "request": ""}
                assert "CA was replaced" in eve.post("/decube/v1/node-certificates", json=body).text

            with ada.stream("GET", f"{SECRETS}?watch=1") as watch:
                server.decube("keyring", "finish", "--force")
                assert "replaced" in watch.read().decode()
            # Their connections are still open: a new one would fail in the handshake.
            assert [client.get("/api").status_code for client in (node, ada, account)] == [401] * 3

        with pytest.raises(Denied, match="from before the cluster's CA was replaced"):
            asyncio.run(
                join_cluster(server.kubernetes_address, join_token, "new", tmp_path / "n", now)
            )
        asyncio.run(join_cluster(server.kubernetes_address, server.node_token(), "down", down, now))
        with server.client(read_client_certificate(down)) as node:
            assert node.get("/api/v1/nodes/down").status_code == 200


@pytest.mark.slow  # The executor looks for new CAs every ten seconds.
@pytest.mark.requires("root")
def test_the_updater_of_an_executor_follows_a_new_ca_also_after_a_restore(tmp_path: Path) -> None:
    """It was awaited like a user, and the executor never repeated a confirmation that was lost."""
    with Server(tmp_path) as server:
        server.begin()
        layout = Layout(tmp_path / "machine")
        urls = (f"https://{server.rest_address}",)
        installation = Installation(name="e", host="", roles=("executor",), rest_urls=urls)
        updater = ClusterConnection(layout, installation)

        async def poll() -> None:
            try:
                await updater.exchange(Report())
            finally:
                updater.close()

        with installed_executor_of(server, layout):
            asyncio.run(poll())
            server.call("POST", "/api/v1/nodes", {"metadata": {"name": "down"}})
            server.decube("snapshots", "create", "before")
            server.decube("keyring", "rotate", "ca", "--no-wait")
            server.wait_for_dependents("ca", "nodes/down")
            server.decube("snapshots", "restore", "before", "--yes")
            server.decube("keyring", "finish", "--ignore", "nodes")
            asyncio.run(poll())


def test_secrets_are_encrypted_anew_also_after_an_older_snapshot_is_restored(
    tmp_path: Path,
) -> None:
    with Server(tmp_path) as server:
        server.begin()

        def key_of_secret(*options: str) -> str:
            stored = server.cli("kv", "get", "/decube/kubernetes/core/secrets/default/a", *options)
            start = stored.stdout.partition('"encrypted":"')[2][:8]
            return base64.b64decode(start)[:4].hex() or stored.stderr

        created = server.call("POST", SECRETS, {"metadata": {"name": "a"}, "data": {"k": "dg=="}})
        snapshot = server.decube("snapshots", "create", "-o", "name").strip().rpartition("/")[2]
        old = key_of_secret()
        server.decube("keyring", "rotate", "secrets", "cluster-secret")
        new = server.key("secrets")["id"]
        assert key_of_secret() == new != old
        assert "compacted" in key_of_secret("--rev", created["metadata"]["resourceVersion"])

        server.decube("snapshots", "restore", snapshot, "--yes")
        assert server.call("GET", f"{SECRETS}/a")["data"] == {"k": "dg=="}
        wait_until(lambda: key_of_secret() == new, "the restored Secret has the new key")


@pytest.mark.slow
def test_a_login_private_names_and_token_secrets_follow(tmp_path: Path) -> None:
    with Server(tmp_path) as server:
        server.begin()
        create = ("access", "tokens", "create", "ada", "--group", "system:masters", "-o", "json")
        token = json.loads(server.decube(*create))["token"]
        ada = laptop_beside(server, tmp_path / "ada")
        address, pin = f"https://{server.rest_address}", server.key("ca")["id"]
        login = ada("login", "--address", address, "--ca-fingerprint", pin, "--token", token)
        assert login.returncode == 0, login.stderr
        assert ada("get", "nodes").returncode == 0
        annotations = {"kubernetes.io/service-account.name": "default"}
        legacy = {"name": "legacy", "annotations": annotations}
        server.call("POST", SECRETS, {"metadata": legacy, "type": TOKEN_SECRET_TYPE})
        site = {"name": "site", "annotations": {https.ISSUER_KEY: https.CLUSTER_CA}}
        backend = {"service": {"name": "web", "port": {"number": 80}}}
        spec = {"tls": [{"hosts": ["a.internal"], "secretName": "site"}], "defaultBackend": backend}
        spec["rules"] = [{"host": "a.internal"}]
        ingresses = "/apis/networking.k8s.io/v1/namespaces/default/ingresses"
        server.call("POST", ingresses, {"metadata": site, "spec": spec})

        def values() -> dict[str, bytes]:
            return {
                f"{item['metadata']['name']}/{key}": base64.b64decode(value)
                for item in server.call("GET", SECRETS)["items"]
                for key, value in item.get("data", {}).items()
            }

        wait_until(lambda: values().keys() >= {"legacy/token", "site/ca.crt"}, "both are filled")
        old_token = values()["legacy/token"].decode()
        server.decube("keyring", "rotate", "ca", "ingress-ca", "tokens", "--no-wait")
        server.wait_for_dependents("ca", "users/ada at 127.0.0.1")
        server.wait_for_dependents("ingress-ca", "users/browsers and devices")
        assert ada("get", "nodes").returncode == 0
        server.decube("keyring", "finish", "--ignore", "users")

        assert ada("get", "nodes").returncode == 0
        new = [server.key("ingress-ca")["id"]]
        wait_until(lambda: list(split_cas(values()["site/ca.crt"])) == new, "it has the new CA")
        for sent, status in ((old_token, 401), (values()["legacy/token"].decode(), 200)):
            with server.client(token=sent) as client:
                assert client.get("/api").status_code == status
