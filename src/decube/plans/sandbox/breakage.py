"""Decides which new problems are harm: the certain mistakes of objects that existed before.

A new object that does not work takes nothing away, and what it lacks may be applied next. But a new
CronJob that could not run is harm, like any new workload whose pods do not start.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from msgspec.structs import replace

from decube.kube import kinds

if TYPE_CHECKING:
    from decube.plans.sandbox.control_plane import ControlPlane
    from decube.plans.sandbox.outcome import Outcome
    from decube.plans.types import Entry, Subject

_LEFTOVERS: Final = frozenset({
    ("PodDisruptionBudget", "NoMatchingPods"),
    ("HorizontalPodAutoscaler", "DeploymentNotFound"),
    ("HorizontalPodAutoscaler", "StatefulSetNotFound"),
    ("HorizontalPodAutoscaler", "ReplicaSetNotFound"),
    ("RoleBinding", "ServiceAccountNotFound"),
    ("ClusterRoleBinding", "ServiceAccountNotFound"),
})  # fmt: skip
"""What only served a deleted object has nothing left to do, and nobody misses it."""
_DOUBTS: Final = frozenset({
    "KeyNotFound", "PortNotAllowed", "StorageClassNotFound", "WrongProbePort", "WrongTargetPort",
})  # fmt: skip
"""Suspicions that break an object if they are true. Only its program could tell."""


class BreakageJudge:
    """Compares problems with `plane`, the control plane of the fork without the changes."""

    def __init__(
        self, plane: ControlPlane, changed: Outcome, baseline: Outcome, results: list[Entry]
    ) -> None:
        self._written = {entry.subject for entry in results}
        self._plane, self._changed, self._baseline = plane, changed, baseline

    def judge(self, entry: Entry) -> Entry:
        """Return a new entry of a report: as harm if it breaks an object, or else maybe unknown."""
        if entry.category != "problem":
            return entry
        subject, reason = entry.subject, entry.reason
        kind = self._plane.caches.catalogue.resolve_group_kind(subject.group, subject.kind)
        has_existed = kind and self._plane.get(kind, subject.namespace, subject.name) is not None
        is_left_over = (subject.kind, reason) in _LEFTOVERS and subject not in self._written
        if is_left_over or not (has_existed or kind is kinds.CRON_JOBS):
            return entry
        if self._is_broken(subject, reason):
            return replace(entry, severity="harm")
        return replace(entry, category="unknown") if reason in _DOUBTS else entry

    def _is_broken(self, subject: Subject, reason: str) -> bool:
        if (subject, reason) in self._changed.mistakes:
            return True
        # A rule reports only the first problem, so a repair can bring an older one to light.
        is_certain = (subject, reason) in self._changed.certain_route_failures
        return is_certain and subject not in self._baseline.failing_routes
