"""Lets the nodes that could replace a service's pods pull its image in advance.

Each request is a pod in the service's namespace that runs nothing. So admission and the scheduler
apply, and a node can read only that pod's pull Secrets, and only until it has pulled the image.
The pause between requests doubles also after a success: if the node removes the image again, it
needs the space.
"""

from __future__ import annotations

import hashlib
from contextlib import suppress
from typing import TYPE_CHECKING, Final

from decube.applications.placement.attempts import Attempts, report_failure
from decube.applications.placement.rebalancing import is_steady, on_node
from decube.applications.placement.replicas import (
    PREFETCH_FAILURE,
    has_image,
    image_of,
    nodes_for,
)
from decube.kit.backoff import BackoffPolicy
from decube.kit.errors import DecubeError, NotFound, Unavailable
from decube.kit.version import product_version
from decube.kube.conditions import find_condition
from decube.kube.docker.pods import ANONYMOUS_PULL
from decube.kube.kinds import PODS
from decube.kube.metadata import (
    annotations_of,
    key_of,
    labels_of,
    name_of,
    namespace_of,
    new_controller_reference,
    uid_of,
)
from decube.kube.placement.images import find_image
from decube.kube.placement.pods import IMAGE_BYTES, NOT_PULLED, PREFETCH
from decube.kube.pods import is_terminal, phase_of, pinned_node_name, pvc_name_of_pod_volume
from decube.kube.replicated_volumes import copy_status
from decube.kube.version import kubelet_version

if TYPE_CHECKING:
    from collections.abc import Container, Mapping, Sequence

    from decube.applications.placement.replicas import Replicas
    from decube.client.kubernetes.client import KubernetesClient
    from decube.kit.clock import Clock
    from decube.kube.api import Node, NodeSelector, PersistentVolumeClaim, Pod

    type Claims = Mapping[str, PersistentVolumeClaim]

SPARE_NODES_MAX: Final = 4
_PULL_S_MAX: Final = 1800
_BACKOFF: Final = BackoffPolicy(initial_s=120.0, max_s=6 * 3600.0)
_SMALL: Final = {"cpu": "100m", "memory": "32Mi"}


class Prefetcher:
    """Takes the next step for the services of a namespace, with one pull at a time on each node."""

    def __init__(self, api: KubernetesClient, clock: Clock) -> None:
        self._api, self._clock = api, clock
        self._attempts = Attempts(_BACKOFF, clock)

    def keep_only(self, uids: Container[str]) -> None:
        """Forget the other ReplicaSets."""
        self._attempts.keep_only(uids)

    async def step(
        self, services: Sequence[Replicas], nodes: Sequence[Node], claims: Claims, pods: list[Pod]
    ) -> bool:
        """Return whether a pull is under way. `pods` are the requests. Raises `DecubeError`."""
        by_uid = {uid_of(service.replica_set): service for service in services}
        for pod in pods:
            await self._finish(pod, by_uid.get(labels_of(pod)[PREFETCH]), nodes)
        busy = set(map(pinned_node_name, pods))
        for uid, service in by_uid.items():
            if not service.pods or not is_steady(service):
                continue
            lacking = find_nodes_to_prefetch(service, nodes, claims)
            if not lacking:
                await self._report(service, "")
            for node in lacking:
                if node not in busy and self._attempts.is_due(uid, node):
                    busy.add(node)
                    await self._request(service, node, nodes)
        return bool(busy)

    async def _request(self, service: Replicas, node: str, nodes: Sequence[Node]) -> None:
        self._attempts.count(uid_of(service.replica_set), node)
        pod = new_prefetch_pod(service, node, nodes)
        try:
            await self._api.create(PODS, namespace_of(pod), pod)
        except Unavailable:
            raise
        except DecubeError as error:
            message = f"the pod that would pull it is rejected: {error.message}"
            await self._report(service, message)

    async def _finish(self, pod: Pod, service: Replicas | None, nodes: Sequence[Node]) -> None:
        """Delete a request that has ended, or that its node will not serve."""
        status = pod.get("status", {})
        is_stuck = find_condition(status.get("conditions"), "PodScheduled").get("status") == "False"
        if service and not is_terminal(pod) and not is_stuck and nodes_for(pod, nodes):
            return
        if service and (status.get("reason") == NOT_PULLED or phase_of(pod) == "Failed"):
            await self._report(service, status.get("message", ""))
        with suppress(NotFound):
            options = {"gracePeriodSeconds": 0, "preconditions": {"uid": uid_of(pod)}}
            await self._api.delete(PODS, *key_of(pod), options)

    async def _report(self, service: Replicas, failure: str) -> None:
        await report_failure(self._api, service, PREFETCH_FAILURE, failure, self._clock.now())


def find_nodes_to_prefetch(service: Replicas, nodes: Sequence[Node], claims: Claims) -> list[str]:
    """Return the nodes that should pull a service's image now."""
    pod, running = service.pods[0], service.per_node
    image = image_of(pod)
    if pod["spec"]["containers"][0].get("imagePullPolicy") == "Never":
        return []
    spare = [node for node in nodes_for(pod, nodes) if name_of(node) not in running]
    for volume in pod["spec"].get("volumes") or ():
        if name := pvc_name_of_pod_volume(pod, volume):
            copy = copy_status(claims[name]) if name in claims else None
            spare = [node for node in spare if copy and name_of(node) == copy.node]
    lacking = [node for node in spare if not has_image(node, image)]
    count = SPARE_NODES_MAX - (len(spare) - len(lacking))
    # The order is stable, and differs between services, so that not all choose the same nodes.
    seed = "/".join(key_of(service.deployment))
    names = [name_of(node) for node in lacking if _can_prefetch(node)]
    names.sort(key=lambda name: hashlib.sha256(f"{seed}/{name}".encode()).digest())
    return names[: max(count, 0)]


def new_prefetch_pod(service: Replicas, node: str, nodes: Sequence[Node]) -> Pod:
    """Return a pod that asks a node for a service's image, and that strict policies admit."""
    template = service.replica_set["spec"]["template"]["spec"]
    replica, deployment = service.pods[0], service.deployment
    image = image_of(replica)
    entries = filter(None, (find_image(other, image) for other in nodes))
    size_bytes = max((entry.get("sizeBytes", 0) for entry in entries), default=0)
    annotations = {IMAGE_BYTES: str(size_bytes)}
    if ANONYMOUS_PULL in annotations_of(replica):
        annotations[ANONYMOUS_PULL] = "true"
    terms: NodeSelector = {"nodeSelectorTerms": [on_node(node)]}
    return {
        "metadata": {
            "generateName": f"{name_of(deployment)}-prefetch-",
            "namespace": namespace_of(deployment),
            "labels": {PREFETCH: uid_of(service.replica_set)},
            "annotations": annotations,
            "ownerReferences": [new_controller_reference(deployment)],
        },
        "spec": {
            "containers": [
                {
                    "name": "main",
                    "image": image,
                    "imagePullPolicy": "IfNotPresent",
                    "command": ["true"],
                    "resources": {"limits": {**_SMALL}, "requests": dict.fromkeys(_SMALL, "0")},
                    "securityContext": {
                        "runAsUser": 65534,
                        "runAsNonRoot": True,
                        "allowPrivilegeEscalation": False,
                        "capabilities": {"drop": ["ALL"]},
                        "seccompProfile": {"type": "RuntimeDefault"},
                    },
                }
            ],
            "imagePullSecrets": replica["spec"].get("imagePullSecrets", []),
            "tolerations": template.get("tolerations", []),
            "affinity": {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": terms}},
            "restartPolicy": "Never",
            "activeDeadlineSeconds": _PULL_S_MAX,
            "automountServiceAccountToken": False,
            "enableServiceLinks": False,
        },
    }


def _can_prefetch(node: Node) -> bool:
    """Go by the version: an earlier agent would run the pod, and pull without any limit."""
    version = node.get("status", {}).get("nodeInfo", {}).get("kubeletVersion")
    return version == kubelet_version(product_version())
