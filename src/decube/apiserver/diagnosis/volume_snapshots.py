"""The problems of VolumeSnapshots and of their contents."""

from __future__ import annotations

from typing import TYPE_CHECKING

from decube.apiserver.diagnosis.findings import Finding
from decube.kube.metadata import annotations_of, is_terminating
from decube.kube.volume_snapshots import CONTENTS, FOUND_ON_NODE, SNAPSHOTS
from decube.kube.volume_snapshots.objects import (
    error_of,
    is_local_content,
    is_ready_to_use,
    snapshot_handle_of,
    snapshot_key_of,
    status_of,
)

if TYPE_CHECKING:
    from decube.apiserver.diagnosis.findings import DiagnosedObjectRef
    from decube.apiserver.diagnosis.view import UserScopedLister
    from decube.kube.metadata import Object


def diagnose_snapshot_object(
    view: UserScopedLister, subject: DiagnosedObjectRef, obj: Object
) -> Finding | None:
    """Return what is wrong with an object of `snapshot.storage.k8s.io`, if anything."""
    if subject.kind.resource == SNAPSHOTS:
        return _diagnose_snapshot(view, subject, obj)
    if subject.kind.resource == CONTENTS and is_local_content(obj):
        return _diagnose_content(view, subject, obj)
    return None


def _diagnose_snapshot(
    view: UserScopedLister, subject: DiagnosedObjectRef, snapshot: Object
) -> Finding | None:
    if is_terminating(snapshot):
        if waiting := view.last_warning_event_message(snapshot, "SnapshotDeletePending"):
            step = "see `decube why` for that claim"
            return Finding(subject, "Terminating", f"is being deleted: {waiting}", step, "warning")
        return None
    if is_ready_to_use(snapshot):
        return None
    if message := error_of(snapshot):
        step = "remove the cause, or delete the snapshot; see `decube manual volume-snapshots`"
        since = status_of(snapshot)["error"].get("time", "")
        return Finding(
            subject, "SnapshotFailed", f"is not ready: {message}", step, "warning", since
        )
    if status_of(snapshot) or view.is_recently_created(snapshot):
        return None
    step = "install the snapshot-controller of Kubernetes, and the sidecar of the CSI driver"
    return Finding(subject, "SnapshotPending", "has no controller that takes it", step, "warning")


def _diagnose_content(
    view: UserScopedLister, subject: DiagnosedObjectRef, content: Object
) -> Finding | None:
    node = snapshot_handle_of(content).node
    if is_terminating(content):
        if error := view.last_warning_event_message(content, "DeleteFailed"):
            step = f"start the agent of node {node}, or retire the node"
            return Finding(
                subject, "Terminating", f"is stuck in deletion: {error}", step, "warning"
            )
        return None
    if annotations_of(content).get(FOUND_ON_NODE, "-") != content["spec"]["volumeSnapshotRef"].get(
        "uid"
    ):
        return None
    message = (
        f"takes space on node {node}, and was the snapshot {'/'.join(snapshot_key_of(content))}"
    )
    step = "use or delete it; see `decube manual volume-snapshots#a-snapshot-without-its-objects`"
    return Finding(subject, "OrphanedSnapshot", message, step, "warning")
