"""Signs approved requests for the certificates of users. Other signers have their own programs."""

from __future__ import annotations

from typing import TYPE_CHECKING

from decube.kit.errors import Invalid
from decube.parts.orchestrator.controllers.runtime.controller import OwnChanges
from decube.parts.orchestrator.controllers.runtime.plan import Plan, status_change
from decube.parts.orchestrator.model.kinds import kind_of
from decube.parts.orchestrator.validation.certificate_requests import CLIENT_SIGNER

if TYPE_CHECKING:
    from decube.parts.orchestrator.controllers.runtime.snapshot import Snapshot
    from decube.parts.orchestrator.identity.signers import UserCertificateSigner
    from decube.parts.orchestrator.model.metadata import Object


class CertificateRequests(OwnChanges):
    """Writes the certificate, or why there is none, into the status of a request."""

    kind = kind_of("certificates.k8s.io/v1", "CertificateSigningRequest")

    def __init__(self, certificates: UserCertificateSigner) -> None:
        self._certificates = certificates

    def plan(self, item: Object, world: Snapshot) -> Plan:
        """Return the new status of a request that is approved and not signed yet."""
        status = item.get("status", {})
        conditions = status.get("conditions") or []
        decisions = {one["type"] for one in conditions}
        if item["spec"]["signerName"] != CLIENT_SIGNER or status.get("certificate"):
            return Plan()
        if "Approved" not in decisions or decisions & {"Denied", "Failed"}:
            return Plan()
        try:
            signed = self._certificates.sign(item["spec"], world.now)
        except Invalid as error:
            failed = {
                "type": "Failed",
                "status": "True",
                "reason": "SignerValidationFailure",
                "message": error.message,
                "lastUpdateTime": world.timestamp,
                "lastTransitionTime": world.timestamp,
            }
            return Plan([status_change(item, {**status, "conditions": [*conditions, failed]})])
        return Plan([status_change(item, {**status, "certificate": signed})])
