"""Keeps the cluster and the queue as the stored objects are."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, Literal, TypeVar

import msgspec
import structlog

from decube.parts.orchestrator.model.kinds import (
    CSI_DRIVERS,
    CSI_NODES,
    CSI_STORAGE_CAPACITIES,
    NAMESPACES,
    NODES,
    PERSISTENT_VOLUME_CLAIMS,
    PERSISTENT_VOLUMES,
    POD_DISRUPTION_BUDGETS,
    PODS,
    STORAGE_CLASSES,
)
from decube.parts.orchestrator.scheduler.budgets import Budget
from decube.parts.orchestrator.scheduler.cache.cache import Placed
from decube.parts.orchestrator.scheduler.pod_info import Demands
from decube.parts.orchestrator.scheduler.queue import Waiting
from decube.parts.orchestrator.scheduler.stored_volumes import (
    CsiDriver,
    CsiNode,
    PersistentVolume,
    PersistentVolumeClaim,
    StorageCapacity,
    StorageClass,
)
from decube.parts.orchestrator.scheduler.structs import Node, Pod
from decube.reconcile.supervisor import ControllerStatus

if TYPE_CHECKING:
    from decube.parts.orchestrator.model.kinds import ResourceKind
    from decube.parts.orchestrator.model.metadata import ObjectKey
    from decube.parts.orchestrator.scheduler.cache.cache import Cluster
    from decube.parts.orchestrator.scheduler.queue import Queue
    from decube.store.types import KeyValue

_STORAGE: Final = (
    STORAGE_CLASSES,
    PERSISTENT_VOLUMES,
    PERSISTENT_VOLUME_CLAIMS,
    CSI_NODES,
    CSI_DRIVERS,
    CSI_STORAGE_CAPACITIES,
)
KINDS: Final = (NAMESPACES, POD_DISRUPTION_BUDGETS, *_STORAGE, NODES, PODS)
SCHEDULER: Final = "default-scheduler"
_FINISHED: Final = ("Succeeded", "Failed")
_POD: Final = msgspec.json.Decoder(Pod)
_BUDGET: Final = msgspec.json.Decoder(Budget)
_CLAIM: Final = msgspec.json.Decoder(PersistentVolumeClaim)
_VOLUME: Final = msgspec.json.Decoder(PersistentVolume)
_CLASS: Final = msgspec.json.Decoder(StorageClass)
_CSI_NODE: Final = msgspec.json.Decoder(CsiNode)
_DRIVER: Final = msgspec.json.Decoder(CsiDriver)
_CAPACITY: Final = msgspec.json.Decoder(StorageCapacity)
_NODE: Final = msgspec.json.Decoder(Node)
K = TypeVar("K")
V = TypeVar("V")
_log = structlog.get_logger("decube.scheduler")


class Follower:
    """Applies each change of a pod, node or namespace.

    `assumed` has the pods that the scheduler gave a node, with the revision of that write; 0 while
    it is being written. Older versions of these pods mean nothing.
    """

    def __init__(
        self, cluster: Cluster, queue: Queue, status: ControllerStatus | None = None
    ) -> None:
        self._status = status or ControllerStatus()
        self._cluster = cluster
        self._queue = queue
        self._demands = Demands()
        self.assumed: dict[ObjectKey, int] = {}

    def apply(self, kind: ResourceKind, key: bytes, row: KeyValue | None) -> None:
        """Apply the new version of an object; None if it is gone. A malformed one is skipped."""
        place = kind.parse_key(key)
        try:
            if kind is PODS:
                self._set_pod(place, row)
            elif kind is NODES:
                self._set_node(place[1], row)
            elif kind is POD_DISRUPTION_BUDGETS:
                budgets = self._cluster.budgets
                set_or_remove(budgets, place, None if row is None else _BUDGET.decode(row.value))
            elif kind in _STORAGE:
                self._set_storage(kind, place, row)
            else:
                labels = None if row is None else _NODE.decode(row.value).metadata.labels
                self._cluster.tallies.set_namespace(place[1], labels)
        except Exception as error:  # noqa: BLE001 - all other pods must still be scheduled
            _log.warning("an object cannot be used", kind=kind.kind, name=place, error=str(error))
            self._status.record_error((kind.resource, *place), error)
        else:
            self._status.record_success((kind.resource, *place))

    def _set_storage(self, kind: ResourceKind, place: ObjectKey, row: KeyValue | None) -> None:
        known, value = self._cluster.volumes, None if row is None else row.value
        known.version += 1
        if kind is PERSISTENT_VOLUME_CLAIMS:
            set_or_remove(known.claims, place, value and _CLAIM.decode(value))
        elif kind is PERSISTENT_VOLUMES:
            set_or_remove(known.volumes, place[1], value and _VOLUME.decode(value))
        elif kind is CSI_NODES:
            set_or_remove(known.csi_nodes, place[1], value and _CSI_NODE.decode(value))
        elif kind is CSI_DRIVERS:
            set_or_remove(known.drivers, place[1], value and _DRIVER.decode(value))
        elif kind is CSI_STORAGE_CAPACITIES:
            set_or_remove(known.capacities, place, value and _CAPACITY.decode(value))
        else:
            set_or_remove(known.classes, place[1], value and _CLASS.decode(value))

    def _set_node(self, name: str, row: KeyValue | None) -> None:
        if row is None:
            self._cluster.nodes.remove(name)
        else:
            self._cluster.nodes.set(_NODE.decode(row.value))

    def _set_pod(self, place: ObjectKey, row: KeyValue | None) -> None:
        pod = None if row is None else _POD.decode(row.value)
        if row is None or pod is None or not _is_active(pod):
            self.assumed.pop(place, None)
            self._queue.remove(place)
            self._cluster.remove(place)
            return
        demand = self._demands.of(pod)
        metadata, node = pod.metadata, pod.spec.node_name
        if node:
            self.assumed.pop(place, None)
            self._queue.remove(place)
            started = pod.status.start_time or metadata.creation_timestamp
            self._cluster.place(place, Placed(demand, node, metadata.uid, started))
        elif place in self.assumed and row.mod_revision > self.assumed[place] > 0:
            # Deleted and created again, or a write that was lost: it waits like a new one.
            del self.assumed[place]
            self._cluster.remove(place)
        if node or place in self.assumed:
            return
        if _is_waiting(pod):
            nominated = pod.status.nominated_node_name
            if nominated and place not in self._cluster.pods:
                self._cluster.place(place, Placed(demand, nominated, metadata.uid))
            self._queue.add(Waiting(place, metadata.uid, demand, row, metadata.creation_timestamp))
        else:
            self._queue.remove(place)
            self._cluster.remove(place)

    def assume(self, bindings: list[tuple[Waiting, str]]) -> None:
        """Keep pods on their nodes until it is known whether they were bound."""
        for pod, _ in bindings:
            self.assumed[pod.place] = 0

    def confirm(self, pod: Waiting, revision: int) -> None:
        """Note that a pod was bound."""
        self._queue.remove(pod.place)
        if pod.place in self.assumed:
            self.assumed[pod.place] = revision

    def reject(self, pod: Waiting) -> None:
        """Note that a pod was not bound."""
        if self.assumed.pop(pod.place, None) is not None:
            self._cluster.remove(pod.place)


def set_or_remove(known: dict[K, V], key: K, value: V | Literal[b""] | None) -> None:
    """Set the value of a key; without one, remove the key."""
    if value:
        known[key] = value
    else:
        known.pop(key, None)


def _is_active(pod: Pod) -> bool:
    """Return whether a pod uses a node or will. Those without containers are only records."""
    return bool(pod.spec.containers) and pod.status.phase not in _FINISHED


def _is_waiting(pod: Pod) -> bool:
    """Return whether this scheduler has to choose a node now."""
    return (
        not pod.metadata.deletion_timestamp
        and not pod.spec.scheduling_gates
        and pod.spec.scheduler_name == SCHEDULER
    )
