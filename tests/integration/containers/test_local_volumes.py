"""The files of a local volume are deleted on request, and by nothing else."""

from __future__ import annotations

import json
import os
import shutil
import subprocess
from typing import TYPE_CHECKING, Any, NamedTuple

import pytest
from tests.support.nodes.agent import cluster_of_one
from tests.support.nodes.containerd import IMAGE
from tests.support.waiting import wait_until
from tools.servers import DECUBE

from decube.kube.kinds import NODES, PERSISTENT_VOLUME_CLAIMS, PERSISTENT_VOLUMES

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

    from tests.support.nodes.agent import Cluster

RETAIN = '{"spec": {"persistentVolumeReclaimPolicy": "Retain"}}'


class Volume(NamedTuple):
    name: str
    file: Path


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    with cluster_of_one(tmp_path_factory.mktemp("cluster")) as running:
        yield running


def decube(cluster: Cluster, *arguments: str, is_ok: bool = True) -> str:
    environment = {
        **os.environ,
        **cluster.client_environment(),
        "DECUBE_ADDRESS": cluster.rest_address,
        "DECUBE_NODE_DATA_DIR": str(cluster.directory / "data"),
    }
    command = [DECUBE, *arguments]
    done = subprocess.run(command, env=environment, capture_output=True, text=True, check=False)
    assert (done.returncode == 0) is is_ok, done.stderr
    return done.stdout if is_ok else done.stderr


def volumes(cluster: Cluster, *arguments: str, is_ok: bool = True) -> str:
    access = ("--kubeconfig", str(cluster.kubeconfig))
    return decube(cluster, "volumes", *arguments, *access, is_ok=is_ok)


def wait_until_gone(cluster: Cluster, volume: Volume) -> None:
    cluster.objects.wait_for_all(
        PERSISTENT_VOLUMES, lambda found: volume.name not in found, "the volume is gone"
    )


def start_pod(cluster: Cluster, claim: str, script: str = "", **container: object) -> None:
    if script:
        container["command"] = ["sh", "-c", script]
    mount = {"name": "data", "mountPath": "/data"}
    cluster.run_pod(
        claim,
        containers=[{"name": "main", "image": IMAGE, "volumeMounts": [mount], **container}],
        terminationGracePeriodSeconds=60 if script else 1,
        volumes=[{"name": "data", "persistentVolumeClaim": {"claimName": claim}}],
    )


def in_pod(cluster: Cluster, name: str, script: str) -> str:
    cluster.wait_for_ready_pods(name)
    return cluster.kubectl("exec", name, "--", "sh", "-c", script)


def write_volume(cluster: Cluster, claim: str) -> Volume:
    """Create a claim, and let a pod write a file to it. The pod is gone afterwards."""
    spec = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Mi"}}}
    item = {"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": claim}}
    cluster.objects.apply({**item, "spec": spec})
    start_pod(cluster, claim)
    in_pod(cluster, claim, "echo precious > /data/file")
    cluster.delete_pods(claim)
    name = cluster.objects.get(PERSISTENT_VOLUME_CLAIMS, claim)["spec"]["volumeName"]
    return Volume(name, cluster.agents[0].directory / "data" / "storage" / name / "file")


def wait_for_condition(cluster: Cluster, kind: str, volume: Volume, *, is_named: bool) -> None:
    def holds(node: dict[str, Any]) -> bool:
        conditions = node["status"]["conditions"]
        message = next(found["message"] for found in conditions if found["type"] == kind)
        return (volume.name in message) is is_named

    cluster.objects.wait_for(NODES, "one", holds, f"{kind} shows {is_named}")


def test_a_retained_volume_outlives_its_objects_until_it_is_removed(cluster: Cluster) -> None:
    """The agent deleted each directory whose PersistentVolume the API did not have."""
    volume = write_volume(cluster, "retained")
    assert "is bound" in volumes(cluster, "remove", volume.name, "--yes", is_ok=False)
    cluster.kubectl("patch", "pv", volume.name, "-p", RETAIN)
    cluster.kubectl("delete", "pvc", "retained")
    cluster.kubectl("delete", "pv", volume.name)
    wait_for_condition(cluster, "OrphanedVolumes", volume, is_named=True)
    found = json.loads(volumes(cluster, "list", "-o", "json"))["volumes"]
    (listed,) = (entry for entry in found if entry["name"] == volume.name)
    assert (listed["status"], listed["claim"]) == ("Orphaned", "default/retained")
    assert "OrphanedVolumeDirectory" in cluster.kubectl("get", "events")
    assert "--yes" in volumes(cluster, "remove", volume.name, is_ok=False)
    assert volume.file.exists()
    storage = volume.file.parents[1]
    others = set(storage.iterdir()) - {volume.file.parent}
    volumes(cluster, "remove", volume.name, "--yes")
    wait_until_gone(cluster, volume)
    assert set(storage.iterdir()) <= others
    wait_for_condition(cluster, "OrphanedVolumes", volume, is_named=False)


def test_a_volume_that_a_restore_has_lost_can_be_adopted(cluster: Cluster) -> None:
    decube(cluster, "snapshots", "create", "before")
    volume = write_volume(cluster, "newer")
    decube(cluster, "snapshots", "restore", "before", "--yes")
    wait_for_condition(cluster, "OrphanedVolumes", volume, is_named=True)
    volumes(cluster, "adopt", volume.name)
    start_pod(cluster, "newer")
    assert in_pod(cluster, "newer", "cat /data/file") == "precious\n"
    wait_for_condition(cluster, "OrphanedVolumes", volume, is_named=False)
    cluster.delete_pods("newer")


def test_a_restore_does_not_repeat_a_request_that_was_withdrawn(cluster: Cluster) -> None:
    agent, volume = cluster.agents[0], write_volume(cluster, "rescued")
    agent.stop()
    cluster.kubectl("delete", "pvc", "rescued")
    cluster.kubectl("wait", "--for=jsonpath={.status.phase}=Released", f"pv/{volume.name}")
    decube(cluster, "snapshots", "create", "deleting")
    volumes(cluster, "adopt", volume.name)
    agent.start()
    start_pod(cluster, "rescued")
    assert in_pod(cluster, "rescued", "cat /data/file") == "precious\n"
    decube(cluster, "snapshots", "restore", "deleting", "--yes")
    wait_for_condition(cluster, "OrphanedVolumes", volume, is_named=True)
    assert volume.file.exists()


def test_a_vanished_directory_starts_empty_only_on_request(cluster: Cluster) -> None:
    """The agent silently created it again. The volume is like one of the last release."""
    agent, volume = cluster.agents[0], write_volume(cluster, "vanished")
    agent.stop()
    shutil.rmtree(agent.directory / "data" / "storage-records")
    new = dict.fromkeys(("volumes.decube.io/state", "volumes.decube.io/generation"))
    released = {"metadata": {"labels": None, "finalizers": None, "annotations": new}}
    cluster.kubectl("patch", "pv", volume.name, "--type=merge", "-p", json.dumps(released))
    agent.start()
    start_pod(cluster, "vanished")
    assert in_pod(cluster, "vanished", "cat /data/file") == "precious\n"
    cluster.delete_pods("vanished")
    shutil.rmtree(volume.file.parent)
    start_pod(cluster, "vanished")
    wait_for_condition(cluster, "VolumesDegraded", volume, is_named=True)
    hint = f"decube volumes recreate {volume.name}"
    wait_until(lambda: hint in cluster.kubectl("describe", "pod", "vanished"), "the pod says why")
    assert not volume.file.parent.exists()
    volumes(cluster, "recreate", volume.name)
    assert not in_pod(cluster, "vanished", "ls /data")
    cluster.kubectl("delete", "pod,pvc", "vanished")
    wait_until_gone(cluster, volume)
    assert not volume.file.parent.exists()


def lose_files(cluster: Cluster, volume: Volume, metadata: dict[str, object]) -> None:
    """While the agent is stopped, remove a volume's files, and give it older metadata."""
    cluster.agents[0].stop()
    shutil.rmtree(volume.file.parent)
    patch = json.dumps({"metadata": metadata})
    cluster.kubectl("patch", "pv", volume.name, "--type=merge", "-p", patch)


def test_a_restore_from_before_the_first_use_does_not_hide_lost_files(cluster: Cluster) -> None:
    """The volume was `Pending` again, so its pod got an empty directory."""
    volume = write_volume(cluster, "rewound")
    unused = {"volumes.decube.io/state": "Pending", "volumes.decube.io/generation": "0"}
    lose_files(cluster, volume, {"annotations": unused})
    cluster.agents[0].start()
    start_pod(cluster, "rewound")
    cluster.wait_for_event("rewound", f"decube volumes recreate {volume.name}")
    assert not volume.file.parent.exists()
    volumes(cluster, "recreate", volume.name)
    assert not in_pod(cluster, "rewound", "ls /data")
    cluster.delete_pods("rewound")


@pytest.mark.parametrize("is_unused", [False, True])
def test_an_older_volume_gets_a_directory_only_if_it_never_had_one(
    cluster: Cluster, *, is_unused: bool
) -> None:
    claim = "never-used" if is_unused else "lost-earlier"
    volume = write_volume(cluster, claim)
    states = dict.fromkeys(("volumes.decube.io/state", "volumes.decube.io/generation"))
    lose_files(cluster, volume, {"annotations": states})
    data = cluster.agents[0].directory / "data"
    (data / "storage-records" / f"{volume.name}.json").unlink()
    for name in ("storage", "pods") if is_unused else ():
        os.utime(data / name, (0, 0))
    cluster.agents[0].start()
    start_pod(cluster, claim)
    cluster.wait_for_event(claim, "EmptyVolumeCreated" if is_unused else "volumes recreate")
    assert volume.file.parent.exists() is is_unused
    cluster.kubectl("delete", "pod,pvc", claim)
    wait_until_gone(cluster, volume)


def test_a_node_only_reports_about_its_own_volumes(cluster: Cluster) -> None:
    volume = write_volume(cluster, "guarded")
    as_one = ("--kubeconfig", str(cluster.agents[0].kubeconfig))
    as_two = ("--as=system:node:two", "--as-group=system:nodes")
    report = '{"metadata": {"annotations": {"volumes.decube.io/state": "Pending"}}}'
    for command, expected in (
        (("patch", "pv", volume.name, "-p", RETAIN, *as_one), "only update the annotations"),
        (("patch", "pv", volume.name, "-p", report, *as_two), "only update its own"),
        (("get", "pv", *as_one), "Forbidden"),
        (("get", "pv", "-l", "volumes.decube.io/node=two", *as_one), "Forbidden"),
    ):
        assert expected in cluster.kubectl(*command, is_ok=False)


@pytest.mark.slow
def test_adopting_on_a_renamed_node_names_the_steps(cluster: Cluster) -> None:
    """It only said that the PersistentVolume already exists."""
    volume = write_volume(cluster, "renamed")
    orphans = {"volumes.decube.io/orphans": json.dumps({volume.name: {"claim": "default/renamed"}})}
    metadata = {"name": "new", "annotations": orphans}
    cluster.objects.apply({"apiVersion": "v1", "kind": "Node", "metadata": metadata})
    error = volumes(cluster, "adopt", volume.name, "--node", "new", is_ok=False)
    cluster.kubectl("delete", "node", "new")
    assert "still belongs to the node one" in error


STOPS_ON_REQUEST = """
trap 'until rm /data/stop; do sleep 0.1; done; echo end >> /data/file; exit' TERM
echo start >> /data/file
while :; do sleep 0.1; done
"""


def wait_for_lines(volume: Volume, expected: str) -> None:
    wait_until(lambda: volume.file.read_text().split()[1:] == expected.split(), expected)


@pytest.mark.slow
def test_a_restored_pod_waits_for_the_pod_that_had_replaced_it(cluster: Cluster) -> None:
    """Both wrote to the volume for the whole grace period."""
    volume = write_volume(cluster, "exclusive")
    start_pod(cluster, "exclusive", STOPS_ON_REQUEST)
    in_pod(cluster, "exclusive", "touch /data/stop")
    decube(cluster, "snapshots", "create", "first-pod")
    cluster.delete_pods("exclusive")
    start_pod(cluster, "exclusive", STOPS_ON_REQUEST)
    wait_for_lines(volume, "start end start")
    decube(cluster, "snapshots", "restore", "first-pod", "--yes")
    cluster.wait_for_event("exclusive", "waiting for the deleted pod exclusive")
    volume.file.with_name("stop").touch()
    wait_for_lines(volume, "start end start end start")


@pytest.mark.slow
def test_a_pod_runs_again_if_a_restore_undoes_its_deletion(cluster: Cluster) -> None:
    """It ended for good, despite `restartPolicy: Always`."""
    volume = write_volume(cluster, "undeleted")
    start_pod(cluster, "undeleted", STOPS_ON_REQUEST)
    cluster.wait_for_ready_pods("undeleted")
    decube(cluster, "snapshots", "create", "running")
    cluster.kubectl("delete", "pod", "undeleted", "--wait=false")
    decube(cluster, "snapshots", "restore", "running", "--yes")
    cluster.run_pod("after-restore")  # It shows that the agent has listed the pods again.
    cluster.wait_for_ready_pods("after-restore")
    volume.file.with_name("stop").touch()
    wait_for_lines(volume, "start end start")


@pytest.mark.slow
def test_an_adopted_container_restarts_without_the_server(cluster: Cluster) -> None:
    """Only the agent that had started a container knew its Secrets and volumes."""
    agent, volume = cluster.agents[0], write_volume(cluster, "offline")
    cluster.kubectl("create", "secret", "generic", "offline", "--from-literal=WORD=secret")
    script = "echo $WORD >> /data/file; until rm /data/stop; do sleep 0.1; done"
    start_pod(cluster, "offline", script, envFrom=[{"secretRef": {"name": "offline"}}])
    cluster.wait_for_ready_pods("offline")
    agent.stop()
    agent.start()
    cluster.run_pod("after-restart")  # It takes longer than the adoption.
    cluster.wait_for_ready_pods("after-restart")
    cluster.stop()
    try:
        volume.file.with_name("stop").touch()
        wait_for_lines(volume, "secret secret")
    finally:
        cluster.ensure_started()
