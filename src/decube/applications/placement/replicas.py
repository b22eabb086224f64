"""A service's running replicas, and the nodes that could take them over. It is pure."""

from __future__ import annotations

from collections import Counter
from typing import TYPE_CHECKING, Final, NamedTuple

from decube.kube.metadata import annotations_of, controller_of, labels_of, name_of, uid_of
from decube.kube.node_affinity import RequiredNodeAffinityMatcher
from decube.kube.nodes import is_node_ready, is_simulated
from decube.kube.placement.images import find_image
from decube.kube.placement.pods import is_surge
from decube.kube.pods import is_active
from decube.kube.taints import taints_of, untolerated_blocking_taints

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence

    from decube.kube.api import Deployment, Node, Pod, ReplicaSet

REBALANCE_FAILURE: Final = "decube.io/rebalance-failure"
"""On ReplicaSets: why the last attempt to move a replica has failed."""
PREFETCH_FAILURE: Final = "decube.io/prefetch-failure"
"""On ReplicaSets: why a node could not pull the image."""


class Replicas(NamedTuple):
    """One ReplicaSet of a service, with its active pods. `surges` are not among the `pods`."""

    deployment: Deployment
    replica_set: ReplicaSet
    pods: Sequence[Pod]
    surges: Sequence[Pod] = ()

    @property
    def per_node(self) -> Counter[str]:
        """The number of pods on each node."""
        return Counter(pod["spec"].get("nodeName", "") for pod in self.pods)

    @property
    def is_rolled_out(self) -> bool:
        """Whether the Deployment has only this ReplicaSet's pods, and all of them are available."""
        spec, status = self.deployment["spec"], self.deployment.get("status", {})
        counts = {
            status.get("replicas", 0),
            status.get("updatedReplicas", 0),
            status.get("availableReplicas", 0),
            self.replica_set["spec"]["replicas"],
        }
        is_observed = status.get("observedGeneration") == self.deployment["metadata"]["generation"]
        return is_observed and not spec.get("paused") and counts == {spec["replicas"]}

    def failure(self, annotation: str) -> str:
        """Return the message of `REBALANCE_FAILURE` or `PREFETCH_FAILURE`, or ""."""
        return annotations_of(self.replica_set).get(annotation, "")


def since_key(annotation: str) -> str:
    """Return the annotation that says since when a ReplicaSet has had a failure."""
    return f"{annotation}-since"


def group_replicas(
    deployments: Iterable[Deployment], replica_sets: Iterable[ReplicaSet], pods: Iterable[Pod]
) -> list[Replicas]:
    """Return the ReplicaSets of one namespace's Deployments that have or need pods."""
    by_uid = {uid_of(deployment): deployment for deployment in deployments}
    owned: dict[str, list[Pod]] = {}
    for pod in filter(is_active, pods):
        owned.setdefault((controller_of(pod) or {}).get("uid", ""), []).append(pod)
    found = []
    for replica_set in replica_sets:
        deployment = by_uid.get((controller_of(replica_set) or {}).get("uid", ""))
        own = owned.get(uid_of(replica_set), [])
        if deployment is not None and (own or replica_set["spec"]["replicas"]):
            surges = [pod for pod in own if is_surge(pod)]
            regular = [pod for pod in own if not is_surge(pod)]
            found.append(Replicas(deployment, replica_set, regular, surges))
    return found


def nodes_for(pod: Pod, nodes: Iterable[Node]) -> list[Node]:
    """Return the ready nodes that a pod's selectors and tolerations allow."""
    matcher = RequiredNodeAffinityMatcher(pod["spec"])
    tolerations = pod["spec"].get("tolerations") or ()
    return [
        node
        for node in nodes
        if is_node_ready(node)
        and not node.get("spec", {}).get("unschedulable")
        and matcher.matches(name_of(node), labels_of(node))
        and not untolerated_blocking_taints(taints_of(node), tolerations)
    ]


def image_of(pod: Pod) -> str:
    """Return the image of a service's pod. All its containers have the same."""
    return pod["spec"]["containers"][0]["image"]


def has_image(node: Node, image: str) -> bool:
    """Return whether a node can start a container of an image without a download."""
    return is_simulated(node) or find_image(node, image) is not None
