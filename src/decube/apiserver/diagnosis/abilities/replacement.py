"""Whether a workload that runs would get its next pod: from its quotas, and on some node.

The checks of `mistakes/templates.py` cover its references and the rest of admission.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

import msgspec

from decube.apiserver.diagnosis.abilities.losses import Loss
from decube.apiserver.diagnosis.abilities.workloads import next_pod_of
from decube.apiserver.diagnosis.findings import DiagnosedObjectRef, Finding
from decube.kube import kinds
from decube.kube.metadata import labels_of, name_of, namespace_of
from decube.kube.node_affinity import RequiredNodeAffinityMatcher
from decube.kube.resource_lists import parse_resources
from decube.kube.taints import taints_of, untolerated_blocking_taints
from decube.registry.admission.plugins.limit_ranger import find_limit_range_violation
from decube.registry.quotas.evaluator import (
    matches_scopes,
    quota_scopes_of_object,
    quota_usage_of_object,
)

if TYPE_CHECKING:
    from collections.abc import Iterator

    from decube.apiserver.diagnosis.abilities.workloads import Workload, Workloads
    from decube.apiserver.diagnosis.view import UserScopedLister
    from decube.kube import api

ADMISSION_CHECKS_MAX: Final = 256
"""Containers times limits. Admission has a thread for larger pods, but a rule cannot yield."""
_PLACEMENT_FIELDS: Final = ("nodeSelector", "affinity", "tolerations")


class Replacements:
    """What would keep each workload from getting its next pod."""

    def __init__(self, view: UserScopedLister, workloads: Workloads) -> None:
        self._obstacles = {
            subject: _find_obstacle(view, workload)
            for subject, workload in workloads.items()
            if workload.is_running and subject.kind is not kinds.PODS
        }

    def lost_in(self, after: Replacements) -> Iterator[Loss]:
        """Yield a loss for each workload whose pods could be replaced, and no longer can."""
        for subject, obstacle in after._obstacles.items():
            if obstacle and subject in self._obstacles and not self._obstacles[subject]:
                yield Loss(obstacle)


def find_full_quota(
    view: UserScopedLister, subject: DiagnosedObjectRef, new: api.Pod, old: api.Pod | None
) -> Finding | None:
    """Return a finding if a quota has no room for a new pod once the old one is gone."""
    namespace = namespace_of(new)
    quotas = view.list_if_allowed(kinds.RESOURCE_QUOTAS, namespace)
    ranges = view.list_if_allowed(kinds.LIMIT_RANGES, namespace) if quotas else []
    limits = sum(len(item["spec"].get("limits") or ()) for item in ranges)
    if not quotas or len(new["spec"]["containers"]) * max(limits, 1) > ADMISSION_CHECKS_MAX:
        return None
    pod, _, _ = find_limit_range_violation(new, ranges)
    needed = quota_usage_of_object(kinds.PODS, pod, view.now)
    freed = quota_usage_of_object(kinds.PODS, old, view.now) if old else {}
    for quota in quotas:
        if not matches_scopes(quota, quota_scopes_of_object(kinds.PODS, pod)):
            continue
        used = parse_resources(quota.get("status", {}).get("used"))
        for name, hard in parse_resources(quota["spec"].get("hard")).items():
            need, in_use, own = (
                part[name].nano if name in part else 0 for part in (needed, used, freed)
            )
            if need and max(in_use - own, 0) + need > hard.nano:
                message = f"has no room for {name}={needed[name]}: {used.get(name, 0)} of {hard}"
                step = "raise the quota, or lower the `resources` or the replicas"
                cause = Finding(
                    DiagnosedObjectRef.from_object(kinds.RESOURCE_QUOTAS, quota),
                    "QuotaFull",
                    f"{message} are in use",
                    step,
                )
                return Finding(subject, cause.reason, _say(subject), "", "warning", cause=cause)
    return None


def find_missing_node(
    view: UserScopedLister, subject: DiagnosedObjectRef, pod: api.Pod
) -> Finding | None:
    """Return a finding if no node would accept a pod. A DaemonSet needs none."""
    spec = pod["spec"]
    if subject.kind is kinds.DAEMON_SETS or spec.get("nodeName"):
        return None
    placement = {field: spec.get(field) for field in _PLACEMENT_FIELDS if spec.get(field)}
    if view.memoize(_has_node_for, msgspec.json.encode(placement)):
        return None
    message = f"{_say(subject)}: no node fits its nodeSelector, affinity and tolerations"
    step = "compare them with `decube get nodes --show-labels`, and the taints of the nodes"
    return Finding(subject, "NoMatchingNodes", message, step, "warning")


def _find_obstacle(view: UserScopedLister, workload: Workload) -> Finding | None:
    subject = workload.subject
    if not view.can_check(*subject) or (obj := view.get(*subject)) is None:
        return None
    new = next_pod_of(subject, obj)
    is_idle = subject.kind is kinds.CRON_JOBS and not obj.get("status", {}).get("active")
    old = None if is_idle else workload.pod
    return find_full_quota(view, subject, new, old) or find_missing_node(view, subject, new)


def _say(subject: DiagnosedObjectRef) -> str:
    is_scheduled = subject.kind is kinds.CRON_JOBS
    return "cannot start its next run" if is_scheduled else "cannot replace a pod that it loses"


def _has_node_for(view: UserScopedLister, placement: bytes) -> bool:
    """Return True also without known nodes."""
    spec = msgspec.json.decode(placement)
    is_readable = view.may_read(kinds.NODES, "", "")
    nodes = view.list_if_allowed(kinds.NODES, "") if is_readable else []
    matcher, tolerations = RequiredNodeAffinityMatcher(spec), spec.get("tolerations", ())
    return not nodes or any(
        matcher.matches(name_of(node), labels_of(node))
        and not untolerated_blocking_taints(taints_of(node), tolerations)
        for node in nodes
    )
