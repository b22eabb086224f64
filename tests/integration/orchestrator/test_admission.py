"""New objects are completed and checked by what else there is, with kubectl."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING, Any

import pytest
from tests.support.orchestrator.server import Orchestrator
from tests.support.waiting import wait_until

if TYPE_CHECKING:
    from collections.abc import Iterator


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Orchestrator]:
    with Orchestrator(tmp_path_factory.mktemp("orchestrator")) as opened:
        opened.ensure_started()
        accounts = ("get", "serviceaccounts", "-o", "name")
        wait_until(lambda: "default" in opened.kubectl(*accounts), "the first objects exist")
        yield opened


def create(server: Orchestrator, *items: dict[str, Any]) -> dict[str, Any]:
    """Create objects in one namespace, and return the last one."""
    response = ""
    for item in items:
        response = server.kubectl("create", "-o", "json", "-f-", given=json.dumps(item))
    created: dict[str, Any] = json.loads(response)
    return created


def rejection(server: Orchestrator, item: dict[str, Any]) -> str:
    return server.kubectl("create", "-f-", given=json.dumps(item), is_ok=False)


def new(kind: str, name: str, version: str = "v1", **fields: object) -> dict[str, Any]:
    return {"apiVersion": version, "kind": kind, "metadata": {"name": name}, **fields}


def pod(name: str, requests: dict[str, str] | None = None, **spec: object) -> dict[str, Any]:
    container = {"name": "main", "image": "web", "resources": {"requests": requests or {}}}
    return new("Pod", name, spec={"containers": [container], **spec})


def test_a_pod_uses_its_account(server: Orchestrator) -> None:
    secrets = [{"name": "registry"}]
    quiet = {"automountServiceAccountToken": False, "imagePullSecrets": secrets}
    made = create(server, new("ServiceAccount", "quiet", **quiet))
    assert made["imagePullSecrets"] == secrets
    spec = create(server, pod("with-account", serviceAccountName="quiet"))["spec"]
    assert spec["imagePullSecrets"] == secrets
    assert "volumes" not in spec
    assert create(server, pod("usual"))["spec"]["volumes"][0]["name"].startswith("kube-api-access-")
    text = rejection(server, pod("nobody", serviceAccountName="nobody"))
    assert 'serviceaccount "nobody" not found' in text


def test_a_pod_has_the_priority_of_its_class(server: Orchestrator) -> None:
    important = new("PriorityClass", "important", "scheduling.k8s.io/v1", value=1000)
    made = create(server, important, pod("first", priorityClassName="important"))
    assert made["spec"]["priority"] == 1000
    assert made["spec"]["preemptionPolicy"] == "PreemptLowerPriority"
    assert "no PriorityClass with name x was found" in rejection(
        server, pod("second", priorityClassName="x")
    )
    assert "must not be provided in pod spec" in rejection(server, pod("third", priority=5))
    above = new("PriorityClass", "above", "scheduling.k8s.io/v1", value=2_000_000_000)
    assert "maximum allowed value of a user defined priority is 1000000000" in rejection(
        server, above
    )


def test_containers_keep_to_the_limits_of_their_namespace(server: Orchestrator) -> None:
    server.kubectl("create", "namespace", "limited")
    server.kubectl("config", "set-context", "--current", "--namespace=limited")
    try:
        limit = {"type": "Container", "default": {"cpu": "1"}, "max": {"cpu": "2"}}
        limits = new("LimitRange", "limits", spec={"limits": [limit]})
        made = create(server, limits, pod("small"))
        assert made["spec"]["containers"][0]["resources"] == {
            "limits": {"cpu": "1"},
            "requests": {"cpu": "1"},
        }
        text = rejection(server, pod("nobody", {"cpu": "3"}, serviceAccountName="nobody"))
        assert "error looking up service account" in text
        large = pod("large", {"cpu": "3"})
        assert "must be less than or equal to cpu limit of 1" in rejection(server, large)
        large["spec"]["containers"][0]["resources"]["limits"] = {"cpu": "3"}
        assert "maximum cpu usage per Container is 2, but limit is 3" in rejection(server, large)
    finally:
        server.kubectl("config", "set-context", "--current", "--namespace=default")


def test_a_claim_uses_the_default_class(server: Orchestrator) -> None:
    usual = new("StorageClass", "usual", "storage.k8s.io/v1", provisioner="example.com/disks")
    usual["metadata"]["annotations"] = {"storageclass.kubernetes.io/is-default-class": "true"}
    resources = {"requests": {"storage": "1Gi"}}
    spec = {"accessModes": ["ReadWriteOnce"], "resources": resources}
    made = create(server, usual, new("PersistentVolumeClaim", "data", spec=spec))
    assert made["spec"]["storageClassName"] == "usual"
    assert made["metadata"]["finalizers"] == ["kubernetes.io/pvc-protection"]
    server.kubectl("delete", "persistentvolumeclaim", "data", "--timeout=30s")


def test_a_namespace_keeps_to_its_quota(server: Orchestrator) -> None:
    server.kubectl("create", "namespace", "small")
    server.kubectl("config", "set-context", "--current", "--namespace=small")
    try:
        server.kubectl("create", "quota", "team", "--hard=cpu=3,pods=5,count/configmaps=2")

        def used() -> dict[str, str]:
            found = json.loads(server.kubectl("get", "quota", "team", "-o", "json"))
            return found["status"].get("used", {})

        empty = {"count/configmaps": "1", "cpu": "0", "pods": "0"}
        wait_until(lambda: used() == empty, "the quota is counted")
        create(server, pod("first", {"cpu": "1500m"}), pod("second", {"cpu": "1"}))
        assert used() == {**empty, "cpu": "2500m", "pods": "2"}
        text = rejection(server, pod("third", {"cpu": "1"}))
        assert "exceeded quota: team, requested: cpu=1, used: cpu=2500m, limited: cpu=3" in text
        assert "failed quota: team: must specify cpu for: main" in rejection(server, pod("fourth"))
        server.kubectl("create", "configmap", "a")
        text = rejection(server, new("ConfigMap", "b"))
        assert "requested: count/configmaps=1, used: count/configmaps=2" in text
        server.kubectl("delete", "pod", "first", "--now")
        server.kubectl("delete", "configmap", "a")
        rest = {**empty, "cpu": "1", "pods": "1"}
        wait_until(lambda: used() == rest, "what was deleted is free again")
    finally:
        server.kubectl("config", "set-context", "--current", "--namespace=default")
