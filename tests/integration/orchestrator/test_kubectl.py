"""A server's Kubernetes API with a real kubectl."""

from __future__ import annotations

import json
import stat
from typing import TYPE_CHECKING

import pytest
from tests.support.orchestrator.server import Orchestrator
from tests.support.waiting import wait_until

if TYPE_CHECKING:
    from collections.abc import Iterator

REPLICA_SET = json.dumps(
    {
        "apiVersion": "apps/v1",
        "kind": "ReplicaSet",
        "metadata": {"name": "web"},
        "spec": {
            "replicas": 3,
            "selector": {"matchLabels": {"app": "web"}},
            "template": {
                "metadata": {"labels": {"app": "web"}},
                "spec": {"containers": [{"name": "web", "image": "nginx"}]},
            },
        },
    }
)


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Orchestrator]:
    """Set orchestrator.enabled and orchestrator.address."""
    with Orchestrator(tmp_path_factory.mktemp("orchestrator")) as opened:
        opened.ensure_started()
        yield opened


def test_the_owner_is_an_administrator(server: Orchestrator) -> None:
    assert stat.S_IMODE(server.kubeconfig.stat().st_mode) == 0o600
    assert "system:masters" in server.kubectl("auth", "whoami")
    assert server.kubectl("get", "namespaces", "-o", "name").split() == [
        "namespace/default",
        "namespace/kube-node-lease",
        "namespace/kube-public",
        "namespace/kube-system",
    ]


def test_the_version_has_two_paths(server: Orchestrator) -> None:
    """Python's client asks for `/version/`, as the published schema says, and got a 404."""
    assert server.kubectl("get", "--raw", "/version/") == server.kubectl("get", "--raw", "/version")


def test_a_namespace_has_what_pods_expect(server: Orchestrator) -> None:
    server.kubectl("create", "namespace", "team")
    for kind, name in (("serviceaccount", "default"), ("configmap", "kube-root-ca.crt")):
        wait_until(
            lambda kind=kind, name=name: name in server.kubectl("get", kind, "-n", "team"), kind
        )
    server.kubectl("delete", "namespace", "team", "--timeout=30s")


def test_a_secret_is_not_readable_in_the_store(server: Orchestrator) -> None:
    server.kubectl("create", "secret", "generic", "db", "--from-literal=password=hunter2")
    assert "aHVudGVyMg==" in server.kubectl("get", "secret", "db", "-o", "yaml")
    files = [file.read_bytes() for file in server.kubeconfig.parents[1].rglob("*.log")]
    assert not any(b"hunter2" in content or b"aHVudGVyMg" in content for content in files)


def test_other_users_need_a_role(server: Orchestrator) -> None:
    rejected = server.kubectl("get", "pods", "--as=bob", is_ok=False)
    assert 'User "bob" cannot list resource "pods"' in rejected
    server.kubectl("create", "clusterrolebinding", "bob", "--clusterrole=view", "--user=bob")
    wait_until(
        lambda: "yes" in server.kubectl("auth", "can-i", "list", "pods", "--as=bob"), "bob may look"
    )


def test_users_can_list_what_they_may_do(server: Orchestrator) -> None:
    """`kubectl auth can-i --list` was always empty."""
    server.kubectl("create", "role", "reader", "--verb=get", "--resource=pods/log")
    server.kubectl("create", "rolebinding", "eve", "--role=reader", "--user=eve")

    def listed(*options: str) -> list[list[str]]:
        lines = server.kubectl("auth", "can-i", "--list", "--as=eve", *options).splitlines()
        return [line.split() for line in lines]

    expected = ["pods/log", "[]", "[]", "[get]"]
    wait_until(lambda: expected in listed(), "eve may read logs")
    assert expected not in listed("-n", "kube-system")
    assert ["*.*", "[]", "[]", "[*]"] in [
        line.split() for line in server.kubectl("auth", "can-i", "--list").splitlines()
    ]


def test_a_replica_set_makes_pods(server: Orchestrator) -> None:
    assert "created" in server.kubectl("apply", "-f", "-", given=REPLICA_SET)
    assert "unchanged" in server.kubectl("apply", "-f", "-", given=REPLICA_SET)

    def pods() -> list[str]:
        return server.kubectl("get", "pods", "-l", "app=web", "-o", "name").split()

    wait_until(lambda: len(pods()) == 3, "three pods")
    server.kubectl("patch", "rs", "web", "-p", '{"spec":{"replicas":1}}')
    wait_until(lambda: len(pods()) == 1, "one pod")


def test_both_versions_show_the_same_events(server: Orchestrator) -> None:
    server.kubectl("apply", "-f", "-", given=REPLICA_SET.replace('"web"', '"told"'))

    def told(kind: str) -> list[str]:
        columns = ("--field-selector=reason=SuccessfulCreate", "--no-headers")
        lines = server.kubectl("get", kind, *columns).splitlines()
        return sorted(line.split(maxsplit=1)[1] for line in lines if "/told " in line)

    wait_until(lambda: len(told("events")) == 3, "an event for each pod")
    assert told("events.events.k8s.io") == told("events")
    assert "Created pod: told-" in server.kubectl("describe", "rs", "told")


def test_a_mistake_is_rejected_by_name(server: Orchestrator) -> None:
    wrong = REPLICA_SET.replace('"replicas"', '"replica"')
    rejected = server.kubectl("create", "-f", "-", given=wrong, is_ok=False)
    assert 'unknown field "spec.replica"' in rejected


def test_a_workload_is_scaled(server: Orchestrator) -> None:
    server.kubectl("apply", "-f", "-", given=REPLICA_SET.replace('"web"', '"scaled"'))
    server.kubectl("scale", "rs", "scaled", "--replicas=2")
    wait_until(
        lambda: server.kubectl("get", "pods", "-l", "app=scaled", "-o", "name").count("pod/") == 2,
        "two pods",
    )
    rejected = server.kubectl(
        "scale", "rs", "scaled", "--current-replicas=5", "--replicas=1", is_ok=False
    )
    assert "Expected replicas to be 5, was 2" in rejected


def test_a_node_is_drained(server: Orchestrator) -> None:
    server.kubectl(
        "create", "-f", "-", given='{"apiVersion":"v1","kind":"Node","metadata":{"name":"n1"}}'
    )
    pod = {
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {"name": "alone"},
        "spec": {"nodeName": "n1", "containers": [{"name": "a", "image": "a"}]},
    }
    server.kubectl("create", "-f", "-", given=json.dumps(pod))
    draining = server.kubectl("drain", "n1", "--force", "--grace-period=0", "--timeout=20s")
    assert "pod/alone evicted" in draining
    assert "SchedulingDisabled" in server.kubectl("get", "nodes")


def test_a_pod_without_a_node_has_no_log_and_runs_no_command(server: Orchestrator) -> None:
    """`kubectl logs` printed the pod itself, and `kubectl exec` an internal error."""
    server.kubectl("run", "silent", "--image=nginx")
    assert not server.kubectl("logs", "silent")
    failed = server.kubectl("exec", "silent", "--", "ls", is_ok=False)
    assert "does not have a host assigned" in failed
    assert 'pods "other" not found' in server.kubectl("logs", "other", is_ok=False)
    server.kubectl("delete", "pod", "silent", "--now")
