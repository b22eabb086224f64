"""Decides which replica moves to another node, and when. It is pure.

A move starts a surge pod, and evicts a replica once that pod has been ready for a while. The
ReplicaSet then counts the surge pod, so a move that is interrupted at any point loses nothing.
Each move takes a pod from a node that has at least two more than its target, so moves end.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.applications.names import REBALANCE_ANNOTATION
from decube.applications.placement.replicas import image_of, nodes_for
from decube.kube.docker.pods import may_complete
from decube.kube.fencing.marks import singleton_of
from decube.kube.lost_nodes.replacement import is_stateless
from decube.kube.metadata import annotations_of, name_of, namespace_of, new_controller_reference
from decube.kube.placement.images import versions_on
from decube.kube.placement.pods import SURGE
from decube.kube.pods import is_ready
from decube.kube.schema.json_values import deep_copy
from decube.kube.taints import find_toleration, taints_of

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence

    from decube.applications.placement.replicas import Replicas
    from decube.kube.api import Node, NodeSelectorTerm, Pod

_SKEW_MIN: Final = 2
_TARGETS_MAX: Final = 8


def why_replicas_stay(replicas: Replicas) -> str:
    """Return why the pods of a service are never moved, or "" if they may be."""
    rolling = replicas.deployment["spec"]["strategy"].get("rollingUpdate") or {}
    choice = annotations_of(replicas.deployment).get(REBALANCE_ANNOTATION)
    if rolling.get("maxSurge", 0) in (0, "0%") or any(map(singleton_of, replicas.pods)):
        return "each must stop before its successor starts"
    if not all(map(is_stateless, replicas.pods)):
        return "they have files on their machine"
    if any(map(_may_be_task, replicas.pods)):
        return "they may be doing a task, as the service has neither `restart` nor `healthcheck`"
    if any(pod["spec"]["containers"][0]["imagePullPolicy"] == "Always" for pod in replicas.pods):
        return "a new one could pull another version of the image"
    if choice is None:
        return "they spread only after the next `decube deploy`"
    return "" if choice == "true" else f"the service has turned off `{REBALANCE_ANNOTATION}`"


def is_steady(replicas: Replicas) -> bool:
    """Return whether all replicas are ready, and nothing else is changing them."""
    is_complete = len(replicas.pods) == replicas.deployment["spec"]["replicas"]
    return replicas.is_rolled_out and is_complete and all(map(is_ready, replicas.pods))


def find_targets(replicas: Replicas, nodes: Iterable[Node]) -> list[str]:
    """Return the nodes with too few of the pods, the emptiest first. They may lack room."""
    counts = replicas.per_node
    if (most := max(counts.values(), default=0)) < _SKEW_MIN:
        return []
    pod = replicas.pods[0]
    names = [name_of(node) for node in nodes_for(pod, nodes) if _tolerates_all_taints(pod, node)]
    targets = (name for name in names if most - counts[name] >= _SKEW_MIN)
    return sorted(targets, key=lambda name: counts[name])


def nodes_with_same_image(replicas: Replicas, nodes: Sequence[Node]) -> set[str]:
    """Return the nodes on which a new pod would run the version that the replicas run.

    A tag such as `latest` can name another image on a node that has pulled it later.
    """
    image, running = image_of(replicas.pods[0]), replicas.per_node
    versions = {name_of(node): versions_on(node, image) for node in nodes}
    current = set[str]().union(*(versions.get(name, ()) for name in running))
    return {name for name, found in versions.items() if found & current}


def new_surge_pod(replicas: Replicas, targets: Sequence[str]) -> Pod:
    """Return one more pod of a ReplicaSet, which prefers the emptiest of these nodes.

    A required affinity would stay in the pod, and tie it to its node for good.
    """
    replica_set, counts = replicas.replica_set, replicas.per_node
    template = deep_copy(replica_set["spec"]["template"])
    metadata, spec = template.get("metadata", {}), template["spec"]
    emptiest = [name for name in targets if counts[name] == counts[targets[0]]]
    affinity = spec.setdefault("affinity", {}).setdefault("nodeAffinity", {})
    preferred = affinity.setdefault("preferredDuringSchedulingIgnoredDuringExecution", [])
    for name in emptiest[:_TARGETS_MAX]:
        preferred.append({"weight": 100, "preference": on_node(name)})
    return {
        "metadata": {
            **metadata,
            "generateName": f"{name_of(replica_set)}-",
            "namespace": namespace_of(replica_set),
            "annotations": {**metadata.get("annotations", {}), SURGE: "true"},
            "ownerReferences": [new_controller_reference(replica_set)],
        },
        "spec": spec,
    }


def find_replaced_pod(replicas: Replicas, target: str) -> Pod | None:
    """Return the newest pod of the fullest node, unless its move to a target would gain nothing."""
    counts = replicas.per_node
    pod = max(
        replicas.pods,
        key=lambda pod: (counts[pod["spec"]["nodeName"]], pod["metadata"]["creationTimestamp"]),
    )
    return pod if counts[pod["spec"]["nodeName"]] - counts[target] >= _SKEW_MIN else None


def on_node(name: str) -> NodeSelectorTerm:
    """Return the term of a node affinity that selects one node."""
    return {"matchFields": [{"key": "metadata.name", "operator": "In", "values": [name]}]}


def _may_be_task(pod: Pod) -> bool:
    return may_complete(pod) and "readinessProbe" not in pod["spec"]["containers"][0]


def _tolerates_all_taints(pod: Pod, node: Node) -> bool:
    tolerations = pod["spec"].get("tolerations") or ()
    return all(find_toleration(tolerations, taint) is not None for taint in taints_of(node))
