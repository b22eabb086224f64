"""The state from which the scheduler decides: nodes, their pods, storage objects and devices.

A pod counts on a node from the moment the scheduler picks that node: while it is assumed (its
binding is being written), while it waits for volumes or devices, and while it is nominated for
preemption.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from contextlib import contextmanager
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Final, NamedTuple

import msgspec
from msgspec.structs import replace

from decube.kube.volumes import SELECTED_NODE
from decube.scheduler.cache.default_selectors import DefaultSelectorCache
from decube.scheduler.cache.device_cache import DeviceCache
from decube.scheduler.cache.node_table import NodeTable
from decube.scheduler.cache.pod_counts import MatchingPodCounter
from decube.scheduler.structs import storage_class_of

if TYPE_CHECKING:
    from collections.abc import Hashable, Iterator, Mapping

    from decube.kube.metadata import ObjectKey
    from decube.scheduler import structs
    from decube.scheduler.cache.node_arrays import NodeValues
    from decube.scheduler.pod_info import PodInfo, PodSelector

_DIRTY_ROWS_MAX: Final = 1000
type _VolumeGroups = dict[Hashable, dict[str, structs.PersistentVolume]]


class AssignedPod(NamedTuple):
    """A pod whose requests count against a node: it is bound, assumed or nominated there."""

    info: PodInfo
    node: str
    uid: str = ""
    start_time: str = ""
    is_nominated: bool = False
    awaits_volumes: bool = False
    is_preempted: bool = False

    @property
    def is_pending(self) -> bool:
        """Whether the pod is still in the queue, so that preemption need not delete it."""
        return self.is_nominated or self.awaits_volumes

    @property
    def priority(self) -> int:
        """The pod's `spec.priority`."""
        return self.info.priority


@dataclass(slots=True)
class VolumeBindingCache:
    """The cached volumes, claims and storage classes. `version` rises with every change."""

    claims: dict[ObjectKey, structs.PersistentVolumeClaim] = field(default_factory=dict)
    volumes: dict[str, structs.PersistentVolume] = field(default_factory=dict)
    classes: dict[str, structs.StorageClass] = field(default_factory=dict)
    csi_nodes: dict[str, structs.CSINode] = field(default_factory=dict)
    drivers: dict[str, structs.CSIDriver] = field(default_factory=dict)
    capacities: dict[ObjectKey, structs.CSIStorageCapacity] = field(default_factory=dict)
    assumed_claims: dict[str, ObjectKey] = field(default_factory=dict)
    """By volume: the claim that the scheduler has chosen it for, until its `claimRef` says so."""
    assumed_nodes: dict[ObjectKey, str] = field(default_factory=dict)
    """By claim: the node that the scheduler has selected for it, until its annotation says so."""
    assumptions_version: int = 0
    """Rises when the scheduler adds or withdraws an assumption."""
    reserved_volumes: _VolumeGroups = field(default_factory=dict)
    """By the key of the claim in their `claimRef`."""
    free_volumes: _VolumeGroups = field(default_factory=dict)
    """Those without a `claimRef`, in groups of interchangeable ones such as the disks of a node."""
    version: int = 0

    def set_claim(self, key: ObjectKey, claim: structs.PersistentVolumeClaim | None) -> None:
        """Add or replace a claim, or remove it for None."""
        if claim is None:
            self.claims.pop(key, None)
        else:
            self.claims[key] = claim
        if claim is None or claim.spec.volume_name or SELECTED_NODE in claim.metadata.annotations:
            self.assumed_nodes.pop(key, None)

    def set_volume(self, name: str, volume: structs.PersistentVolume | None) -> None:
        """Add or replace a volume, or remove it for None."""
        if (old := self.volumes.pop(name, None)) is not None:
            groups, key = self._pv_cache_index_and_lookup_key(old)
            del groups[key][name]
            if not groups[key]:
                del groups[key]
        if volume is not None:
            groups, key = self._pv_cache_index_and_lookup_key(volume)
            groups.setdefault(key, {})[name] = volume
            self.volumes[name] = volume
        if volume is None or volume.spec.claim_ref is not None:
            self.assumed_claims.pop(name, None)

    def _pv_cache_index_and_lookup_key(
        self, volume: structs.PersistentVolume
    ) -> tuple[_VolumeGroups, Hashable]:
        if (reference := volume.spec.claim_ref) is not None:
            return self.reserved_volumes, (reference.namespace, reference.name)
        metadata, spec = volume.metadata, replace(volume.spec, csi=None)
        fields = metadata.labels, metadata.deletion_timestamp, storage_class_of(volume), spec
        return self.free_volumes, msgspec.json.encode((fields, volume.status))


class SchedulerCache:
    """Nodes, the pods assigned to them, and the indexes over these pods that plugins read."""

    def __init__(self) -> None:
        self.nodes = NodeTable()
        self.storage = VolumeBindingCache()
        self.devices = DeviceCache(self.nodes)
        self.default_selectors = DefaultSelectorCache()
        self.disruption_budgets: dict[ObjectKey, structs.PodDisruptionBudget] = {}
        self.pods: dict[ObjectKey, AssignedPod] = {}
        self.pods_by_node: dict[str, dict[ObjectKey, AssignedPod]] = {}
        self.nominated_pods: dict[ObjectKey, AssignedPod] = {}
        self.pod_counts = MatchingPodCounter(self.nodes)
        self._nominated_counts = MatchingPodCounter(self.nodes)
        self.host_ports: dict[tuple[str, int], dict[int, list[str]]] = {}
        """By protocol and port number, and then by row: the host IPs on which the port is used."""
        self.claim_users: dict[ObjectKey, int] = {}
        """The number of pods that use each claim."""
        self.claim_users_by_row: defaultdict[int, dict[ObjectKey, int]] = defaultdict(dict)
        self.dirty_rows = DirtyNodeLog()
        self.pods_version = 0
        """Rises whenever a pod is added or removed."""
        self.additions = 0
        """Rises whenever a node gets a pod, which may satisfy the affinity or spread of others."""
        self.removals = 0
        """Rises whenever a pod frees resources, so that an unschedulable pod may fit."""
        self._pods_by_priority: Counter[int] = Counter()

    @property
    def node_and_storage_generation(self) -> int:
        """A counter that rises with every change of a node or a storage object."""
        return self.nodes.version + self.storage.version + self.storage.assumptions_version

    @property
    def free_capacity_generation(self) -> int:
        """A counter that rises with every change that can make room for a pod."""
        return self.removals + self.nodes.version + self.storage.version + self.devices.version

    def add_pod(self, key: ObjectKey, pod: AssignedPod) -> None:
        """Add a pod to its node in the scheduler's cache, replacing its previous version."""
        old = self.pods.get(key)
        if old is not None and (old.info, old.node, old.uid) == (pod.info, pod.node, pod.uid):
            if old.is_nominated:
                self._remove_nomination(key)
                self.pods_version += 1
                self.additions += 1  # It may satisfy the affinity of other pods now.
        else:
            if old is not None:
                self.remove_pod(key)
            self._account_for_pod_on_node(pod, 1)
            self.additions += 1
        self.pods[key] = self.pods_by_node.setdefault(pod.node, {})[key] = pod
        if pod.is_nominated:
            self.nominated_pods[key] = pod
            self._nominated_counts.update_pod_counts(pod.info, self.nodes.rows[pod.node], 1)

    def remove_pod(self, key: ObjectKey) -> AssignedPod | None:
        """Remove a pod from its node and return it, None if it was not on a node."""
        pod = self.pods.pop(key, None)
        if pod is not None:
            if pod.is_nominated:
                self._remove_nomination(key)
            on_node = self.pods_by_node[pod.node]
            del on_node[key]
            if not on_node:
                del self.pods_by_node[pod.node]
            self._account_for_pod_on_node(pod, -1)
            self.removals += 1
        return pod

    def set_namespace_labels(self, name: str, labels: Mapping[str, str] | None) -> None:
        """Set a namespace's labels (None if deleted). Counts as a pod change, for pod affinity."""
        if self.pod_counts.namespace_labels.get(name) != labels:
            self.pod_counts.set_namespace_labels(name, labels)
            self._nominated_counts.set_namespace_labels(name, labels)
            self.pods_version += 1
            self.removals += 1

    def matching_pods_without_nominated(self, *selectors: PodSelector) -> NodeValues:
        """Count each node's matching pods, except nominated ones, which may get another node."""
        counts = self.pod_counts.matching_pods_per_node(*selectors)
        if not self.nominated_pods:
            return counts
        return counts - self._nominated_counts.matching_pods_per_node(*selectors)

    def has_lower_priority_pod(self, priority: int) -> bool:
        """Return whether any pod on a node has a lower priority than the given one."""
        return any(count and lower < priority for lower, count in self._pods_by_priority.items())

    @contextmanager
    def preserve_generations_during_dry_run(self) -> Iterator[None]:
        """Restore the cache's pod change counters when the `with` block ends.

        Thus pods that a preemption dry run removes and adds back do not count as changes.
        """
        versions = self.additions, self.removals, self.pods_version
        try:
            yield
        finally:
            self.additions, self.removals, self.pods_version = versions

    def _remove_nomination(self, key: ObjectKey) -> None:
        pod = self.nominated_pods.pop(key)
        self._nominated_counts.update_pod_counts(pod.info, self.nodes.rows[pod.node], -1)

    def _account_for_pod_on_node(self, pod: AssignedPod, delta: int) -> None:
        info, nodes = pod.info, self.nodes
        row = nodes.get_or_add_node_index(pod.node)
        nodes.add_or_subtract_pod_requests(info, row, delta)
        self.pod_counts.update_pod_counts(info, row, delta)
        for claim in info.claims:
            key = info.namespace, claim
            for users in (self.claim_users, self.claim_users_by_row[row]):
                if count := users.pop(key, 0) + delta:
                    users[key] = count
        for port in info.host_ports:
            by_row = self.host_ports.setdefault((port.protocol, port.host_port), {})
            if delta > 0:
                by_row.setdefault(row, []).append(port.host_ip)
            else:
                by_row[row].remove(port.host_ip)
                if not by_row[row]:
                    del by_row[row]
        self._pods_by_priority[info.priority] += delta
        self.dirty_rows.add(row)
        self.pods_version += 1


class DirtyNodeLog:
    """A bounded log of the nodes whose pods changed, so that plugins can skip unchanged nodes."""

    def __init__(self) -> None:
        self.start = 0
        self.end_position = 0
        """The position after the log's last entry, to pass to `node_indexes_changed_since`."""
        self._rows: list[int] = []

    def add(self, row: int) -> None:
        """Log the index of a node whose pods changed. A full log drops its older half."""
        if len(self._rows) >= _DIRTY_ROWS_MAX:
            del self._rows[: _DIRTY_ROWS_MAX // 2]
            self.start += _DIRTY_ROWS_MAX // 2
        self._rows.append(row)
        self.end_position += 1

    def node_indexes_changed_since(self, position: int) -> list[int]:
        """Return the indexes of the nodes whose pods changed since a position in the log."""
        return self._rows[position - self.start :]
