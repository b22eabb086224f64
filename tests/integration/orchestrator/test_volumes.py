"""Claims get volumes, with a real kubectl and simulated nodes."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from tests.support.orchestrator.server import Orchestrator
from tests.support.waiting import wait_until

if TYPE_CHECKING:
    from collections.abc import Iterator

CLASS = """
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata: {name: local}
provisioner: kubernetes.io/no-provisioner
volumeBindingMode: WaitForFirstConsumer
"""
VOLUME = """---
apiVersion: v1
kind: PersistentVolume
metadata: {{name: {name}}}
spec:
  capacity: {{storage: 1Gi}}
  accessModes: [ReadWriteOnce]
  storageClassName: "{kind}"
  hostPath: {{path: /data}}
"""
CLAIM = """---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {{name: {name}}}
spec:
  accessModes: [ReadWriteOnce]
  storageClassName: "{kind}"
  resources: {{requests: {{storage: 500Mi}}}}
"""
POD = """---
apiVersion: v1
kind: Pod
metadata: {name: consumer}
spec:
  containers: [{name: a, image: any}]
  volumes: [{name: data, persistentVolumeClaim: {claimName: later}}]
"""
EPHEMERAL = """---
apiVersion: v1
kind: Pod
metadata: {name: builder}
spec:
  containers: [{name: a, image: any}]
  volumes:
  - name: scratch
    ephemeral:
      volumeClaimTemplate:
        spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
"""


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Orchestrator]:
    with Orchestrator(tmp_path_factory.mktemp("orchestrator")) as opened:
        opened.ensure_started()
        with opened.simulated_nodes(1):
            yield opened


def wait_for(server: Orchestrator, phase: str, item: str) -> None:
    server.kubectl("wait", f"--for=jsonpath={{.status.phase}}={phase}", item, "--timeout=50s")


def test_a_claim_is_bound_and_its_volume_released(server: Orchestrator) -> None:
    texts = VOLUME.format(name="one", kind="") + CLAIM.format(name="now", kind="")
    server.kubectl("apply", "-f", "-", given=texts)
    wait_for(server, "Bound", "pvc/now")
    wait_for(server, "Bound", "pv/one")
    server.kubectl("delete", "pvc", "now")
    wait_for(server, "Released", "pv/one")


def test_a_claim_waits_for_the_node_of_its_pod(server: Orchestrator) -> None:
    texts = VOLUME.format(name="two", kind="local") + CLAIM.format(name="later", kind="local")
    server.kubectl("apply", "-f", "-", given=CLASS + texts)
    wait_for(server, "Available", "pv/two")
    assert "Pending" in server.kubectl("get", "pvc", "later")
    server.kubectl("apply", "-f", "-", given=POD)
    server.kubectl("wait", "--for=condition=Ready", "pod/consumer", "--timeout=50s")
    wait_for(server, "Bound", "pvc/later")


def test_an_ephemeral_volume_has_a_claim_of_its_own(server: Orchestrator) -> None:
    """No claim was created, so the pod waited forever."""
    foreign = CLAIM.format(name="builder-scratch", kind="none")
    server.kubectl("create", "-f-", given=foreign + EPHEMERAL)
    reason = "was not created for this pod"
    wait_until(lambda: reason in server.kubectl("get", "pod/builder", "-ojson"), "the pod waits")
    server.kubectl("delete", "pvc", "builder-scratch", "--wait=false")
    server.kubectl("wait", "--for=condition=Ready", "pod/builder")
    server.kubectl("delete", "pod", "builder")
    server.kubectl("wait", "--for=delete", "pvc/builder-scratch")


def test_a_simulated_volume_has_the_reclaim_policy_of_its_class(server: Orchestrator) -> None:
    """It was always deleted with its claim."""
    retained = """
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata: {name: retained}
provisioner: simulation.decube.io/volumes
reclaimPolicy: Retain
"""
    server.kubectl("apply", "-f-", given=retained + CLAIM.format(name="kept", kind="retained"))
    wait_for(server, "Bound", "pvc/kept")
    name = server.kubectl("get", "pvc/kept", "-ojsonpath={.spec.volumeName}")
    policy = server.kubectl("get", "pv", name, "-ojsonpath={.spec.persistentVolumeReclaimPolicy}")
    assert policy == "Retain"


def test_a_claim_without_a_class_can_name_the_simulated_provisioner(server: Orchestrator) -> None:
    """It ended the provisioner."""
    annotation = "volume.kubernetes.io/storage-provisioner=simulation.decube.io/volumes"
    server.kubectl("apply", "-f-", given=CLAIM.format(name="classless", kind=""))
    server.kubectl("annotate", "pvc/classless", annotation)
    uid = server.kubectl("get", "pvc/classless", "-ojsonpath={.metadata.uid}")
    server.kubectl("wait", "--for=create", f"pv/pvc-{uid}")
