"""Storage on demand, with the programs and roles that drivers have on Kubernetes.

`external-provisioner`, `external-attacher` and `external-resizer` run unchanged in pods. They find
the API as in any cluster, and elect leaders.
"""

from __future__ import annotations

import json
import subprocess
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

import pytest
from tests.support.nodes.agent import Cluster, cluster_of_one
from tests.support.nodes.containerd import IMAGE
from tests.support.nodes.csi_pods import daemon_set, sidecar
from tests.support.orchestrator.stateful_set import keep_data_of_two_pods
from tests.support.peers import PEERS, peer
from tests.support.waiting import wait_until

if TYPE_CHECKING:
    from collections.abc import Iterator

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]
_DRIVER: Final = "disks.example.com"
_PROGRAMS: Final = ("provisioner", "attacher", "resizer")
_STORAGE: Final = "storage.k8s.io/v1"


class Disks:
    """The storage system, as a test sees it."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self._kubelet = cluster.agents[0].containerd.directory / "kubelet"
        self._own = self._kubelet / "plugins" / _DRIVER

    def install(self) -> None:
        """Create what the manifests of a driver create."""
        self.apply(_STORAGE, "CSIDriver", _DRIVER, spec={"attachRequired": True})
        self.apply("apps/v1", "DaemonSet", "csi", spec=daemon_set(self._kubelet, _DRIVER))
        wait_until((self._own / "csi.sock").exists, "the driver listens")
        for program in _PROGRAMS:
            self.cluster.kubectl("apply", "-f", str(_roles(program)))
            name = f"csi-{program}"
            self.apply("apps/v1", "Deployment", name, spec=sidecar(self._own, name))
        for name, mode in (("disks", "WaitForFirstConsumer"), ("early-disks", "Immediate")):
            how = {"volumeBindingMode": mode, "allowVolumeExpansion": True}
            parameters = {"csi.storage.k8s.io/fstype": "ext4", "kind": "fast"}
            self.apply(
                _STORAGE, "StorageClass", name, provisioner=_DRIVER, parameters=parameters, **how
            )

    def apply(self, version: str, kind: str, name: str, **content: object) -> None:
        """Create or change an object."""
        item = {"apiVersion": version, "kind": kind, "metadata": {"name": name}, **content}
        self.cluster.kubectl("apply", "-f", "-", given=json.dumps(item))

    def claim(self, name: str, kind: str, size: str = "1Gi") -> None:
        """Create a claim, or change its size."""
        resources = {"requests": {"storage": size}}
        spec = {"accessModes": ["ReadWriteOnce"], "storageClassName": kind, "resources": resources}
        self.apply("v1", "PersistentVolumeClaim", name, spec=spec)

    def field(self, kind: str, name: str, path: str) -> str:
        """Return a field of an object."""
        return self.cluster.kubectl("get", kind, name, "-o", f"jsonpath={{{path}}}")

    def calls(self, name: str) -> list[dict[str, Any]]:
        """Return the requests of a kind."""
        lines = (self._own / "calls").read_text().splitlines()
        return [call for call in map(json.loads, lines) if call["call"] == name]

    def fault(self, call: str) -> Path:
        """Return the file with which a call fails."""
        return self._own / "faults" / call

    def volumes(self) -> set[str]:
        """Return the volumes that the driver has."""
        return {path.name for path in (self._own / "data").iterdir()}


def _roles(program: str) -> Path:
    """Return the manifest with the roles that the makers of a program publish."""
    command = ["go", "list", "-f", "{{.Module.Path}} {{.Module.Dir}}", "tool"]
    done = subprocess.run(
        command, cwd=PEERS.parent / "csi", capture_output=True, text=True, check=True
    )
    modules = dict(line.split(" ", 1) for line in done.stdout.splitlines())
    module = f"github.com/kubernetes-csi/external-{program}"
    directory = next(location for path, location in modules.items() if path.startswith(module))
    return Path(directory) / "deploy" / "kubernetes" / "rbac.yaml"


@pytest.fixture(scope="module")
def disks(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Disks]:
    for program in _PROGRAMS:
        peer(f"csi-{program}")
    with cluster_of_one(tmp_path_factory.mktemp("cluster")) as cluster:
        found = Disks(cluster)
        found.install()
        yield found


def test_a_stateful_set_gets_its_volumes(disks: Disks) -> None:
    """They are made on demand, attached, and detached."""
    keep_data_of_two_pods(disks.cluster, storageClassName="disks")
    assert disks.field("pvc", "data-db-0", ".status.phase") == "Bound"
    (created,) = disks.calls("CreateVolume")
    assert created["parameters"]["kind"] == "fast"
    assert {call["publishContext"]["device"] for call in disks.calls("NodeStageVolume")} == {
        "disk-of-machine-1"
    }
    disks.cluster.kubectl("delete", "statefulset", "db")
    attachments = ("get", "volumeattachments", "-o", "name")
    wait_until(lambda: not disks.cluster.kubectl(*attachments), "the volume is detached")
    assert disks.calls("ControllerUnpublishVolume")
    disks.cluster.kubectl("delete", "pvc", "data-db-0")
    wait_until(lambda: not disks.volumes(), "the volume is deleted")


def test_a_volume_grows_while_a_pod_uses_it(disks: Disks) -> None:
    disks.claim("growing", "early-disks")
    wait_until(lambda: disks.field("pvc", "growing", ".status.phase") == "Bound", "a volume")
    container = {
        "name": "main",
        "image": IMAGE,
        "volumeMounts": [{"name": "data", "mountPath": "/data"}],
    }
    volume = {"name": "data", "persistentVolumeClaim": {"claimName": "growing"}}
    disks.cluster.run_pod("user", containers=[container], volumes=[volume])
    disks.cluster.kubectl("wait", "--for=condition=Ready", "pod/user", "--timeout=60s")
    disks.claim("growing", "early-disks", "2Gi")
    size = ".status.capacity.storage"
    wait_until(lambda: disks.field("pvc", "growing", size) == "2Gi", "it has grown", 150)
    (grown,) = disks.calls("NodeExpandVolume")
    assert grown["capacityRange"] == {"requiredBytes": str(2 << 30)}
    assert not disks.field("pvc", "growing", ".status.conditions")
    disks.cluster.kubectl("delete", "pod/user", "pvc/growing", "--timeout=60s")


def test_a_pod_waits_for_storage_that_fails(disks: Disks) -> None:
    """The provisioner takes the chosen node back, and the scheduler chooses again."""
    fault = disks.fault("CreateVolume")
    fault.touch()
    disks.claim("late", "disks")
    container = {"name": "main", "image": IMAGE}
    container["volumeMounts"] = [{"name": "data", "mountPath": "/data"}]
    volume = {"name": "data", "persistentVolumeClaim": {"claimName": "late"}}
    disks.cluster.run_pod("patient", containers=[container], volumes=[volume])
    events = ("get", "events", "--field-selector=reason=ProvisioningFailed", "-o", "yaml")
    wait_until(lambda: "CreateVolume has a fault" in disks.cluster.kubectl(*events), "an event")
    fault.unlink()
    disks.cluster.kubectl("wait", "--for=condition=Ready", "pod/patient", "--timeout=90s")
    disks.cluster.kubectl("delete", "pod/patient", "pvc/late", "--timeout=60s")
