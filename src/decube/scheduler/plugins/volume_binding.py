"""The `VolumeBinding` plugin: the nodes on which a pod's claims are, or can be, satisfied.

A bound claim restricts the pod to the `nodeAffinity` of its volume. A claim whose class has
`WaitForFirstConsumer` is bound after the scheduler has picked a node: to an existing volume there,
or to a new one from a provisioner. Until then the pod counts on that node, but is not bound to it.
The zone and region labels of a bound volume also restrict the pod, as in the `VolumeZone` plugin.
"""

from __future__ import annotations

from itertools import filterfalse, islice
from typing import TYPE_CHECKING, Final, NamedTuple

import msgspec

from decube.kube.local_volumes import MOVING
from decube.kube.node_affinity import NodeSelectorMatcher
from decube.kube.quantities import parse_quantity
from decube.kube.volumes import BIND_COMPLETED, LOCAL_PROVISIONER, NO_PROVISIONER, SELECTED_NODE
from decube.scheduler.plugins.interface import (
    PerPodResultCache,
    Rejections,
    new_unresolvable_rejection,
)
from decube.scheduler.structs import storage_class_of

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping

    from decube.kube.metadata import ObjectKey
    from decube.model.selector import Selector
    from decube.scheduler.cache.cache import SchedulerCache
    from decube.scheduler.cache.node_arrays import NodeMask
    from decube.scheduler.pod_info import PodInfo
    from decube.scheduler.structs import (
        PersistentVolume,
        PersistentVolumeClaim,
        TopologySelectorTerm,
    )

_TOPOLOGY_LABELS: Final = {
    f"{prefix}.kubernetes.io/{level}": f"topology.kubernetes.io/{level}"
    for prefix in ("topology", "failure-domain.beta")
    for level in ("zone", "region")
}
"""The labels for zones and regions, each with its current name."""


class ClaimBinding(NamedTuple):
    """A claim and the existing volume to bind it to, or "" to have a new volume provisioned."""

    claim: str
    volume: str


class VolumeBindingPlugin:
    """Filters nodes by the pod's claims, and chooses volumes for its unbound claims."""

    def __init__(self, cache: SchedulerCache) -> None:
        self._cache = cache
        self._nodes = cache.nodes
        self._storage = cache.storage
        self._rejections = PerPodResultCache(self._compute_filter_rejections)
        self._affinity_masks: dict[bytes, NodeMask] = {}
        """By the JSON of a `nodeAffinity`, for one version of the nodes. Never modified."""
        self._nodes_version = self._nodes.version

    def pre_filter(self, pod: PodInfo) -> str:  # noqa: PLR0911 - one for each reason
        """Return why the pod's claims make it unschedulable on every node, or ""."""
        for name in pod.claims:
            claim = self._storage.claims.get((pod.namespace, name))
            if claim is None:
                return f'persistentvolumeclaim "{name}" not found'
            if claim.status.phase == "Lost":
                volume = f'persistentvolume "{claim.spec.volume_name}"'
                return f'persistentvolumeclaim "{name}" bound to non-existent {volume}'
            if claim.metadata.deletion_timestamp:
                return f'persistentvolumeclaim "{name}" is being deleted'
            if MOVING in claim.metadata.annotations:
                return f'persistentvolumeclaim "{name}" is being moved to another node'
            owners = [owner.uid for owner in claim.metadata.owner_references if owner.controller]
            if any(own == name and uid not in owners for own, uid in pod.ephemeral_claims):
                return f'persistentvolumeclaim "{name}" was not created for this pod'
            if not _is_claim_bound(claim) and not self._is_binding_delayed(claim):
                return "pod has unbound immediate PersistentVolumeClaims"
        return ""

    def filter(self, pod: PodInfo) -> Rejections:
        """Reject the nodes that cannot access a bound volume, or cannot get a missing one."""
        return self._rejections.get_or_compute(pod, self._cache.node_and_storage_generation)

    def choose_claim_bindings(self, pod: PodInfo, node: str) -> list[ClaimBinding]:
        """Return the pod's unbound claims, each with the smallest suitable volume on a node."""
        row = self._nodes.rows[node]
        return [
            ClaimBinding(claim, next((name for name in volumes if volumes[name][row]), ""))
            for claim, volumes in self._find_matching_volumes_per_node(pod).items()
        ]

    def is_binding_written(self, pod: PodInfo, binding: ClaimBinding) -> bool:
        """Return whether the volume has its `claimRef` already, or the claim its selected node."""
        if binding.volume:
            return self._storage.volumes[binding.volume].spec.claim_ref is not None
        claim = self._storage.claims[pod.namespace, binding.claim]
        return bool(claim.metadata.annotations.get(SELECTED_NODE))

    def assume_bindings(
        self, pod: PodInfo, node: str, bindings: Iterable[ClaimBinding]
    ) -> list[ClaimBinding]:
        """Let other pods see the chosen volumes and node at once, like `AssumePodVolumes`.

        Returns the new assumptions. Only these may be withdrawn: pods can share a claim.
        """
        storage, assumed = self._storage, []
        for claim, name in bindings:
            key = pod.namespace, claim
            if name and self._claim_reserving_volume(storage.volumes[name]) is None:
                storage.assumed_claims[name] = key
            elif not name and not self._selected_node(key):
                storage.assumed_nodes[key] = node
            else:
                continue
            assumed.append(ClaimBinding(claim, name))
            storage.assumptions_version += 1
        return assumed

    def forget_bindings(self, pod: PodInfo, bindings: Iterable[ClaimBinding]) -> None:
        """Withdraw assumptions that were not written, like `RevertAssumedPodVolumes`."""
        storage = self._storage
        for claim, name in bindings:
            if name:
                storage.assumed_claims.pop(name, None)
            else:
                storage.assumed_nodes.pop((pod.namespace, claim), None)
            storage.assumptions_version += 1

    def _selected_node(self, key: ObjectKey) -> str:
        """Return the node for which a claim's volume is being provisioned, or ""."""
        annotations = self._storage.claims[key].metadata.annotations
        return annotations.get(SELECTED_NODE) or self._storage.assumed_nodes.get(key, "")

    def _find_matching_volumes_per_node(self, pod: PodInfo) -> dict[str, dict[str, NodeMask]]:
        """Choose a PV for each unbound PVC on each node, as `{PVC: {PV: nodes that use it}}`.

        On one node, no two claims get the same volume. Like `findMatchingVolumes`.
        """
        claims = {name: self._storage.claims[pod.namespace, name] for name in pod.claims}
        sizes = {
            name: _parse_storage_quantity(claim.spec.resources.requests)
            for name, claim in claims.items()
            if not _is_claim_bound(claim)
        }
        remaining_by_volume: dict[str, NodeMask] = {}
        chosen: dict[str, dict[str, NodeMask]] = {}
        for name in sorted(sizes, key=sizes.__getitem__):
            chosen[name], unserved = {}, self._nodes.new_node_mask(value=True)
            for volume in self._volumes_matching_claim(pod, claims[name]):
                remaining = remaining_by_volume.get(volume.metadata.name)
                if remaining is None:
                    remaining = self._nodes_matching_volume_affinity(volume)
                chosen[name][volume.metadata.name] = nodes = remaining & unserved
                remaining_by_volume[volume.metadata.name] = remaining & ~nodes
                unserved = unserved & ~nodes
        return chosen

    def _is_binding_delayed(self, claim: PersistentVolumeClaim) -> bool:
        """Return whether a claim is unbound because its class has `WaitForFirstConsumer`."""
        storage_class = self._storage.classes.get(storage_class_of(claim))
        if storage_class is None or claim.spec.volume_name:
            return False
        if storage_class.provisioner == LOCAL_PROVISIONER and claim.spec.data_source is not None:
            return False  # It gets its volume at once, on the node of its source.
        return storage_class.volume_binding_mode == "WaitForFirstConsumer"

    def _compute_filter_rejections(self, pod: PodInfo) -> Rejections:
        conflict = no_volume = no_capacity = other_zone = self._nodes.new_node_mask(value=False)
        chosen = self._find_matching_volumes_per_node(pod)
        for name in pod.claims:
            claim = self._storage.claims[pod.namespace, name]
            if _is_claim_bound(claim):
                volume = self._storage.volumes.get(claim.spec.volume_name)
                conflict |= ~self._nodes_matching_volume_affinity(volume)
                other_zone |= ~self._nodes_in_volume_zone(volume)
            else:
                bindable, has_capacity = self._nodes_where_claim_can_bind(
                    (pod.namespace, name), chosen[name]
                )
                no_volume |= ~bindable
                no_capacity |= bindable & ~has_capacity
        other_zone &= ~(conflict | no_volume | no_capacity)  # `VolumeZone` is a later filter.
        return (
            new_unresolvable_rejection(
                "node(s) didn't match PersistentVolume's node affinity", conflict
            ),
            new_unresolvable_rejection(
                "node(s) didn't find available persistent volumes to bind", no_volume
            ),
            new_unresolvable_rejection("node(s) did not have enough free storage", no_capacity),
            new_unresolvable_rejection("node(s) had no available volume zone", other_zone),
        )

    def _nodes_in_volume_zone(self, volume: PersistentVolume | None) -> NodeMask:
        """Return the nodes that match a volume's zone and region labels, or have no such label."""
        labels = {} if volume is None else volume.metadata.labels
        allowed = {key: labels[key].split("__") for key in _TOPOLOGY_LABELS if labels.get(key)}
        if not allowed:
            return self._nodes.new_node_mask(value=True)

        def matches(node_labels: Mapping[str, str]) -> bool:
            return node_labels.keys().isdisjoint(_TOPOLOGY_LABELS) or all(
                node_labels.get(key, node_labels.get(_TOPOLOGY_LABELS[key])) in values
                for key, values in allowed.items()
            )

        return self._nodes.mask_of_matching_nodes(lambda node: matches(node.metadata.labels))

    def _nodes_matching_volume_affinity(self, volume: PersistentVolume | None) -> NodeMask:
        """Return the nodes that match a volume's `nodeAffinity`. A missing volume matches none."""
        required = None if volume is None else volume.spec.node_affinity.required
        if required is None:
            return self._nodes.new_node_mask(value=volume is not None)
        masks = self._affinity_masks
        if self._nodes_version != self._nodes.version or len(masks) > len(self._storage.volumes):
            self._nodes_version = self._nodes.version
            masks.clear()
        if (key := msgspec.json.encode(required)) not in masks:
            masks[key] = self._nodes_matching_selector(NodeSelectorMatcher(required))
        return masks[key]

    def _nodes_matching_selector(self, matcher: NodeSelectorMatcher) -> NodeMask:
        return self._nodes.mask_of_matching_nodes(
            lambda node: matcher.matches(node.metadata.name, node.metadata.labels),
            matcher.node_names
            or self._node_names_with_most_selective_label(matcher.required_labels),
        )

    def _nodes_where_claim_can_bind(
        self, key: ObjectKey, nodes_by_volume: Mapping[str, NodeMask]
    ) -> tuple[NodeMask, NodeMask]:
        """Return the nodes on which a claim can be bound, and the subset with enough storage."""
        if selected_name := self._selected_node(key):
            selected = self._nodes.mask_of_matching_nodes(lambda _: True, [selected_name])
            return selected, selected
        storage = self._storage
        if any(self._claim_reserving_volume(storage.volumes[name]) for name in nodes_by_volume):
            # The volume controller binds the reserved volume, whatever node the pod gets.
            bindable = has_capacity = self._nodes.new_node_mask(value=False)
        else:
            bindable, has_capacity = self._nodes_that_can_provision_volume(storage.claims[key])
        for accessible in nodes_by_volume.values():
            bindable, has_capacity = bindable | accessible, has_capacity | accessible
        return bindable, has_capacity

    def _nodes_that_can_provision_volume(
        self, claim: PersistentVolumeClaim
    ) -> tuple[NodeMask, NodeMask]:
        """Return the nodes where a PVC can be provisioned, and those of them with capacity."""
        storage_class = self._storage.classes[storage_class_of(claim)]
        if storage_class.provisioner == NO_PROVISIONER:
            nowhere = self._nodes.new_node_mask(value=False)
            return nowhere, nowhere
        allowed = self._nodes.new_node_mask(value=True)
        if terms := storage_class.allowed_topologies:
            allowed = self._nodes.mask_of_matching_nodes(
                lambda node: any(
                    _labels_match_topology_term(term, node.metadata.labels) for term in terms
                )
            )
        driver = self._storage.drivers.get(storage_class.provisioner)
        if driver is None or not driver.spec.storage_capacity:
            return allowed, allowed
        return allowed, allowed & self._nodes_with_storage_capacity(claim)

    def _nodes_with_storage_capacity(self, claim: PersistentVolumeClaim) -> NodeMask:
        """Return the nodes for which a CSIStorageCapacity has room for a claim."""
        requested = _parse_storage_quantity(claim.spec.resources.requests)
        selectors = [
            capacity.node_topology.selector()
            for capacity in self._storage.capacities.values()
            if capacity.storage_class_name == storage_class_of(claim)
            and capacity.node_topology is not None
            and parse_quantity(capacity.maximum_volume_size or capacity.capacity or "0").nano
            >= requested
        ]
        nodes = self._nodes.new_node_mask(value=False)
        for selector in selectors:
            nodes |= self._nodes_with_labels(selector)
        return nodes

    def _nodes_with_labels(self, selector: Selector) -> NodeMask:
        return self._nodes.mask_of_matching_nodes(
            lambda node: selector.matches(node.metadata.labels),
            self._node_names_with_most_selective_label(selector.required_labels),
        )

    def _node_names_with_most_selective_label(
        self, required_labels: Iterable[tuple[str, str]]
    ) -> list[str] | None:
        """Return the nodes that have the most selective of the labels, or None if none is given."""
        labeled = (self._nodes.node_names_with_label(*label) for label in required_labels)
        return min(labeled, key=len, default=None)

    def _volumes_matching_claim(
        self, pod: PodInfo, claim: PersistentVolumeClaim
    ) -> list[PersistentVolume]:
        """Return the PVs pre-bound to a PVC, or else enough suitable free ones, smallest first."""
        storage, key = self._storage, (pod.namespace, claim.metadata.name)
        selector = None if claim.spec.selector is None else claim.spec.selector.selector()
        assumed = (
            storage.volumes[name] for name, by in storage.assumed_claims.items() if by == key
        )
        reserved = [
            volume
            for volume in (*storage.reserved_volumes.get(key, {}).values(), *assumed)
            if _volume_satisfies_claim(volume, claim)
        ]
        free: list[PersistentVolume] = []
        for group in storage.free_volumes.values():
            first = next(iter(group.values()))
            is_selected = selector is None or selector.matches(first.metadata.labels)
            if is_selected and _volume_satisfies_claim(first, claim):
                unassumed = filterfalse(self._claim_reserving_volume, group.values())
                free += islice(unassumed, len(pod.claims))
        return sorted(
            reserved or free, key=lambda volume: _parse_storage_quantity(volume.spec.capacity)
        )

    def _claim_reserving_volume(self, volume: PersistentVolume) -> ObjectKey | None:
        """Return the key of the PVC for which a PV is reserved, or None if the PV is free.

        A PV is reserved by its `claimRef`, or by a binding that the scheduler has assumed.
        """
        if (reference := volume.spec.claim_ref) is not None:
            return reference.namespace, reference.name
        if (key := self._storage.assumed_claims.get(volume.metadata.name)) is None:
            return None
        claim = self._storage.claims.get(key)  # It may be gone, so that the write never comes.
        return key if claim and claim.spec.volume_name in ("", volume.metadata.name) else None


def _volume_satisfies_claim(volume: PersistentVolume, claim: PersistentVolumeClaim) -> bool:
    offered, requested = volume.spec, claim.spec
    # A volume that is reserved for the claim becomes `Bound` before the claim does.
    phases = ("", "Available") if offered.claim_ref is None else ("", "Available", "Bound")
    return (
        volume.status.phase in phases
        and not volume.metadata.deletion_timestamp
        and storage_class_of(volume) == storage_class_of(claim)
        and offered.volume_attributes_class_name == requested.volume_attributes_class_name
        and offered.volume_mode == requested.volume_mode
        and set(requested.access_modes) <= set(offered.access_modes)
        and _parse_storage_quantity(offered.capacity)
        >= _parse_storage_quantity(requested.resources.requests)
    )


def _is_claim_bound(claim: PersistentVolumeClaim) -> bool:
    is_complete = BIND_COMPLETED in claim.metadata.annotations or claim.status.phase == "Bound"
    return bool(claim.spec.volume_name) and is_complete


def _parse_storage_quantity(resources: Mapping[str, str]) -> int:
    return parse_quantity(resources.get("storage", "0")).nano


def _labels_match_topology_term(term: TopologySelectorTerm, labels: Mapping[str, str]) -> bool:
    return all(
        labels.get(expression.key) in expression.values
        for expression in term.match_label_expressions
    )
