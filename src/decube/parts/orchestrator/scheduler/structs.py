"""The parts of stored pods and nodes that the scheduler reads."""

from __future__ import annotations

from typing import Literal

import msgspec

from decube.model.label_selector import LabelSelector
from decube.parts.orchestrator.model.api import NodeAffinity, Taint, Toleration


class _Part(msgspec.Struct, frozen=True, rename="camel", omit_defaults=True):
    pass


class PodTerm(_Part, frozen=True):
    """Pods, and the label of nodes that says what is near."""

    label_selector: LabelSelector | None = None
    namespaces: tuple[str, ...] = ()
    namespace_selector: LabelSelector | None = None
    topology_key: str = ""
    match_label_keys: tuple[str, ...] = ()
    mismatch_label_keys: tuple[str, ...] = ()


class PreferredPods(_Part, frozen=True):
    """Pods whose neighbourhood is better by a weight."""

    weight: int = 0
    pod_affinity_term: PodTerm = PodTerm()


class PodAffinity(_Part, frozen=True):
    """The pods that a pod wants near, or not near."""

    required_during_scheduling_ignored_during_execution: tuple[PodTerm, ...] = ()
    preferred_during_scheduling_ignored_during_execution: tuple[PreferredPods, ...] = ()


class Affinity(_Part, frozen=True):
    """All that a pod wants of its place."""

    node_affinity: NodeAffinity = {}
    pod_affinity: PodAffinity = PodAffinity()
    pod_anti_affinity: PodAffinity = PodAffinity()


class Port(_Part, frozen=True):
    """A port of a container."""

    host_port: int = 0
    host_ip: str = msgspec.field(default="", name="hostIP")
    protocol: str = "TCP"


class Amounts(_Part, frozen=True):
    """What a container or pod needs."""

    requests: dict[str, str] = {}
    limits: dict[str, str] = {}


class Container(_Part, frozen=True):
    """A container."""

    image: str = ""
    resources: Amounts = Amounts()
    ports: tuple[Port, ...] = ()
    restart_policy: str = ""


class Spread(_Part, frozen=True):
    """How evenly pods are spread."""

    max_skew: int = 1
    topology_key: str = ""
    when_unsatisfiable: Literal["DoNotSchedule", "ScheduleAnyway"] = "DoNotSchedule"
    label_selector: LabelSelector | None = None
    min_domains: int = 1
    node_affinity_policy: str = "Honor"
    node_taints_policy: str = "Ignore"
    match_label_keys: tuple[str, ...] = ()


class Claim(_Part, frozen=True):
    """A volume's claim."""

    claim_name: str = ""


class Volume(_Part, frozen=True):
    """A volume. An ephemeral one has a claim that is named for the pod."""

    name: str = ""
    persistent_volume_claim: Claim | None = None
    ephemeral: dict[str, object] | None = None


class Gate(_Part, frozen=True):
    """What a pod waits for before it is scheduled."""

    name: str = ""


class PodSpec(_Part, frozen=True):
    """What matters of a pod's spec."""

    containers: tuple[Container, ...] = ()
    init_containers: tuple[Container, ...] = ()
    node_name: str = ""
    scheduler_name: str = "default-scheduler"
    node_selector: dict[str, str] = {}
    affinity: Affinity = Affinity()
    tolerations: tuple[Toleration, ...] = ()
    topology_spread_constraints: tuple[Spread, ...] = ()
    scheduling_gates: tuple[Gate, ...] = ()
    priority: int = 0
    preemption_policy: str = "PreemptLowerPriority"
    overhead: dict[str, str] = {}
    resources: Amounts = Amounts()
    volumes: tuple[Volume, ...] = ()


class Owner(_Part, frozen=True):
    """An owner of a pod."""

    kind: str = ""
    uid: str = ""
    controller: bool = False


class Metadata(_Part, frozen=True):
    """What matters of the metadata of pods and nodes."""

    name: str = ""
    namespace: str = ""
    uid: str = ""
    labels: dict[str, str] = {}
    creation_timestamp: str = ""
    deletion_timestamp: str = ""
    owner_references: tuple[Owner, ...] = ()


class PodStatus(_Part, frozen=True):
    """What matters of a pod's status."""

    phase: str = ""
    start_time: str = ""
    nominated_node_name: str = ""


class Pod(_Part, frozen=True):
    """A pod."""

    metadata: Metadata = Metadata()
    spec: PodSpec = PodSpec()
    status: PodStatus = PodStatus()


class NodeSpec(_Part, frozen=True):
    """What matters of a node's spec."""

    unschedulable: bool = False
    taints: tuple[Taint, ...] = ()


class Image(_Part, frozen=True):
    """An image that a node has."""

    names: tuple[str, ...] = ()
    size_bytes: int = 0


class NodeStatus(_Part, frozen=True):
    """What matters of a node's status."""

    allocatable: dict[str, str] = {}
    images: tuple[Image, ...] = ()


class Node(_Part, frozen=True):
    """A node."""

    metadata: Metadata = Metadata()
    spec: NodeSpec = NodeSpec()
    status: NodeStatus = NodeStatus()
