"""The resource quota controller: recomputes `status.used` of each ResourceQuota.

Admission charges new objects to a quota. This controller gives back the usage of deleted and
changed ones. It writes a status only if the caches have all objects that were charged so far.
"""

from __future__ import annotations

from collections import Counter
from itertools import chain
from typing import TYPE_CHECKING, Final

from typing_extensions import override

from decube.parts.orchestrator.controllers.runtime.controller import Controller
from decube.parts.orchestrator.controllers.runtime.plan import (
    ReconcilePlan,
    plan_status_update_unless_stale,
)
from decube.parts.orchestrator.controllers.runtime.watches import (
    Watch,
    map_to_all_objects_in_namespace,
)
from decube.parts.orchestrator.model.api import ResourceQuota, ResourceQuotaStatus
from decube.parts.orchestrator.model.kinds import (
    PERSISTENT_VOLUME_CLAIMS,
    PODS,
    RESOURCE_CLAIMS,
    RESOURCE_QUOTAS,
    SERVICES,
    ResourceKind,
)
from decube.parts.orchestrator.model.metadata import namespace_of
from decube.parts.orchestrator.model.quantities import Quantity
from decube.parts.orchestrator.model.resource_lists import (
    ResourceList,
    add_resources,
    format_resources,
)
from decube.parts.orchestrator.registry.quotas.evaluator import (
    matches_scopes,
    object_count_usage,
    quota_usage_of_object,
)
from decube.store.types import Revision

if TYPE_CHECKING:
    from decube.parts.orchestrator.controllers.runtime.snapshot import CacheSnapshot
    from decube.parts.orchestrator.registry.cache.watch_caches import WatchCacheManager
    from decube.parts.orchestrator.registry.service import Registry

_EVALUATED_KINDS: Final[tuple[ResourceKind, ...]] = (
    PODS,
    PERSISTENT_VOLUME_CLAIMS,
    SERVICES,
    RESOURCE_CLAIMS,
)
"""The kinds whose usage depends on the content of each object. All others are only counted."""
_RECOUNT_S: Final = 5.0


class ResourceQuotaController(Controller[ResourceQuota]):
    """Recomputes `status.used` of a ResourceQuota from its namespace, like `syncResourceQuota`."""

    name = "resourcequota-controller"
    kind = RESOURCE_QUOTAS
    watches = tuple(
        Watch(evaluated, map_to_all_objects_in_namespace(RESOURCE_QUOTAS))
        for evaluated in _EVALUATED_KINDS
    )

    def __init__(self, caches: WatchCacheManager) -> None:
        self._caches = caches

    @override
    def plan(self, quota: ResourceQuota, snapshot: CacheSnapshot) -> ReconcilePlan:
        status = self._calculate_status(quota, snapshot)
        if status == quota.get("status"):
            watched_counts = {
                name for kind in _EVALUATED_KINDS for name in object_count_usage(kind)
            }
            needs_polling = not status["hard"].keys() <= watched_counts
            return ReconcilePlan(requeue_after_s=_RECOUNT_S if needs_polling else None)

        async def is_quota_usage_still_current(_: Registry) -> bool:
            revision = Revision(int(quota["metadata"]["resourceVersion"]))
            for kind in _EVALUATED_KINDS:
                await self._caches.for_kind(kind).cache.wait_until(revision)
            await self._caches.owner_graph.wait_for_revision(revision)
            return self._calculate_status(quota, snapshot) == status

        return ReconcilePlan(
            [plan_status_update_unless_stale(quota, status, is_quota_usage_still_current)],
            _RECOUNT_S,
        )

    def _calculate_status(
        self, quota: ResourceQuota, snapshot: CacheSnapshot
    ) -> ResourceQuotaStatus:
        spec, namespace = quota["spec"], namespace_of(quota)
        hard = spec.get("hard", {})
        used: ResourceList = {name: Quantity(0) for name in hard}
        for kind in _EVALUATED_KINDS:
            for obj in map(
                snapshot.decode_full_object, snapshot.list_undecoded_objects(kind, namespace)
            ):
                if matches_scopes(quota, kind, obj):
                    used = add_resources(used, quota_usage_of_object(kind, obj, snapshot.now))
        if not spec.get("scopes") and not spec.get("scopeSelector"):
            used = add_resources(used, self._object_count_usage_in_namespace(namespace))
        return {"hard": hard, "used": format_resources({name: used[name] for name in hard})}

    def _object_count_usage_in_namespace(self, namespace: str) -> ResourceList:
        """Return a namespace's usage of object count quotas, such as `count/secrets`."""
        graph = self._caches.owner_graph
        entries = chain(
            graph.objects_in_namespace(namespace), graph.aggregated.select("namespace", namespace)
        )
        counts = Counter(graph.kind_of_storage_key(entry.row.key) for entry in entries)
        return {
            name: Quantity(usage.nano * count)
            for kind, count in counts.items()
            if kind not in _EVALUATED_KINDS
            for name, usage in object_count_usage(kind).items()
        }
