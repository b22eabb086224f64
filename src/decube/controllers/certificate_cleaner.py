"""Deletes old CertificateSigningRequests, like kube-controller-manager's `CSRCleanerController`."""

from __future__ import annotations

from datetime import datetime
from typing import TYPE_CHECKING, Final, cast, override

from decube.controllers.runtime.controller import Controller
from decube.controllers.runtime.plan import ReconcilePlan, plan_delete
from decube.kube.api import CertificateSigningRequest
from decube.kube.kinds import CERTIFICATE_SIGNING_REQUESTS
from decube.kube.metadata import Object, is_terminating

if TYPE_CHECKING:
    from collections.abc import Iterator

    from decube.controllers.runtime.snapshot import CacheSnapshot

_FINISHED_S_MAX: Final = 60 * 60
_WAITING_S_MAX: Final = 24 * 60 * 60


class CertificateCleanerController(Controller[CertificateSigningRequest]):
    """Deletes an issued, denied or failed CSR after an hour, and a waiting one after a day."""

    name = "certificatesigningrequest-cleaner-controller"
    kind = CERTIFICATE_SIGNING_REQUESTS

    @override
    def plan(self, request: CertificateSigningRequest, snapshot: CacheSnapshot) -> ReconcilePlan:
        remaining_s = [
            age_s_max - (snapshot.now - datetime.fromisoformat(start)).total_seconds()
            for start, age_s_max in _csr_retention_periods(request)
        ]
        if not remaining_s or is_terminating(request):
            return ReconcilePlan()
        if min(remaining_s) > 0:
            return ReconcilePlan(requeue_after_s=min(remaining_s))
        return ReconcilePlan([plan_delete(request)])


def _csr_retention_periods(request: CertificateSigningRequest) -> Iterator[tuple[str, int]]:
    """Yield a CSR's TTLs as (start time, seconds). The CSR is deleted when one expires."""
    status = request.get("status", {})
    if not status.get("conditions"):
        yield request["metadata"]["creationTimestamp"], _WAITING_S_MAX
    for condition in status.get("conditions") or ():
        start = condition.get("lastUpdateTime")
        if not start:
            continue
        if condition["type"] in ("Denied", "Failed"):
            yield start, _FINISHED_S_MAX
        elif condition["type"] == "Approved" and status.get("certificate"):
            yield _certificate_issue_time(request) or start, _FINISHED_S_MAX
        elif condition["type"] == "Approved":
            yield start, _WAITING_S_MAX


def _certificate_issue_time(request: CertificateSigningRequest) -> str | None:
    """Return when the certificate was written, which can be long after the approval."""
    for entry in request["metadata"].get("managedFields", ()):
        if "f:certificate" in cast(Object, entry.get("fieldsV1", {})).get("f:status", {}):
            return entry.get("time")
    return None
