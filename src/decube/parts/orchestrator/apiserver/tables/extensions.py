"""Tables of what extends the API, and of certificates, drivers and devices."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from decube.parts.orchestrator.apiserver.tables.columns import (
    AGE,
    NAME,
    NONE,
    Column,
    at,
    containers,
    duration,
    number_of,
)
from decube.parts.orchestrator.model.conditions import find_condition

if TYPE_CHECKING:
    from datetime import datetime

    from decube.parts.orchestrator.model.metadata import Object

_UNSET: Final = "<unset>"


def _conditions(item: Object) -> dict[str, str]:
    found = item.get("status", {}).get("conditions") or ()
    return {one["type"]: one.get("status", "True") for one in found}


def _request_state(request: Object, _: datetime) -> str:
    """Return the state of a request for a certificate: `Approved,Issued`."""
    found = _conditions(request)
    states = [next((one for one in ("Denied", "Approved") if one in found), "Pending")]
    if "Failed" in found:
        states.append("Failed")
    if request.get("status", {}).get("certificate"):
        states.append("Issued")
    return ",".join(states)


def _requested_duration(request: Object, _: datetime) -> str:
    seconds = request["spec"].get("expirationSeconds")
    return NONE if seconds is None else duration(seconds)


def _api_service(item: Object, _: datetime) -> str:
    service = item["spec"].get("service")
    return f"{service['namespace']}/{service['name']}" if service else "Local"


def _is_available(item: Object, _: datetime) -> str:
    found = find_condition(item.get("status", {}).get("conditions"), "Available")
    if not found:
        return "Unknown"
    return "True" if found["status"] == "True" else f"{found['status']} ({found.get('reason')})"


def _param_kind(policy: Object, _: datetime) -> str:
    kind = policy["spec"].get("paramKind")
    return f"{kind.get('apiVersion')}/{kind.get('kind')}" if kind else _UNSET


def _param(binding: Object, _: datetime) -> str:
    found = binding["spec"].get("paramRef") or {}
    return f"{found.get('namespace') or '*'}/{found['name']}" if found.get("name") else _UNSET


def _parent(address: Object, _: datetime) -> str:
    parent: dict[str, Any] = address["spec"].get("parentRef") or {}
    group = f".{parent['group']}" if parent.get("group") else ""
    parts = (f"{parent.get('resource', '')}{group}", parent.get("namespace"), parent.get("name"))
    return "/".join(part for part in parts if part) or NONE


def _claim_state(claim: Object, _: datetime) -> str:
    status, is_deleted = claim.get("status", {}), claim["metadata"].get("deletionTimestamp")
    if not status.get("allocation"):
        return "deleted" if is_deleted else "pending"
    reserved = ["reserved"] if status.get("reservedFor") else []
    return ",".join([*(["deleted"] if is_deleted else []), "allocated", *reserved])


_WEBHOOKS: Final = (NAME, Column("Webhooks", number_of("webhooks"), "integer"), AGE)
_BINDINGS: Final = (
    NAME,
    Column("PolicyName", at("spec.policyName")),
    Column("ParamRef", _param),
    AGE,
)


def _policies(name: str) -> tuple[Column, ...]:
    count = Column(name, number_of(f"spec.{name.lower()}"), "integer")
    return (NAME, count, Column("ParamKind", _param_kind), AGE)


EXTENSIONS: Final = {
    "customresourcedefinitions.apiextensions.k8s.io": (
        NAME,
        Column("Created At", at("metadata.creationTimestamp"), "date"),
    ),
    "apiservices.apiregistration.k8s.io": (
        NAME,
        Column("Service", _api_service),
        Column("Available", _is_available),
        AGE,
    ),
    "mutatingwebhookconfigurations.admissionregistration.k8s.io": _WEBHOOKS,
    "validatingwebhookconfigurations.admissionregistration.k8s.io": _WEBHOOKS,
    "validatingadmissionpolicies.admissionregistration.k8s.io": _policies("Validations"),
    "mutatingadmissionpolicies.admissionregistration.k8s.io": _policies("Mutations"),
    "validatingadmissionpolicybindings.admissionregistration.k8s.io": _BINDINGS,
    "mutatingadmissionpolicybindings.admissionregistration.k8s.io": _BINDINGS,
    "certificatesigningrequests.certificates.k8s.io": (
        NAME,
        AGE,
        Column("SignerName", at("spec.signerName", NONE)),
        Column("Requestor", at("spec.username")),
        Column("RequestedDuration", _requested_duration),
        Column("Condition", _request_state),
    ),
    "podtemplates": (
        NAME,
        *(column._replace(is_wide=False) for column in containers("template.spec")),
    ),
    "csidrivers.storage.k8s.io": (
        NAME,
        Column("AttachRequired", at("spec.attachRequired", default=True), "boolean"),
        Column("PodInfoOnMount", at("spec.podInfoOnMount", default=False), "boolean"),
        Column("StorageCapacity", at("spec.storageCapacity", default=False), "boolean"),
        Column("Modes", lambda item, _: ",".join(item["spec"].get("volumeLifecycleModes") or ())),
        AGE,
    ),
    "volumeattachments.storage.k8s.io": (
        NAME,
        Column("Attacher", at("spec.attacher")),
        Column("PV", at("spec.source.persistentVolumeName")),
        Column("Node", at("spec.nodeName")),
        Column("Attached", at("status.attached", default=False), "boolean"),
        AGE,
    ),
    "ipaddresses.networking.k8s.io": (NAME, Column("ParentRef", _parent), AGE),
    "servicecidrs.networking.k8s.io": (
        NAME,
        Column("CIDRs", lambda item, _: ",".join(item["spec"].get("cidrs") or ())),
        AGE,
    ),
    "resourceclaims.resource.k8s.io": (NAME, Column("State", _claim_state), AGE),
    "resourceslices.resource.k8s.io": (
        NAME,
        Column("Node", at("spec.nodeName")),
        Column("Driver", at("spec.driver")),
        Column("Pool", at("spec.pool.name")),
        AGE,
    ),
}
