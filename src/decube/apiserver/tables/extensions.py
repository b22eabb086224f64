"""The columns of API extensions, CSRs, CSI drivers, IP allocation and resource claims."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from decube.apiserver.tables.columns import (
    AGE,
    NAME,
    NONE,
    Column,
    container_name_and_image_columns,
    field_cell_renderer,
    human_duration,
    item_count_cell_renderer,
    selector_column,
)
from decube.kube.conditions import find_condition, is_condition_true
from decube.kube.metadata import Object, is_terminating

if TYPE_CHECKING:
    from datetime import datetime

    from decube.kube.api import APIService, CertificateSigningRequest, ResourceV1ResourceClaim

_UNSET: Final = "<unset>"


def _format_csr_state(csr: CertificateSigningRequest, _: datetime) -> str:
    """Return the state of a CSR, such as `Approved,Issued`."""
    conditions = {condition["type"] for condition in csr.get("status", {}).get("conditions") or ()}
    states = [
        next((decision for decision in ("Denied", "Approved") if decision in conditions), "Pending")
    ]
    if "Failed" in conditions:
        states.append("Failed")
    if csr.get("status", {}).get("certificate"):
        states.append("Issued")
    return ",".join(states)


def _format_csr_requested_duration(csr: CertificateSigningRequest, _: datetime) -> str:
    seconds = csr["spec"].get("expirationSeconds")
    return NONE if seconds is None else human_duration(seconds)


def _format_api_service_backend(api_service: APIService, _: datetime) -> str:
    service = api_service["spec"].get("service")
    return f"{service['namespace']}/{service['name']}" if service else "Local"


def _format_api_service_availability(api_service: APIService, _: datetime) -> str:
    condition = find_condition(api_service.get("status", {}).get("conditions"), "Available")
    if not condition:
        return "Unknown"
    return (
        "True"
        if condition["status"] == "True"
        else f"{condition['status']} ({condition.get('reason')})"
    )


def _format_policy_param_kind(policy: Object, _: datetime) -> str:
    kind = policy["spec"].get("paramKind")
    return f"{kind.get('apiVersion')}/{kind.get('kind')}" if kind else _UNSET


def _format_policy_binding_param_ref(binding: Object, _: datetime) -> str:
    reference = binding["spec"].get("paramRef") or {}
    return (
        f"{reference.get('namespace') or '*'}/{reference['name']}"
        if reference.get("name")
        else _UNSET
    )


def _format_csi_driver_token_requests(driver: Object, _: datetime) -> str:
    requests = driver["spec"].get("tokenRequests")
    return ",".join(request["audience"] for request in requests) if requests else _UNSET


def _format_flow_schema_dangling_status(schema: Object, _: datetime) -> str:
    return str(find_condition(schema["status"].get("conditions"), "Dangling").get("status", "?"))


def _format_ip_address_parent_ref(address: Object, _: datetime) -> str:
    parent: dict[str, Any] = address["spec"].get("parentRef") or {}
    group = f".{parent['group']}" if parent.get("group") else ""
    parts = (f"{parent.get('resource', '')}{group}", parent.get("namespace"), parent.get("name"))
    return "/".join(part for part in parts if part) or NONE


def _format_migrated_resource(migration: Object, _: datetime) -> str:
    target = migration["spec"]["resource"]
    return ".".join(filter(None, (target.get("resource"), target.get("group"))))


def _format_migration_status(migration: Object, _: datetime) -> str:
    conditions = migration.get("status", {}).get("conditions")
    states = ("Succeeded", "Failed", "Running")
    return next((state for state in states if is_condition_true(conditions, state)), "Unknown")


def _format_resource_claim_state(claim: ResourceV1ResourceClaim, _: datetime) -> str:
    status, is_deleted = claim.get("status", {}), is_terminating(claim)
    if not status.get("allocation"):
        return "deleted" if is_deleted else "pending"
    reserved = ["reserved"] if status.get("reservedFor") else []
    return ",".join([*(["deleted"] if is_deleted else []), "allocated", *reserved])


_WEBHOOKS: Final = (NAME, Column("Webhooks", item_count_cell_renderer("webhooks"), "integer"), AGE)
_BINDINGS: Final = (
    NAME,
    Column("PolicyName", field_cell_renderer("spec.policyName")),
    Column("ParamRef", _format_policy_binding_param_ref),
    AGE,
)


def _admission_policy_columns(name: str) -> tuple[Column, ...]:
    count = Column(name, item_count_cell_renderer(f"spec.{name.lower()}"), "integer")
    return (NAME, count, Column("ParamKind", _format_policy_param_kind), AGE)


EXTENSION_COLUMNS: Final = {
    "customresourcedefinitions.apiextensions.k8s.io": (
        NAME,
        Column("Created At", field_cell_renderer("metadata.creationTimestamp"), "date"),
    ),
    "apiservices.apiregistration.k8s.io": (
        NAME,
        Column("Service", _format_api_service_backend),
        Column("Available", _format_api_service_availability),
        AGE,
    ),
    "mutatingwebhookconfigurations.admissionregistration.k8s.io": _WEBHOOKS,
    "validatingwebhookconfigurations.admissionregistration.k8s.io": _WEBHOOKS,
    "validatingadmissionpolicies.admissionregistration.k8s.io": _admission_policy_columns(
        "Validations"
    ),
    "mutatingadmissionpolicies.admissionregistration.k8s.io": _admission_policy_columns(
        "Mutations"
    ),
    "validatingadmissionpolicybindings.admissionregistration.k8s.io": _BINDINGS,
    "mutatingadmissionpolicybindings.admissionregistration.k8s.io": _BINDINGS,
    "certificatesigningrequests.certificates.k8s.io": (
        NAME,
        AGE,
        Column("SignerName", field_cell_renderer("spec.signerName", NONE)),
        Column("Requestor", field_cell_renderer("spec.username")),
        Column("RequestedDuration", _format_csr_requested_duration),
        Column("Condition", _format_csr_state),
    ),
    "clustertrustbundles.certificates.k8s.io": (
        NAME,
        Column("SignerName", field_cell_renderer("spec.signerName", NONE)),
    ),
    "csistoragecapacities.storage.k8s.io": (
        NAME,
        Column("StorageClassName", field_cell_renderer("storageClassName")),
        Column("Capacity", field_cell_renderer("capacity", _UNSET)),
    ),
    "volumeattributesclasses.storage.k8s.io": (
        NAME,
        Column("DriverName", field_cell_renderer("driverName")),
        AGE,
    ),
    "storageversionmigrations.storagemigration.k8s.io": (
        NAME,
        Column("Resource", _format_migrated_resource),
        Column("Status", _format_migration_status),
    ),
    "podtemplates": (
        NAME,
        *(
            column._replace(is_wide=False)
            for column in container_name_and_image_columns("template.spec")
        ),
        selector_column("template.metadata.labels", name="Pod Labels", is_wide=False),
    ),
    "csidrivers.storage.k8s.io": (
        NAME,
        Column(
            "AttachRequired", field_cell_renderer("spec.attachRequired", default=True), "boolean"
        ),
        Column(
            "PodInfoOnMount", field_cell_renderer("spec.podInfoOnMount", default=False), "boolean"
        ),
        Column(
            "StorageCapacity", field_cell_renderer("spec.storageCapacity", default=False), "boolean"
        ),
        Column("TokenRequests", _format_csi_driver_token_requests),
        Column(
            "RequiresRepublish",
            field_cell_renderer("spec.requiresRepublish", default=False),
            "boolean",
        ),
        Column("Modes", lambda obj, _: ",".join(obj["spec"].get("volumeLifecycleModes") or ())),
        AGE,
    ),
    "volumeattachments.storage.k8s.io": (
        NAME,
        Column("Attacher", field_cell_renderer("spec.attacher"), format="name"),
        Column("PV", field_cell_renderer("spec.source.persistentVolumeName")),
        Column("Node", field_cell_renderer("spec.nodeName")),
        Column("Attached", field_cell_renderer("status.attached", default=False), "boolean"),
        AGE,
    ),
    "flowschemas.flowcontrol.apiserver.k8s.io": (
        NAME,
        Column("PriorityLevel", field_cell_renderer("spec.priorityLevelConfiguration.name")),
        Column("MatchingPrecedence", field_cell_renderer("spec.matchingPrecedence")),
        Column("DistinguisherMethod", field_cell_renderer("spec.distinguisherMethod.type", NONE)),
        AGE,
        Column("MissingPL", _format_flow_schema_dangling_status),
    ),
    "prioritylevelconfigurations.flowcontrol.apiserver.k8s.io": (
        NAME,
        Column("Type", field_cell_renderer("spec.type")),
        *(
            Column(name, field_cell_renderer(f"spec.limited.{path}", NONE))
            for name, path in (
                ("NominalConcurrencyShares", "nominalConcurrencyShares"),
                ("Queues", "limitResponse.queuing.queues"),
                ("HandSize", "limitResponse.queuing.handSize"),
                ("QueueLengthLimit", "limitResponse.queuing.queueLengthLimit"),
            )
        ),
        AGE,
    ),
    "ipaddresses.networking.k8s.io": (
        NAME,
        Column("ParentRef", _format_ip_address_parent_ref),
    ),
    "servicecidrs.networking.k8s.io": (
        NAME,
        Column("CIDRs", lambda obj, _: ",".join(obj["spec"].get("cidrs") or ())),
        AGE,
    ),
    "resourceclaims.resource.k8s.io": (NAME, Column("State", _format_resource_claim_state), AGE),
    "resourceslices.resource.k8s.io": (
        NAME,
        Column("Node", field_cell_renderer("spec.nodeName")),
        Column("Driver", field_cell_renderer("spec.driver")),
        Column("Pool", field_cell_renderer("spec.pool.name")),
        AGE,
    ),
}
