"""Decides which volumes move together, and to which node. Pure; the functions raise `DecubeError`.

The checks of the node are the scheduler's most common ones. If another one keeps a pod from
starting there, the old copy stays.
"""

from __future__ import annotations

import re
from collections import Counter
from typing import TYPE_CHECKING, NamedTuple, cast

from decube.backups.moves.devices import DeviceCheck, DeviceState
from decube.kit.errors import Conflict, Invalid, NotFound
from decube.kube.databases.instances import is_instance
from decube.kube.local_volumes import (
    VolumeDirectoryState,
    is_local_path_volume,
    kind_of_successor,
    node_name_of_local_volume,
    volume_directory_state,
)
from decube.kube.metadata import (
    annotations_of,
    controller_of,
    is_terminating,
    labels_of,
    name_of,
    namespace_of,
)
from decube.kube.node_affinity import RequiredNodeAffinityMatcher
from decube.kube.nodes import is_node_ready
from decube.kube.pods import is_active, is_terminal, pvc_name_of_pod_volume
from decube.kube.resource_lists import parse_resources, pod_requests, resource_list_to_integers
from decube.kube.taints import taints_of, untolerated_blocking_taints
from decube.kube.volume_kinds import VolumeKind, can_make_disk_images
from decube.kube.volumes import SUPPORTS_LOCAL_VOLUMES, is_volume_bound_to_claim
from decube.model.selector import read_selector

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence

    from decube.backups.types import MoveRequest
    from decube.kube.api import (
        Deployment,
        Node,
        PersistentVolume,
        PersistentVolumeClaim,
        Pod,
        PodSpec,
        StatefulSet,
    )


class ClusterState(NamedTuple):
    """Objects by name. `pods` are those of all namespaces; claims and workloads are of one."""

    namespace: str
    nodes: Mapping[str, Node]
    volumes: Mapping[str, PersistentVolume]
    claims: Mapping[str, PersistentVolumeClaim]
    pods: Sequence[Pod]
    workloads: Sequence[Deployment | StatefulSet]
    devices: DeviceState


class MovePlan(NamedTuple):
    """The PersistentVolumes by claim, their nodes, and the pods that stop."""

    volumes: dict[str, PersistentVolume]
    source: str
    target: str
    pods: list[Pod]


def plan_move(state: ClusterState, request: MoveRequest) -> MovePlan:
    """Return the plan of a move or a recovery."""
    require_local_volume(state, request.volume)
    local = dict(local_volumes(state))
    if request.from_backup and is_instance(state.claims[request.volume]):
        raise Invalid(
            f"{request.volume} is an instance of a replicated database, which replaces it by "
            "itself: see `decube apps status`"
        )
    group = sharing_a_pod(state, request.volume, local)
    nodes = {claim: node_name_of_local_volume(local[claim]) for claim in sorted(group)}
    source, target = nodes[request.volume], request.node
    # An interrupted move can leave a group on two nodes, and its repetition unites them.
    if other := min(set(nodes.values()) - {source}, default=""):
        source, target = (other, target) if target == source else (source, target or other)
    if target == source:
        raise Conflict(f"the volume {request.volume} is on the node {source} already")
    volumes = {claim: local[claim] for claim, node in nodes.items() if node == source}
    pods = list(filter(is_active, pods_using(state.pods, state.namespace, volumes)))
    if request.from_backup:
        require_lost(state.nodes.get(source), request.volume)
    else:
        require_movable(state, source, volumes, pods)
    for workload in state.workloads:
        spec = workload["spec"]["template"]["spec"]
        if spec.get("nodeName") and any(used & group for used in _claim_sets(workload, local)):
            raise Conflict(f"{name_of(workload)} has a nodeName: remove it from its template")
    target = choose_target(state, source, target, pods, volumes.values())
    return MovePlan(volumes, source, target, pods)


def require_local_volume(state: ClusterState, claim: str) -> PersistentVolume:
    """Return the volume of a claim, if it is one that can move."""
    if claim not in state.claims:
        raise NotFound(f"{state.namespace} has no claim {claim}: see `decube volumes list`")
    if (volume := dict(local_volumes(state)).get(claim)) is None:
        raise Invalid(f"the claim {claim} has no built-in local volume that outlasts its pod")
    return volume


def pods_using(pods: Iterable[Pod], namespace: str, claims: Collection[str]) -> list[Pod]:
    """Return the pods that use one of these claims, and have not ended."""
    return [
        pod
        for pod in pods
        if namespace_of(pod) == namespace
        and not is_terminal(pod)
        and any(pvc_name_of_pod_volume(pod, v) in claims for v in pod["spec"].get("volumes", ()))
    ]


def require_lost(node: Node | None, claim: str) -> None:
    """Raise if a node runs, since it has newer files than any backup."""
    if node is not None and is_node_ready(node):
        raise Conflict(
            f"the volume {claim} is on the node {name_of(node)}, which is ready: use "
            f"`decube volumes move`, or `decube backups restore --volume {claim}`"
        )


def local_volumes(state: ClusterState) -> Iterator[tuple[str, PersistentVolume]]:
    """Yield the claims that have a built-in local volume which outlasts its pod, each with it."""
    for name, claim in state.claims.items():
        volume = state.volumes.get(claim["spec"].get("volumeName", ""))
        is_ephemeral = (owner := controller_of(claim)) is not None and owner["kind"] == "Pod"
        is_usable = volume is not None and is_volume_bound_to_claim(volume, claim)
        if volume and is_usable and is_local_path_volume(volume) and not is_ephemeral:
            yield name, volume


def sharing_a_pod(state: ClusterState, claim: str, local: Collection[str]) -> set[str]:
    """Return the claims that must be on one node. Workloads count too: they may have no pod."""
    sets = [_claims_of(pod["spec"]) for pod in pods_using(state.pods, state.namespace, local)]
    sets += [used for workload in state.workloads for used in _claim_sets(workload, local)]
    group = {claim}
    while more := {n for used in sets if used & group for n in used if n in local} - group:
        group |= more
    return group


def _claim_sets(workload: Deployment | StatefulSet, claims: Collection[str]) -> list[set[str]]:
    """Return the claims of each pod that a workload can have."""
    shared, by_ordinal = _claims_of(workload["spec"]["template"]["spec"]), dict[str, set[str]]()
    for template in cast("StatefulSet", workload)["spec"].get("volumeClaimTemplates", ()):
        prefix = re.escape(f"{name_of(template)}-{name_of(workload)}-")
        for claim in claims:
            if match := re.fullmatch(rf"{prefix}([0-9]+)", claim):
                by_ordinal.setdefault(match[1], set(shared)).add(claim)
    return [shared, *by_ordinal.values()]


def _claims_of(spec: PodSpec) -> set[str]:
    sources = (volume.get("persistentVolumeClaim") for volume in spec.get("volumes", ()))
    return {source["claimName"] for source in sources if source}


def require_movable(
    state: ClusterState, source: str, volumes: Mapping[str, PersistentVolume], pods: Sequence[Pod]
) -> None:
    """Raise unless the files of these volumes can be read, and their pods be replaced."""
    if source not in state.nodes or not is_node_ready(state.nodes[source]):
        raise Conflict(
            f"the node {source} is not ready: if it is lost, "
            f"`decube volumes recover {min(volumes)} -n {state.namespace}` uses the last backup"
        )
    for claim, volume in volumes.items():
        if is_terminating(state.claims[claim]):
            raise Conflict(f"the claim {claim} is being deleted")
        if volume_directory_state(volume) == VolumeDirectoryState.MISSING:
            raise Conflict(f"the directory of {claim} is missing: see `decube backups restore`")
    for pod in pods:
        if controller_of(pod) is None:
            raise Conflict(
                f"nothing would replace the pod {name_of(pod)}: delete it first, and create it "
                "again after the move"
            )


def choose_target(
    state: ClusterState,
    source: str,
    requested: str,
    pods: Sequence[Pod],
    volumes: Iterable[PersistentVolume],
) -> str:
    """Return the requested node, or the suitable one with the fewest local volumes."""
    if requested and requested not in state.nodes:
        raise NotFound(f"there is no node {requested}: see `decube nodes list`")
    names = [requested] if requested else sorted(state.nodes.keys() - {source})
    devices = DeviceCheck(state.devices, pods)
    obstacles = {n: next(_obstacles(state, state.nodes[n], pods, devices), "") for n in names}
    if suitable := [name for name in names if not obstacles[name]]:
        if any(kind_of_successor(volume) != VolumeKind.DIRECTORY for volume in volumes):
            suitable = [n for n in suitable if can_make_disk_images(state.nodes[n])] or suitable
        local = filter(is_local_path_volume, state.volumes.values())
        return min(suitable, key=Counter(map(node_name_of_local_volume, local)).__getitem__)
    reasons = "; ".join(f"{name} {obstacles[name]}" for name in names[:5])
    raise Conflict(f"no node can take the volumes: {reasons or 'the cluster has no other one'}")


def _obstacles(
    state: ClusterState, node: Node, pods: Sequence[Pod], devices: DeviceCheck
) -> Iterator[str]:
    if not is_node_ready(node):
        yield "is not ready"
    if SUPPORTS_LOCAL_VOLUMES not in annotations_of(node):
        yield "has no local volumes"
    if node.get("spec", {}).get("unschedulable"):
        yield "is cordoned"
    for tolerations in [pod["spec"].get("tolerations", ()) for pod in pods] or [()]:
        for taint in untolerated_blocking_taints(taints_of(node), tolerations):
            yield f"has the taint {taint['key']}"
    others = [pod for pod in state.pods if is_active(pod) and pod not in pods]
    for pod in pods:
        if not RequiredNodeAffinityMatcher(pod["spec"]).matches(name_of(node), labels_of(node)):
            yield f"does not match the nodeSelector or node affinity of pod {name_of(pod)}"
        if any(_repels(state, pod, node, other) for other in others):
            yield f"has a pod that the anti-affinity of pod {name_of(pod)} excludes"
    yield from _shortages(node, pods, others, devices)


def _shortages(
    node: Node, pods: Sequence[Pod], others: Sequence[Pod], devices: DeviceCheck
) -> Iterator[str]:
    needed = _requests(pods)
    used = _requests(pod for pod in others if pod["spec"].get("nodeName") == name_of(node))
    allocatable = resource_list_to_integers(parse_resources(node["status"].get("allocatable")))
    from_classes = {}
    for resource, amount in (+needed).items():
        if resource in devices.classes_by_resource and not allocatable.get(resource):
            from_classes[resource] = amount
        elif used[resource] + amount > allocatable.get(resource, 0):
            yield f"has too little {resource} for the requests of the pods"
    yield from devices.obstacles(node, from_classes)


def _repels(state: ClusterState, pod: Pod, node: Node, other: Pod) -> bool:
    affinity = pod["spec"].get("affinity", {}).get("podAntiAffinity", {})
    other_node = state.nodes.get(other["spec"].get("nodeName", ""))
    return other_node is not None and any(
        namespace_of(other) in (term.get("namespaces") or [state.namespace])
        and labels_of(node).get(term["topologyKey"], 0)
        == labels_of(other_node).get(term["topologyKey"])
        and "labelSelector" in term
        and not term.get("matchLabelKeys")
        and read_selector(term["labelSelector"]).matches(labels_of(other))
        for term in affinity.get("requiredDuringSchedulingIgnoredDuringExecution", ())
    )


def _requests(pods: Iterable[Pod]) -> Counter[str]:
    total = Counter[str]()
    for pod in pods:
        total.update(resource_list_to_integers(pod_requests(pod["spec"])))
    return total
