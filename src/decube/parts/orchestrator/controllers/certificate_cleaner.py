"""Deletes old CertificateSigningRequests, like kube-controller-manager's `CSRCleanerController`."""

from __future__ import annotations

from datetime import datetime
from typing import TYPE_CHECKING, Final

from typing_extensions import override

from decube.parts.orchestrator.controllers.runtime.controller import Controller
from decube.parts.orchestrator.controllers.runtime.plan import ReconcilePlan, plan_delete
from decube.parts.orchestrator.model.api import CertificateSigningRequest
from decube.parts.orchestrator.model.kinds import CERTIFICATE_SIGNING_REQUESTS
from decube.parts.orchestrator.model.metadata import is_terminating

if TYPE_CHECKING:
    from collections.abc import Iterator

    from decube.parts.orchestrator.controllers.runtime.snapshot import CacheSnapshot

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
            for start, age_s_max in _retention_periods(request)
        ]
        if not remaining_s or is_terminating(request):
            return ReconcilePlan()
        if min(remaining_s) > 0:
            return ReconcilePlan(requeue_after_s=min(remaining_s))
        return ReconcilePlan([plan_delete(request)])


def _retention_periods(request: CertificateSigningRequest) -> Iterator[tuple[str, int]]:
    """Yield the start and the seconds of each period at whose end a CSR is deleted."""
    status = request.get("status", {})
    if not status.get("conditions"):
        yield request["metadata"]["creationTimestamp"], _WAITING_S_MAX
    for condition in status.get("conditions") or ():
        start = condition.get("lastUpdateTime")
        if start and condition["type"] in ("Approved", "Denied", "Failed"):
            is_waiting = condition["type"] == "Approved" and not status.get("certificate")
            yield start, _WAITING_S_MAX if is_waiting else _FINISHED_S_MAX
