"""Releases the pods of Jobs that are gone or over, so that they can be deleted."""

from __future__ import annotations

from typing import TYPE_CHECKING

from decube.parts.orchestrator.controllers.job.controller import finish_of
from decube.parts.orchestrator.controllers.job.tracking import FINALIZER
from decube.parts.orchestrator.controllers.runtime.plan import Plan, change_of, without_finalizer
from decube.parts.orchestrator.model.errors import StatusError
from decube.parts.orchestrator.model.kinds import JOBS, PODS
from decube.parts.orchestrator.model.metadata import uid_of

if TYPE_CHECKING:
    from collections.abc import Iterable

    from decube.objects.cache_entries import Entry
    from decube.parts.orchestrator.controllers.runtime.plan import Guard
    from decube.parts.orchestrator.controllers.runtime.snapshot import Snapshot
    from decube.parts.orchestrator.model.kinds import ResourceKind
    from decube.parts.orchestrator.model.metadata import Object, ObjectKey
    from decube.parts.orchestrator.registry.service import Registry
    from decube.parts.orchestrator.registry.storage.selection import ObjectView


class FinishedJobPods:
    """Removes the finalizer by which a Job counts its pods."""

    kind = PODS
    uses = (JOBS,)
    specs_only: tuple[ResourceKind, ...] = ()

    def concerns(
        self, kind: ResourceKind, entry: Entry[ObjectView], world: Snapshot
    ) -> Iterable[ObjectKey]:
        """Return a pod of a Job or of none, or the pods of a Job that is gone or over."""
        if kind is PODS:
            owner = entry.view.controller
            if owner is None or owner.kind == JOBS.kind:
                yield kind.parse_key(entry.row.key)
            return
        job = world.get(JOBS, *kind.parse_key(entry.row.key))
        if job is None or finish_of(job):
            for pod in world.owned(PODS, world.read(kind, entry)):
                yield pod["metadata"]["namespace"], pod["metadata"]["name"]

    def plan(self, item: Object, world: Snapshot) -> Plan:
        """Return the release of a pod that no Job counts."""
        metadata = item["metadata"]
        owners = metadata.get("ownerReferences", ())
        owner = next((one for one in owners if one.get("controller")), None)
        if FINALIZER not in metadata.get("finalizers", ()):
            return Plan()
        if owner is None:
            return Plan([change_of(item, _released)])
        job = world.get(JOBS, metadata["namespace"], owner["name"])
        if job is not None and uid_of(job) == owner["uid"] and not finish_of(job):
            return Plan()
        guard = _is_over(metadata["namespace"], owner)
        return Plan([change_of(item, without_finalizer(FINALIZER, uid_of(item)), guard=guard)])


def _released(item: Object) -> Object:
    """Remove the finalizer, unless a Job has adopted the pod."""
    metadata = item["metadata"]
    if any(owner.get("controller") for owner in metadata.get("ownerReferences", ())):
        return item
    return without_finalizer(FINALIZER, uid_of(item))(item)


def _is_over(namespace: str, owner: Object) -> Guard:
    """Return the guard that the Job does not exist or has ended: the cache can be older."""

    async def check(resources: Registry) -> bool:
        try:
            job = await resources.get(JOBS, namespace, owner["name"])
        except StatusError as error:
            if error.reason != "NotFound":
                raise
            return True
        return uid_of(job) != owner["uid"] or bool(finish_of(job))

    return check
