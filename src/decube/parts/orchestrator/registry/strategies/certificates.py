"""The group `certificates.k8s.io`: CertificateSigningRequests and ClusterTrustBundles."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, cast

from decube.access.users import groups_of_user
from decube.kit.errors import Invalid
from decube.parts.orchestrator.model.api import (
    CertificateSigningRequest,
    CertificateSigningRequestCondition,
    CertificateSigningRequestSpec,
)
from decube.parts.orchestrator.registry.strategies.base import Strategy, copy_field
from decube.parts.orchestrator.validation import formats
from decube.parts.orchestrator.validation.certificate_requests import (
    CLIENT_SIGNER,
    parse_client_csr,
)

if TYPE_CHECKING:
    from collections.abc import Callable

    from decube.access.users import User
    from decube.parts.orchestrator.model.field_errors import FieldErrors
    from decube.parts.orchestrator.model.metadata import Object

_REQUESTER_FIELDS: Final = frozenset({"username", "uid", "groups", "extra"})
_DECISIONS: Final = ("Approved", "Denied")


class CertificateSigningRequestStrategy(Strategy[CertificateSigningRequest]):
    """The strategy of CSRs. Approvers write the `approval` subresource, signers the status."""

    status_updates_metadata = True
    has_generation = False
    validate_name: Callable[[str], str] = staticmethod(formats.path_segment)

    def set_creator(self, csr: CertificateSigningRequest, user: User) -> None:
        """Record the requesting user in the spec, overwriting what the client sent."""
        spec: Object = {
            name: value for name, value in csr["spec"].items() if name not in _REQUESTER_FIELDS
        }
        spec |= {"username": user.name, "groups": list(groups_of_user(user.groups))}
        if user.uid:
            spec["uid"] = user.uid
        if user.extra:
            spec["extra"] = {name: list(values) for name, values in user.extra}
        csr["spec"] = cast(CertificateSigningRequestSpec, spec)

    def prepare_for_update(
        self, csr: CertificateSigningRequest, old: CertificateSigningRequest
    ) -> None:
        """Restore the spec and the status: only metadata may change."""
        super().prepare_for_update(csr, old)
        copy_field(csr, old, "spec")

    def prepare_for_subresource_update(
        self, csr: CertificateSigningRequest, old: CertificateSigningRequest, subresource: str
    ) -> None:
        """Let the `approval` subresource change only `status.conditions`."""
        conditions = csr.get("status", {}).get("conditions")
        super().prepare_for_subresource_update(csr, old, subresource)
        if conditions is not None:
            csr["status"] = {**old.get("status", {}), "conditions": conditions}

    def validate_create(self, csr: CertificateSigningRequest, errors: FieldErrors) -> None:
        """Validate `spec.request` if it is for the built-in signer of client certificates."""
        super().validate_create(csr, errors)
        if csr["spec"].get("signerName") == CLIENT_SIGNER:
            try:
                parse_client_csr(csr["spec"]["request"])
            except Invalid as error:
                errors.forbidden("spec.request", error.message)

    def validate_status_update(
        self, csr: CertificateSigningRequest, old: CertificateSigningRequest, errors: FieldErrors
    ) -> None:
        """Validate that a signer neither approves, denies, nor replaces an issued certificate."""
        for decision in _DECISIONS:
            if _conditions_of_type(csr, decision) != _conditions_of_type(old, decision):
                detail = f'updates may not add, modify or remove a condition of type "{decision}"'
                errors.forbidden("status.conditions", detail)
        certificate = old.get("status", {}).get("certificate")
        if certificate and csr["status"].get("certificate") != certificate:
            detail = "updates may not modify existing certificate content"
            errors.forbidden("status.certificate", detail)


def _conditions_of_type(
    csr: CertificateSigningRequest, condition_type: str
) -> list[CertificateSigningRequestCondition]:
    conditions = csr.get("status", {}).get("conditions") or ()
    return [condition for condition in conditions if condition["type"] == condition_type]
