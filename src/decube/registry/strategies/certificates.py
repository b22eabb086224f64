"""The group `certificates.k8s.io`: CertificateSigningRequests and ClusterTrustBundles."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, cast

from cryptography import x509

from decube.access.users import User, groups_of_user
from decube.kit.crypto.certificates import is_ca_certificate
from decube.kube.api import (
    CertificateSigningRequest,
    CertificateSigningRequestSpec,
    ClusterTrustBundle,
)
from decube.kube.field_errors import IMMUTABLE, FieldErrorList
from decube.kube.validation import formats
from decube.kube.validation.certificate_requests import (
    csr_status_certificate_error,
    validate_csr_spec,
)
from decube.kube.validation.metadata import CONDITION_STATUSES
from decube.kube.validation.signers import trust_bundle_name_error, validate_signer_name
from decube.kube.validation.values import enumerate_with_duplicate_flag, validate_enum
from decube.registry.strategies.base import StatuslessStrategy, Strategy, copy_or_remove_field

if TYPE_CHECKING:
    from collections.abc import Callable

    from decube.kube.metadata import Object

_REQUESTER_FIELDS: Final = frozenset({"username", "uid", "groups", "extra"})
_DECISIONS: Final = ("Approved", "Denied")
_FINAL_CONDITIONS: Final = (*_DECISIONS, "Failed")
_OMITTED: Final = "<value omitted>"


class CertificateSigningRequestStrategy(Strategy[CertificateSigningRequest]):
    """The strategy of CertificateSigningRequests and their `approval` and `status` subresources."""

    status_updates_metadata = True
    has_generation = False
    validate_name: Callable[[str], str] = staticmethod(formats.path_segment_error)

    def set_requester_identity(self, csr: CertificateSigningRequest, user: User) -> None:
        """Record the requesting user in the spec, overwriting what the client sent."""
        spec: Object = {
            name: value for name, value in csr["spec"].items() if name not in _REQUESTER_FIELDS
        }
        spec |= {"username": user.name, "groups": list(groups_of_user(user.groups))}
        if user.uid:
            spec["uid"] = user.uid
        if user.extra:
            spec["extra"] = {name: list(values) for name, values in user.extra}
        csr["spec"] = cast("CertificateSigningRequestSpec", spec)

    def prepare_for_update(
        self, csr: CertificateSigningRequest, old: CertificateSigningRequest
    ) -> None:
        """Keep a CSR's stored spec and status on an update: only metadata may change."""
        super().prepare_for_update(csr, old)
        copy_or_remove_field(csr, old, "spec")

    def prepare_for_subresource_update(
        self, csr: CertificateSigningRequest, old: CertificateSigningRequest, subresource: str
    ) -> None:
        """Let the `approval` subresource change only `status.conditions`."""
        sent_status = csr["status"]
        super().prepare_for_subresource_update(csr, old, subresource)
        csr["status"] = {**old.get("status", {})}
        copy_or_remove_field(csr["status"], sent_status, "conditions")

    def prepare_for_status_update(
        self, csr: CertificateSigningRequest, old: CertificateSigningRequest
    ) -> None:
        """Undo changes to a CSR's approval or denial, like `preserveConditionInstances`."""
        super().prepare_for_status_update(csr, old)
        decisions = {
            condition["type"]: condition
            for condition in old.get("status", {}).get("conditions") or ()
            if condition["type"] in _DECISIONS
        }
        if conditions := csr["status"].get("conditions"):
            csr["status"]["conditions"] = [
                decisions.get(condition["type"], condition).copy() for condition in conditions
            ]

    def set_status_timestamps(
        self, csr: CertificateSigningRequest, old: CertificateSigningRequest, now: str
    ) -> None:
        """Set the missing timestamps of a CSR's conditions, like `populateConditionTimestamps`."""
        old_times = {
            (condition["type"], condition["status"]): condition.get("lastTransitionTime")
            for condition in old.get("status", {}).get("conditions") or ()
        }
        for condition in csr["status"].get("conditions") or ():
            condition["lastUpdateTime"] = condition.get("lastUpdateTime") or now
            condition["lastTransitionTime"] = (
                condition.get("lastTransitionTime")
                or old_times.get((condition["type"], condition["status"]))
                or now
            )

    def validate_create(self, csr: CertificateSigningRequest, errors: FieldErrorList) -> None:
        """Validate the spec of a new CSR, like `validateCertificateSigningRequest`."""
        validate_csr_spec(csr["spec"], errors)

    def validate_subresource_update(
        self,
        csr: CertificateSigningRequest,
        old: CertificateSigningRequest,
        _subresource: str,
        errors: FieldErrorList,
    ) -> None:
        """Validate a CSR's conditions in an update through the `approval` subresource."""
        _validate_csr_conditions(csr, old, errors)

    def validate_status_update(
        self, csr: CertificateSigningRequest, old: CertificateSigningRequest, errors: FieldErrorList
    ) -> None:
        """Validate that a CSR's status update keeps its approval, denial and issued certificate."""
        _validate_csr_conditions(csr, old, errors)
        for decision in _DECISIONS:
            if _has_condition(csr, decision) and not _has_condition(old, decision):
                detail = f'updates may not add a condition of type "{decision}"'
                errors.forbidden("status.conditions", detail)
        certificate, issued = (item.get("status", {}).get("certificate") for item in (csr, old))
        if issued and certificate != issued:
            detail = "updates may not modify existing certificate content"
            errors.forbidden("status.certificate", detail)
        elif certificate and not issued and (problem := csr_status_certificate_error(certificate)):
            errors.invalid("status.certificate", "<certificate data>", problem)


def _validate_csr_conditions(
    csr: CertificateSigningRequest, old: CertificateSigningRequest, errors: FieldErrorList
) -> None:
    """Validate a CSR's conditions: Approved, Denied and Failed must be `True` and never removed.

    Approved and Denied are mutually exclusive.
    """
    conditions, path = csr["status"].get("conditions") or [], "status.conditions"
    types = [condition["type"] for condition in conditions]
    for index, name, is_repeated in enumerate_with_duplicate_flag(types):
        if not name:
            errors.required(f"{path}[{index}].type")
        if is_repeated:
            errors.duplicate(f"{path}[{index}].type", name)
        allowed = ("True",) if name in _FINAL_CONDITIONS else CONDITION_STATUSES
        validate_enum(conditions[index]["status"], allowed, f"{path}[{index}].status", errors)
    if set(_DECISIONS) <= set(types):
        second = max(_DECISIONS, key=types.index)
        errors.invalid(path, second, "Approved and Denied conditions are mutually exclusive")
    for name in _FINAL_CONDITIONS:
        if _has_condition(old, name) and name not in types:
            errors.forbidden(path, f'updates may not remove a condition of type "{name}"')


def _has_condition(csr: CertificateSigningRequest, condition_type: str) -> bool:
    conditions = csr.get("status", {}).get("conditions") or ()
    return any(condition["type"] == condition_type for condition in conditions)


class ClusterTrustBundleStrategy(StatuslessStrategy[ClusterTrustBundle]):
    """The strategy of ClusterTrustBundles, which hold CA certificates for pods to trust."""

    requires_resource_version = True
    validate_name: Callable[[str], str] = staticmethod(formats.path_segment_error)

    def validate(self, bundle: ClusterTrustBundle, errors: FieldErrorList) -> None:
        """Validate that a bundle's name starts with `spec.signerName`, with colons for slashes."""
        name, signer = bundle["metadata"].get("name", ""), bundle["spec"].get("signerName", "")
        if name and (problem := trust_bundle_name_error(name, signer)):
            errors.invalid("metadata.name", name, problem)

    def validate_create(self, bundle: ClusterTrustBundle, errors: FieldErrorList) -> None:
        """Validate the name, the signer and the certificates of a new ClusterTrustBundle."""
        super().validate_create(bundle, errors)
        if signer := bundle["spec"].get("signerName"):
            validate_signer_name(signer, "spec.signerName", errors)
        if problem := _trust_bundle_pem_error(bundle["spec"].get("trustBundle", "")):
            errors.invalid("spec.trustBundle", _OMITTED, problem)

    def validate_against_old_object(
        self, bundle: ClusterTrustBundle, old: ClusterTrustBundle, errors: FieldErrorList
    ) -> None:
        """Validate that the signer is unchanged, and validate the certificates if they changed."""
        signer = bundle["spec"].get("signerName", "")
        if signer != old["spec"].get("signerName", ""):
            errors.invalid("spec.signerName", signer, IMMUTABLE)
        pem = bundle["spec"].get("trustBundle", "")
        if pem != old["spec"].get("trustBundle", "") and (problem := _trust_bundle_pem_error(pem)):
            errors.invalid("spec.trustBundle", _OMITTED, problem)


def _trust_bundle_pem_error(pem: str) -> str:
    """Return the error message for a PEM bundle of CA certificates, "" if it is valid."""
    if "-----BEGIN " not in pem:
        return "at least one trust anchor must be provided"
    try:
        certificates = x509.load_pem_x509_certificates(pem.encode())
    except ValueError:
        return "an entry does not parse as X.509"
    for index, certificate, is_repeated in enumerate_with_duplicate_flag(certificates):
        if not is_ca_certificate(certificate):
            return f"entry {index} does not have the CA bit set"
        if is_repeated:
            return f"duplicate trust anchor (indices [{certificates.index(certificate)} {index}])"
    return ""
