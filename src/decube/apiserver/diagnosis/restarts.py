"""Finds crash loops in the moments in which their containers run.

Without a readiness probe, a crashing pod is ready for a while after each restart.
"""

from __future__ import annotations

from itertools import islice
from typing import TYPE_CHECKING, Any, Final, cast

from decube.apiserver.diagnosis.findings import DiagnosedObjectRef, Finding
from decube.apiserver.diagnosis.pods import diagnose_restarted_pod
from decube.apiserver.diagnosis.view import RESTARTED
from decube.kube import kinds

if TYPE_CHECKING:
    from decube.apiserver.diagnosis.view import UserScopedLister
    from decube.kube import api
    from decube.kube.kinds import ResourceKind
    from decube.kube.metadata import Object

RESTARTED_PODS_MAX: Final = 100
_WORKLOADS: Final[tuple[ResourceKind, ...]] = (
    kinds.DEPLOYMENTS,
    kinds.STATEFUL_SETS,
    kinds.DAEMON_SETS,
    kinds.REPLICA_SETS,
)


def diagnose_crash_loop(view: UserScopedLister, kind: ResourceKind, obj: Object) -> Finding | None:
    """Return a finding if a pod, or one of a workload, keeps restarting. Raises `ReadForbidden`."""
    if kind is kinds.PODS:
        return diagnose_restarted_pod(view, cast("api.Pod", obj))
    if kind not in _WORKLOADS or not view.has_pod_mentioning(obj, RESTARTED):
        return None
    owners = owners_of_pods(view, kind, obj)
    restarted = (pod for owner in owners for pod in view.pods_of_owner_mentioning(owner, RESTARTED))
    causes = (diagnose_restarted_pod(view, pod) for pod in islice(restarted, RESTARTED_PODS_MAX))
    if cause := next(filter(None, causes), None):
        subject = DiagnosedObjectRef.from_object(kind, obj)
        return Finding(subject, cause.reason, "has a pod that keeps restarting", cause=cause)
    return None


def owners_of_pods(view: UserScopedLister, kind: ResourceKind, workload: Object) -> list[Any]:
    """Return the objects that directly own a workload's pods."""
    if kind is not kinds.DEPLOYMENTS:
        return [workload]
    owned = view.list_owned_objects(kinds.REPLICA_SETS, workload)
    return [item for item in owned if item["spec"].get("replicas", 1)]
