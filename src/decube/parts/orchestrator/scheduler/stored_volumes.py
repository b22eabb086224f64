"""The parts of stored volumes, claims and classes that the scheduler reads."""

from __future__ import annotations

import msgspec

from decube.model.label_selector import LabelSelector
from decube.parts.orchestrator.model.api import NodeSelector
from decube.parts.orchestrator.scheduler.structs import Amounts, Owner


class _Part(msgspec.Struct, frozen=True, rename="camel"):
    pass


class VolumeMetadata(_Part, frozen=True):
    """What matters of the metadata."""

    name: str = ""
    annotations: dict[str, str] = {}
    deletion_timestamp: str = ""
    owner_references: tuple[Owner, ...] = ()


class VolumeStatus(_Part, frozen=True):
    """What matters of the status of claims and volumes."""

    phase: str = ""


class ClaimSpec(_Part, frozen=True):
    """What a claim wants."""

    volume_name: str = ""
    storage_class_name: str = ""
    access_modes: tuple[str, ...] = ()
    resources: Amounts = Amounts()


class PersistentVolumeClaim(_Part, frozen=True):
    """A claim to a volume."""

    metadata: VolumeMetadata = VolumeMetadata()
    spec: ClaimSpec = ClaimSpec()
    status: VolumeStatus = VolumeStatus()


class ClaimReference(_Part, frozen=True):
    """The claim that has a volume."""

    namespace: str = ""
    name: str = ""


class VolumeNodes(_Part, frozen=True):
    """The nodes from which a volume can be used."""

    required: NodeSelector | None = None


class CsiSource(_Part, frozen=True):
    """The driver of a volume, and its name there."""

    driver: str = ""
    volume_handle: str = ""


class VolumeSpec(_Part, frozen=True):
    """What a volume offers."""

    capacity: dict[str, str] = {}
    storage_class_name: str = ""
    access_modes: tuple[str, ...] = ()
    claim_ref: ClaimReference | None = None
    node_affinity: VolumeNodes = VolumeNodes()
    csi: CsiSource | None = None


class PersistentVolume(_Part, frozen=True):
    """A volume."""

    metadata: VolumeMetadata = VolumeMetadata()
    spec: VolumeSpec = VolumeSpec()
    status: VolumeStatus = VolumeStatus()


class LabelValues(_Part, frozen=True):
    """The values that a label of a node can have."""

    key: str = ""
    values: tuple[str, ...] = ()


class Topology(_Part, frozen=True):
    """Conditions that a node must all meet."""

    match_label_expressions: tuple[LabelValues, ...] = ()


class StorageClass(_Part, frozen=True):
    """How volumes are made and bound. A node must be in one of the topologies, if there are any."""

    metadata: VolumeMetadata = VolumeMetadata()
    provisioner: str = ""
    volume_binding_mode: str = "Immediate"
    allowed_topologies: tuple[Topology, ...] = ()


class VolumeCount(_Part, frozen=True):
    """How many volumes a node can have."""

    count: int | None = None


class DriverOnNode(_Part, frozen=True):
    """A CSI driver on a node."""

    name: str = ""
    allocatable: VolumeCount = VolumeCount()


class CsiNodeSpec(_Part, frozen=True):
    """The drivers of a node. The API shows an empty list as null, as in Kubernetes."""

    drivers: tuple[DriverOnNode, ...] | None = ()


class CsiNode(_Part, frozen=True):
    """What CSI drivers say about a node."""

    spec: CsiNodeSpec = CsiNodeSpec()


class CsiDriverSpec(_Part, frozen=True):
    """What matters of a driver."""

    storage_capacity: bool = False


class CsiDriver(_Part, frozen=True):
    """A CSI driver, which can publish how much storage is free."""

    spec: CsiDriverSpec = CsiDriverSpec()


class StorageCapacity(_Part, frozen=True):
    """The free storage for a class on some nodes."""

    node_topology: LabelSelector | None = None
    storage_class_name: str = ""
    capacity: str = ""
    maximum_volume_size: str = ""
