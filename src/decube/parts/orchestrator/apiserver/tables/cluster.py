"""Tables of nodes, namespaces, events, configuration and permissions."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.parts.orchestrator.apiserver.tables.columns import (
    AGE,
    NAME,
    NONE,
    Column,
    at,
    number_of,
    since,
)

if TYPE_CHECKING:
    from datetime import datetime

    from decube.parts.orchestrator.apiserver.tables.columns import Cell
    from decube.parts.orchestrator.model.metadata import Object

_ROLE: Final = "node-role.kubernetes.io/"


def _node_status(node: Object, _: datetime) -> str:
    conditions = node.get("status", {}).get("conditions") or ()
    ready = next((one["status"] for one in conditions if one["type"] == "Ready"), None)
    status = "Unknown" if ready is None else "Ready" if ready == "True" else "NotReady"
    return f"{status},SchedulingDisabled" if node["spec"].get("unschedulable") else status


def _roles(node: Object, _: datetime) -> str:
    labels = node["metadata"].get("labels", {})
    roles = {key.removeprefix(_ROLE) for key in labels if key.startswith(_ROLE)} - {""}
    if role := labels.get("kubernetes.io/role"):
        roles.add(role)
    return ",".join(sorted(roles)) or NONE


def _address(kind: str) -> Cell:
    def read(node: Object, _: datetime) -> str:
        addresses = node.get("status", {}).get("addresses") or ()
        return next((one["address"] for one in addresses if one["type"] == kind), NONE)

    return read


def _kernel(node: Object, now: datetime) -> str:
    version = at("status.nodeInfo.kernelVersion", "<unknown>")(node, now)
    architecture = at("status.nodeInfo.architecture")(node, now)
    return f"{version} ({architecture})" if architecture else str(version)


def _first_seen(event: Object, now: datetime) -> str:
    return since(event.get("firstTimestamp") or event.get("eventTime"), now)


def _last_seen(event: Object, now: datetime) -> str:
    series = event.get("series") or {}
    last = series.get("lastObservedTime") or event.get("lastTimestamp")
    return since(last, now) if last else _first_seen(event, now)


def _target(event: Object, _: datetime) -> str:
    involved = event.get("involvedObject") or event.get("regarding") or {}
    kind, name = involved.get("kind", "").lower(), involved.get("name", "")
    return f"{kind}/{name}" if name else kind


def _source(event: Object, _: datetime) -> str:
    source = event.get("source") or {}
    parts = (
        source.get("component") or event.get("reportingComponent"),
        source.get("host") or event.get("reportingInstance"),
    )
    return ", ".join(part for part in parts if part)


def _count(event: Object, _: datetime) -> int:
    found: int = (event.get("series") or {}).get("count") or event.get("count") or 1
    return found


def _subjects(kind: str) -> Cell:
    def read(binding: Object, _: datetime) -> str:
        found = [one for one in binding.get("subjects") or () if one["kind"] == kind]
        return ", ".join(
            f"{one['namespace']}/{one['name']}" if one.get("namespace") else one["name"]
            for one in found
        )

    return read


def _quota(*, has_limits: bool) -> Cell:
    def read(quota: Object, now: datetime) -> str:
        hard, used = at("status.hard", {})(quota, now), at("status.used", {})(quota, now)
        return ", ".join(
            f"{name}: {used.get(name, '0')}/{limit}"
            for name, limit in sorted(hard.items())
            if name.startswith("limits.") is has_limits
        )

    return read


_EVENTS: Final = (
    Column("Last Seen", _last_seen),
    Column("Type", at("type")),
    Column("Reason", at("reason")),
    Column("Object", _target),
    Column("Subobject", at("involvedObject.fieldPath"), is_wide=True),
    Column("Source", _source, is_wide=True),
    Column("Message", lambda event, _: (event.get("message") or event.get("note") or "").strip()),
    Column("First Seen", _first_seen, is_wide=True),
    Column("Count", _count, is_wide=True),
    Column("Name", at("metadata.name"), is_wide=True),
)
_BINDINGS: Final = (
    NAME,
    Column("Role", lambda item, _: "{kind}/{name}".format(**item["roleRef"])),
    AGE,
    Column("Users", _subjects("User"), is_wide=True),
    Column("Groups", _subjects("Group"), is_wide=True),
    Column("ServiceAccounts", _subjects("ServiceAccount"), is_wide=True),
)
# Roles have their time with the name, as one does not look for their age.
_ROLES: Final = (NAME, Column("Created At", at("metadata.creationTimestamp")))
CLUSTER: Final = {
    "nodes": (
        NAME,
        Column("Status", _node_status),
        Column("Roles", _roles),
        AGE,
        Column("Version", at("status.nodeInfo.kubeletVersion")),
        Column("Internal-IP", _address("InternalIP"), is_wide=True),
        Column("External-IP", _address("ExternalIP"), is_wide=True),
        Column("OS-Image", at("status.nodeInfo.osImage", "<unknown>"), is_wide=True),
        Column("Kernel-Version", _kernel, is_wide=True),
        Column(
            "Container-Runtime",
            at("status.nodeInfo.containerRuntimeVersion", "<unknown>"),
            is_wide=True,
        ),
    ),
    "namespaces": (NAME, Column("Status", at("status.phase")), AGE),
    "events": _EVENTS,
    "events.events.k8s.io": _EVENTS,
    "configmaps": (
        NAME,
        Column("Data", lambda item, _: len(item.get("data", ())) + len(item.get("binaryData", ()))),
        AGE,
    ),
    "secrets": (NAME, Column("Type", at("type")), Column("Data", number_of("data")), AGE),
    "resourcequotas": (
        NAME,
        Column("Request", _quota(has_limits=False)),
        Column("Limit", _quota(has_limits=True)),
        AGE,
    ),
    "roles.rbac.authorization.k8s.io": _ROLES,
    "clusterroles.rbac.authorization.k8s.io": _ROLES,
    "rolebindings.rbac.authorization.k8s.io": _BINDINGS,
    "clusterrolebindings.rbac.authorization.k8s.io": _BINDINGS,
    "leases.coordination.k8s.io": (NAME, Column("Holder", at("spec.holderIdentity")), AGE),
    "priorityclasses.scheduling.k8s.io": (
        NAME,
        Column("Value", at("value", 0), "integer"),
        Column("Global-Default", at("globalDefault", default=False), "boolean"),
        AGE,
        Column("PreemptionPolicy", at("preemptionPolicy"), is_wide=True),
    ),
    "runtimeclasses.node.k8s.io": (NAME, Column("Handler", at("handler")), AGE),
}
