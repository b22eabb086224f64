"""Enforces ResourceQuotas: adds an object's usage in the transaction that writes the object.

An update is charged only for its increase; the quota controller accounts for decreases. The
transaction requires each quota to be unchanged, so two servers cannot both use the remainder.
"""

from __future__ import annotations

from contextlib import nullcontext
from typing import TYPE_CHECKING, Final, Literal, NamedTuple
from weakref import WeakValueDictionary

from decube.kit.offload import offload
from decube.kube.errors import forbidden
from decube.kube.kinds import (
    DEVICE_CLASSES,
    LIMIT_RANGES,
    NODES,
    PERSISTENT_VOLUME_CLAIMS,
    PODS,
    RESOURCE_CLAIMS,
    RESOURCE_QUOTAS,
    RESOURCE_SLICES,
    SERVICES,
)
from decube.kube.metadata import (
    Object,
    controller_of,
    is_terminating,
    key_of,
    name_of,
    namespace_of,
)
from decube.kube.node_users import node_name_of_user
from decube.kube.pods import init_and_regular_containers
from decube.kube.resource_lists import (
    OBJECT_BYTES,
    OBJECT_COUNT,
    ResourceList,
    add_resources,
    format_resources,
    parse_resources,
    pod_limits,
    pod_requests,
    positive_resource_difference,
    size_in_kib,
)
from decube.kube.schema.semantic import object_in_notation_of
from decube.registry.cpu_cost import estimate_validation_cpu_cost
from decube.registry.quotas.evaluator import (
    EVALUATED_KINDS,
    ObjectScopes,
    extended_resource_usage_of_claim,
    matches_scopes,
    object_count_usage,
    quota_resource_names_for_kind,
    quota_scopes_of_object,
    quota_usage_of_object,
    without_classes_of_node_resources,
)
from decube.registry.quotas.stored_objects import (
    StorageAllowance,
    WriteRateLimiter,
    read_storage_allowance,
    stored_object_usage,
)
from decube.registry.quotas.write_queue import QuotaUpdate, QuotaWriteQueue
from decube.registry.storage.rows import encode_for_storage

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Sequence
    from contextlib import AbstractAsyncContextManager
    from datetime import datetime

    from decube.access.users import User
    from decube.kit.clock import Clock
    from decube.kube.api import PodSpec, ResourceQuota, ResourceQuotaStatus
    from decube.kube.kinds import ResourceKind
    from decube.registry.cache.listers import ObjectLister
    from decube.registry.options import DeleteOptions, WriteOptions
    from decube.store.protocol import Store
    from decube.store.types import Txn, TxnResult


_QUOTAS: Final = (RESOURCE_QUOTAS,)
_LIMITING_KINDS: Final = (RESOURCE_QUOTAS, LIMIT_RANGES)
"""Only administrators write them, and must be able to when a namespace is at its limits."""
_UNLIMITED: Final = StorageAllowance()


class QuotaWrite(NamedTuple):
    """A create, or with `old` an update. The sizes are those of the stored JSON."""

    kind: ResourceKind
    item: Object
    old: Object | None
    size_bytes: int
    old_size_bytes: int = 0
    user: User | None = None
    """None for the controllers of this server."""

    @property
    def is_by_node(self) -> bool:
        """Whether an agent makes the write."""
        return self.user is not None and bool(node_name_of_user(self.user))

    @property
    def is_always_stored(self) -> bool:
        """Whether no limit on stored objects applies: a team must not stop status or evictions."""
        is_system_update = self.old is not None and (self.user is None or self.is_by_node)
        return is_system_update or not self.size_bytes or self.kind in _LIMITING_KINDS

    @property
    def growth_kib(self) -> int:
        """The additional size that quotas are charged with."""
        if self.is_always_stored:
            return 0
        return max(0, size_in_kib(self.size_bytes) - size_in_kib(self.old_size_bytes))


class _RequestedQuotaUsage(NamedTuple):
    """A write's quota usage: `increase` for quotas that matched the old object, else `total`."""

    total: ResourceList
    increase: ResourceList
    scopes: ObjectScopes
    old_scopes: ObjectScopes | None


class QuotaEnforcer:
    """Checks writes against quotas, like the ResourceQuota admission plugin. One per server."""

    def __init__(
        self, listers: ObjectLister | None, clock: Clock, is_store_remote: Callable[[], bool]
    ) -> None:
        self._listers = listers
        self._clock = clock
        self._is_store_remote = is_store_remote
        self._queues: WeakValueDictionary[str, QuotaWriteQueue] = WeakValueDictionary()
        self._write_rates = WriteRateLimiter(clock)

    def storage_allowance(self, namespace: str) -> StorageAllowance:
        """Return what the cached quotas of a namespace allow for its stored objects."""
        listers = self._listers
        rows = listers.list_raw_from_cache(RESOURCE_QUOTAS, namespace) if listers else ()
        return read_storage_allowance(rows) if rows else _UNLIMITED

    def may_limit(self, kind: ResourceKind, item: Object) -> bool:
        """Return whether an object's namespace may have a quota. It is cheap, and never waits."""
        listers = self._listers
        if (
            listers is None
            or not kind.is_namespaced
            or listers.are_caches_synced_and_empty(_QUOTAS)
        ):
            return False
        return not listers.is_namespace_synced_and_empty(RESOURCE_QUOTAS, namespace_of(item))

    def require_room_for_exempt_object(self, kind: ResourceKind, item: Object) -> None:
        """Raise a 403 `StatusError` if a namespace stores far more than its quotas allow."""
        if not self.storage_allowance(namespace_of(item)).has_room_for_events:
            reason = f"exceeded quota: {OBJECT_COUNT} or {OBJECT_BYTES} is used up"
            raise forbidden(kind, name_of(item), reason)

    async def check_dry_run_against_quotas(self, writes: Sequence[QuotaWrite]) -> None:
        """Raise a 403 `StatusError` if writes would exceed a quota. For dry runs."""
        writes = [write for write in writes if _can_increase_usage(write) or write.growth_kib]
        if self._listers is None or not writes:
            return
        kind, item = writes[0].kind, writes[0].item
        if quotas := await _list_quotas_limiting_kind(self._listers, kind, item):
            weight, usages = await self._requested_usages(writes)
            await offload(weight, _charge_quotas, quotas, writes, usages)

    def commit_with_quota_usage(
        self, store: Store, txn: Txn, writes: Sequence[QuotaWrite]
    ) -> Awaitable[TxnResult]:
        """Write objects and update `status.used` of their ResourceQuotas in one transaction.

        The objects have one kind and one namespace. Fails if a quota changed concurrently. Raises a
        403 `StatusError` if one would be exceeded, and a 429 if the namespace writes too much.
        """
        listers = self._listers
        if listers is None or not writes or not self.may_limit(writes[0].kind, writes[0].item):
            return store.txn(txn)
        bytes_max = self.storage_allowance(namespace_of(writes[0].item)).bytes_max
        if bytes_max is not None:
            return self._commit_within_write_rate(listers, store, txn, writes, bytes_max)
        if any(map(_can_increase_usage, writes)):
            return self._update_quota_usage_and_commit(listers, store, txn, writes)
        return store.txn(txn)

    def limit_repeated_deletion(
        self, kind: ResourceKind, item: Object, options: DeleteOptions, client: WriteOptions
    ) -> None:
        """Count the deletion of a terminating object as a write. Raises a 429 `StatusError`.

        Each one can store the object again, with a shorter grace period or other finalizers.
        """
        is_requested = client.user is not None or client.is_admitted
        if not is_requested or not is_terminating(item) or options.is_immediate:
            return
        namespace = namespace_of(item)
        if (bytes_max := self.storage_allowance(namespace).bytes_max) is not None:
            self._write_rates.check(namespace)
            self._write_rates.record(namespace, len(encode_for_storage(kind, item)), bytes_max)

    def pause_quota_updates(self, namespace: str) -> AbstractAsyncContextManager[None]:
        """Briefly pause a namespace's `status.used` updates, so other quota writes can succeed."""
        if self._listers is None:
            return nullcontext()
        return self._quota_write_queue_for_namespace(self._listers, namespace).pause_quota_updates()

    def _quota_write_queue_for_namespace(
        self, listers: ObjectLister, namespace: str
    ) -> QuotaWriteQueue:
        if (queue := self._queues.get(namespace)) is None:
            queue = self._queues[namespace] = QuotaWriteQueue(listers)
        return queue

    async def _commit_within_write_rate(
        self,
        listers: ObjectLister,
        store: Store,
        txn: Txn,
        writes: Sequence[QuotaWrite],
        bytes_max: int,
    ) -> TxnResult:
        namespace = namespace_of(writes[0].item)
        # An agent would hold back the Events of all namespaces.
        if not all(write.is_always_stored or write.is_by_node for write in writes):
            self._write_rates.check(namespace)
        if any(_can_increase_usage(write) or write.growth_kib for write in writes):
            result = await self._update_quota_usage_and_commit(listers, store, txn, writes)
        else:
            result = await store.txn(txn)
        if result.succeeded:
            size_bytes = sum(write.size_bytes for write in writes)
            self._write_rates.record(namespace, size_bytes, bytes_max)
        return result

    async def _update_quota_usage_and_commit(
        self, listers: ObjectLister, store: Store, txn: Txn, writes: Sequence[QuotaWrite]
    ) -> TxnResult:
        kind, item = writes[0].kind, writes[0].item
        if not await _list_quotas_limiting_kind(listers, kind, item):
            return await store.txn(txn)
        weight, usages = await self._requested_usages(writes)
        queue = self._quota_write_queue_for_namespace(listers, namespace_of(item))

        async def charge() -> list[QuotaUpdate]:
            cached = await _list_quotas_limiting_kind(listers, kind, item)
            latest = list(map(queue.latest_quota_version, cached))
            return await offload(weight, _charge_quotas, latest, writes, usages)

        # etcd reorders concurrent transactions, so most of a pipeline would fail.
        return await queue.commit_with_quota_updates(
            store, txn, charge, is_pipelined=not self._is_store_remote()
        )

    async def _requested_usages(
        self, writes: Sequence[QuotaWrite]
    ) -> tuple[int, list[_RequestedQuotaUsage]]:
        """Return the `kit.offload` weight of charging writes, and the usage of each."""
        total_weight, usages = 0, []
        for write in writes:
            weight = await _estimate_quota_evaluation_cpu_cost(write.kind, write.item)
            usage = await offload(weight, _requested_quota_usage, write, self._clock.now())
            if write.kind is RESOURCE_CLAIMS and write.old is None:
                total = usage.total | await self._extended_resource_usage(write.item)
                usage = usage._replace(total=total, increase=total)
            usages.append(usage)
            total_weight += weight
        return total_weight, usages

    async def _extended_resource_usage(self, claim: Object) -> ResourceList:
        if (listers := self._listers) is None:
            return {}
        classes, owner = await listers.list_objects(DEVICE_CLASSES), controller_of(claim)
        if classes and not await listers.has_objects_of_any_kind((RESOURCE_SLICES,)):
            classes = without_classes_of_node_resources(classes, await listers.list_objects(NODES))
        pod = None
        if owner is not None and owner["kind"] == PODS.kind:
            pod = await listers.get_from_cache_or_store(PODS, namespace_of(claim), owner["name"])
        return extended_resource_usage_of_claim(claim, classes, pod, self._clock.now())


async def _list_quotas_limiting_kind(
    listers: ObjectLister, kind: ResourceKind, item: Object
) -> list[ResourceQuota]:
    """Return the quotas of an object's namespace that may limit its kind."""
    return [
        quota
        for quota in await listers.list_objects(RESOURCE_QUOTAS, namespace_of(item))
        if _quota_may_apply_to_kind(quota, kind)
        # The last readable version of a quota cannot be charged: its revision is outdated.
        and not listers.is_object_unreadable(RESOURCE_QUOTAS, *key_of(quota))
    ]


async def _estimate_quota_evaluation_cpu_cost(kind: ResourceKind, item: Object) -> int:
    return await estimate_validation_cpu_cost(kind, item) if kind in (PODS, SERVICES) else 0


def _requested_quota_usage(write: QuotaWrite, now: datetime) -> _RequestedQuotaUsage:
    kind, item, old = write.kind, write.item, write.old
    if not _can_increase_usage(write):
        return _RequestedQuotaUsage({}, {}, (), None)
    total, scopes = quota_usage_of_object(kind, item, now), quota_scopes_of_object(kind, item)
    if old is None:
        return _RequestedQuotaUsage(total, total, scopes, None)
    increase = positive_resource_difference(total, quota_usage_of_object(kind, old, now))
    return _RequestedQuotaUsage(total, increase, scopes, quota_scopes_of_object(kind, old))


def _charge_quotas(
    quotas: list[ResourceQuota], writes: Sequence[QuotaWrite], usages: list[_RequestedQuotaUsage]
) -> list[QuotaUpdate]:
    """Charge one write after the other, and return the changed quotas. Raises `StatusError`."""
    charged = {name_of(quota): quota for quota in quotas}
    for write, usage in zip(writes, usages, strict=True):
        for _, new in _compute_quota_updates(list(charged.values()), write, usage):
            charged[name_of(new)] = new
    pairs = zip(quotas, charged.values(), strict=True)
    return [QuotaUpdate(old, new) for old, new in pairs if new is not old]


def _compute_quota_updates(
    quotas: list[ResourceQuota], write: QuotaWrite, usage: _RequestedQuotaUsage
) -> list[QuotaUpdate]:
    """Return the quotas that a write changes, with their new usage. Raises `StatusError`."""
    updates: list[QuotaUpdate] = []
    for quota in quotas:
        if not matches_scopes(quota, usage.scopes):
            continue
        was_counted = usage.old_scopes is not None and matches_scopes(quota, usage.old_scopes)
        needed = usage.increase if was_counted else usage.total
        hard = quota.get("status", {}).get("hard", {})
        names = quota_resource_names_for_kind(write.kind, hard, needed) if needed else []
        if write.growth_kib and matches_scopes(quota, ()):
            stored = stored_object_usage(int(write.old is None), write.growth_kib)
            needed, names = needed | stored, sorted({*names, *(hard.keys() & stored.keys())})
        if names and (used := _check_quota_and_add_usage(quota, write, names, needed)):
            status: ResourceQuotaStatus = {**quota["status"], "used": format_resources(used)}
            updates.append(QuotaUpdate(quota, {**quota, "status": status}))
    return updates


def _quota_may_apply_to_kind(quota: ResourceQuota, kind: ResourceKind) -> bool:
    hard = quota.get("status", {}).get("hard", {})
    names = (*object_count_usage(kind), OBJECT_BYTES, OBJECT_COUNT)
    return kind in EVALUATED_KINDS or not hard.keys().isdisjoint(names)


def _can_increase_usage(write: QuotaWrite) -> bool:
    """Return whether a write can increase the usage of a quota, apart from its stored size."""
    kind, item, old = write.kind, write.item, write.old
    if old is None:
        return kind.is_namespaced
    if kind not in (PERSISTENT_VOLUME_CLAIMS, PODS, SERVICES):
        return False
    old = object_in_notation_of(old, item)
    if item["spec"] == old["spec"]:
        return False
    if kind is PODS:
        return _pod_fields_affecting_quota(item["spec"]) != _pod_fields_affecting_quota(old["spec"])
    return True


def _pod_fields_affecting_quota(spec: PodSpec) -> tuple[ResourceList, ResourceList, bool]:
    """Return the parts of a pod spec on which its quota usage and quota scopes depend."""
    requests, limits = pod_requests(spec), pod_limits(spec)
    return requests, limits, "activeDeadlineSeconds" in spec


def _check_quota_and_add_usage(
    quota: ResourceQuota, write: QuotaWrite, names: list[str], usage: ResourceList
) -> ResourceList | None:
    """Return a quota's `status.used` plus an object's usage, or None if that changes nothing.

    Raises `StatusError` if the quota would be exceeded.
    """
    kind, item, status = write.kind, write.item, quota.get("status", {})
    hard, used = status.get("hard", {}), parse_resources(status.get("used"))
    object_name, quota_name = name_of(item), name_of(quota)
    if kind is PODS and (missing := describe_missing_requests_and_limits(item["spec"], names)):
        raise forbidden(kind, object_name, f"failed quota: {quota_name}: must specify {missing}")
    if not used.keys() >= set(names):
        message = f"status unknown for quota: {quota_name}, resources: {','.join(names)}"
        raise forbidden(kind, object_name, message)
    requested = {name: usage[name] for name in names if name in usage and usage[name].nano}
    if not requested:
        return None
    total, limited = add_resources(used, requested), parse_resources(hard)
    if exceeded := [name for name in requested if total[name].nano > limited[name].nano]:
        sections = ("requested", requested), ("used", used), ("limited", limited)
        details = (
            f"{label}: {','.join(f'{name}={amounts[name]}' for name in exceeded)}"
            for label, amounts in sections
        )
        raise forbidden(kind, object_name, f"exceeded quota: {quota_name}, {', '.join(details)}")
    return total


def describe_missing_requests_and_limits(spec: PodSpec, names: list[str]) -> str:
    """List the containers that lack a CPU or memory request or limit that a quota requires.

    Follows the pod evaluator's `Constraints`. Returns "" if there are none.
    """
    if spec.get("resources"):
        return ""
    missing: list[str] = []
    for name in names:
        side, _, resource = name.rpartition(".")
        if side not in ("", "requests", "limits") or resource not in ("cpu", "memory"):
            continue
        section: Literal["limits", "requests"] = "limits" if side == "limits" else "requests"
        containers = sorted(
            container["name"]
            for container in init_and_regular_containers(spec)
            if resource not in container.get("resources", {}).get(section, {})
        )
        if containers:
            missing.append(f"{name} for: {','.join(containers)}")
    return "; ".join(missing)
