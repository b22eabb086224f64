"""Entries about the manifests of a plan that go beyond the API's response to each."""

from __future__ import annotations

from collections import defaultdict
from typing import TYPE_CHECKING, Final, NamedTuple

from decube.kit.text import count_of
from decube.kube import kinds
from decube.kube.metadata import namespace_of
from decube.plans.sandbox.read_permissions import ReadPermissions
from decube.plans.sandbox.subjects import new_subject
from decube.plans.types import Entry, Update

if TYPE_CHECKING:
    from collections.abc import Iterator

    from decube.kube.errors import StatusError
    from decube.kube.metadata import Object
    from decube.plans.sandbox.control_plane import ControlPlane
    from decube.plans.types import Apply, Subject

_SCALED_KINDS: Final = ("Deployment", "StatefulSet", "ReplicaSet")


class _Reset(NamedTuple):
    current: int
    desired: int
    is_omitted: bool


class ManifestAdvice:
    """Collects notes while the changes are made, and turns them into entries at the end."""

    def __init__(self, plane: ControlPlane) -> None:
        self._plane = plane
        self._changes_by_missing_namespace: defaultdict[str, list[int]] = defaultdict(list)
        self._replicas: dict[Subject, _Reset] = {}

    def note_missing_namespace(self, subject: Subject, error: StatusError, change: int) -> bool:
        """Return whether a change was rejected because its object's namespace is missing."""
        missing = error.reason, error.details.get("kind"), error.details.get("name")
        if missing != ("NotFound", kinds.NAMESPACES.resource, subject.namespace):
            return False
        self._changes_by_missing_namespace[subject.namespace].append(change)
        return True

    def note_replicas(
        self, subject: Subject, old: Object | None, new: Object | None, change: Apply
    ) -> None:
        """Note an apply that changes the replicas of a workload. Zero pauses an autoscaler."""
        is_scalable = subject.group == "apps" and subject.kind in _SCALED_KINDS
        # An update is an edit of the live object, which always has `replicas`.
        if old is None or new is None or not is_scalable or isinstance(change, Update):
            return
        current, desired = (obj["spec"].get("replicas", 1) for obj in (old, new))
        if current and 0 < desired != current:
            is_omitted = (change.manifest.get("spec") or {}).get("replicas") is None
            self._replicas[subject] = _Reset(current, desired, is_omitted)

    def entries(self) -> Iterator[Entry]:
        """Yield one entry for each missing namespace, and for each reset of replicas."""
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
        for subject, (current, desired, is_omitted) in self._replicas.items():
            has_autoscaler = (subject.kind, subject.namespace, subject.name) in scaled
            if is_omitted:
                message = "has no `replicas` in its manifest any more, which resets them"
                step = f"keep `replicas: {current}` until an autoscaler has changed that number"
            elif has_autoscaler:
                message = "has an autoscaler, but its manifest resets the replicas"
                step = f"write `replicas: {current}`, and change the autoscaler's `minReplicas`"
            else:
                continue
            yield Entry(
                subject=subject,
                category="object",
                severity="harm" if is_omitted else "warning",
                reason="ReplicasReset",
                message=f"{message} from {current} to {desired}",
                next_step=step,
            )

    def _autoscaled(self) -> Iterator[tuple[str, str, str]]:
        kind, may_read = kinds.HORIZONTAL_POD_AUTOSCALERS, ReadPermissions(self._plane).may_read
        for scaler in self._plane.objects(kind):
            target = scaler["spec"]["scaleTargetRef"]
            is_built_in = target.get("apiVersion", "apps/v1").startswith("apps/")
            if is_built_in and may_read(kind, namespace_of(scaler), ""):
                yield target["kind"], namespace_of(scaler), target["name"]
