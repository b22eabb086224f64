"""Applies the rules to the watch caches, for one object or for all. It works only when asked."""

from __future__ import annotations

from functools import cache
from typing import TYPE_CHECKING, Final

import structlog

from decube.kit.tasks import cooperative_batches
from decube.parts.orchestrator.diagnosis.findings import Diagnosis, NotVisible
from decube.parts.orchestrator.diagnosis.rules import RULES, diagnose
from decube.parts.orchestrator.diagnosis.view import ClusterView, decode
from decube.parts.orchestrator.model import kinds
from decube.parts.orchestrator.model.errors import StatusError, not_found

if TYPE_CHECKING:
    from collections.abc import Iterable

    from decube.kit.clock import Clock
    from decube.model.problems import Problem
    from decube.objects.cache_storage import Entry
    from decube.parts.orchestrator.diagnosis.view import MayRead
    from decube.parts.orchestrator.model.kinds import ResourceKind
    from decube.parts.orchestrator.registry.cache.watch_caches import WatchCacheManager
    from decube.parts.orchestrator.registry.storage.selection import IndexedFields

_BATCH_SIZE: Final = 100
_REFERENCED_KINDS: Final = (kinds.EVENTS, kinds.SECRETS, kinds.CONFIG_MAPS, kinds.STORAGE_CLASSES)
_WORKLOADS: Final = ("Deployment", "ReplicaSet", "StatefulSet", "DaemonSet", "Job", "CronJob")
_log = structlog.get_logger("decube.diagnosis")


class HealthEvaluator:
    """Diagnoses Kubernetes objects, as far as a user may read them."""

    def __init__(self, watch_caches: WatchCacheManager, clock: Clock) -> None:
        self._watch_caches = watch_caches
        self._clock = clock

    async def diagnose(
        self, kind: ResourceKind, namespace: str, name: str, may_read: MayRead
    ) -> Diagnosis:
        """Return the chain of causes of one object. Raises `StatusError`."""
        # Rules know one version of each built-in kind.
        kind = self._watch_caches.catalogue.find_by_kind(kind.group, kind.kind) or kind
        view = await self._new_view([kind], may_read)
        try:
            if (obj := view.get(kind, namespace, name)) is None:
                raise not_found(kind, name)
            return Diagnosis.of(diagnose(view, kind, obj))
        except NotVisible as error:
            return Diagnosis(stopped=str(error))

    async def problems(self, may_read: MayRead) -> list[Problem]:
        """Return the problems of all objects. A workload stands for the objects that it owns."""
        catalogue = self._watch_caches.catalogue
        custom = [
            kind
            for kind in catalogue.custom_kinds()
            if catalogue.find_by_kind(kind.group, kind.kind) is kind
        ]
        listed = (*RULES, kinds.NAMESPACES, *custom)
        view = await self._new_view(listed, may_read)
        problems: list[Problem] = []
        for kind in listed:
            entries = self._watch_caches.for_kind(kind).cache.entries()
            async for batch in cooperative_batches(entries, _BATCH_SIZE):
                problems += filter(None, (_problem_of(view, kind, entry) for entry in batch))
        return problems

    async def _new_view(self, needed: Iterable[ResourceKind], may_read: MayRead) -> ClusterView:
        """Wait for the caches: in one that is still loading, objects would seem to be missing."""
        caches = self._watch_caches
        for kind in (*needed, *RULES, *_REFERENCED_KINDS):
            await caches.wait_until_synced(kind)
            if not caches.for_kind(kind).has_synced:
                message = f"the cache of {kind.group_resource} is still loading: try again"
                raise StatusError("ServiceUnavailable", message)
        return ClusterView(
            lambda kind: caches.for_kind(kind).cache, cache(may_read), self._clock.now()
        )


def _problem_of(
    view: ClusterView, kind: ResourceKind, entry: Entry[IndexedFields]
) -> Problem | None:
    owner = entry.view.controller_reference
    if owner and owner.kind in _WORKLOADS and b'"deletionTimestamp"' not in entry.row.value:
        return None
    if not view.may_read(kind, entry.view.metadata.namespace, ""):
        return None
    try:
        finding = diagnose(view, kind, decode(kind, entry))
    except NotVisible:
        return None
    except (KeyError, TypeError, ValueError):  # One malformed object must not hide all problems.
        _log.exception("an object cannot be diagnosed", key=entry.row.key)
        return None
    return finding.summary() if finding else None
