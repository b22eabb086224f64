"""Pods that the released version wrote stay as they are while the orchestrator runs."""

from __future__ import annotations

import json
import tarfile
from typing import TYPE_CHECKING, Any

import pytest
from tests.compatibility.test_data import RELEASED, WRITTEN
from tests.compatibility.write_data import decube
from tests.support.orchestrator.server import Orchestrator
from tests.support.tar_files import extract_trusted
from tests.support.users import logged_in
from tests.support.waiting import wait_until
from tools.servers import NodeProcess

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Orchestrator]:
    """Start the orchestrator on the data directory of the released version."""
    directory: Path = tmp_path_factory.mktemp("released")
    with tarfile.open(RELEASED / "data.tar.xz") as archive:
        extract_trusted(archive, directory)
    with Orchestrator(directory) as found:
        found.ensure_started()
        found.kubectl("wait", "--for=create", "namespace/prod", "--timeout=30s")
        yield found


def shown(server: Orchestrator, name: str, namespace: str = "default") -> dict[str, Any]:
    text = server.kubectl("get", "pod", name, "-n", namespace, "-o", "json")
    found: dict[str, Any] = json.loads(text)
    return found


def flat(server: Orchestrator, name: str) -> dict[str, Any]:
    found: dict[str, Any] = json.loads(decube(server, "pods", "get", name, "-o", "json"))
    return found


def test_released_pods_are_unchanged_and_visible(server: Orchestrator) -> None:
    listed = json.loads(decube(server, "pods", "list", "-A", "-o", "json"))
    # Other tests add pods.
    pods = [pod for pod in listed["pods"] if pod["name"] in ("web", "db")]
    assert listed["count"] == len(listed["pods"])
    assert listed | {"pods": pods, "count": len(pods)} == WRITTEN["pods"]
    rows = map(str.split, server.kubectl("get", "pods", "-A", "--no-headers").splitlines())
    assert [row[:4] for row in rows if row[1] in ("web", "db")] == [
        ["default", "web", "0/0", "Unknown"],
        ["prod", "db", "0/0", "Unknown"],
    ]


def test_an_unreadable_row_does_not_hide_other_pods(tmp_path: Path) -> None:
    """The list failed with an internal error."""
    with NodeProcess(tmp_path) as before:
        before.ensure_started()
        decube(before, "pods", "create", "web")
        for name, value in (("bad", "no JSON"), ("empty", "{}")):
            decube(before, "kv", "put", f"/decube/pods/default/{name}", value)
    with Orchestrator(tmp_path) as server:
        server.ensure_started()
        for form in ("name", "wide", "json"):
            assert "web" in server.kubectl("get", "pods", "-o", form)


def test_kubectl_changes_labels_and_keeps_the_status(server: Orchestrator) -> None:
    """The server failed with an internal error, or would have stored `Unknown` as the status."""
    decube(server, "pods", "create", "old", "--status", "half done")
    assert shown(server, "old")["status"] == {"phase": "Unknown"}
    server.kubectl("label", "pod", "old", "color=red")
    text = json.dumps(shown(server, "old"))
    server.kubectl("replace", "-f", "-", given=text.replace('"red"', '"blue"'))
    found = flat(server, "old")
    assert (found["status"], found["labels"]) == ("half done", {"color": "blue"})
    unknown = server.kubectl("get", "pods", "--field-selector=status.phase=Unknown", "-o", "name")
    assert "pod/old" in unknown
    decube(server, "pods", "update", "old", "--status", "Running")
    assert shown(server, "old")["status"] == {"phase": "Running"}
    server.kubectl("delete", "pod", "old", "--grace-period=30", "--timeout=30s")


def test_records_are_never_run_scheduled_or_evicted(server: Orchestrator) -> None:
    """A simulated node failed for a pod without containers."""
    decube(server, "pods", "create", "placed", "--node-name", "simulated-0", "--status", "mine")
    decube(server, "pods", "create", "waiting", "--label", "app=real")
    with server.simulated_nodes(1):
        server.kubectl("create", "deployment", "real", "--image=x")
        server.kubectl("rollout", "status", "deployment/real", "--timeout=60s")
        assert flat(server, "placed")["status"] == "mine"
        assert flat(server, "waiting")["node_name"] == ""
        assert "ownerReferences" not in shown(server, "waiting")["metadata"]
        path = "/api/v1/namespaces/default/pods/{}/{}"
        eviction = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": "placed"}}
        binding = {"apiVersion": "v1", "kind": "Binding", "target": {"name": "simulated-0"}}
        for name, part, body in (("placed", "eviction", eviction), ("waiting", "binding", binding)):
            rejected = server.kubectl(
                *("create", "--raw", path.format(name, part), "-f", "-"),
                given=json.dumps(body),
                is_ok=False,
            )
            assert {"eviction": "only a record", "binding": "no containers"}[part] in rejected


def test_a_record_outlives_its_missing_owner(server: Orchestrator) -> None:
    """The garbage collector would delete it."""
    owner = {"apiVersion": "v1", "kind": "ConfigMap", "name": "gone", "uid": "1"}
    patch = json.dumps({"metadata": {"ownerReferences": [owner]}})
    decube(server, "pods", "create", "owned")
    server.kubectl("patch", "pod", "owned", "-p", patch)
    server.kubectl("create", "configmap", "owned")
    server.kubectl("patch", "configmap", "owned", "-p", patch)
    server.kubectl("wait", "--for=delete", "configmap/owned", "--timeout=30s")
    assert flat(server, "owned")["name"] == "owned"


def test_a_deleted_namespace_takes_its_records_with_it(server: Orchestrator) -> None:
    """Users delete a namespace to delete all that it shows."""
    server.kubectl("create", "namespace", "short")
    decube(server, "pods", "create", "inside", "-n", "short")
    server.kubectl("delete", "namespace", "short", "--timeout=60s")
    assert json.loads(decube(server, "pods", "list", "-n", "short", "-o", "json"))["pods"] == []


def test_the_flat_api_reads_pods_with_containers(server: Orchestrator) -> None:
    server.kubectl("run", "single", "--image=x", "--labels=app=x")
    found = flat(server, "single")  # Once bound, it also has the topology labels of its node.
    assert (found["status"], found["labels"]["app"]) == ("Pending", "x")
    assert found["updated_at"] == found["created_at"]


def test_records_use_no_quota_and_get_no_address(server: Orchestrator) -> None:
    """Any client of the flat API could use up the pods of a namespace."""
    server.kubectl("create", "namespace", "limited")
    decube(server, "pods", "create", "record", "-n", "limited")
    server.kubectl("create", "quota", "one", "-n", "limited", "--hard=pods=1,count/pods=1")
    used = "--for=jsonpath={.status.used.pods}=0"
    server.kubectl("wait", used, "quota/one", "-n", "limited", "--timeout=30s")
    server.kubectl("run", "real", "-n", "limited", "--image=x")
    patch = ("--subresource=status", "-p", '{"status":{"podIP":"10.0.0.9"}}')
    rejected = server.kubectl("patch", "pod", "record", "-n", "limited", *patch, is_ok=False)
    assert "has no addresses" in rejected


def test_a_node_with_a_record_is_drained(server: Orchestrator) -> None:
    """`kubectl drain --force` failed, because the server rejected the eviction of the record."""
    node = {"apiVersion": "v1", "kind": "Node", "metadata": {"name": "n1"}}
    server.kubectl("create", "-f", "-", given=json.dumps(node))
    decube(server, "pods", "create", "kept", "--node-name", "n1")
    server.kubectl("drain", "n1", "--force", "--timeout=20s")
    assert shown(server, "kept")["spec"]["nodeName"] == "n1"
    own = logged_in(server, "cluster-admin")("drain", "n1", "--timeout", "20s")
    assert own.returncode == 0, own.stderr
    assert shown(server, "kept")["spec"]["nodeName"] == "n1"


def test_what_a_record_claims_decides_nothing(tmp_path: Path) -> None:
    """The server silently skipped a pod of its manifests, and a restart created a namespace."""
    forged = ("source=other:backup.yaml", "digest=0", "modified=2999-01-01T00:00:00.000000Z")
    annotations = [f"--annotation=decube.io/manifest-{text}" for text in forged]
    with NodeProcess(tmp_path) as before:
        before.ensure_started()
        decube(before, "pods", "create", "backup", "-n", "kube-system", *annotations)
    manifests = tmp_path / "manifests"
    manifests.mkdir()
    (manifests / "backup.yaml").write_text(
        "{apiVersion: v1, kind: Pod, metadata: {name: backup, namespace: kube-system},"
        " spec: {containers: [{name: a, image: b}]}}"
    )
    with Orchestrator(tmp_path, DECUBE_ORCHESTRATOR_MANIFESTS_DIR=str(manifests)) as server:
        server.ensure_started()
        wait_until(lambda: "backup.yaml" in server.get_from_rest_port("/health").text, "a problem")
        decube(server, "pods", "create", "planted", "-n", "unknown")
    with Orchestrator(tmp_path) as server:
        server.ensure_started()
        assert "unknown" not in server.kubectl("get", "namespaces")
