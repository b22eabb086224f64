"""Signs approved CertificateSigningRequests of the signer `kubernetes.io/kube-apiserver-client`."""

from __future__ import annotations

from typing import TYPE_CHECKING, override

from decube.controllers.runtime.controller import Controller
from decube.controllers.runtime.plan import ReconcilePlan, plan_status_update
from decube.kit.errors import Invalid
from decube.kube.api import CertificateSigningRequest, CertificateSigningRequestCondition
from decube.kube.kinds import CERTIFICATE_SIGNING_REQUESTS
from decube.kube.validation.certificate_requests import CLIENT_SIGNER

if TYPE_CHECKING:
    from decube.apiserver.identity.signers import UserCertificateSigner
    from decube.controllers.runtime.snapshot import CacheSnapshot


class CertificateSigningController(Controller[CertificateSigningRequest]):
    """Writes the issued certificate, or a `Failed` condition, to the status of a CSR."""

    name = "certificatesigningrequest-signing-controller"
    kind = CERTIFICATE_SIGNING_REQUESTS

    def __init__(self, signer: UserCertificateSigner) -> None:
        self._signer = signer

    @override
    def plan(self, request: CertificateSigningRequest, snapshot: CacheSnapshot) -> ReconcilePlan:
        status = request.get("status", {})
        conditions = status.get("conditions") or []
        condition_types = {condition["type"] for condition in conditions}
        if request["spec"]["signerName"] != CLIENT_SIGNER or status.get("certificate"):
            return ReconcilePlan()
        if "Approved" not in condition_types or condition_types & {"Denied", "Failed"}:
            return ReconcilePlan()
        try:
            status = {**status, "certificate": self._signer.sign(request["spec"], snapshot.now)}
        except Invalid as error:
            failed: CertificateSigningRequestCondition = {
                "type": "Failed",
                "status": "True",
                "reason": "SignerValidationFailure",
                "message": error.message,
                "lastUpdateTime": snapshot.timestamp,
                "lastTransitionTime": snapshot.timestamp,
            }
            status = {**status, "conditions": [*conditions, failed]}
        return ReconcilePlan([plan_status_update(request, status)])
