"""Finds the workloads and pods that have written to an image's `VOLUME` outside of any claim.

Such an object works, so the finding causes no other one.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final, cast

from decube.apiserver.diagnosis.findings import DiagnosedObjectRef, Finding, ReadForbidden
from decube.kube import kinds
from decube.kube.conditions import find_condition
from decube.kube.metadata import is_terminating, name_of
from decube.kube.pods import is_terminal
from decube.kube.unnamed_volumes.protocol import UNSAVED, remedy, unsaved_paths

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

    from decube.apiserver.diagnosis.view import UserScopedLister
    from decube.kube.api import Pod
    from decube.kube.kinds import ResourceKind
    from decube.kube.metadata import Object

_MARK: Final = UNSAVED.encode()
_OWNERS_OF_PODS: Final = (kinds.REPLICA_SETS, kinds.STATEFUL_SETS, kinds.DAEMON_SETS, kinds.JOBS)
_INTERMEDIATE_OWNERS: Final[dict[ResourceKind, ResourceKind]] = {
    kinds.DEPLOYMENTS: kinds.REPLICA_SETS,
    kinds.CRON_JOBS: kinds.JOBS,
}


def diagnose_unsaved_files(
    view: UserScopedLister, kind: ResourceKind, obj: Object
) -> Finding | None:
    """Return a finding if a pod, or one of a workload, has files that its next restart erases."""
    try:
        pods = [pod for pod in _pods_of(view, kind, obj) if unsaved_paths(pod).written]
    except ReadForbidden:
        return None
    pod = next((pod for pod in pods if not is_terminal(pod) and not is_terminating(pod)), None)
    if pod is None:
        return None
    paths = unsaved_paths(pod).written
    writer = "has" if kind is kinds.PODS else f"has the pod {name_of(pod)}, which has"
    message = (
        f"{writer} written to the VOLUME {', '.join(paths)} outside of any claim: no backup has "
        "these files, and a restart or an update can erase them"
    )
    since = find_condition(pod["status"].get("conditions"), UNSAVED).get("lastTransitionTime") or ""
    subject = DiagnosedObjectRef.from_object(kind, obj)
    return Finding(subject, "UnsavedFiles", message, remedy(pod, paths), "warning", since)


def _pods_of(view: UserScopedLister, kind: ResourceKind, obj: Object) -> Iterator[Pod]:
    is_owner = kind in _OWNERS_OF_PODS or kind in _INTERMEDIATE_OWNERS
    if kind is kinds.PODS:
        yield cast("Pod", obj)
    elif is_owner and view.has_pod_mentioning(obj, _MARK):
        below = _INTERMEDIATE_OWNERS.get(kind)
        owners: Iterable[Any] = view.list_owned_objects(below, obj) if below else [obj]
        for owner in owners:
            yield from view.pods_of_owner_mentioning(owner, _MARK)
