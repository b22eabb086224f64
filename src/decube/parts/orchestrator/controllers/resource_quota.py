"""Counts what the objects of a namespace use of its quotas.

New objects are charged when they are created. This controller finds what was deleted or changed. It
writes a status only if the caches have all objects that were charged until then.
"""

from __future__ import annotations

from collections import Counter
from typing import TYPE_CHECKING, Final

from decube.parts.orchestrator.controllers.runtime.plan import Change, Plan
from decube.parts.orchestrator.model.kinds import (
    PERSISTENT_VOLUME_CLAIMS,
    PODS,
    RESOURCE_QUOTAS,
    SERVICES,
)
from decube.parts.orchestrator.model.metadata import key_of
from decube.parts.orchestrator.model.quantities import Quantity
from decube.parts.orchestrator.model.resource_lists import (
    ResourceList,
    add_resources,
    format_resources,
)
from decube.parts.orchestrator.registry.quotas.evaluator import (
    matches_scopes,
    object_count_usage,
    usage_of,
)
from decube.store.types import Revision

if TYPE_CHECKING:
    from collections.abc import Iterable

    from decube.objects.cache_entries import Entry
    from decube.parts.orchestrator.controllers.runtime.snapshot import Snapshot
    from decube.parts.orchestrator.model.kinds import ResourceKind
    from decube.parts.orchestrator.model.metadata import Object, ObjectKey
    from decube.parts.orchestrator.registry.cache.watch_caches import WatchCaches
    from decube.parts.orchestrator.registry.service import Registry
    from decube.parts.orchestrator.registry.storage.selection import ObjectView

_MEASURED: Final = (PODS, PERSISTENT_VOLUME_CLAIMS, SERVICES)
"""The kinds whose objects use different amounts. Others are only counted."""
_AGAIN_S: Final = 5.0


class Quotas:
    """Keeps the statuses of ResourceQuotas."""

    kind = RESOURCE_QUOTAS
    uses: tuple[ResourceKind, ...] = _MEASURED
    specs_only: tuple[ResourceKind, ...] = ()

    def __init__(self, feeds: WatchCaches) -> None:
        self._feeds = feeds

    def concerns(
        self, kind: ResourceKind, entry: Entry[ObjectView], world: Snapshot
    ) -> Iterable[ObjectKey]:
        """Return a quota, or those that count an object."""
        namespace, name = kind.parse_key(entry.row.key)
        if kind is RESOURCE_QUOTAS:
            yield namespace, name
            return
        for quota in world.entries_in(RESOURCE_QUOTAS, namespace):
            yield RESOURCE_QUOTAS.parse_key(quota.row.key)

    def plan(self, item: Object, world: Snapshot) -> Plan:
        """Return the new status if it has changed."""
        status = self._status(item, world)
        is_counted = any(name not in _names(_MEASURED) for name in status["hard"])
        requeue_after_s = _AGAIN_S if is_counted else None
        if status == item.get("status"):
            return Plan(requeue_after_s=requeue_after_s)
        version = item["metadata"]["resourceVersion"]

        async def is_complete(_: Registry) -> bool:
            revision = Revision(int(version))
            for kind in _MEASURED:
                await self._feeds.of(kind).cache.wait_until(revision)
            await self._feeds.owner_graph.wait_until(revision)
            return self._status(item, world) == status

        def change(current: Object) -> Object:
            is_same = current["metadata"]["resourceVersion"] == version
            return {**current, "status": status} if is_same else current

        step = Change(RESOURCE_QUOTAS, *key_of(item), change, "status", is_complete)
        return Plan([step], requeue_after_s or _AGAIN_S)

    def _status(self, item: Object, world: Snapshot) -> Object:
        hard = item["spec"].get("hard", {})
        used: ResourceList = {name: Quantity(0) for name in hard}
        namespace, _ = key_of(item)
        for kind in _MEASURED:
            for entry in world.entries_in(kind, namespace):
                found = world.read(kind, entry)
                if matches_scopes(item, kind, found):
                    used = add_resources(used, usage_of(kind, found, world.now))
        spec = item["spec"]
        if not spec.get("scopes") and not spec.get("scopeSelector"):
            used = add_resources(used, self._counts(namespace))
        return {"hard": hard, "used": format_resources({name: used[name] for name in hard})}

    def _counts(self, namespace: str) -> ResourceList:
        """Return the numbers of objects of the other kinds."""
        relations = self._feeds.owner_graph
        kinds = Counter(
            relations.kind_of_key(entry.row.key) for entry in relations.in_namespace(namespace)
        )
        found: ResourceList = {}
        for kind, number in kinds.items():
            if kind not in _MEASURED:
                found |= {
                    name: Quantity(one.nano * number)
                    for name, one in object_count_usage(kind).items()
                }
        return found


def _names(kinds: Iterable[ResourceKind]) -> set[str]:
    return {name for kind in kinds for name in object_count_usage(kind)}
