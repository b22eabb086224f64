"""A restore revives no credential of the Kubernetes API, and leaves no orphaned binding."""

from __future__ import annotations

import base64
import json
import re
from typing import TYPE_CHECKING

import pytest
from tests.support.cli import InnerCli
from tests.support.orchestrator.server import Orchestrator
from tests.support.users import logged_in
from tests.support.waiting import wait_until

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

OBJECTS = """
{apiVersion: v1, kind: ServiceAccount, metadata: {name: gone}}
---
{apiVersion: v1, kind: ServiceAccount, metadata: {name: stays}}
---
{apiVersion: v1, kind: Node, metadata: {name: retired}}
---
{apiVersion: v1, kind: Pod, metadata: {name: web},
 spec: {serviceAccountName: stays, containers: [{name: a, image: a}]}}
"""
MANIFEST = """
{apiVersion: v1, kind: Secret, type: kubernetes.io/service-account-token,
 metadata: {name: %s, annotations: {kubernetes.io/service-account.name: stays}}}
"""


class Cluster:
    """A server with a snapshot `before`, after which most of its tokens were revoked."""

    def __init__(self, server: Orchestrator) -> None:
        self.server, kubectl = server, server.kubectl
        self.decube = logged_in(server, "cluster-admin", user="ada")
        kubectl("wait", "--for=create", "namespace/default", "--timeout=60s")
        kubectl("create", "-f", "-", given=OBJECTS)
        self.tokens = {
            "account": kubectl("create", "token", "gone"),
            "pod": kubectl(
                "create", "token", "stays", "--bound-object-kind=Pod", "--bound-object-name=web"
            ),
            "valid": kubectl("create", "token", "stays"),
            "leaked": self._token_in_secret("leaked"),
            "labelled": self._token_in_secret("labelled"),
            "bearer": self.run("access", "tokens", "create", "bob"),
        }
        self.run("nodes", "token", "create")
        kubectl("create", "clusterrolebinding", "ops", "--clusterrole=view", "--user=a", "--user=b")
        self.run("snapshots", "create", "before")

        kubectl("delete", "sa/gone", "pod/web", "secret/leaked", "node/retired")
        kubectl("label", "secret/labelled", "team=web")
        kubectl(
            "delete", "-n", "kube-system", "secret", "--field-selector=type=decube.io/node-token"
        )
        self.run("access", "tokens", "revoke", "--user", "bob")
        kubectl(
            "patch",
            "clusterrolebinding/ops",
            "--type=json",
            '-p=[{"op":"remove","path":"/subjects/1"}]',
        )
        kubectl("create", "namespace", "team")
        kubectl("create", "-n", "team", "rolebinding", "eve", "--clusterrole=admin", "--user=eve")
        kubectl(
            "create", "clusterrolebinding", "bot", "--clusterrole=view", "--serviceaccount=team:bot"
        )
        self.run("snapshots", "create", "after")

    def run(self, *arguments: str) -> str:
        done = self.decube(*arguments)
        assert done.returncode == 0, done.stderr
        return done.stdout

    def _token_in_secret(self, name: str) -> str:
        def read() -> str:
            return self.server.kubectl("get", "secret", name, "-o", "jsonpath={.data.token}")

        self.server.kubectl("create", "-f", "-", given=MANIFEST % name)
        wait_until(lambda: bool(read()), "the Secret has a token")
        return base64.b64decode(read()).decode()

    def is_valid(self, token: str) -> bool:
        spec = {"token": token.strip()}
        review = {"apiVersion": "authentication.k8s.io/v1", "kind": "TokenReview", "spec": spec}
        found = self.server.kubectl("create", "-f", "-", "-o", "json", given=json.dumps(review))
        return bool(json.loads(found)["status"].get("authenticated"))

    def check(self) -> None:
        """Check the server after a restore of `before`."""
        kubectl = self.server.kubectl
        kubectl("get", "sa/gone", "pod/web", "secret/leaked")
        valid = {name for name, token in self.tokens.items() if self.is_valid(token)}
        assert valid == {"valid", "labelled"}
        assert self.is_valid(kubectl("create", "token", "gone"))
        assert "node-token" not in kubectl("get", "secrets", "-n", "kube-system")
        assert "retired" not in kubectl("get", "nodes")
        assert kubectl("get", "clusterrolebinding/ops", "-o=jsonpath={..subjects[*].name}") == "a"
        assert "eve" not in kubectl("get", "rolebindings", "-A")
        assert "team" not in kubectl("get", "clusterrolebindings", "-o=jsonpath={..subjects}")


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[Cluster]:
    with Orchestrator(tmp_path, DECUBE_SNAPSHOT_ENABLED="false") as server:
        server.ensure_started()
        yield Cluster(server)


def test_a_restore_in_place_revives_nothing(cluster: Cluster) -> None:
    """Tokens of deleted accounts worked again, and the next namespace `team` belonged to eve."""
    listed = json.loads(cluster.run("snapshots", "restore", "before", "--yes", "-o", "json"))
    found = {(item["kind"], item["name"]) for item in listed["consequences"]}
    assert {("serviceaccount", "default/gone"), ("rolebinding", "team/eve")} <= found
    cluster.check()
    # The objects exist now, which must not make their old tokens valid.
    cluster.run("snapshots", "restore", "before", "--yes")
    cluster.check()


def test_a_new_machine_takes_revocations_from_the_newest_snapshot(cluster: Cluster) -> None:
    """Restoring an older snapshot revived what a newer one in the same location knew as revoked."""
    server = cluster.server
    data, old = server.directory / "data", server.directory / "old"
    server.stop()
    data.rename(old)
    restore = ("snapshots", "restore", "before", "--from", str(old), "--data-dir", str(data))
    on_server = InnerCli(reason="it writes the data directory of a stopped server")
    listed = json.loads(on_server.succeed(*restore, "--ignore-later", "--dry-run", "-o", "json"))
    valid = {item["name"] for item in listed["consequences"] if item["outcome"] == "valid"}
    assert valid == {"retired", "default/leaked", "default/labelled"}
    assert sorted(token["user"] for token in listed["tokens"]) == ["ada", "bob"]

    on_server.succeed(*restore)
    server.ensure_started()
    cluster.check()


def test_restores_name_the_way_back_for_the_roles_of_a_removed_namespace(tmp_path: Path) -> None:
    """The help advised a snapshot before a restore, and nothing said that it lacks this effect."""
    with Orchestrator(tmp_path, DECUBE_SNAPSHOT_ENABLED="false") as server:
        server.ensure_started()
        decube = logged_in(server, "admin")
        server.kubectl("wait", "--for=create", "namespace/default", "--timeout=60s")
        decube("snapshots", "create", "older")
        server.kubectl("create", "namespace", "team")
        server.kubectl("create", "-n=team", "role", "reader", "--verb=get", "--resource=pods")
        decube("snapshots", "create", "safety")
        for snapshot in ("older", "safety"):
            assert "--revert" in decube("snapshots", "restore", snapshot, "--yes").stderr
        server.kubectl("get", "-n=team", "role/reader", is_ok=False)
        history = ("history", "role/reader", "-n", "team")
        (revision,) = re.findall(r"before this: revision (\d+)", decube(*history).stdout)
        done = decube(*history, "--revert", revision, "--yes")
        assert done.returncode == 0, done.stderr
        server.kubectl("get", "-n=team", "role/reader")
