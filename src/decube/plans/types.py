"""The changes to plan, the input of a sandbox, and its report. All are JSON on the wire.

A sandbox sees the whole cluster, so its report is filtered for its reader. Each text has the
`Subject`s that it tells about: a reader who may not see those must not get it.
"""

from __future__ import annotations

from typing import Any, Final, Literal

import msgspec

from decube.model.reserved_addresses import ReservedAddressFields

type Verdict = Literal["no-change", "safe", "unknown", "harm"]
type Severity = Literal["info", "warning", "harm"]
type Category = Literal[
    "object",  # a change creates, configures or deletes it
    "rejected",  # admission, validation or authorization rejects a change
    "workload",  # the pods of a workload, or a pod without one
    "service",
    "volume",
    "budget",
    "quota",
    "node",
    "problem",  # found by the rules of `decube why`
    "unknown",  # what a sandbox cannot know; among the entries, it keeps a plan from being safe
]
type PodAction = Literal["start", "stop", "move", "replace", "preempt", "pending", "lost"]

MACHINES_ADDED_MAX: Final = 1000


class _Change(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """A change, named by its field `type`."""


class Apply(_Change, frozen=True, kw_only=True, tag="apply"):
    """A server-side apply of one manifest. A namespaced one without a namespace is in `default`."""

    manifest: dict[str, Any]
    force_conflicts: bool = False
    field_manager: str = "decube"
    source: str = ""
    """The file, for messages."""


class Update(Apply, frozen=True, kw_only=True, tag="update"):
    """The replacement of an object, as by PUT. Unlike an apply, it removes the fields of others."""


class HelmApply(Apply, frozen=True, kw_only=True, tag="helm"):
    """An apply as by `helm upgrade`, of a manifest with the annotations of its release."""

    is_new: bool = False
    """Whether the last revision lacks the object. Helm then adopts none that others have made."""


class Delete(_Change, frozen=True, kw_only=True, tag="delete"):
    """The deletion of an object. `resource` is the plural, and `group` is "" for the core."""

    resource: str
    name: str
    group: str = ""
    namespace: str = ""
    propagation: Literal["Background", "Foreground", "Orphan"] = "Background"
    ignore_not_found: bool = False


class Scale(_Change, frozen=True, kw_only=True, tag="scale"):
    """A write of the subresource `scale`."""

    resource: str
    name: str
    replicas: int
    group: str = "apps"
    namespace: str = "default"


class VolumeMove(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The claim of a local volume, and the node that gets its files."""

    namespace: str
    claim: str
    node: str


class Drain(_Change, frozen=True, kw_only=True, tag="drain"):
    """A cordon, and the eviction of all pods of a node except those of DaemonSets."""

    node: str
    moves: list[VolumeMove] = []
    """The local volumes that move with their pods."""


class LoseMachine(_Change, frozen=True, kw_only=True, tag="lose"):
    """A node that stops without warning, and does not return."""

    node: str


class AddMachines(_Change, frozen=True, kw_only=True, tag="add"):
    """New nodes with the size, labels and taints of `like`; by default of the largest node."""

    count: int = 1
    like: str = ""
    cpu: str = ""
    memory: str = ""
    labels: dict[str, str] = {}


type Change = Apply | Update | HelmApply | Delete | Scale | Drain | LoseMachine | AddMachines


class Identity(msgspec.Struct, frozen=True, kw_only=True):
    """The user who makes the changes, as admission and RBAC see them."""

    name: str = "admin"
    groups: tuple[str, ...] = ("system:masters", "system:authenticated")
    uid: str = ""
    extra: dict[str, tuple[str, ...]] = {}


class ClusterSettings(msgspec.Struct, frozen=True, kw_only=True):
    """The settings that change what admission and controllers do. "" and 0 are the defaults."""

    pod_network: str = ""
    service_network: str = ""
    cluster_domain: str = ""
    node_grace_s: float = 0
    controllers: tuple[str, ...] = ("*",)
    disabled_plugins: tuple[str, ...] = ()
    load_balancer_pool: tuple[str, ...] = ()
    reserved: ReservedAddressFields | None = None
    is_foreign: bool = False
    """Whether the objects come from a cluster that is not DeCube."""
    unread: tuple[str, ...] = ()
    """The resources that the copy lacks, such as `roles.rbac.authorization.k8s.io`."""


class PlanRequest(msgspec.Struct, frozen=True, kw_only=True):
    """What a sandbox gets besides the cluster's objects."""

    changes: list[Change] = []
    survive: int = 0
    """1 also tries the loss of each machine in turn, after the changes."""
    user: Identity = Identity()
    """Each change is authorized for this user, by the RBAC objects of the copy."""
    settings: ClusterSettings = ClusterSettings()
    calls_webhooks: bool = False
    revision: str = ""
    now: str = ""
    """When the objects were read, in RFC 3339; "" is the present."""


class SandboxLimits(msgspec.Struct, frozen=True, kw_only=True):
    """What a sandbox may use before it is stopped."""

    time_s: float = 120
    memory_bytes: int = 2 * 1024**3


class Subject(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """An object, or without `name` all objects of a kind in a namespace or the cluster."""

    kind: str
    resource: str
    group: str = ""
    namespace: str = ""
    name: str = ""

    def __str__(self) -> str:
        """Name the object as commands do: `deployment/web`."""
        return f"{self.kind.lower()}/{self.name}" if self.name else self.resource


class Cause(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """One link from a symptom to its root cause. `message` continues the subject's name.

    For a reader who may not see `subject`, the chain ends before this link.
    """

    subject: Subject
    reason: str
    message: str
    next_step: str = ""


class PodChange(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """What happens to one pod. Generated names, and ties between nodes, differ in reality."""

    action: PodAction
    name: str
    from_node: str = ""
    to_node: str = ""


class Availability(msgspec.Struct, frozen=True, kw_only=True):
    """The ready pods of a workload, or the ready endpoints of a Service."""

    before: int
    least: int
    after: int
    desired: int | None = None


class Entry(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """One line of a report, for readers who may see `subject`.

    `message` follows the subject's name, and tells only about it and its own pods. Whatever is
    about other objects is in `causes`. `reason` is a CamelCase word for programs.
    """

    subject: Subject
    category: Category
    severity: Severity
    reason: str
    message: str
    causes: list[Cause] = []
    next_step: str = ""
    """What to do, unless one of `causes` says so."""
    affected: list[Subject] = []
    """Some of the other workloads that lose something, each for readers who may see it."""
    pods: list[PodChange] = []
    """The first 100, for readers who may list pods in the subject's namespace."""
    pod_counts: dict[PodAction, int] = {}
    availability: Availability | None = None
    change: int | None = None
    """The index of the change that this is the direct result of. Its author may always see it."""


class ResourceCapacity(msgspec.Struct, frozen=True, kw_only=True):
    """What is left of a resource on the nodes that accept pods, for readers who may list nodes.

    `cpu` is in millicores, `memory` in bytes.
    """

    resource: str
    allocatable_before: int
    allocatable_after: int
    free_before: int
    free_after: int
    largest_free_after: int
    """The most that one node has free."""


class MachineLoss(msgspec.Struct, frozen=True, kw_only=True):
    """What the loss of one machine does, for readers who may see that node."""

    node: str
    entries: list[Entry] = []


class Report(msgspec.Struct, frozen=True, kw_only=True):
    """How the cluster with the changes differs from the cluster without them."""

    verdict: Verdict
    revision: str = ""
    entries: list[Entry] = []
    existing: list[Entry] = []
    """Problems that the cluster also has without the changes. They do not affect the verdict."""
    unknowns: list[Entry] = []
    capacity: list[ResourceCapacity] = []
    losses: list[MachineLoss] = []
    is_settled: bool = True
    """False if the cluster was still changing when the virtual time ended."""
    virtual_s: float = 0
    """The virtual time until the last effect."""


def verdict_of(entries: list[Entry], losses: list[MachineLoss]) -> Verdict:
    """Return the verdict on the entries of a report."""
    found = [*entries, *(entry for loss in losses for entry in loss.entries)]
    if any(entry.severity == "harm" for entry in found):
        return "harm"
    if any(entry.category == "unknown" for entry in entries):
        return "unknown"
    return "safe" if entries else "no-change"
