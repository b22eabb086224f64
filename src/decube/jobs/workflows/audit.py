"""Writes the audit entry of an approval that times out, which no request causes."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.access.permissions import Attributes, Permission
from decube.access.users import User

if TYPE_CHECKING:
    from decube.access.audit.log import AuditLog
    from decube.jobs.runs.types import Run
    from decube.kit.ids import Ids

ENGINE_USER: Final = User(name="system:workflows", method="internal")
_REJECT: Final = Permission("create", "runs/reject")
_OK: Final = 200


def audit_timeouts(log: AuditLog, ids: Ids, old: Run, new: Run) -> None:
    """Record each approval that a committed change has timed out, as a rejection by the server."""
    awaited = {step.name for step in old.status.steps if step.state == "AWAITING_APPROVAL"}
    for step in new.status.steps:
        if step.name in awaited and step.state == "TIMED_OUT":
            entry = log.Entry(
                request_id=ids.request_id(),
                user=ENGINE_USER,
                address="",
                action=Attributes(
                    _REJECT, new.metadata.namespace, f"{new.metadata.name}/{step.name}"
                ),
                is_allowed=True,
                status=_OK,
                reason=step.reason,
            )
            log.record(entry)
