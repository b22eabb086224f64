"""Nodes and the running services of the application `shop`, for pure tests of their placement."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from tests.support.orchestrator.controllers import indexers_of

from decube.applications.names import REBALANCE_ANNOTATION, labels_of
from decube.applications.placement.replicas import Replicas
from decube.kit.clock import ManualClock
from decube.kit.version import product_version
from decube.kube.fencing.marks import FENCING_LABEL
from decube.kube.metadata import new_controller_reference
from decube.kube.networks import ISOLATES_PODS
from decube.kube.replicated_volumes import REPLICATED, STATUS
from decube.kube.version import kubelet_version
from decube.scheduler.simulation import SchedulerSimulation

if TYPE_CHECKING:
    from tests.support.orchestrator.controllers import Json

READY = {"type": "Ready", "status": "True"}


def node(name: str, memory: str = "4Gi", digest: str = "a", **spec: object) -> Json:
    """Return the node `m1`, `m2` and so on. It has the image `web:1`, unless `digest` is empty."""
    names = [f"docker.io/library/web@sha256:{digest}", "docker.io/library/web:1"]
    status = {
        "conditions": [READY],
        "allocatable": {"cpu": "4", "memory": memory, "pods": "110"},
        "addresses": [{"type": "InternalIP", "address": f"10.0.0.{name[1:]}"}],
        "images": [{"names": names, "sizeBytes": 1000}] if digest else [],
        "nodeInfo": {"kubeletVersion": kubelet_version(product_version())},
    }
    labels = {"kubernetes.io/hostname": name, FENCING_LABEL: "true"}
    metadata = {"name": name, "labels": labels, "annotations": {ISOLATES_PODS: "true"}}
    kind = {"apiVersion": "v1", "kind": "Node"}
    return {**kind, "metadata": metadata, "spec": spec, "status": status}


def service(name: str, *nodes: str, memory: str = "1Gi", **spec: object) -> Replicas:
    """Return a service that is rolled out, with a ready pod on each of these nodes."""
    labels, count = labels_of("shop", name), len(nodes)
    container = {"name": "main", "image": "web:1", "imagePullPolicy": "IfNotPresent"}
    resources = {"requests": {"memory": memory}}
    spec = {"containers": [{**container, "resources": resources}], **spec}

    def new(kind: str, own_name: str, **fields: object) -> Any:  # noqa: ANN401 - of any kind
        metadata = {"name": own_name, "namespace": "shop", "uid": own_name, "generation": 1}
        version = "v1" if kind == "Pod" else "apps/v1"
        more = {"labels": dict(labels), "annotations": {}, "creationTimestamp": own_name}
        return {"apiVersion": version, "kind": kind, "metadata": metadata | more, **fields}

    template = {"replicas": count, "template": {"metadata": {"labels": labels}, "spec": spec}}
    strategy = {"type": "RollingUpdate", "rollingUpdate": {"maxSurge": "100%"}}
    counts = dict.fromkeys(("replicas", "updatedReplicas", "availableReplicas"), count)
    status = {"observedGeneration": 1, **counts}
    deployment = new("Deployment", name, spec={**template, "strategy": strategy}, status=status)
    deployment["metadata"]["annotations"][REBALANCE_ANNOTATION] = "true"
    replica_set, pods = new("ReplicaSet", f"{name}-1", spec=template), []
    for number, node_name in enumerate(nodes):
        running = {"phase": "Running", "conditions": [READY]}
        pod = new("Pod", f"{name}-1-{number}", spec={**spec, "nodeName": node_name}, status=running)
        pod["metadata"]["ownerReferences"] = [new_controller_reference(replica_set)]
        pods.append(pod)
    return Replicas(deployment, replica_set, pods)


def claim(copy_state: str = "", copy_node: str = "m2") -> Json:
    """Return the claim `data`, which has a copy if that has a state."""
    status = f'{{"state": "{copy_state}", "node": "{copy_node}"}}'
    annotations = {REPLICATED: "true", STATUS: status} if copy_state else {}
    return {"metadata": {"name": "data", "annotations": annotations}, "spec": {}}


WITH_CLAIM = [{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}]


def simulation_of(*items: Json) -> SchedulerSimulation:
    """Return a simulation of nodes and pods."""
    simulation = SchedulerSimulation(ManualClock())
    for kind, cache in indexers_of(*items).items():
        for entry in cache.entries():
            simulation.add(kind, entry.row)
    return simulation
