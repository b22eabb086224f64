"""Old CertificateSigningRequests are deleted."""

from __future__ import annotations

from datetime import datetime, timedelta

import pytest
from tests.support.orchestrator.controllers import Json, snapshot_of

from decube.controllers.certificate_cleaner import CertificateCleanerController
from decube.controllers.runtime.plan import plan_delete

CREATED, DECIDED = "2030-01-01T00:00:00Z", "2030-01-01T02:00:00Z"


@pytest.mark.parametrize(
    ("conditions", "certificate", "hours"),
    [
        ([], "", 24),
        (["Approved"], "", 26),
        (["Approved"], "cGVt", 3),
        (["Approved", "Failed"], "", 3),
        (["Denied"], "", 3),
    ],
)
def test_a_request_is_deleted_some_hours_after_its_last_step(
    conditions: list[str], certificate: str, hours: int
) -> None:
    request: Json = {
        "apiVersion": "certificates.k8s.io/v1",
        "kind": "CertificateSigningRequest",
        "metadata": {"name": "ann", "uid": "1", "creationTimestamp": CREATED},
        "status": {
            "conditions": [{"type": name, "lastUpdateTime": DECIDED} for name in conditions],
            "certificate": certificate,
        },
    }
    cleaner = CertificateCleanerController()
    deadline = datetime.fromisoformat(CREATED) + timedelta(hours=hours)
    early = cleaner.plan(request, snapshot_of(deadline - timedelta(seconds=5)))
    assert (list(early.steps), early.requeue_after_s) == ([], 5)
    assert cleaner.plan(request, snapshot_of(deadline)).steps == [plan_delete(request)]


def test_a_late_certificate_stays_for_an_hour() -> None:
    """If the signer took more than an hour, the request was deleted before anyone could read it."""
    issued = "2030-01-01T09:00:00Z"
    writer = {"manager": "signer", "time": issued, "fieldsV1": {"f:status": {"f:certificate": {}}}}
    request: Json = {
        "metadata": {"name": "ann", "creationTimestamp": CREATED, "managedFields": [writer]},
        "status": {
            "conditions": [{"type": "Approved", "lastUpdateTime": DECIDED}],
            "certificate": "cGVt",
        },
    }
    plan = CertificateCleanerController().plan(request, snapshot_of(datetime.fromisoformat(issued)))
    assert (list(plan.steps), plan.requeue_after_s) == ([], 3600)
