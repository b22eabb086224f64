"""Entries about the manifests of a plan that go beyond the API's response to each."""

from __future__ import annotations

from collections import defaultdict
from typing import TYPE_CHECKING, Final

from decube.kit.text import count_of
from decube.kube import kinds
from decube.kube.metadata import namespace_of
from decube.plan_sandbox.read_permissions import ReadPermissions
from decube.plan_sandbox.subjects import new_subject
from decube.plans.types import Entry, Update

if TYPE_CHECKING:
    from collections.abc import Iterator

    from decube.kube.errors import StatusError
    from decube.kube.metadata import Object
    from decube.plan_sandbox.control_plane import ControlPlane
    from decube.plans.types import Apply, Subject

_SCALED_KINDS: Final = ("Deployment", "StatefulSet", "ReplicaSet")


class ManifestAdvice:
    """Collects notes while the changes are made, and turns them into entries at the end."""

    def __init__(self, plane: ControlPlane) -> None:
        self._plane = plane
        self._changes_by_missing_namespace: defaultdict[str, list[int]] = defaultdict(list)
        self._replicas: dict[Subject, tuple[int, int]] = {}

    def note_missing_namespace(self, subject: Subject, error: StatusError, change: int) -> bool:
        """Return whether a change was rejected because its object's namespace is missing."""
        missing = error.reason, error.details.get("kind"), error.details.get("name")
        if missing != ("NotFound", kinds.NAMESPACES.resource, subject.namespace):
            return False
        self._changes_by_missing_namespace[subject.namespace].append(change)
        return True

    def note_replicas(self, subject: Subject, old: Object | None, change: Apply) -> None:
        """Note a manifest with other replicas than its workload. Zero pauses an autoscaler."""
        is_scalable = subject.group == "apps" and subject.kind in _SCALED_KINDS
        # An update is an edit of the live object, which always has `replicas`.
        if old is None or not is_scalable or isinstance(change, Update):
            return
        current = old["spec"].get("replicas", 1)
        match change.manifest:
            case {"spec": {"replicas": int(desired)}} if current and 0 < desired != current:
                self._replicas[subject] = current, desired

    def entries(self) -> Iterator[Entry]:
        """Yield one entry for each missing namespace, and for each reset of an autoscaler."""
        for name, changes in self._changes_by_missing_namespace.items():
            objects = f"{count_of(len(changes), 'object')} {'are' if changes[1:] else 'is'}"
            yield Entry(
                subject=new_subject(kinds.NAMESPACES, "", name),
                category="rejected",
                severity="harm",
                reason="NotFound",
                message=f"does not exist, so {objects} rejected",
                next_step=f"correct its name, add a Namespace to the manifests, or run "
                f"`kubectl create namespace {name}`",
                change=changes[0],
            )
        scaled = set(self._autoscaled()) if self._replicas else set()
        for subject, (current, desired) in self._replicas.items():
            if (subject.kind, subject.namespace, subject.name) in scaled:
                yield Entry(
                    subject=subject,
                    category="object",
                    severity="warning",
                    reason="ReplicasReset",
                    message="has an autoscaler, but its manifest resets the replicas "
                    f"from {current} to {desired}",
                    next_step="remove `replicas` from the manifest, and set the autoscaler's "
                    "`minReplicas`",
                )

    def _autoscaled(self) -> Iterator[tuple[str, str, str]]:
        kind, may_read = kinds.HORIZONTAL_POD_AUTOSCALERS, ReadPermissions(self._plane).may_read
        for scaler in self._plane.objects(kind):
            target = scaler["spec"]["scaleTargetRef"]
            is_built_in = target.get("apiVersion", "apps/v1").startswith("apps/")
            if is_built_in and may_read(kind, namespace_of(scaler), ""):
                yield target["kind"], namespace_of(scaler), target["name"]
