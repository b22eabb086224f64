"""Pods use the volumes of a CSI driver, which runs in a pod itself."""

from __future__ import annotations

import json
from pathlib import Path
from typing import TYPE_CHECKING, Any

import pytest
from tests.support.nodes.agent import Agent, Cluster
from tests.support.nodes.containerd import IMAGE, Containerd
from tests.support.nodes.csi_pods import daemon_set
from tests.support.orchestrator.stateful_set import keep_data_of_two_pods
from tests.support.waiting import wait_until

from decube.kube.kinds import CSI_NODES, NODES, PODS, VOLUME_ATTACHMENTS

if TYPE_CHECKING:
    from collections.abc import Iterator

_PLAIN, _ATTACHED = "plain.example.com", "attached.example.com"


class Storage:
    """The driver, as a test sees it."""

    def __init__(self, cluster: Cluster, kubelet: Path) -> None:
        self.kubelet = kubelet
        self._cluster = cluster

    def create(self) -> None:
        """Create the driver's objects, like those of storage systems."""
        for name in (_PLAIN, _ATTACHED):
            spec = {"attachRequired": name == _ATTACHED, "podInfoOnMount": True}
            spec |= {"volumeLifecycleModes": ["Persistent", "Ephemeral"], "fsGroupPolicy": "File"}
            self._apply("storage.k8s.io/v1", "CSIDriver", name, spec)
        pods = daemon_set(self.kubelet, _PLAIN, _ATTACHED)
        self._apply("apps/v1", "DaemonSet", "csi", pods)

    def add_volume(self, name: str, driver: str = _PLAIN, **spec: object) -> None:
        """Create a persistent volume, with a claim of the same name."""
        source = {"driver": driver, "volumeHandle": f"handle-{name}"}
        common = {"accessModes": ["ReadWriteOnce"], "storageClassName": ""}
        size = {"storage": "1Mi"}
        volume_spec = {**common, "capacity": size, "csi": source, **spec}
        self._apply("v1", "PersistentVolume", name, volume_spec)
        claim = {**common, "resources": {"requests": size}, "volumeName": name}
        if "volumeMode" in spec:
            claim["volumeMode"] = spec["volumeMode"]
        self._apply("v1", "PersistentVolumeClaim", name, claim)

    def _apply(self, version: str, kind: str, name: str, spec: dict[str, Any]) -> None:
        item = {"apiVersion": version, "kind": kind, "metadata": {"name": name}, "spec": spec}
        self._cluster.objects.apply(item)

    def calls(self, volume: str, driver: str = _PLAIN) -> list[dict[str, Any]]:
        """Return the requests for a volume."""
        file = self.kubelet / "plugins" / driver / "calls"
        found = [json.loads(line) for line in file.read_text().splitlines()]
        return [call for call in found if call["volumeId"] == f"handle-{volume}"]

    def fault(self, call: str) -> Path:
        """Return the file with which a call fails."""
        return self.kubelet / "plugins" / _PLAIN / "faults" / call

    def mounts(self) -> list[str]:
        """Return what is mounted for pods."""
        lines = Path("/proc/self/mountinfo").read_text().splitlines()
        found = [line.split(" ")[4] for line in lines]
        return [mount_point for mount_point in found if mount_point.startswith(f"{self.kubelet}/p")]


@pytest.fixture(scope="module")
def shared(containerd: Containerd, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    directory = tmp_path_factory.mktemp("cluster")
    with containerd.network.entered(), Cluster(directory) as running:
        running.ensure_started()
        yield running


@pytest.fixture(scope="module")
def agent(shared: Cluster, containerd: Containerd) -> Iterator[Agent]:
    running = Agent(shared, containerd, "one", "127.0.0.1")
    running.start()
    yield running
    running.stop()


@pytest.fixture(scope="module")
def driver(
    shared: Cluster,
    agent: Agent,  # noqa: ARG001 - it runs the driver
    containerd: Containerd,
) -> Iterator[Storage]:
    storage = Storage(shared, containerd.directory / "kubelet")
    storage.create()

    def wait_for_drivers(*names: str) -> None:
        def has_them(node: dict[str, Any]) -> bool:
            return tuple(driver["name"] for driver in node["spec"].get("drivers") or ()) == names

        shared.objects.wait_for(CSI_NODES, "one", has_them, f"the drivers are {names}")

    wait_for_drivers(_ATTACHED, _PLAIN)
    yield storage
    shared.kubectl("delete", "daemonset", "csi", "--cascade=foreground", "--timeout=30s")
    wait_for_drivers()


@pytest.fixture
def storage(shared: Cluster, driver: Storage) -> Iterator[Storage]:
    yield driver
    shared.delete_pods(*(name for name in shared.objects.list(PODS) if not name.startswith("csi-")))
    wait_until(lambda: not driver.mounts(), "nothing is mounted")


def _with_volume(claim: str, script: str, **source: object) -> dict[str, object]:
    """Return the spec of a pod with a volume at `/data`."""
    container = {
        "name": "main",
        "image": IMAGE,
        "command": ["sh", "-c", script],
        "volumeMounts": [{"name": "data", "mountPath": "/data"}],
    }
    volume = source or {"persistentVolumeClaim": {"claimName": claim}}
    return {"containers": [container], "volumes": [{"name": "data", **volume}]}


def test_a_stateful_set_keeps_its_data(shared: Cluster, storage: Storage) -> None:
    """The volume is unmounted before the next pod has it."""
    storage.add_volume("data-db-0")
    keep_data_of_two_pods(shared, storageClassName="")
    shared.kubectl("delete", "statefulset", "db")
    wait_until(lambda: not storage.mounts(), "nothing is mounted")
    names = [call["call"].removeprefix("Node") for call in storage.calls("data-db-0")]
    one = ["StageVolume", "PublishVolume", "UnpublishVolume", "UnstageVolume"]
    assert names == one * 2


def test_a_claim_can_be_read_only(shared: Cluster, storage: Storage) -> None:
    storage.add_volume("static", mountOptions=["noatime"])
    claim = {"claimName": "static", "readOnly": True}
    script = "touch /data/file || echo refused"
    spec = _with_volume("", script, persistentVolumeClaim=claim)
    shared.run_pod("reader", restartPolicy="Never", **spec)
    shared.wait_for_phase("reader", "Succeeded")
    assert "refused" in shared.logs("reader").splitlines()
    publish = storage.calls("static")[1]
    assert publish["readonly"]
    assert publish["volumeCapability"]["mount"]["mountFlags"] == ["noatime"]
    assert publish["volumeContext"]["csi.storage.k8s.io/pod.name"] == "reader"
    wait_until(lambda: not storage.mounts(), "a pod that has ended frees its volume")


def test_a_pod_waits_for_a_driver_that_fails(shared: Cluster, storage: Storage) -> None:
    """It starts when the driver works, and ends only when the volume is unmounted."""
    storage.add_volume("slow")
    fault = storage.fault("NodeStageVolume")
    fault.touch()
    shared.run_pod("web", **_with_volume("slow", "sleep 1000"))
    shared.wait_for_event("web", "FailedMount: .*NodeStageVolume has a fault")
    fault.unlink()
    shared.wait_for_ready_pods("web")
    fault = storage.fault("NodeUnpublishVolume")
    fault.touch()
    shared.kubectl("delete", "pod", "web", "--wait=false")
    wait_until(lambda: storage.calls("slow")[-1]["call"] == "NodeUnpublishVolume", "a try")
    assert shared.pod("web")["status"]["phase"] == "Running"
    fault.unlink()
    shared.kubectl("wait", "--for=delete", "pod/web", "--timeout=60s")
    assert not storage.mounts()


def test_the_next_agent_continues(shared: Cluster, agent: Agent, storage: Storage) -> None:
    """It keeps the volumes of living pods, and unmounts those of deleted ones."""
    for name in ("kept", "gone"):
        storage.add_volume(name)
        shared.run_pod(name, **_with_volume(name, "sleep 1000"))
    shared.wait_for_ready_pods("kept", "gone")
    agent.kill()
    shared.kubectl("delete", "pod", "gone", "--force", "--grace-period=0")
    # As if the agent had ended before it reported that a volume is free.
    change = json.dumps({"status": {"volumesInUse": ["kubernetes.io/csi/any^old"]}})
    shared.kubectl("patch", "node", "one", "--subresource=status", "--type=merge", "-p", change)
    agent.start()
    shared.objects.wait_for(
        NODES, "one", lambda node: not node["status"].get("volumesInUse"), "it can be detached"
    )
    wait_until(lambda: storage.calls("gone")[-1]["call"] == "NodeUnstageVolume", "it is free")
    assert [call["call"] for call in storage.calls("kept")] == [
        "NodeStageVolume",
        "NodePublishVolume",
    ]
    shared.kubectl("exec", "kept", "--", "touch", "/data/file")


def test_files_belong_to_the_group_of_a_pod(shared: Cluster, storage: Storage) -> None:
    """Its volume begins and ends with the pod, and the driver gets a Secret."""
    shared.kubectl("create", "secret", "generic", "access", "--from-literal=key=value")
    secret = {"nodePublishSecretRef": {"name": "access"}}
    source = {"driver": _PLAIN, "volumeAttributes": {"size": "1"}, **secret}
    script = "touch /data/file; stat -c '%a %g' /data; stat -c %g /data/file"
    spec = _with_volume("", script, csi=source)
    security = {"fsGroup": 2000, "runAsUser": 1000}
    shared.run_pod("web", restartPolicy="Never", securityContext=security, **spec)
    shared.wait_for_phase("web", "Succeeded")
    assert shared.logs("web").split() == ["2775", "2000", "2000"]
    calls = (storage.kubelet / "plugins" / _PLAIN / "calls").read_text().splitlines()
    publish = next(json.loads(line) for line in calls if '"secrets"' in line)
    assert publish["secrets"] == {"key": "value"}
    assert publish["volumeContext"]["csi.storage.k8s.io/ephemeral"] == "true"


def test_a_pod_can_have_a_device(shared: Cluster, storage: Storage) -> None:
    storage.add_volume("raw", volumeMode="Block")
    spec = _with_volume("raw", "head -c 3 /dev/disk | wc -c; test -c /dev/disk && echo device")
    (container,) = spec["containers"]  # type: ignore[misc]
    container["volumeDevices"] = [{"name": "data", "devicePath": "/dev/disk"}]
    del container["volumeMounts"]
    shared.run_pod("web", restartPolicy="Never", **spec)
    shared.wait_for_phase("web", "Succeeded")
    assert shared.logs("web").split() == ["3", "device"]


def test_a_pod_waits_until_its_volume_is_attached(
    shared: Cluster, agent: Agent, storage: Storage
) -> None:
    """A program of the driver attaches it. The agent reads only the attachments of its node."""
    storage.add_volume("disk", _ATTACHED)
    shared.run_pod("web", **_with_volume("disk", "sleep 1000"))
    names = ("get", "volumeattachments", "-o", "name")
    shared.objects.wait_for_all(VOLUME_ATTACHMENTS, bool, "an attachment")
    name = shared.kubectl(*names).strip()
    status = {"attached": True, "attachmentMetadata": {"device": "disk-7"}}
    change = json.dumps({"status": status})
    shared.kubectl("patch", name, "--subresource=status", "--type=merge", "-p", change)
    shared.wait_for_ready_pods("web")
    assert {call["publishContext"]["device"] for call in storage.calls("disk", _ATTACHED)} == {
        "disk-7"
    }
    in_use = ("get", "node", "one", "-o", "jsonpath={.status.volumesInUse}")
    assert f"{_ATTACHED}^handle-disk" in shared.kubectl(*in_use)
    own = ("--kubeconfig", str(agent.kubeconfig))
    shared.kubectl("get", name, *own)
    assert "orbidden" in shared.kubectl(*names, *own, is_ok=False)
    shared.delete_pods("web")
    shared.objects.wait_for_all(VOLUME_ATTACHMENTS, lambda found: not found, "it is detached")
    assert not shared.kubectl(*in_use)
