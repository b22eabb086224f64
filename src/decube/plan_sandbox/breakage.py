"""Decides which new problems are harm: the certain mistakes of objects that existed before.

A new object that does not work takes nothing away, and what it lacks may be applied next.
"""

from __future__ import annotations

from functools import cached_property
from typing import TYPE_CHECKING

import msgspec

from decube.kube import kinds, pods
from decube.kube.metadata import labels_of, namespace_of

if TYPE_CHECKING:
    from collections.abc import Mapping

    from decube.plan_sandbox.control_plane import ControlPlane
    from decube.plan_sandbox.outcome import Outcome
    from decube.plans.types import Entry, Subject


class BreakageJudge:
    """Compares problems with `plane`, the control plane of the fork without the changes."""

    def __init__(self, plane: ControlPlane, changed: Outcome, baseline: Outcome) -> None:
        self._plane, self._changed, self._baseline = plane, changed, baseline

    def judge(self, entry: Entry) -> Entry:
        """Return a new entry of a report, as harm if it breaks an existing object."""
        is_harm = entry.category == "problem" and self._is_broken(entry.subject, entry.reason)
        return msgspec.structs.replace(entry, severity="harm") if is_harm else entry

    def _is_broken(self, subject: Subject, reason: str) -> bool:
        kind = self._plane.caches.catalogue.resolve_group_kind(subject.group, subject.kind)
        old = self._plane.get(kind, subject.namespace, subject.name) if kind else None
        if old is None:
            return False
        if (subject, reason) in self._changed.mistakes:
            return True
        # A rule reports only the first problem, so a repair can bring an older one to light.
        if subject in self._baseline.failing_routes:
            return False
        if (subject, reason) in self._changed.certain_route_failures:
            return True
        # A container can listen on an undeclared port. But this Service had a declared one.
        is_undeclared = kind is kinds.SERVICES and reason == "WrongTargetPort"
        if not is_undeclared or (subject, reason) not in self._changed_problems:
            return False
        selector = old["spec"].get("selector")
        return bool(selector) and any(
            namespace == subject.namespace and selector.items() <= labels.items()
            for namespace, labels in self._pods_with_ports
        )

    @cached_property
    def _changed_problems(self) -> set[tuple[Subject, str]]:
        return {(entry.subject, entry.reason) for entry in self._changed.problems}

    @cached_property
    def _pods_with_ports(self) -> list[tuple[str, Mapping[str, str]]]:
        return [
            (namespace_of(pod), labels_of(pod))
            for pod in self._plane.objects(kinds.PODS)
            if any(item.get("ports") for item in pods.regular_and_sidecar_containers(pod["spec"]))
        ]
