"""Webhooks on a real HTTPS server change and check what kubectl sends."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING, Any

import pytest
from tests.support.access.certificates import TestCa
from tests.support.orchestrator.server import Orchestrator
from tests.support.orchestrator.webhook_server import WebhookServer, patch
from tests.support.waiting import wait_until
from tools.ports import free_port

if TYPE_CHECKING:
    from collections.abc import Iterator

KINDS = {
    "Mutating": "mutatingwebhookconfigurations",
    "Validating": "validatingwebhookconfigurations",
}


class Cluster:
    """A server with webhooks."""

    def __init__(self, server: Orchestrator, webhooks: WebhookServer) -> None:
        self.server = server
        self.webhooks = webhooks

    def configure(self, kind: str, *hooks: dict[str, Any]) -> None:
        """Replace the webhooks of a kind."""
        self.server.kubectl("delete", ",".join(KINDS.values()), "--all")
        item = {
            "apiVersion": "admissionregistration.k8s.io/v1",
            "kind": f"{kind}WebhookConfiguration",
            "metadata": {"name": "tested"},
            "webhooks": hooks,
        }
        self.server.kubectl("create", "-f-", given=json.dumps(item))

    def create(self, name: str, *options: str, is_ok: bool = True, **labels: str) -> str:
        """Create a ConfigMap and return the output."""
        metadata = {"name": name, "labels": labels}
        item = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": {"a": "1"}}
        text = json.dumps(item)
        return self.server.kubectl("create", "-o", "json", "-f-", *options, given=text, is_ok=is_ok)


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    ca = TestCa(tmp_path_factory.mktemp("certificates"))
    with (
        WebhookServer(ca) as webhooks,
        Orchestrator(tmp_path_factory.mktemp("orchestrator")) as server,
    ):
        server.ensure_started()
        accounts = ("get", "serviceaccounts", "-o", "name")
        wait_until(lambda: "default" in server.kubectl(*accounts), "the first objects exist")
        yield Cluster(server, webhooks)


def add(name: str, value: str) -> dict[str, Any]:
    return patch({"op": "add", "path": f"/data/{name}", "value": value})


def test_webhooks_change_objects_and_are_asked_again(cluster: Cluster) -> None:
    webhooks = cluster.webhooks
    webhooks.received.clear()
    cluster.configure(
        "Mutating",
        webhooks.hook(
            "/count",
            lambda request: add("seen", str(len(request["object"]["data"]))),
            reinvocationPolicy="IfNeeded",
        ),
        webhooks.hook("/second", lambda _: {**add("b", "2"), "warnings": ["b was added"]}),
    )
    made = json.loads(cluster.create("changed"))
    assert made["data"] == {"a": "1", "b": "2", "seen": "3"}
    assert [path for path, _ in webhooks.received] == ["/count", "/second", "/count"]
    request = webhooks.received[0][1]
    assert request["kind"] == {"group": "", "version": "v1", "kind": "ConfigMap"}
    assert (request["operation"], request["namespace"]) == ("CREATE", "default")
    assert "system:masters" in request["userInfo"]["groups"]


def test_a_webhook_denies_a_request_in_kubernetes_words(cluster: Cluster) -> None:
    hook = cluster.webhooks.hook(
        "/deny", lambda _: {"allowed": False, "status": {"message": "not today"}}
    )
    cluster.configure("Validating", hook)
    text = cluster.create("denied", is_ok=False)
    assert 'admission webhook "deny.example.com" denied the request: not today' in text


def test_webhooks_get_only_what_they_are_for(cluster: Cluster) -> None:
    chosen = {
        "objectSelector": {"matchLabels": {"checked": "yes"}},
        "matchConditions": [
            {"name": "others", "expression": "!object.metadata.name.startsWith('free')"}
        ],
    }
    cluster.configure(
        "Validating", cluster.webhooks.hook("/some", lambda _: {"allowed": False}, **chosen)
    )
    cluster.create("without-label")
    cluster.create("free-one", checked="yes")
    text = cluster.create("other", is_ok=False, checked="yes")
    assert 'webhook "some.example.com" denied the request without explanation' in text


def test_a_webhook_that_is_down_counts_by_its_failure_policy(cluster: Cluster) -> None:
    hook = cluster.webhooks.hook("/down", lambda _: {})
    hook["clientConfig"]["url"] = f"https://127.0.0.1:{free_port()}/down"
    cluster.configure("Validating", hook)
    text = cluster.create("unlucky", is_ok=False)
    assert 'failed calling webhook "down.example.com": failed to call webhook: Post' in text
    cluster.configure("Validating", {**hook, "failurePolicy": "Ignore"})
    cluster.create("lucky")


def test_a_denial_ends_the_deletion_of_a_collection(cluster: Cluster) -> None:
    """Webhooks see one deletion after the other, as with kube-apiserver."""
    kubectl, names = cluster.server.kubectl, ("row-1", "row-2", "row-3")
    for name in names:
        cluster.create(name)
    kubectl("label", "configmaps", *names, "row=yes")
    hook = cluster.webhooks.hook(
        "/row", lambda request: {"allowed": request["oldObject"]["metadata"]["name"] != "row-2"}
    )
    hook["rules"][0]["operations"] = ["DELETE"]
    cluster.configure("Validating", hook)
    path = "/api/v1/namespaces/default/configmaps?labelSelector=row"
    assert "denied the request" in kubectl("delete", "--raw", path, is_ok=False)
    left = kubectl("get", "configmaps", "-l", "row", "-o", "name")
    assert left.split() == ["configmap/row-2", "configmap/row-3"]


def test_deletions_and_dry_runs_are_checked(cluster: Cluster) -> None:
    cluster.create("kept")
    hook = cluster.webhooks.hook("/keep", lambda request: {"allowed": not request["oldObject"]})
    hook["rules"][0]["operations"] = ["DELETE"]
    cluster.configure("Validating", hook)
    for option in ("--dry-run=server", "--wait"):
        text = cluster.server.kubectl("delete", "configmap", "kept", option, is_ok=False)
        assert 'webhook "keep.example.com" denied the request' in text
    assert cluster.webhooks.received[-2][1]["dryRun"] is True
    cluster.server.kubectl("delete", ",".join(KINDS.values()), "--all")
    cluster.server.kubectl("delete", "configmap", "kept")
