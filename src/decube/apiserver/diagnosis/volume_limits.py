"""Diagnoses claims whose volume is nearly full, or lacks the limit that they ask for."""

from __future__ import annotations

from typing import TYPE_CHECKING

from decube.apiserver.diagnosis.findings import DiagnosedObjectRef, Finding
from decube.kube.conditions import is_condition_true
from decube.kube.kinds import PERSISTENT_VOLUME_CLAIMS
from decube.kube.volume_kinds import NEARLY_FULL_CONDITION, WITHOUT_LIMIT_CONDITION

if TYPE_CHECKING:
    from decube.kube.api import PersistentVolumeClaim


def diagnose_limit(claim: PersistentVolumeClaim) -> Finding | None:
    """Return a warning about the limit of a claim's volume."""
    subject = DiagnosedObjectRef.from_object(PERSISTENT_VOLUME_CLAIMS, claim)
    conditions = claim["status"].get("conditions")
    size = claim["status"].get("capacity", {}).get("storage", "")
    if is_condition_true(conditions, NEARLY_FULL_CONDITION):
        step = "delete files, or raise its size: see `decube manual volume-sizes#enlarge-a-volume`"
        message = f"has nearly reached its limit of {size}"
        return Finding(subject, NEARLY_FULL_CONDITION, message, step, "warning")
    if is_condition_true(conditions, WITHOUT_LIMIT_CONDITION):
        step = f"run `decube volumes convert {subject.name} -n {subject.namespace}`"
        message = f"asks for a limit of {size}, but its volume has none"
        return Finding(subject, WITHOUT_LIMIT_CONDITION, message, step, "warning")
    return None
