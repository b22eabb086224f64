"""Deletes old PodCertificateRequests, which pile up because each refresh creates a new one."""

from __future__ import annotations

from datetime import datetime
from typing import TYPE_CHECKING, Final, override

from decube.controllers.runtime.controller import Controller
from decube.controllers.runtime.plan import ReconcilePlan, plan_delete
from decube.kube.api import PodCertificateRequest
from decube.kube.kinds import POD_CERTIFICATE_REQUESTS
from decube.kube.metadata import is_terminating

if TYPE_CHECKING:
    from decube.controllers.runtime.snapshot import CacheSnapshot

_AGE_S_MAX: Final = 15 * 60


class PodCertificateRequestCleanerController(Controller[PodCertificateRequest]):
    """Deletes each PodCertificateRequest after 15 minutes. The kubelet recreates a pending one."""

    name = "podcertificaterequest-cleaner-controller"
    kind = POD_CERTIFICATE_REQUESTS

    @override
    def plan(self, request: PodCertificateRequest, snapshot: CacheSnapshot) -> ReconcilePlan:
        age = snapshot.now - datetime.fromisoformat(request["metadata"]["creationTimestamp"])
        if (remaining_s := _AGE_S_MAX - age.total_seconds()) > 0:
            return ReconcilePlan(requeue_after_s=remaining_s)
        return ReconcilePlan([] if is_terminating(request) else [plan_delete(request)])
