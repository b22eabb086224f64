"""Follows the pods of each workload and the endpoints of each Service through every write.

So it also sees what lasts only for a moment. It keeps a few fields of each pod.
"""

from __future__ import annotations

import re
from collections import defaultdict
from typing import TYPE_CHECKING, Final

import msgspec

from decube.kube import kinds
from decube.kube.metadata import controller_of
from decube.kube.pods import TERMINAL_PHASES
from decube.plans.sandbox.subjects import new_subject
from decube.plans.types import Subject
from decube.registry.storage.selection import PartialOwnerReference

if TYPE_CHECKING:
    from decube.plans.sandbox.control_plane import ControlPlane
    from decube.store.types import Event

POD_PREFIX: Final = kinds.PODS.key_prefix.encode()
_SLICE_PREFIX: Final = kinds.ENDPOINT_SLICES.key_prefix.encode()
_QUOTA_PREFIX: Final = kinds.RESOURCE_QUOTAS.key_prefix.encode()
_EVENT_PREFIX: Final = kinds.EVENTS.key_prefix.encode()
_EXCEEDED_QUOTA: Final = re.compile(rb"(?:exceeded|failed) quota: ([a-z0-9.-]+)")
_INTERMEDIATE_KINDS: Final = {"ReplicaSet": kinds.REPLICA_SETS, "Job": kinds.JOBS}


class _Owner(PartialOwnerReference, frozen=True, gc=False):
    api_version: str = msgspec.field(default="", name="apiVersion")


class _Metadata(msgspec.Struct, gc=False, rename="camel"):
    name: str
    namespace: str
    uid: str = ""
    labels: dict[str, str] | None = None
    owner_references: tuple[_Owner, ...] | None = None
    deletion_timestamp: str | None = None


class _Resources(msgspec.Struct, frozen=True, gc=False, rename="camel", omit_defaults=True):
    resources: msgspec.Raw = msgspec.Raw(b"{}")
    restart_policy: str = ""


class _Spec(_Resources, frozen=True, gc=False, rename="camel", omit_defaults=True):
    node_name: str = ""
    containers: tuple[_Resources, ...] = ()
    init_containers: tuple[_Resources, ...] | None = ()
    overhead: dict[str, str] | None = None


class _Condition(msgspec.Struct, gc=False):
    type: str = ""
    status: str = ""
    reason: str = ""


class _Status(msgspec.Struct, frozen=True, gc=False):
    phase: str = "Pending"
    conditions: tuple[_Condition, ...] | None = None


class _Pod(msgspec.Struct, gc=False):
    metadata: _Metadata
    spec: _Spec = _Spec()
    status: _Status = _Status()


class _Readiness(msgspec.Struct, frozen=True, gc=False):
    ready: bool | None = None


class _Endpoint(msgspec.Struct, gc=False, rename="camel"):
    conditions: _Readiness = _Readiness()
    node_name: str = ""


class _Slice(msgspec.Struct, gc=False, rename="camel"):
    metadata: _Metadata

    endpoints: tuple[_Endpoint, ...] | None = None


_POD_DECODER: Final = msgspec.json.Decoder(_Pod)
_SLICE_DECODER: Final = msgspec.json.Decoder(_Slice)


class PodState(msgspec.Struct, frozen=True, gc=False):
    """What a plan tells about a pod. `template` differs between the revisions of its workload."""

    name: str
    uid: str
    workload: Subject
    template: str
    node: str
    phase: str
    is_ready: bool
    is_terminating: bool
    disruption: str
    """The reason of its condition `DisruptionTarget`."""
    resources: bytes
    """The JSON of the fields of its spec that determine its requests."""

    @property
    def is_active(self) -> bool:
        """Whether it runs, or is going to."""
        return not self.is_terminating and self.phase not in TERMINAL_PHASES


class Gauge(msgspec.Struct, gc=False):
    """A count, with its first and its lowest value."""

    value: int = 0
    before: int = 0
    least: int = 0

    def add(self, difference: int) -> None:
        """Change the count."""
        self.value += difference
        self.least = min(self.least, self.value)


class ClusterTracker:
    """The current pods by storage key, and what has happened since `restart`."""

    def __init__(self, plane: ControlPlane) -> None:
        self.pods: dict[bytes, PodState] = {}
        self.earlier_pods: dict[bytes, PodState | None] = {}
        """For each key that was written since the restart, its pod at that time."""
        self.disruptions: dict[str, str] = {}
        """By the uid of the pod."""
        self.ready_pods: defaultdict[Subject, Gauge] = defaultdict(Gauge)
        self.ready_endpoints: defaultdict[Subject, Gauge] = defaultdict(Gauge)
        self.outages_s: dict[Subject, float] = {}
        """For the workloads that a lost machine has taken down: how long until a pod was ready."""
        self._down_since_s: dict[Subject, float] = {}
        self.exceeded_quotas: set[Subject] = set()
        self.last_write_s = plane.clock.monotonic_s()
        self._plane = plane
        self._workloads: dict[str, Subject] = {}
        self._slices: dict[bytes, tuple[Subject, int]] = {}
        self._shared_resources: dict[bytes, bytes] = {}
        self._read_all()
        plane.store.observers.append(self._observe)

    def restart(self) -> None:
        """Take the present as the state before the changes."""
        self.earlier_pods, self.disruptions, self.exceeded_quotas = {}, {}, set()
        self.outages_s, self._down_since_s = {}, {}
        self.last_write_s = self._plane.clock.monotonic_s()
        for gauge in (*self.ready_pods.values(), *self.ready_endpoints.values()):
            gauge.before = gauge.least = gauge.value

    async def wait_until_quiet(self, quiet_s: float, end_s: float) -> None:
        """Wait until nothing has been written for a duration, but not beyond a time."""
        clock = self._plane.clock
        while (wait_s := min(self.last_write_s + quiet_s, end_s) - clock.monotonic_s()) > 0:
            await clock.sleep(wait_s)
            self._plane.raise_if_task_failed()

    def lose_node(self, node: str) -> None:
        """Count the pods of a node as down at once, long before the cluster notices."""
        self.last_write_s = self._plane.lost_nodes[node] = self._plane.clock.monotonic_s()
        for key in [key for key, pod in self.pods.items() if pod.node == node]:
            old, row = self.pods[key], self._plane.store.get(key)
            self._update_pod(key, row.value if row else None)
            if old.is_ready and not self.ready_pods[old.workload].value:
                self._down_since_s[old.workload] = self.last_write_s
        for row in self._plane.store.rows_under(_SLICE_PREFIX):
            if node.encode() in row.value:
                self._update_slice(row.key, row.value)

    def _read_all(self) -> None:
        for row in self._plane.store.rows_under(POD_PREFIX):
            self._update_pod(row.key, row.value)
        for row in self._plane.store.rows_under(_SLICE_PREFIX):
            self._update_slice(row.key, row.value)

    def _observe(self, event: Event) -> None:
        key, value = event.kv.key, None if event.deleted else event.kv.value
        if key.startswith(_EVENT_PREFIX):  # A failure that repeats is no change.
            if quota := _EXCEEDED_QUOTA.search(event.kv.value):
                namespace = kinds.EVENTS.parse_key(key)[0]
                subject = new_subject(kinds.RESOURCE_QUOTAS, namespace, quota[1].decode())
                self.exceeded_quotas.add(subject)
            return
        if key.startswith(_QUOTA_PREFIX):  # Its usage follows other writes, also those of Events.
            return
        self.last_write_s = self._plane.clock.monotonic_s()
        if key.startswith(POD_PREFIX):
            self._update_pod(key, value)
        elif key.startswith(_SLICE_PREFIX):
            self._update_slice(key, value)

    def _update_pod(self, key: bytes, value: bytes | None) -> None:
        old, new = self.pods.pop(key, None), None if value is None else self._decode_pod(value)
        self.earlier_pods.setdefault(key, old)
        if new is not None:
            self.pods[key] = new
            self.ready_pods[new.workload].add(new.is_ready)
            if new.is_ready and new.workload in self._down_since_s:
                since_s = self._down_since_s.pop(new.workload)
                self.outages_s[new.workload] = self._plane.clock.monotonic_s() - since_s
            if new.disruption:
                self.disruptions[new.uid] = new.disruption
        if old is not None:
            self.ready_pods[old.workload].add(-old.is_ready)

    def _decode_pod(self, value: bytes) -> PodState | None:
        pod = _POD_DECODER.decode(value)
        metadata, node, labels = pod.metadata, pod.spec.node_name, pod.metadata.labels or {}
        if not pod.spec.containers:
            return None  # a record of the flat API
        true = {
            condition.type: condition.reason
            for condition in pod.status.conditions or ()
            if condition.status == "True"
        }
        is_terminating = bool(metadata.deletion_timestamp)
        resources = msgspec.json.encode(msgspec.structs.replace(pod.spec, node_name=""))
        return PodState(
            name=metadata.name,
            uid=metadata.uid,
            workload=self._workload_of(metadata),
            template=labels.get("pod-template-hash") or labels.get("controller-revision-hash", ""),
            node=node,
            phase=pod.status.phase,
            is_ready="Ready" in true and not is_terminating and node not in self._plane.lost_nodes,
            is_terminating=is_terminating,
            disruption=true.get("DisruptionTarget", ""),
            resources=self._shared_resources.setdefault(resources, resources),
        )

    def _workload_of(self, pod: _Metadata) -> Subject:
        owner = next((owner for owner in pod.owner_references or () if owner.controller), None)
        if owner is None or owner.kind == "Node":
            return new_subject(kinds.PODS, pod.namespace, pod.name)
        if owner.uid not in self._workloads:
            names = [(owner.api_version, owner.kind, owner.name)]
            if kind := _INTERMEDIATE_KINDS.get(owner.kind):
                parent = controller_of(self._plane.get(kind, pod.namespace, owner.name) or {})
                names += [(parent["apiVersion"], parent["kind"], parent["name"])] if parent else []
            for api_version, kind_name, name in names:
                group = api_version.rpartition("/")[0]
                if served := self._plane.caches.catalogue.resolve_group_kind(group, kind_name):
                    namespace = pod.namespace if served.is_namespaced else ""
                    self._workloads[owner.uid] = new_subject(served, namespace, name)
        return self._workloads.get(owner.uid) or new_subject(kinds.PODS, pod.namespace, pod.name)

    def _update_slice(self, key: bytes, value: bytes | None) -> None:
        old = self._slices.pop(key, None)
        if value is not None:
            part, lost = _SLICE_DECODER.decode(value), self._plane.lost_nodes
            if name := (part.metadata.labels or {}).get("kubernetes.io/service-name"):
                service = new_subject(kinds.SERVICES, part.metadata.namespace, name)
                count = sum(
                    endpoint.conditions.ready is not False and endpoint.node_name not in lost
                    for endpoint in part.endpoints or ()
                )
                self._slices[key] = service, count
                self.ready_endpoints[service].add(count)
        if old is not None:
            self.ready_endpoints[old[0]].add(-old[1])
