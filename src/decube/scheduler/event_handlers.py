"""Applies watch events to the scheduler's cache and queue."""

from __future__ import annotations

import sys
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final

import msgspec
import structlog

from decube.kube.conditions import find_condition
from decube.kube.kinds import (
    CSI_DRIVERS,
    CSI_NODES,
    CSI_STORAGE_CAPACITIES,
    DEVICE_CLASSES,
    DEVICE_TAINT_RULES,
    NAMESPACES,
    NODES,
    PERSISTENT_VOLUME_CLAIMS,
    PERSISTENT_VOLUMES,
    POD_DISRUPTION_BUDGETS,
    PODS,
    RESOURCE_CLAIMS,
    RESOURCE_SLICES,
    SERVICES,
    STATEFUL_SETS,
    STORAGE_CLASSES,
)
from decube.kube.pods import DEFAULT_SCHEDULER, TERMINAL_PHASES
from decube.scheduler import structs
from decube.scheduler.cache.cache import AssignedPod, SchedulerCache
from decube.scheduler.pod_info import PodInfoCache
from decube.scheduler.preemption import PREEMPTION_REASON
from decube.scheduler.queue import QueuedPod, SchedulingQueue

if TYPE_CHECKING:
    from decube.kube.kinds import ResourceKind
    from decube.kube.metadata import ObjectKey
    from decube.reconcile.supervisor import ControllerStatus
    from decube.scheduler.algorithm import PodBinding
    from decube.store.types import KeyValue

DEVICE_KINDS: Final = (DEVICE_CLASSES, DEVICE_TAINT_RULES, RESOURCE_SLICES, RESOURCE_CLAIMS)
WATCHED_KINDS: Final[tuple[ResourceKind, ...]] = (
    NAMESPACES,
    POD_DISRUPTION_BUDGETS,
    STORAGE_CLASSES,
    PERSISTENT_VOLUMES,
    PERSISTENT_VOLUME_CLAIMS,
    CSI_NODES,
    CSI_DRIVERS,
    CSI_STORAGE_CAPACITIES,
    SERVICES,
    STATEFUL_SETS,
    *DEVICE_KINDS,
    NODES,
    PODS,
)
_POD_DECODER: Final = msgspec.json.Decoder(structs.Pod)
_NODE_DECODER: Final = msgspec.json.Decoder(structs.Node)
_BINDING_IN_FLIGHT: Final = 0
_log = structlog.get_logger("decube.scheduler")


@dataclass(slots=True)
class _AssumedPod:
    """A pod that the scheduler has assigned to a node, but has not yet seen bound in the watch.

    `revision` is the pod's `resourceVersion` after the binding is written.
    """

    pod: QueuedPod
    node: str
    revision: int = _BINDING_IN_FLIGHT

    def is_binding_the_only_pod_update(self, row: KeyValue) -> bool:
        """Return whether the binding is the only write to the stored pod since it was queued.

        If so, the pod is not decoded again. The cached pod then lacks the topology labels that the
        binding added, until the kubelet's next status update.
        """
        return row.mod_revision == self.revision and row.version == self.pod.row.version + 1


class SchedulerEventHandler:
    """Updates the scheduler's cache and queue when pods, nodes and storage objects change.

    Also tracks assumed pods, whose binding the watch has not delivered yet, so that watch events
    older than the binding do not requeue such a pod.
    """

    def __init__(
        self, cache: SchedulerCache, queue: SchedulingQueue, status: ControllerStatus
    ) -> None:
        self._cache = cache
        self._queue = queue
        self._status = status
        self._pod_infos = PodInfoCache()
        self._assumed: dict[ObjectKey, _AssumedPod] = {}

    def handle_watch_event(
        self, kind: ResourceKind, store_key: bytes, row: KeyValue | None
    ) -> None:
        """Update the scheduler's cache and queue from a watch event.

        `row` is the object as stored, or None if it was deleted.
        """
        key = kind.parse_key(store_key)
        try:
            if kind is PODS:
                self._handle_pod_event(key, row)
            elif kind is NODES:
                self._handle_node_event(key[1], row)
            elif kind is NAMESPACES:
                self._handle_namespace_event(key[1], row)
            elif kind is SERVICES:
                self._cache.default_selectors.set_service(key, _decode(row, structs.Service))
            elif kind is STATEFUL_SETS:
                stateful_set = _decode(row, structs.StatefulSet)
                self._cache.default_selectors.set_stateful_set(key, stateful_set)
            elif kind is POD_DISRUPTION_BUDGETS:
                _update_cached_object(
                    self._cache.disruption_budgets, key, row, structs.PodDisruptionBudget
                )
            elif kind in DEVICE_KINDS:
                self._handle_device_event(kind, key, row)
            else:
                self._handle_storage_event(kind, key, row)
        except Exception as error:  # noqa: BLE001 - all other pods must still be scheduled
            _log.warning("skipping a malformed object", kind=kind.kind, name=key, error=str(error))
            self._status.record_error((kind.resource, *key), error)
        else:
            self._status.record_success((kind.resource, *key))

    def mark_pod_assumed(self, binding: PodBinding) -> None:
        """Keep a pod on its chosen node while its binding is written, like `AssumePod`."""
        self._assumed[binding.pod.key] = _AssumedPod(*binding)

    def finish_binding(self, pod: QueuedPod, revision: int) -> None:
        """Remove a newly bound pod from the queue, and record its new `resourceVersion`."""
        self._queue.remove(pod.key)
        if pod.key in self._assumed:
            self._assumed[pod.key].revision = revision

    def forget_assumed_pod(self, pod: QueuedPod) -> None:
        """Remove an assumed pod from its node after its binding failed, like `ForgetPod`."""
        if self._assumed.pop(pod.key, None) is not None:
            self._cache.remove_pod(pod.key)

    def _handle_pod_event(self, key: ObjectKey, row: KeyValue | None) -> None:
        assumed = self._assumed.get(key)
        if row is None:
            self._remove_pod(key)
        elif assumed is not None and assumed.is_binding_the_only_pod_update(row):
            del self._assumed[key]
            pod = assumed.pod
            self._cache.add_pod(key, AssignedPod(pod.info, assumed.node, pod.uid, pod.start_time))
        else:
            self._add_or_update_pod(key, row)

    def _add_or_update_pod(self, key: ObjectKey, row: KeyValue) -> None:
        pod = _POD_DECODER.decode(row.value)
        if not pod.spec.containers or pod.status.phase in TERMINAL_PHASES:
            self._remove_pod(key)
            return
        info, metadata = self._pod_infos.get_or_create(pod), pod.metadata
        start_time = sys.intern(pod.status.start_time or metadata.creation_timestamp)
        if node := sys.intern(pod.spec.node_name):
            self._assumed.pop(key, None)
            self._queue.remove(key)
            is_preempted = info.is_terminating and _has_preemption_condition(row)
            self._cache.add_pod(
                key, AssignedPod(info, node, metadata.uid, start_time, is_preempted=is_preempted)
            )
            return
        if key in self._assumed:
            if not row.mod_revision > self._assumed[key].revision > _BINDING_IN_FLIGHT:
                return
            # Unbound after its binding: the pod was recreated, or the write was lost.
            del self._assumed[key]
            self._cache.remove_pod(key)
        if not _should_schedule_pod(pod):
            self._remove_pod(key)
            return
        nominated_node = pod.status.nominated_node_name
        if nominated_node and key not in self._cache.pods:
            nominated = AssignedPod(info, nominated_node, metadata.uid, is_nominated=True)
            self._cache.add_pod(key, nominated)
        self._queue.add(
            QueuedPod(key, metadata.uid, info, row, metadata.creation_timestamp, start_time)
        )

    def _remove_pod(self, key: ObjectKey) -> None:
        self._assumed.pop(key, None)
        self._queue.remove(key)
        self._cache.remove_pod(key)

    def _handle_node_event(self, name: str, row: KeyValue | None) -> None:
        if row is None:
            self._cache.nodes.remove(name)
        else:
            self._cache.nodes.add_or_update_node(_NODE_DECODER.decode(row.value))

    def _handle_namespace_event(self, name: str, row: KeyValue | None) -> None:
        labels = None
        if row is not None:
            labels = msgspec.json.decode(row.value, type=structs.Namespace).metadata.labels
        self._cache.set_namespace_labels(name, labels)

    def _handle_device_event(
        self, kind: ResourceKind, key: ObjectKey, row: KeyValue | None
    ) -> None:
        devices = self._cache.devices
        devices.version += 1
        item = None if row is None else {"spec": {}, "status": {}} | msgspec.json.decode(row.value)
        if kind is RESOURCE_CLAIMS:
            devices.set_claim(key, item, 0 if row is None else row.mod_revision)
        elif kind is RESOURCE_SLICES:
            devices.inventory.set_slice(key[1], item)
        elif kind is DEVICE_CLASSES:
            devices.set_class(key[1], item)
        else:
            devices.inventory.set_taint_rule(key[1], item)

    def _handle_storage_event(
        self, kind: ResourceKind, key: ObjectKey, row: KeyValue | None
    ) -> None:
        storage, name = self._cache.storage, key[1]
        storage.version += 1
        if kind is PERSISTENT_VOLUME_CLAIMS:
            storage.set_claim(key, _decode(row, structs.PersistentVolumeClaim))
        elif kind is PERSISTENT_VOLUMES:
            storage.set_volume(name, _decode(row, structs.PersistentVolume))
        elif kind is CSI_NODES:
            _update_cached_object(storage.csi_nodes, name, row, structs.CSINode)
        elif kind is CSI_DRIVERS:
            _update_cached_object(storage.drivers, name, row, structs.CSIDriver)
        elif kind is CSI_STORAGE_CAPACITIES:
            _update_cached_object(storage.capacities, key, row, structs.CSIStorageCapacity)
        else:
            _update_cached_object(storage.classes, name, row, structs.StorageClass)


def _decode[StructT](row: KeyValue | None, struct: type[StructT]) -> StructT | None:
    """Decode a watch event's object. Return None if it was deleted."""
    return msgspec.json.decode(row.value, type=struct) if row and row.value else None


def _update_cached_object[KeyT, StructT](
    objects: dict[KeyT, StructT], key: KeyT, row: KeyValue | None, struct: type[StructT]
) -> None:
    """Decode a watch event's object into the dict `objects`, or remove it there if deleted."""
    if (decoded := _decode(row, struct)) is None:
        objects.pop(key, None)
    else:
        objects[key] = decoded


def _has_preemption_condition(row: KeyValue) -> bool:
    """Return whether a scheduler has preempted a pod. Few pods are worth decoding in full."""
    if PREEMPTION_REASON.encode() not in row.value:
        return False
    conditions = msgspec.json.decode(row.value).get("status", {}).get("conditions")
    return (find_condition(conditions, "DisruptionTarget") or {}).get("reason") == PREEMPTION_REASON


def _should_schedule_pod(pod: structs.Pod) -> bool:
    """Return whether an unbound pod is this scheduler's, and neither gated nor terminating."""
    return (
        not pod.metadata.deletion_timestamp
        and not pod.spec.scheduling_gates
        and pod.spec.scheduler_name == DEFAULT_SCHEDULER
        and not (pod.spec.resource_claims and _awaits_generated_claims(pod))
    )


def _awaits_generated_claims(pod: structs.Pod) -> bool:
    generated = {status.name for status in pod.status.resource_claim_statuses}
    return any(
        not claim.resource_claim_name and claim.name not in generated
        for claim in pod.spec.resource_claims
    )
