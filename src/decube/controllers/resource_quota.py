"""The resource quota controller: recomputes `status.used` of each ResourceQuota.

Admission charges new objects to a quota. This controller gives back the usage of deleted and
changed ones. It writes a status only if the caches have all objects that were charged so far, and
pauses further charges meanwhile: under load they would outdate every count.
"""

from __future__ import annotations

from collections import Counter
from contextlib import asynccontextmanager
from datetime import UTC, datetime
from functools import partial
from typing import TYPE_CHECKING, Final, NamedTuple, override

from decube.controllers.runtime.controller import Controller
from decube.controllers.runtime.indexes import ObjectIndex
from decube.controllers.runtime.plan import ReconcilePlan, Step, plan_status_update_unless_stale
from decube.controllers.runtime.watches import Watch, map_to_all_objects_in_namespace
from decube.kube.api import ResourceQuota, ResourceQuotaStatus
from decube.kube.errors import StatusError
from decube.kube.kinds import (
    DEVICE_CLASSES,
    NODES,
    PODS,
    RESOURCE_CLAIMS,
    RESOURCE_QUOTAS,
    RESOURCE_SLICES,
    ResourceKind,
)
from decube.kube.metadata import AnyObject, key_of, namespace_of
from decube.kube.quantities import Quantity, parse_quantity
from decube.kube.resource_lists import (
    OBJECT_BYTES,
    OBJECT_COUNT,
    ResourceList,
    add_resources,
    format_resources,
    size_in_kib,
)
from decube.model.namespace_content import JOB_BYTES, NamespaceContent
from decube.registry.quotas.evaluator import (
    EVALUATED_KINDS,
    ObjectScopes,
    extended_resource_usage_of_claim,
    is_quota_resource_evaluated,
    matches_scopes,
    object_count_usage,
    quota_release_time,
    quota_scopes_of_object,
    quota_usage_of_object,
    without_classes_of_node_resources,
)
from decube.registry.quotas.stored_objects import stored_object_usage
from decube.store.types import Revision

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from decube.controllers.runtime.controller import ControllerContext
    from decube.controllers.runtime.snapshot import CachedObject, CacheSnapshot
    from decube.kube.metadata import ObjectKey
    from decube.registry.cache.watch_caches import WatchCacheManager
    from decube.registry.service import Registry

_RECOUNT_S: Final = 5.0
_INTERVAL_TO_PAUSE: Final = 10
"""After a pause, a namespace has no other one for this many times its duration."""
_FAR_PAST: Final = datetime.min.replace(tzinfo=UTC)
_FAR_FUTURE: Final = datetime.max.replace(tzinfo=UTC)


class _QuotaUsageAndScopes(NamedTuple):
    """An object's quota usage, and the quota scopes that it matches. Equal for all replicas."""

    usage: tuple[tuple[str, Quantity], ...]
    scopes: ObjectScopes


def _quota_usage_and_scopes(
    kind: ResourceKind, obj: AnyObject, now: datetime
) -> _QuotaUsageAndScopes:
    usage = quota_usage_of_object(kind, obj, now)
    return _QuotaUsageAndScopes(
        tuple(usage.items()), quota_scopes_of_object(kind, obj) if usage else ()
    )


def _index_by_quota_usage(
    cached: CachedObject,
) -> list[tuple[_QuotaUsageAndScopes, datetime, _QuotaUsageAndScopes]]:
    """Index an object by its usage, the time at which that ends, and its usage afterwards."""
    obj = cached.decode()
    charge = _quota_usage_and_scopes(cached.kind, obj, _FAR_PAST)
    if (release := quota_release_time(obj)) is None:
        return [(charge, _FAR_FUTURE, charge)]
    return [(charge, release, _quota_usage_and_scopes(cached.kind, obj, _FAR_FUTURE))]


_OBJECTS_BY_CHARGE: Final = [ObjectIndex(kind, _index_by_quota_usage) for kind in EVALUATED_KINDS]


def _count_objects_by_quota_usage(
    namespace: str, snapshot: CacheSnapshot
) -> Counter[_QuotaUsageAndScopes]:
    charges: Counter[_QuotaUsageAndScopes] = Counter()
    for index in _OBJECTS_BY_CHARGE:
        for (before, release, after), count in index.count_by_value(snapshot, namespace).items():
            charges[after if snapshot.now > release else before] += count
    return charges


def _extended_resource_usage_of_claims(namespace: str, snapshot: CacheSnapshot) -> ResourceList:
    """Return the usage that depends on classes and pods, which the index cannot have."""
    usage: ResourceList = {}
    claims = list(snapshot.list_undecoded_objects(RESOURCE_CLAIMS, namespace))
    classes = list(snapshot.list_all_objects(DEVICE_CLASSES)) if claims else []
    names = {item["spec"].get("extendedResourceName", "").encode() for item in classes} - {b""}
    if names and next(snapshot.list_undecoded_objects(RESOURCE_SLICES), None) is None:
        nodes = snapshot.list_undecoded_objects(NODES)
        named = (node.decode() for node in nodes if any(map(node.raw_json_contains, names)))
        classes = without_classes_of_node_resources(classes, named)
    for claim in claims:
        owner, pod = claim.controller_reference, None
        if owner is not None and owner.kind == PODS.kind:
            pod = snapshot.get(PODS, namespace, owner.name)
        devices = extended_resource_usage_of_claim(claim.decode(), classes, pod, snapshot.now)
        usage = add_resources(usage, devices)
    return usage


class ResourceQuotaController(Controller[ResourceQuota]):
    """Recomputes `status.used` of a ResourceQuota from its namespace, like `syncResourceQuota`."""

    name = "resourcequota-controller"
    kind = RESOURCE_QUOTAS
    watches = tuple(
        Watch(evaluated, map_to_all_objects_in_namespace(RESOURCE_QUOTAS))
        for evaluated in EVALUATED_KINDS
    )
    reads = (DEVICE_CLASSES, NODES, RESOURCE_SLICES)
    debounce_s_min = 0.05  # Each admitted pod changes the quota too.

    def __init__(self, caches: WatchCacheManager, content: NamespaceContent | None = None) -> None:
        self._content = content
        self._caches = caches
        self._next_pause_s: dict[str, float] = {}

    @override
    def plan(self, quota: ResourceQuota, snapshot: CacheSnapshot) -> ReconcilePlan:
        status = self._calculate_status(quota, snapshot)
        if status != quota.get("status"):
            return ReconcilePlan([plan_status_update_unless_stale(quota, status)])
        watched_counts = {name for kind in EVALUATED_KINDS for name in object_count_usage(kind)}
        needs_polling = not status.get("hard", {}).keys() <= watched_counts
        return ReconcilePlan(requeue_after_s=_RECOUNT_S if needs_polling else None)

    @override
    async def reconcile(
        self, quota: ResourceQuota, snapshot: CacheSnapshot, context: ControllerContext
    ) -> ReconcilePlan:
        for index in _OBJECTS_BY_CHARGE:
            await index.warm_up(snapshot, namespace_of(quota))
        if not (plan := self.plan(quota, snapshot)).steps:
            return plan
        recount = partial(self._recalculate_quota_usage, quota, snapshot, context)
        return ReconcilePlan(requeue_after_s=_RECOUNT_S, replan=recount)

    @asynccontextmanager
    async def _recalculate_quota_usage(
        self, quota: ResourceQuota, snapshot: CacheSnapshot, context: ControllerContext
    ) -> AsyncIterator[list[Step]]:
        async with self._pause_quota_admission_unless_throttled(namespace_of(quota), context):
            current = await self._read_quota_and_sync_caches(context.registry, key_of(quota))
            yield self.plan(current, snapshot).steps if current else []

    @asynccontextmanager
    async def _pause_quota_admission_unless_throttled(
        self, namespace: str, context: ControllerContext
    ) -> AsyncIterator[None]:
        """Block quota admission in a namespace, unless it was already blocked too recently."""
        started_s = context.clock.monotonic_s()
        if started_s < self._next_pause_s.get(namespace, started_s):
            yield
            return
        try:
            async with context.registry.quotas.pause_quota_updates(namespace):
                yield
        finally:
            now_s = context.clock.monotonic_s()
            self._next_pause_s = {name: at for name, at in self._next_pause_s.items() if at > now_s}
            interval_s = min((now_s - started_s) * _INTERVAL_TO_PAUSE, _RECOUNT_S)
            self._next_pause_s[namespace] = now_s + interval_s

    async def _read_quota_and_sync_caches(
        self, registry: Registry, key: ObjectKey
    ) -> ResourceQuota | None:
        """Read a quota from storage, and wait until the caches reach its `resourceVersion`."""
        try:
            quota = await registry.get(RESOURCE_QUOTAS, *key)
        except StatusError as error:
            if error.reason == "NotFound":
                return None
            raise
        revision = Revision(int(quota["metadata"]["resourceVersion"]))
        for kind in EVALUATED_KINDS:
            await self._caches.for_kind(kind).cache.wait_until(revision)
        await self._caches.owner_graph.wait_for_revision(revision)
        return quota

    def _calculate_status(
        self, quota: ResourceQuota, snapshot: CacheSnapshot
    ) -> ResourceQuotaStatus:
        spec, namespace = quota["spec"], namespace_of(quota)
        hard = spec.get("hard", {})
        used: ResourceList = {name: Quantity(0) for name in hard}
        charges = _count_objects_by_quota_usage(namespace, snapshot)
        # Sorted, because a sum has the format of its first term.
        for charge, count in sorted(charges.items(), key=lambda item: item[0].usage):
            if matches_scopes(quota, charge.scopes):
                total = {
                    name: Quantity(nano * count, family) for name, (nano, family) in charge.usage
                }
                used = add_resources(used, total)
        has_extended = any(name.startswith("requests.") and "/" in name for name in hard)
        if has_extended and matches_scopes(quota, ()):
            used = add_resources(used, _extended_resource_usage_of_claims(namespace, snapshot))
        if not spec.get("scopes") and not spec.get("scopeSelector"):
            used = add_resources(used, self._object_count_usage_in_namespace(namespace))
            used |= self._usage_of_jobs(quota)
            if OBJECT_BYTES in hard or OBJECT_COUNT in hard:
                counts = self._caches.owner_graph.count_objects_by_size_kib(namespace)
                size_kib = sum(size * count for size, count in counts.items())
                used = add_resources(used, stored_object_usage(counts.total(), size_kib))
        status: ResourceQuotaStatus = {"hard": hard} if hard else {}
        if limited := {name: used[name] for name in filter(is_quota_resource_evaluated, hard)}:
            status["used"] = format_resources(limited)
        return status

    def _usage_of_jobs(self, quota: ResourceQuota) -> ResourceList:
        """Return the usage of jobs. What a new leader has not measured yet stays as it was."""
        reported = quota.get("status", {}).get("used", {})
        usage = {JOB_BYTES: parse_quantity(reported.get(JOB_BYTES, "0"))}
        measured = self._content.usage(namespace_of(quota)) if self._content else {}
        for name, amount in measured.items():
            text = f"{size_in_kib(amount)}Ki" if name == JOB_BYTES else str(amount)
            usage[name] = parse_quantity(text)
        return usage

    def _object_count_usage_in_namespace(self, namespace: str) -> ResourceList:
        """Return a namespace's usage of object count quotas, such as `count/secrets`."""
        counts = self._caches.owner_graph.count_objects_by_kind(namespace)
        return {
            name: Quantity(usage.nano * count)
            for kind, count in counts.items()
            if kind not in EVALUATED_KINDS
            for name, usage in object_count_usage(kind).items()
        }
