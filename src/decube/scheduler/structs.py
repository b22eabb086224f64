"""The subsets of API types that the scheduler decodes from stored JSON.

Decoding only these fields is several times faster than decoding whole objects, and the cache holds
far less. Names follow the Go types; a test checks every field against the API's schema. Values that
only the model's functions read (tolerations, taints, node selectors) keep the model's types.
"""

from __future__ import annotations

from typing import Literal

import msgspec

from decube.kube.api import NodeAffinity, NodeSelector, Taint, Toleration
from decube.kube.pods import DEFAULT_SCHEDULER
from decube.kube.volumes import BETA_STORAGE_CLASS
from decube.model.selector import LabelSelector


class _PartialObjectBase(msgspec.Struct, frozen=True, rename="camel", omit_defaults=True, gc=False):
    """The base class of immutable structs that decode only some fields of an API type."""


class OwnerReference(_PartialObjectBase, frozen=True):
    """An entry of `metadata.ownerReferences`."""

    kind: str = ""
    name: str = ""
    uid: str = ""
    controller: bool = False


class ObjectMeta(_PartialObjectBase, frozen=True):
    """The `metadata` of pods, nodes and namespaces."""

    name: str = ""
    namespace: str = ""
    uid: str = ""
    generation: int = 0
    labels: dict[str, str] = {}
    creation_timestamp: str = ""
    deletion_timestamp: str = ""
    owner_references: tuple[OwnerReference, ...] = ()


class Namespace(_PartialObjectBase, frozen=True):
    """A Namespace, whose labels a `namespaceSelector` matches."""

    metadata: ObjectMeta = ObjectMeta()


# Pods


class PodAffinityTerm(_PartialObjectBase, frozen=True):
    """A selection of pods, and the `topologyKey` that defines co-location with them."""

    label_selector: LabelSelector | None = None
    namespaces: tuple[str, ...] = ()
    namespace_selector: LabelSelector | None = None
    topology_key: str = ""


class WeightedPodAffinityTerm(_PartialObjectBase, frozen=True):
    """A preferred pod affinity or anti-affinity term, with its weight."""

    weight: int = 0
    pod_affinity_term: PodAffinityTerm = PodAffinityTerm()


class PodAffinity(_PartialObjectBase, frozen=True):
    """The required and preferred terms of `podAffinity` or `podAntiAffinity`."""

    required: tuple[PodAffinityTerm, ...] = msgspec.field(
        default=(), name="requiredDuringSchedulingIgnoredDuringExecution"
    )
    preferred: tuple[WeightedPodAffinityTerm, ...] = msgspec.field(
        default=(), name="preferredDuringSchedulingIgnoredDuringExecution"
    )


class Affinity(_PartialObjectBase, frozen=True):
    """A pod's `spec.affinity`."""

    node_affinity: NodeAffinity = {}
    pod_affinity: PodAffinity = PodAffinity()
    pod_anti_affinity: PodAffinity = PodAffinity()


class TopologySpreadConstraint(_PartialObjectBase, frozen=True):
    """An entry of a pod's `spec.topologySpreadConstraints`."""

    max_skew: int = 1
    topology_key: str = ""
    when_unsatisfiable: Literal["DoNotSchedule", "ScheduleAnyway"] = "DoNotSchedule"
    label_selector: LabelSelector | None = None
    min_domains: int = 1
    node_affinity_policy: str = "Honor"
    node_taints_policy: str = "Ignore"
    match_label_keys: tuple[str, ...] = ()


class ContainerPort(_PartialObjectBase, frozen=True):
    """The `hostPort`, `hostIP` and protocol of a container's port."""

    host_port: int = 0
    host_ip: str = msgspec.field(default="", name="hostIP")
    protocol: str = "TCP"


class ResourceRequirements(_PartialObjectBase, frozen=True):
    """The `resources` of a container, pod or claim."""

    requests: dict[str, str] = {}
    limits: dict[str, str] = {}


class Container(_PartialObjectBase, frozen=True):
    """The fields of a container that affect scheduling."""

    image: str = ""
    image_pull_policy: str = ""
    resources: ResourceRequirements = ResourceRequirements()
    ports: tuple[ContainerPort, ...] = ()
    restart_policy: str = ""


class PersistentVolumeClaimVolumeSource(_PartialObjectBase, frozen=True):
    """The `persistentVolumeClaim` of a pod's volume."""

    claim_name: str = ""


class ImageVolumeSource(_PartialObjectBase, frozen=True):
    """The `image` of a pod's volume."""

    reference: str = ""


class Volume(_PartialObjectBase, frozen=True):
    """A pod's volume. Only claims, generic ephemeral volumes and images affect scheduling."""

    name: str = ""
    persistent_volume_claim: PersistentVolumeClaimVolumeSource | None = None
    ephemeral: dict[str, object] | None = None
    image: ImageVolumeSource | None = None


class PodSchedulingGate(_PartialObjectBase, frozen=True):
    """An entry of a pod's `spec.schedulingGates`."""

    name: str = ""


class PodResourceClaim(_PartialObjectBase, frozen=True):
    """An entry of a pod's `spec.resourceClaims`. One with a template has no claim name."""

    name: str = ""
    resource_claim_name: str = ""


class PodResourceClaimStatus(_PartialObjectBase, frozen=True):
    """The claim that was generated from a template, or none if the pod needs none."""

    name: str = ""
    resource_claim_name: str = ""


class PodSpec(_PartialObjectBase, frozen=True):
    """The fields of a pod's `spec` that affect scheduling."""

    containers: tuple[Container, ...] = ()
    init_containers: tuple[Container, ...] = ()
    node_name: str = ""
    scheduler_name: str = DEFAULT_SCHEDULER
    node_selector: dict[str, str] = {}
    affinity: Affinity = Affinity()
    tolerations: tuple[Toleration, ...] = ()
    topology_spread_constraints: tuple[TopologySpreadConstraint, ...] = ()
    scheduling_gates: tuple[PodSchedulingGate, ...] = ()
    priority: int = 0
    preemption_policy: str = "PreemptLowerPriority"
    overhead: dict[str, str] = {}
    resources: ResourceRequirements = ResourceRequirements()
    volumes: tuple[Volume, ...] = ()
    resource_claims: tuple[PodResourceClaim, ...] = ()


class PodStatus(_PartialObjectBase, frozen=True):
    """The fields of a pod's `status` that affect scheduling."""

    phase: str = ""
    start_time: str = ""
    nominated_node_name: str = ""
    allocated_resources: dict[str, str] = {}
    resource_claim_statuses: tuple[PodResourceClaimStatus, ...] = ()
    resources: ResourceRequirements = ResourceRequirements()


class Pod(_PartialObjectBase, frozen=True):
    """The fields of a Pod that affect scheduling."""

    metadata: ObjectMeta = ObjectMeta()
    spec: PodSpec = PodSpec()
    status: PodStatus = PodStatus()


class PodDisruptionBudgetSpec(_PartialObjectBase, frozen=True):
    """The `selector` of a PodDisruptionBudget."""

    selector: LabelSelector | None = None


class PodDisruptionBudgetStatus(_PartialObjectBase, frozen=True):
    """The number of disruptions that a PodDisruptionBudget currently allows."""

    disruptions_allowed: int = 0


class PodDisruptionBudget(_PartialObjectBase, frozen=True):
    """The fields of a PodDisruptionBudget that preemption reads."""

    spec: PodDisruptionBudgetSpec = PodDisruptionBudgetSpec()
    status: PodDisruptionBudgetStatus = PodDisruptionBudgetStatus()


class ServiceSpec(_PartialObjectBase, frozen=True):
    """The `selector` of a Service."""

    selector: dict[str, str] = {}


class Service(_PartialObjectBase, frozen=True):
    """A Service, whose pods are spread by default."""

    spec: ServiceSpec = ServiceSpec()


class StatefulSetSpec(_PartialObjectBase, frozen=True):
    """The `selector` of a StatefulSet."""

    selector: LabelSelector = msgspec.field(default_factory=LabelSelector)


class StatefulSet(_PartialObjectBase, frozen=True):
    """A StatefulSet, whose pods are spread by default."""

    spec: StatefulSetSpec = msgspec.field(default_factory=StatefulSetSpec)


# Nodes


class NodeSpec(_PartialObjectBase, frozen=True):
    """The fields of a node's `spec` that affect scheduling."""

    unschedulable: bool = False
    taints: tuple[Taint, ...] = ()


class ContainerImage(_PartialObjectBase, frozen=True):
    """An entry of a node's `status.images`."""

    names: tuple[str, ...] = ()
    size_bytes: int = 0


class NodeStatus(_PartialObjectBase, frozen=True):
    """The fields of a node's `status` that affect scheduling."""

    allocatable: dict[str, str] = {}
    images: tuple[ContainerImage, ...] = ()


class Node(_PartialObjectBase, frozen=True):
    """The fields of a Node that affect scheduling."""

    metadata: ObjectMeta = ObjectMeta()
    spec: NodeSpec = NodeSpec()
    status: NodeStatus = NodeStatus()


# Storage


class VolumeOrClaimObjectMeta(_PartialObjectBase, frozen=True):
    """The `metadata` of volumes and claims. Unlike for pods, annotations are needed."""

    name: str = ""
    labels: dict[str, str] = {}
    annotations: dict[str, str] = {}
    deletion_timestamp: str = ""
    owner_references: tuple[OwnerReference, ...] = ()


class VolumeOrClaimStatus(_PartialObjectBase, frozen=True):
    """The `status.phase` of a volume or claim."""

    phase: str = ""


class PersistentVolumeClaimSpec(_PartialObjectBase, frozen=True):
    """The fields of a claim's `spec` that volume binding reads."""

    volume_name: str = ""
    storage_class_name: str = ""
    volume_attributes_class_name: str = ""
    volume_mode: str = "Filesystem"
    selector: LabelSelector | None = None
    data_source: _PartialObjectBase | None = None
    access_modes: tuple[str, ...] = ()
    resources: ResourceRequirements = ResourceRequirements()


class PersistentVolumeClaim(_PartialObjectBase, frozen=True):
    """The fields of a PersistentVolumeClaim that affect scheduling."""

    metadata: VolumeOrClaimObjectMeta = VolumeOrClaimObjectMeta()
    spec: PersistentVolumeClaimSpec = PersistentVolumeClaimSpec()
    status: VolumeOrClaimStatus = VolumeOrClaimStatus()


class ClaimReference(_PartialObjectBase, frozen=True):
    """A PersistentVolume's `spec.claimRef`."""

    namespace: str = ""
    name: str = ""


class VolumeNodeAffinity(_PartialObjectBase, frozen=True):
    """The nodes from which a PersistentVolume is accessible."""

    required: NodeSelector | None = None


class CSIPersistentVolumeSource(_PartialObjectBase, frozen=True):
    """A PersistentVolume's `spec.csi`."""

    driver: str = ""
    volume_handle: str = ""


class PersistentVolumeSpec(_PartialObjectBase, frozen=True):
    """The fields of a PersistentVolume's `spec` that volume binding reads."""

    capacity: dict[str, str] = {}
    storage_class_name: str = ""
    volume_attributes_class_name: str = ""
    volume_mode: str = "Filesystem"
    access_modes: tuple[str, ...] = ()
    claim_ref: ClaimReference | None = None
    node_affinity: VolumeNodeAffinity = VolumeNodeAffinity()
    csi: CSIPersistentVolumeSource | None = None


class PersistentVolume(_PartialObjectBase, frozen=True):
    """The fields of a PersistentVolume that affect scheduling."""

    metadata: VolumeOrClaimObjectMeta = VolumeOrClaimObjectMeta()
    spec: PersistentVolumeSpec = PersistentVolumeSpec()
    status: VolumeOrClaimStatus = VolumeOrClaimStatus()


def storage_class_of(obj: PersistentVolume | PersistentVolumeClaim) -> str:
    """Return the storage class of a volume or claim, like `GetPersistentVolumeClass`."""
    return obj.metadata.annotations.get(BETA_STORAGE_CLASS, obj.spec.storage_class_name)


class TopologySelectorLabelRequirement(_PartialObjectBase, frozen=True):
    """A node label and its allowed values."""

    key: str = ""
    values: tuple[str, ...] = ()


class TopologySelectorTerm(_PartialObjectBase, frozen=True):
    """An entry of a StorageClass's `allowedTopologies`."""

    match_label_expressions: tuple[TopologySelectorLabelRequirement, ...] = ()


class StorageClass(_PartialObjectBase, frozen=True):
    """The fields of a StorageClass that affect scheduling."""

    provisioner: str = ""
    parameters: dict[str, str] = {}
    volume_binding_mode: str = "Immediate"
    allowed_topologies: tuple[TopologySelectorTerm, ...] = ()


class VolumeNodeResources(_PartialObjectBase, frozen=True):
    """The maximum number of volumes of one CSI driver on a node."""

    count: int | None = None


class CSINodeDriver(_PartialObjectBase, frozen=True):
    """A CSI driver that is installed on a node."""

    name: str = ""
    allocatable: VolumeNodeResources = VolumeNodeResources()


class CSINodeSpec(_PartialObjectBase, frozen=True):
    """The CSI drivers of a node. As in Kubernetes, an empty list is stored as null."""

    drivers: tuple[CSINodeDriver, ...] | None = ()


class CSINode(_PartialObjectBase, frozen=True):
    """The fields of a CSINode that limit the number of volumes on a node."""

    spec: CSINodeSpec = CSINodeSpec()


class CSIDriverSpec(_PartialObjectBase, frozen=True):
    """Whether a CSI driver publishes CSIStorageCapacity objects."""

    storage_capacity: bool = False


class CSIDriver(_PartialObjectBase, frozen=True):
    """The fields of a CSIDriver that affect scheduling."""

    spec: CSIDriverSpec = CSIDriverSpec()


class CSIStorageCapacity(_PartialObjectBase, frozen=True):
    """The free capacity of a storage class in a topology segment."""

    node_topology: LabelSelector | None = None
    storage_class_name: str = ""
    capacity: str = ""
    maximum_volume_size: str = ""
