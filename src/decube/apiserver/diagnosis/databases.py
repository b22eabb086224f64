"""The rule for replicated databases, whose state the leader reports on their Deployments."""

from __future__ import annotations

from typing import TYPE_CHECKING

from decube.apiserver.diagnosis.findings import DiagnosedObjectRef, Finding
from decube.apiserver.diagnosis.pods import diagnose_pod
from decube.kube import kinds
from decube.kube.databases.replicated import status_of

if TYPE_CHECKING:
    from decube.apiserver.diagnosis.view import UserScopedLister
    from decube.kube import api


def diagnose_database(view: UserScopedLister, deployment: api.Deployment) -> Finding | None:
    """Return a finding if a database cannot commit, or would not survive another loss."""
    subject, status = (
        DiagnosedObjectRef.from_object(kinds.DEPLOYMENTS, deployment),
        status_of(deployment),
    )
    if status.state in ("Ready", "Stopped", "Copying") or not status.since:
        return None

    def failing_pod() -> Finding | None:
        pod = view.get(kinds.PODS, subject.namespace, status.pod) if status.pod else None
        return diagnose_pod(view, pod) if pod else None

    is_fault = status.state in ("Failed", "Unavailable")
    finding = Finding(
        subject,
        f"Database{status.state}",
        f"is a replicated database: {status.detail}",
        status.next_step or f"see `decube get pods -n {subject.namespace}`",
        "error" if is_fault else "warning",
        status.since,
    ).with_cause(failing_pod)
    is_explained = status.next_step or finding.cause
    return (
        finding if is_explained or not view.is_within_startup_grace_period(status.since) else None
    )
