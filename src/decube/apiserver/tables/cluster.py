"""The columns of nodes, namespaces, events, configuration and RBAC kinds."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.apiserver.tables.columns import (
    AGE,
    CREATED_AT,
    NAME,
    NONE,
    Column,
    field_cell_renderer,
    format_age,
    item_count_cell_renderer,
)
from decube.kube.conditions import find_condition
from decube.kube.metadata import Object, labels_of

if TYPE_CHECKING:
    from datetime import datetime

    from decube.apiserver.tables.columns import Cell
    from decube.kube.api import Node

_ROLE_LABEL_PREFIX: Final = "node-role.kubernetes.io/"


def _format_node_status(node: Node, _: datetime) -> str:
    ready = find_condition(node.get("status", {}).get("conditions"), "Ready").get("status")
    status = "Unknown" if ready is None else "Ready" if ready == "True" else "NotReady"
    return f"{status},SchedulingDisabled" if node["spec"].get("unschedulable") else status


def _format_node_roles(node: Node, _: datetime) -> str:
    labels = labels_of(node)
    roles = {
        key.removeprefix(_ROLE_LABEL_PREFIX) for key in labels if key.startswith(_ROLE_LABEL_PREFIX)
    } - {""}
    if role := labels.get("kubernetes.io/role"):
        roles.add(role)
    return ",".join(sorted(roles)) or NONE


def _node_address_cell_renderer(address_type: str) -> Cell:
    def format_node_address(node: Object, _: datetime) -> str:
        addresses = node.get("status", {}).get("addresses") or ()
        return next(
            (address["address"] for address in addresses if address["type"] == address_type), NONE
        )

    return format_node_address


def _format_kernel_and_architecture(node: Node, now: datetime) -> str:
    version = field_cell_renderer("status.nodeInfo.kernelVersion", "<unknown>")(node, now)
    architecture = field_cell_renderer("status.nodeInfo.architecture")(node, now)
    return f"{version} ({architecture})" if architecture else str(version)


def _format_event_first_seen(event: Object, now: datetime) -> str:
    return format_age(event.get("firstTimestamp") or event.get("eventTime"), now)


def _format_event_last_seen(event: Object, now: datetime) -> str:
    series = event.get("series") or {}
    last = series.get("lastObservedTime") or event.get("lastTimestamp")
    return format_age(last, now) if last else _format_event_first_seen(event, now)


def _format_event_involved_object(event: Object, _: datetime) -> str:
    involved = event.get("involvedObject") or event.get("regarding") or {}
    kind, name = involved.get("kind", "").lower(), involved.get("name", "")
    return f"{kind}/{name}" if name else kind


def _format_event_source(event: Object, _: datetime) -> str:
    source = event.get("source") or {}
    parts = (
        source.get("component") or event.get("reportingComponent"),
        source.get("host") or event.get("reportingInstance"),
    )
    return ", ".join(part for part in parts if part)


def _event_count(event: Object, _: datetime) -> int:
    count: int = (event.get("series") or {}).get("count") or event.get("count") or 1
    return count


def _role_binding_subjects_cell_renderer(kind: str) -> Cell:
    def format_binding_subjects(binding: Object, _: datetime) -> str:
        subjects = [subject for subject in binding.get("subjects") or () if subject["kind"] == kind]
        return ", ".join(
            f"{subject.get('namespace', '')}/{subject['name']}"
            if kind == "ServiceAccount"
            else subject["name"]
            for subject in subjects
        )

    return format_binding_subjects


def _quota_usage_cell_renderer(*, has_limits: bool) -> Cell:
    def format_quota_usage(quota: Object, now: datetime) -> str:
        hard, used = (
            field_cell_renderer("status.hard", {})(quota, now),
            field_cell_renderer("status.used", {})(quota, now),
        )
        return ", ".join(
            f"{name}: {used.get(name, '0')}/{limit}"
            for name, limit in sorted(hard.items())
            if name.startswith("limits.") is has_limits
        )

    return format_quota_usage


_EVENTS: Final = (
    Column("Last Seen", _format_event_last_seen),
    Column("Type", field_cell_renderer("type")),
    Column("Reason", field_cell_renderer("reason")),
    Column("Object", _format_event_involved_object),
    Column("Subobject", field_cell_renderer("involvedObject.fieldPath"), is_wide=True),
    Column("Source", _format_event_source, is_wide=True),
    Column("Message", lambda event, _: (event.get("message") or event.get("note") or "").strip()),
    Column("First Seen", _format_event_first_seen, is_wide=True),
    Column("Count", _event_count, is_wide=True),
    Column("Name", field_cell_renderer("metadata.name"), is_wide=True),
)
_BINDINGS: Final = (
    NAME,
    Column("Role", lambda obj, _: "{kind}/{name}".format(**obj["roleRef"])),
    AGE,
    Column("Users", _role_binding_subjects_cell_renderer("User"), is_wide=True),
    Column("Groups", _role_binding_subjects_cell_renderer("Group"), is_wide=True),
    Column("ServiceAccounts", _role_binding_subjects_cell_renderer("ServiceAccount"), is_wide=True),
)
CLUSTER_COLUMNS: Final = {
    "nodes": (
        NAME,
        Column("Status", _format_node_status),
        Column("Roles", _format_node_roles),
        AGE,
        Column("Version", field_cell_renderer("status.nodeInfo.kubeletVersion")),
        Column("Internal-IP", _node_address_cell_renderer("InternalIP"), is_wide=True),
        Column("External-IP", _node_address_cell_renderer("ExternalIP"), is_wide=True),
        Column(
            "OS-Image", field_cell_renderer("status.nodeInfo.osImage", "<unknown>"), is_wide=True
        ),
        Column("Kernel-Version", _format_kernel_and_architecture, is_wide=True),
        Column(
            "Container-Runtime",
            field_cell_renderer("status.nodeInfo.containerRuntimeVersion", "<unknown>"),
            is_wide=True,
        ),
    ),
    "namespaces": (NAME, Column("Status", field_cell_renderer("status.phase")), AGE),
    "events": _EVENTS,
    "events.events.k8s.io": _EVENTS,
    "configmaps": (
        NAME,
        Column("Data", lambda obj, _: len(obj.get("data", ())) + len(obj.get("binaryData", ()))),
        AGE,
    ),
    "secrets": (
        NAME,
        Column("Type", field_cell_renderer("type")),
        Column("Data", item_count_cell_renderer("data")),
        AGE,
    ),
    "limitranges": (NAME, CREATED_AT),
    "resourcequotas": (
        NAME,
        Column("Request", _quota_usage_cell_renderer(has_limits=False)),
        Column("Limit", _quota_usage_cell_renderer(has_limits=True)),
        AGE,
    ),
    "roles.rbac.authorization.k8s.io": (NAME, CREATED_AT),
    "clusterroles.rbac.authorization.k8s.io": (NAME, CREATED_AT),
    "rolebindings.rbac.authorization.k8s.io": _BINDINGS,
    "clusterrolebindings.rbac.authorization.k8s.io": _BINDINGS,
    "leases.coordination.k8s.io": (
        NAME,
        Column("Holder", field_cell_renderer("spec.holderIdentity")),
        AGE,
    ),
    "priorityclasses.scheduling.k8s.io": (
        NAME,
        Column("Value", field_cell_renderer("value", 0), "integer"),
        Column("Global-Default", field_cell_renderer("globalDefault", default=False), "boolean"),
        AGE,
        Column("PreemptionPolicy", field_cell_renderer("preemptionPolicy")),
    ),
    "runtimeclasses.node.k8s.io": (NAME, Column("Handler", field_cell_renderer("handler")), AGE),
}
