"""Where the volumes of a pod allow it to run.

A claim that is bound limits its pods to the nodes that its volume can reach. A claim whose class
waits for the first consumer is bound for the node that the scheduler chooses: to an existing volume
there, or to a new one that a provisioner makes. The pod keeps its place until that has happened.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple
from weakref import WeakKeyDictionary

import numpy as np

from decube.parts.orchestrator.model.node_affinity import NodeSelectorMatcher
from decube.parts.orchestrator.model.quantities import parse_quantity
from decube.parts.orchestrator.model.volumes import SELECTED_NODE
from decube.parts.orchestrator.scheduler.new_volumes import allowed, with_storage
from decube.parts.orchestrator.scheduler.plugins.volume_limits import Known, VolumeUses

if TYPE_CHECKING:
    from collections.abc import Iterator

    from decube.parts.orchestrator.scheduler.cache.node_table import Flags, NodeTable
    from decube.parts.orchestrator.scheduler.pod_info import Demand
    from decube.parts.orchestrator.scheduler.stored_volumes import (
        CsiDriver,
        CsiNode,
        PersistentVolume,
        PersistentVolumeClaim,
        StorageCapacity,
        StorageClass,
    )

_BOUND: Final = "pv.kubernetes.io/bind-completed"
_NO_PROVISIONER: Final = "kubernetes.io/no-provisioner"
_CONFLICT: Final = "node(s) didn't match PersistentVolume's node affinity"
_NOTHING: Final = "node(s) didn't find available persistent volumes to bind"
_NO_STORAGE: Final = "node(s) did not have enough free storage"


class Provision(NamedTuple):
    """A claim to bind for a node: to a volume, or with "" to a new one."""

    claim: str
    volume: str


class Volumes:
    """The volumes of a cluster. `version` rises with every change."""

    def __init__(self, nodes: NodeTable) -> None:
        self._nodes = nodes
        self.claims: dict[tuple[str, str], PersistentVolumeClaim] = {}
        self.volumes: dict[str, PersistentVolume] = {}
        self.classes: dict[str, StorageClass] = {}
        self.csi_nodes: dict[str, CsiNode] = {}
        self.drivers: dict[str, CsiDriver] = {}
        self.capacities: dict[tuple[str, str], StorageCapacity] = {}
        known = Known(self.claims, self.volumes, self.classes, self.csi_nodes)
        self.uses = VolumeUses(nodes, known)
        self.version = 0
        self._state = (0, 0)
        self._refused: WeakKeyDictionary[Demand, dict[str, Flags]] = WeakKeyDictionary()

    def problem(self, demand: Demand) -> str:
        """Return why no node can take a pod, "" if some may."""
        for name in demand.claims:
            claim = self.claims.get((demand.namespace, name))
            if claim is None:
                return f'persistentvolumeclaim "{name}" not found'
            if claim.metadata.deletion_timestamp:
                return f'persistentvolumeclaim "{name}" is being deleted'
            owners = [one.uid for one in claim.metadata.owner_references]
            if any(own == name and uid not in owners for own, uid in demand.own_claims):
                return f'persistentvolumeclaim "{name}" was not created for this pod'
            if not _is_bound(claim) and not self._is_delayed(claim):
                return "pod has unbound immediate PersistentVolumeClaims"
        return ""

    def _is_delayed(self, claim: PersistentVolumeClaim) -> bool:
        """Return whether a claim waits for a node."""
        kind = self.classes.get(claim.spec.storage_class_name)
        delays = kind is not None and kind.volume_binding_mode == "WaitForFirstConsumer"
        return delays and not claim.spec.volume_name

    def refused(self, demand: Demand) -> dict[str, Flags]:
        """Return the nodes that a pod's volumes do not allow, by reason."""
        state = (self.version, self._nodes.version)
        if state != self._state:
            self._state = state
            self._refused.clear()
        found = self._refused.get(demand)
        if found is None:
            conflict = np.zeros(self._nodes.size, np.bool_)
            nothing, short = conflict.copy(), conflict.copy()
            for name in demand.claims:
                claim = self.claims[demand.namespace, name]
                if _is_bound(claim):
                    conflict |= ~self._reached_by(self.volumes.get(claim.spec.volume_name))
                else:
                    possible, stored = self._possible(demand.namespace, claim)
                    nothing |= ~possible
                    short |= possible & ~stored
            found = {_CONFLICT: conflict, _NOTHING: nothing, _NO_STORAGE: short}
            self._refused[demand] = found
        return found

    def _reached_by(self, volume: PersistentVolume | None) -> Flags:
        """Return the nodes from which a volume can be used."""
        if volume is None:
            return np.zeros(self._nodes.size, np.bool_)
        required = volume.spec.node_affinity.required
        if required is None:
            return np.ones(self._nodes.size, np.bool_)
        matcher = NodeSelectorMatcher(required)
        return np.array(
            [
                matcher.matches(node.metadata.name, node.metadata.labels)
                for node in self._nodes.nodes
            ]
        )

    def _possible(self, namespace: str, claim: PersistentVolumeClaim) -> tuple[Flags, Flags]:
        """Return the nodes for which a claim can be bound, and those with storage for it."""
        if selected := claim.metadata.annotations.get(SELECTED_NODE):
            chosen = np.array([name == selected for name in self._nodes.names])
            return chosen, chosen
        found, stored = self._provisionable(claim)
        for volume in self._available(namespace, claim):
            reached = self._reached_by(volume)
            found, stored = found | reached, stored | reached
        return found, stored

    def _provisionable(self, claim: PersistentVolumeClaim) -> tuple[Flags, Flags]:
        """Return the nodes for which a new volume can be made, and those with storage for it."""
        name = claim.spec.storage_class_name
        kind = self.classes[name]
        if kind.provisioner == _NO_PROVISIONER:
            nowhere = np.zeros(self._nodes.size, np.bool_)
            return nowhere, nowhere
        found = allowed(self._nodes, kind.allowed_topologies)
        driver = self.drivers.get(kind.provisioner)
        if driver is None or not driver.spec.storage_capacity:
            return found, found
        needed = parse_quantity(claim.spec.resources.requests.get("storage", "0")).nano
        return found, found & with_storage(self._nodes, self.capacities.values(), name, needed)

    def _available(
        self, namespace: str, claim: PersistentVolumeClaim
    ) -> Iterator[PersistentVolume]:
        """Return the volumes that suit a claim, the smallest first."""
        needed = parse_quantity(claim.spec.resources.requests.get("storage", "0"))
        for volume in sorted(self.volumes.values(), key=_size):
            owner = volume.spec.claim_ref
            if owner is not None and (owner.namespace, owner.name) != (
                namespace,
                claim.metadata.name,
            ):
                continue
            if (
                volume.spec.storage_class_name == claim.spec.storage_class_name
                and volume.status.phase in ("", "Available")
                and set(claim.spec.access_modes) <= set(volume.spec.access_modes)
                and _size(volume) >= needed.nano
            ):
                yield volume

    def provisions(self, demand: Demand, node: str) -> list[Provision]:
        """Return the claims of a pod that are still to be bound for a node."""
        found: list[Provision] = []
        row = self._nodes.rows[node]
        for name in demand.claims:
            claim = self.claims[demand.namespace, name]
            if _is_bound(claim):
                continue
            used = {one.volume for one in found}
            volumes = (
                one.metadata.name
                for one in self._available(demand.namespace, claim)
                if one.metadata.name not in used and self._reached_by(one)[row]
            )
            found.append(Provision(name, next(volumes, "")))
        return found


def _is_bound(claim: PersistentVolumeClaim) -> bool:
    is_complete = _BOUND in claim.metadata.annotations or claim.status.phase == "Bound"
    return bool(claim.spec.volume_name) and is_complete


def _size(volume: PersistentVolume) -> int:
    return parse_quantity(volume.spec.capacity.get("storage", "0")).nano
