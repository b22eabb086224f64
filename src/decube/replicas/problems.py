"""The problems of replicated volumes, and their lines in the status of an application. Pure."""

from __future__ import annotations

from datetime import timedelta
from typing import TYPE_CHECKING, Final, Literal

from decube.applications.notes import Note
from decube.kube.metadata import annotations_of, key_of, uid_of
from decube.kube.replicated_volumes import REPLICATED, copy_status
from decube.model.problems import Problem
from decube.model.timestamps import rfc3339

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Sequence
    from datetime import datetime

    from decube.kube.api import PersistentVolumeClaim
    from decube.replicas.types import Copy, Failover

_LOSS_SHOWN: Final = timedelta(hours=1)
_MANUAL: Final = "see `decube manual volume-reference#replicated-volumes`"


def find_problems(
    claims: Iterable[PersistentVolumeClaim], failovers: Sequence[Failover], now: datetime
) -> Iterator[Problem]:
    """Yield the copies that would not protect their volumes, and the latest losses.

    `failovers` has the newest first.
    """
    for claim in claims:
        if annotations_of(claim).get(REPLICATED, "true") not in ("true", "false"):
            message = f"no copy protects it: its annotation {REPLICATED} is neither true nor false"
            yield _problem(claim, "warning", "VolumeCopyMissing", message, _MANUAL)
        if (status := copy_status(claim)) is None:
            continue
        namespace, name = key_of(claim)
        if status.state == "Waiting":
            step = (
                "bring its files back, or accept the loss with "
                f"`decube volumes promote {name} -n {namespace}`"
            )
            yield _problem(claim, "error", "FailoverWaiting", status.message, step)
        elif status.state == "Missing":
            message = f"no copy protects it: {status.message}"
            yield _problem(claim, "warning", "VolumeCopyMissing", message, _MANUAL)
        elif status.state == "Stale":
            time = f" of {rfc3339(status.copied_at)}" if status.copied_at else ""
            message = f"its copy{time} on {status.node} is stale: {status.message}"
            yield _problem(claim, "warning", "VolumeCopyStale", message, _MANUAL)
        if failover := next((f for f in failovers if _is_recent_loss(f, claim, now)), None):
            message = f"it has failed over to {failover.target}, and {failover.describe_loss()}"
            step = f"`decube volumes list --deleted` has the files of {failover.source}"
            yield _problem(claim, "warning", "VolumeFailedOver", message, step)


def to_note(copy: Copy) -> Note:
    """Return the age of a copy, what is wrong with it, and the result of the last failover."""
    parts = (copy.copy_node and f"copy on {copy.describe()}", copy.message, copy.last_failover)
    text = "; ".join(filter(None, parts)) or "its copy follows its first pod"
    is_ok = copy.state in ("Current", "Copying")
    return Note(subject=f"volume {copy.claim}", text=text, is_ok=is_ok)


def _is_recent_loss(failover: Failover, claim: PersistentVolumeClaim, now: datetime) -> bool:
    has_lost = failover.phase == "Succeeded" and not failover.is_lossless
    is_recent = now - failover.updated_at < _LOSS_SHOWN
    return has_lost and is_recent and uid_of(claim) in failover.claim_uids


def _problem(
    claim: PersistentVolumeClaim,
    severity: Literal["error", "warning"],
    reason: str,
    message: str,
    step: str,
) -> Problem:
    namespace, name = key_of(claim)
    return Problem(
        kind="PersistentVolumeClaim",
        resource="persistentvolumeclaims",
        group="",
        namespace=namespace,
        name=name,
        severity=severity,
        reason=reason,
        message=message,
        next_step=step,
    )
