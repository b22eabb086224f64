"""Charges the quotas of a namespace for an object, in the transaction that writes it.

An update costs what the object uses more than before. What it gives back, a controller counts.

The transaction requires that the quotas are as they were, so two servers never use the same rest.
On one server, such writes in a namespace with quotas wait for each other.
"""

from __future__ import annotations

import asyncio
from contextlib import asynccontextmanager, nullcontext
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
from decube.parts.orchestrator.model.resource_lists import (
    ResourceList,
    add_resources,
    format_resources,
    parse_resources,
    pod_limits,
    pod_requests,
    subtract_resources,
)
from decube.parts.orchestrator.registry.quotas.evaluator import concerned, matches_scopes, usage_of
from decube.parts.orchestrator.registry.storage.rows import encode
from decube.parts.orchestrator.registry.storage.transactions import (
    NO_EXTRA_OPERATIONS,
    ExtraOperations,
    revision_equals,
)
from decube.parts.orchestrator.registry.weights import weight_of
from decube.store.types import Put

if TYPE_CHECKING:
    from collections.abc import AsyncIterator
    from contextlib import AbstractAsyncContextManager

    from decube.kit.clock import Clock
    from decube.parts.orchestrator.model.kinds import ResourceKind
    from decube.parts.orchestrator.model.metadata import Object
    from decube.parts.orchestrator.registry.cache.listers import Listers


_FREE: Final = nullcontext(NO_EXTRA_OPERATIONS)
_QUOTAS: Final = (RESOURCE_QUOTAS,)


class Charging:
    """Charges quotas. Without `known` there are none."""

    def __init__(self, known: Listers | None, clock: Clock) -> None:
        self._known = known
        self._clock = clock
        self._locks: WeakValueDictionary[str, asyncio.Lock] = WeakValueDictionary()

    def charge(
        self, kind: ResourceKind, item: Object, before: Object | None = None
    ) -> AbstractAsyncContextManager[ExtraOperations]:
        """Return what the transaction must do besides. Raises `Refused`."""
        if (
            self._known is None
            or not kind.is_namespaced
            or self._known.is_without(_QUOTAS)
            or (before is not None and not _can_cost(kind, item, before))
        ):
            return _FREE
        return self._charge(self._known, kind, item, before)

    @asynccontextmanager
    async def _charge(
        self, known: Listers, kind: ResourceKind, item: Object, before: Object | None
    ) -> AsyncIterator[ExtraOperations]:
        namespace = item["metadata"].get("namespace", "")
        if not await known.all(RESOURCE_QUOTAS, namespace):
            yield NO_EXTRA_OPERATIONS
            return
        lock = self._locks.setdefault(namespace, asyncio.Lock())
        async with lock:
            # The last readable version of a quota cannot be charged: its revision is outdated.
            quotas = [
                quota
                for quota in await known.all(RESOURCE_QUOTAS, namespace)
                if not known.is_unreadable(RESOURCE_QUOTAS, *_place(quota))
            ]
            weight = await weight_of(kind, item) if kind in (PODS, SERVICES) else 0
            yield await offload(weight, self._charges, kind, item, before, quotas)

    def _charges(
        self, kind: ResourceKind, item: Object, before: Object | None, quotas: list[Object]
    ) -> ExtraOperations:
        now = self._clock.now()
        usage = usage_of(kind, item, now)
        more = usage if before is None else subtract_resources(usage, usage_of(kind, before, now))
        changed = []
        for quota in quotas:
            if not matches_scopes(quota, kind, item):
                continue
            was_counted = before is not None and matches_scopes(quota, kind, before)
            needed = more if was_counted else usage
            if needed and (used := _used(quota, kind, item, needed)):
                changed.append(
                    {**quota, "status": {**quota["status"], "used": format_resources(used)}}
                )
        places = [(one, RESOURCE_QUOTAS.key(*_place(one))) for one in changed]
        return ExtraOperations(
            tuple(
                revision_equals(key, int(one["metadata"]["resourceVersion"])) for one, key in places
            ),
            tuple(Put(key, encode(RESOURCE_QUOTAS, one)) for one, key in places),
        )


def _can_cost(kind: ResourceKind, item: Object, before: Object) -> bool:
    """Return whether an update can need more of a quota."""
    if kind in (PERSISTENT_VOLUME_CLAIMS, SERVICES):
        return bool(item["spec"] != before["spec"])
    return kind is PODS and _size(item["spec"]) != _size(before["spec"])


def _size(spec: Object) -> tuple[ResourceList, ResourceList, bool]:
    """Return what quotas count of a pod that has not ended."""
    requests, limits = pod_requests(spec), pod_limits(spec)
    return requests, limits, "activeDeadlineSeconds" in spec


def _place(item: Object) -> tuple[str, str]:
    return item["metadata"]["namespace"], item["metadata"]["name"]


def _used(
    quota: Object, kind: ResourceKind, item: Object, usage: ResourceList
) -> ResourceList | None:
    """Return what is used with an object; None if it needs nothing more. Raises `Refused`."""
    status = quota.get("status", {})
    hard, used = status.get("hard", {}), parse_resources(status.get("used"))
    names = concerned(kind, hard, usage)
    about, title = item["metadata"]["name"], quota["metadata"]["name"]
    if kind is PODS and (fault := _missing(item["spec"], names)):
        raise forbidden(kind, about, f"failed quota: {title}: must specify {fault}")
    if not used.keys() >= set(names):
        text = f"status unknown for quota: {title}, resources: {','.join(names)}"
        raise forbidden(kind, about, text)
    requested = {name: usage[name] for name in names if name in usage and usage[name].nano}
    if not requested:
        return None
    total, limited = add_resources(used, requested), parse_resources(hard)
    if exceeded := [name for name in requested if total[name].nano > limited[name].nano]:
        parts = ("requested", requested), ("used", used), ("limited", limited)
        shown = (
            f"{part}: {','.join(f'{name}={amounts[name]}' for name in exceeded)}"
            for part, amounts in parts
        )
        raise forbidden(kind, about, f"exceeded quota: {title}, {', '.join(shown)}")
    return total


def _missing(spec: Object, names: list[str]) -> str:
    """Return which containers must say what they need, because a quota counts that."""
    if spec.get("resources"):
        return ""
    found: list[str] = []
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
            found.append(f"{name} for: {','.join(containers)}")
    return "; ".join(found)
