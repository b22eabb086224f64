"""The API of VolumeSnapshots without a node, alone and beside that of a CSI driver."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING, Any

import pytest
from tests.support.orchestrator.crds import wait_until_established
from tests.support.orchestrator.server import Orchestrator
from tests.support.users import logged_in
from tests.support.waiting import wait_until

from decube.kube.volume_kinds import KIND
from decube.kube.volume_snapshots import API_VERSION, GROUP
from decube.kube.volume_snapshots.definitions import snapshot_definitions
from decube.kube.volumes import LOCAL_PROVISIONER, PROVISIONED_BY

if TYPE_CHECKING:
    from collections.abc import Iterator

SIZE = {"accessModes": ["ReadWriteOnce"], "storageClassName": ""}
ON_A_NODE = {"key": "kubernetes.io/hostname", "operator": "In", "values": ["gone"]}
LOCAL = {
    "local": {"path": "/nowhere"},
    "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [ON_A_NODE]}]}},
}


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Orchestrator]:
    with Orchestrator(tmp_path_factory.mktemp("orchestrator")) as opened:
        opened.ensure_started()
        yield opened


def create(server: Orchestrator, *items: dict[str, Any], is_ok: bool = True) -> str:
    return server.kubectl("create", "-f", "-", given="".join(map(json.dumps, items)), is_ok=is_ok)


def snapshot(name: str, **source: str) -> dict[str, Any]:
    header = {"apiVersion": API_VERSION, "kind": "VolumeSnapshot", "metadata": {"name": name}}
    return {**header, "spec": {"source": source or {"persistentVolumeClaimName": name}}}


def add_bound_claim(server: Orchestrator, name: str, source: object, **annotations: str) -> None:
    volume = {"metadata": {"name": name, "annotations": annotations}, "kind": "PersistentVolume"}
    volume["spec"] = {**SIZE, "capacity": {"storage": "1Gi"}, **source}  # type: ignore[dict-item]
    claim = {"metadata": {"name": name}, "kind": "PersistentVolumeClaim"}
    claim["spec"] = {**SIZE, "volumeName": name, "resources": {"requests": {"storage": "1Gi"}}}  # type: ignore[dict-item]
    create(server, {"apiVersion": "v1", **volume}, {"apiVersion": "v1", **claim})


def wait_for_error(server: Orchestrator, name: str, text: str) -> None:
    message = ("get", "vs", name, "-o", "jsonpath={.status.error.message}")
    wait_until(lambda: text in server.kubectl(*message), f"the error of {name} says {text!r}")


def test_a_snapshot_says_what_keeps_it_from_being_taken(server: Orchestrator) -> None:
    assert "exactly one of" in create(
        server, {**snapshot("a"), "spec": {"source": {}}}, is_ok=False
    )
    create(server, snapshot("plain"))
    wait_for_error(server, "plain", "the claim plain does not exist")
    add_bound_claim(server, "plain", LOCAL, **{PROVISIONED_BY: LOCAL_PROVISIONER})
    wait_for_error(server, "plain", "`decube volumes convert plain -n default`")
    viewer = logged_in(server, "view", "default")
    assert "volumes convert" in viewer("why", "volumesnapshot/plain", "-n", "default").stdout
    assert "Failed" in viewer.succeed("volumes", "snapshots", "list", "-n", "default")
    assert viewer("volumes", "snapshots", "remove", "plain", "-n", "default", "--yes").returncode
    editor = logged_in(server, "edit", "default")
    editor.succeed("volumes", "snapshots", "remove", "plain", "-n", "default", "--yes")


def test_the_objects_of_a_node_that_is_gone_can_be_deleted(server: Orchestrator) -> None:
    add_bound_claim(server, "lost", LOCAL, **{PROVISIONED_BY: LOCAL_PROVISIONER, KIND: "sized"})
    create(server, snapshot("lost"))
    wait_for_error(server, "lost", "its node gone is not in the cluster")
    content = server.kubectl("get", "vsc", "-o", "jsonpath={.items[0].metadata.name}")
    create(server, snapshot("thief", volumeSnapshotContentName=content))
    wait_for_error(server, "thief", "is for another snapshot")
    server.kubectl("delete", "vs", "thief")
    assert "as-source-protection" in server.kubectl("get", "pvc", "lost", "-o", "yaml")
    assert "deletionTimestamp" not in server.kubectl("get", "vsc", content, "-o", "yaml")
    server.kubectl("delete", "vs/lost", "pvc/lost")
    wait_until(lambda: not server.kubectl("get", "vsc", "-o", "name"), "the content is gone")


def test_the_crds_of_a_csi_driver_come_and_go_without_a_loss(server: Orchestrator) -> None:
    assert not server.kubectl("get", "crds", "-o", "name")
    create(server, snapshot("csi"))
    wait_for_error(server, "csi", "does not exist")
    definitions = snapshot_definitions()
    for definition in definitions:
        definition |= {"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition"}
        definition["metadata"]["annotations"] = {"api-approved.kubernetes.io": "unapproved"}
        definition["spec"]["names"] = {**definition["status"]["acceptedNames"], "categories": ["x"]}
    create(server, *definitions)
    wait_until_established(server.kubectl)
    served = ("get", "--raw", f"/apis/{GROUP}/v1")
    wait_until(lambda: server.kubectl(*served).count('"x"') == 3, "the CRDs are served")

    add_bound_claim(server, "csi", {"csi": {"driver": "example.com", "volumeHandle": "1"}})
    status = ("get", "vs", "csi", "-o", "jsonpath={.status.error}{.metadata.finalizers}")
    wait_until(lambda: not server.kubectl(*status), "the snapshot is left to its driver")

    server.kubectl("delete", "crds", "--all")
    wait_until(lambda: '"x"' not in server.kubectl(*served), "the built-in kinds are served")
    server.kubectl("delete", "vs", "csi")


def test_the_error_of_another_controller_is_not_overwritten(server: Orchestrator) -> None:
    """Upstream's controller would write its own again, and so on for ever."""
    create(server, snapshot("both"))
    wait_for_error(server, "both", "does not exist")
    patch = json.dumps({"status": {"error": {"message": "Failed upstream"}}})
    server.kubectl("patch", "vs", "both", "--subresource=status", "--type=merge", "-p", patch)
    add_bound_claim(server, "both", LOCAL, **{PROVISIONED_BY: LOCAL_PROVISIONER})
    events = ("get", "events", "--field-selector", "involvedObject.name=both")
    wait_until(lambda: "volumes convert" in server.kubectl(*events), "an event has the cause")
    assert "Failed upstream" in server.kubectl("get", "vs", "both", "-o", "yaml")
    server.kubectl("delete", "vs", "both")


def test_a_quota_counts_snapshots(server: Orchestrator) -> None:
    server.kubectl("create", "namespace", "counted")
    server.kubectl(
        "create", "quota", "q", "-n", "counted", f"--hard=count/volumesnapshots.{GROUP}=0"
    )
    item = {**snapshot("a"), "metadata": {"name": "a", "namespace": "counted"}}
    assert "quota" in create(server, item, is_ok=False)
