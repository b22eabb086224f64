"""Enforces ResourceQuotas: adds an object's usage in the transaction that writes the object.

An update is charged only for its increase; the quota controller accounts for decreases. The
transaction requires each quota to be unchanged, so two servers cannot both use the remainder.
Within one server, the writes that the quotas of a namespace may limit are serialized.
"""

from __future__ import annotations

import asyncio
from contextlib import AbstractAsyncContextManager, asynccontextmanager, nullcontext
from typing import TYPE_CHECKING, Final
from weakref import WeakValueDictionary

from decube.kit.offload import offload
from decube.parts.orchestrator.model.errors import forbidden
from decube.parts.orchestrator.model.kinds import (
    PERSISTENT_VOLUME_CLAIMS,
    PODS,
    RESOURCE_QUOTAS,
    SERVICES,
)
from decube.parts.orchestrator.model.metadata import Object, key_of, name_of
from decube.parts.orchestrator.model.resource_lists import (
    ResourceList,
    add_resources,
    format_resources,
    parse_resources,
    pod_limits,
    pod_requests,
    positive_resource_difference,
)
from decube.parts.orchestrator.registry.cpu_cost import estimate_validation_cpu_cost
from decube.parts.orchestrator.registry.quotas.evaluator import (
    EVALUATED_KINDS,
    matches_scopes,
    object_count_usage,
    quota_resource_names_for_kind,
    quota_scopes_of_object,
    quota_usage_of_object,
)
from decube.parts.orchestrator.registry.storage.rows import encode_for_storage
from decube.parts.orchestrator.registry.storage.transactions import (
    NO_EXTRA_OPERATIONS,
    ExtraTxnOperations,
)
from decube.store.types import Put, has_revision

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from decube.kit.clock import Clock
    from decube.parts.orchestrator.model.api import PodSpec, ResourceQuota
    from decube.parts.orchestrator.model.kinds import ResourceKind
    from decube.parts.orchestrator.registry.cache.listers import ObjectLister


_NO_CHARGE: Final = nullcontext(NO_EXTRA_OPERATIONS)
_QUOTAS: Final = (RESOURCE_QUOTAS,)


class QuotaEnforcer:
    """Checks writes against quotas, like the ResourceQuota admission plugin."""

    def __init__(self, listers: ObjectLister | None, clock: Clock) -> None:
        self._listers = listers
        self._clock = clock
        self._locks: WeakValueDictionary[str, asyncio.Lock] = WeakValueDictionary()

    def charge(
        self, kind: ResourceKind, item: Object, old: Object | None = None
    ) -> AbstractAsyncContextManager[ExtraTxnOperations]:
        """Return an async context manager that charges a write to its namespace's ResourceQuotas.

        It yields the transaction operations that update their `status.used`, or raises a 403
        `StatusError` if a quota would be exceeded.
        """
        if (
            self._listers is None
            or not kind.is_namespaced
            or self._listers.are_caches_synced_and_empty(_QUOTAS)
            or (old is not None and not _update_can_increase_usage(kind, item, old))
        ):
            return _NO_CHARGE
        return self._lock_and_charge_quotas(self._listers, kind, item, old)

    @asynccontextmanager
    async def _lock_and_charge_quotas(
        self, listers: ObjectLister, kind: ResourceKind, item: Object, old: Object | None
    ) -> AsyncIterator[ExtraTxnOperations]:
        namespace = item["metadata"].get("namespace", "")
        quotas = await listers.list_objects(RESOURCE_QUOTAS, namespace)
        if not any(_may_limit_kind(quota, kind) for quota in quotas):
            yield NO_EXTRA_OPERATIONS
            return
        lock = self._locks.setdefault(namespace, asyncio.Lock())
        async with lock:
            # The last readable version of a quota cannot be charged: its revision is outdated.
            quotas = [
                quota
                for quota in await listers.list_objects(RESOURCE_QUOTAS, namespace)
                if not listers.is_object_unreadable(RESOURCE_QUOTAS, *key_of(quota))
            ]
            weight = (
                await estimate_validation_cpu_cost(kind, item) if kind in (PODS, SERVICES) else 0
            )
            yield await offload(weight, self._build_quota_usage_updates, kind, item, old, quotas)

    def _build_quota_usage_updates(
        self, kind: ResourceKind, item: Object, old: Object | None, quotas: list[ResourceQuota]
    ) -> ExtraTxnOperations:
        now = self._clock.now()
        usage = quota_usage_of_object(kind, item, now)
        increase = (
            usage
            if old is None
            else positive_resource_difference(usage, quota_usage_of_object(kind, old, now))
        )
        scopes = quota_scopes_of_object(kind, item)
        old_scopes = () if old is None else quota_scopes_of_object(kind, old)
        changed: list[ResourceQuota] = []
        for quota in quotas:
            if not matches_scopes(quota, scopes):
                continue
            was_counted = old is not None and matches_scopes(quota, old_scopes)
            needed = increase if was_counted else usage
            if needed and (used := _check_quota_and_add_usage(quota, kind, item, needed)):
                changed.append(
                    {**quota, "status": {**quota["status"], "used": format_resources(used)}}
                )
        keyed = [(quota, RESOURCE_QUOTAS.key(*key_of(quota))) for quota in changed]
        return ExtraTxnOperations(
            tuple(
                has_revision(key, int(quota["metadata"]["resourceVersion"])) for quota, key in keyed
            ),
            tuple(Put(key, encode_for_storage(RESOURCE_QUOTAS, quota)) for quota, key in keyed),
        )


def _may_limit_kind(quota: ResourceQuota, kind: ResourceKind) -> bool:
    hard = quota.get("status", {}).get("hard", {})
    return kind in EVALUATED_KINDS or not hard.keys().isdisjoint(object_count_usage(kind))


def _update_can_increase_usage(kind: ResourceKind, item: Object, old: Object) -> bool:
    """Return whether an update can increase an object's quota usage."""
    if kind not in (PERSISTENT_VOLUME_CLAIMS, PODS, SERVICES) or item["spec"] == old["spec"]:
        return False
    if kind is PODS:
        return _pod_fields_affecting_quota(item["spec"]) != _pod_fields_affecting_quota(old["spec"])
    return True


def _pod_fields_affecting_quota(spec: PodSpec) -> tuple[ResourceList, ResourceList, bool]:
    """Return the parts of a pod spec on which its quota usage and quota scopes depend."""
    requests, limits = pod_requests(spec), pod_limits(spec)
    return requests, limits, "activeDeadlineSeconds" in spec


def _check_quota_and_add_usage(
    quota: ResourceQuota, kind: ResourceKind, item: Object, usage: ResourceList
) -> ResourceList | None:
    """Return a quota's `status.used` plus an object's usage, or None if that changes nothing.

    Raises `StatusError` if the quota would be exceeded.
    """
    status = quota.get("status", {})
    hard, used = status.get("hard", {}), parse_resources(status.get("used"))
    names = quota_resource_names_for_kind(kind, hard, usage)
    object_name, quota_name = name_of(item), name_of(quota)
    if kind is PODS and (missing := _describe_missing_requests_and_limits(item["spec"], names)):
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


def _describe_missing_requests_and_limits(spec: PodSpec, names: list[str]) -> str:
    """List the containers that lack a CPU or memory request or limit that a quota requires.

    Follows the pod evaluator's `Constraints`. Returns "" if there are none.
    """
    if spec.get("resources"):
        return ""
    missing: list[str] = []
    for name in names:
        side, _, resource = name.rpartition(".")
        if resource not in ("cpu", "memory"):
            continue
        containers = sorted(
            container["name"]
            for container in (*(spec["containers"] or ()), *spec.get("initContainers", ()))
            if resource not in container.get("resources", {}).get(side or "requests", {})
        )
        if containers:
            missing.append(f"{name} for: {','.join(containers)}")
    return "; ".join(missing)
