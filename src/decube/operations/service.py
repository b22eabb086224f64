"""Lists, awaits and cancels the long operations of all parts, as far as a user may.

Each operation needs the permission of its kind in its namespace. An earlier namespace of the same
name may have been another team's, so its operations need that permission in the whole cluster.
"""

from __future__ import annotations

from dataclasses import dataclass
from functools import cache
from typing import TYPE_CHECKING, Final

from msgspec.structs import replace

from decube.kit.errors import Conflict, DecubeError, Invalid, NotFound
from decube.model.operations import OperationStatusList

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Sequence

    from decube.access.permissions import Permission
    from decube.kit.clock import Clock
    from decube.model.operations import OperationStatus
    from decube.serving.operation_source import OperationSource
    from decube.serving.rest.cluster_routes import RouteCaller

    FindNamespaceUid = Callable[[str], Awaitable[str]]

LIMIT_DEFAULT: Final = 100
LIMIT_MAX: Final = 1000
_WAIT_S: Final = 2.0
_POLL_S: Final = 0.25


@dataclass(frozen=True, slots=True, kw_only=True)
class OperationQuery:
    """Which operations to list. An empty field selects all."""

    kind: str = ""
    namespace: str = ""
    id: str = ""
    is_unfinished: bool = False

    def matches(self, status: OperationStatus) -> bool:
        """Return whether an operation is selected."""
        return (
            self.kind in ("", status.kind)
            and self.namespace in ("", status.namespace)
            and self.id in ("", status.id)
            and not (self.is_unfinished and status.has_ended)
        )


class Operations:
    """The requests of users. All methods raise `DecubeError`, and what `caller.require` does."""

    def __init__(
        self, sources: Sequence[OperationSource], find_namespace_uid: FindNamespaceUid, clock: Clock
    ) -> None:
        """`find_namespace_uid` returns "" for a namespace that does not exist."""
        self._sources = sources
        self._find_namespace_uid = find_namespace_uid
        self._clock = clock

    async def list(
        self, caller: RouteCaller, query: OperationQuery, limit: int = 0
    ) -> OperationStatusList:
        """Return the operations that a user may see. One failing source hides no other."""
        if not 0 <= limit <= LIMIT_MAX:
            raise Invalid(f"limit {limit} is not 1 to {LIMIT_MAX}", field="limit")
        found: list[OperationStatus] = []
        warnings = []
        for source in [self._source_of(query.kind)] if query.kind else self._sources:
            try:
                found += await self._find_visible(caller, source, query)
            except DecubeError as error:
                # The cause can name another team's row.
                cause = f": {error.message}" if caller.is_allowed(source.permission) else ""
                warnings.append(f"cannot read the kinds {', '.join(source.kinds)}{cause}")
        found.sort(key=_order)
        first = found[: limit or LIMIT_DEFAULT]
        return OperationStatusList(operations=first, count=len(found), warnings=warnings)

    async def get(
        self, caller: RouteCaller, query: OperationQuery, *, waits: bool = False
    ) -> OperationStatus:
        """Return one operation. With `waits`, an active one gets a moment to change."""
        source = self._source_of(query.kind)
        caller.require(source.permission, _scope_of(source, query.namespace))
        first = current = await self._get(caller, source, query)
        deadline_s = self._clock.monotonic_s() + (_WAIT_S if waits else 0)
        while current.is_active and current == first and self._clock.monotonic_s() < deadline_s:
            await self._clock.sleep(_POLL_S)
            current = await self._get(caller, source, query)
        return current

    async def cancel(self, caller: RouteCaller, query: OperationQuery) -> OperationStatus:
        """Cancel an operation, and return it. Its last step may still be ending."""
        source = self._source_of(query.kind)
        if source.cancellation is not None:
            caller.require(source.cancellation.permission, _scope_of(source, query.namespace))
        status = await self.get(caller, query)
        if status.has_ended:
            raise Conflict(f"the {status.title} has already ended: it is {status.phase}")
        if source.cancellation is None or status.cancel_obstacle:
            raise Conflict(f"the {status.title} cannot be cancelled: {status.cancel_obstacle}")
        await source.cancellation.run(status, caller.user.name)
        status = await self._get(caller, source, query)
        if status.has_ended and status.phase != "Cancelled":
            raise Conflict(f"the {status.title} has ended meanwhile: it is {status.phase}")
        return status

    def _source_of(self, kind: str) -> OperationSource:
        for source in self._sources:
            if kind in source.kinds:
                return source
        known = ", ".join(sorted(name for source in self._sources for name in source.kinds))
        raise Invalid(f"the kind {kind[:100]!r} is none of {known}", field="kind")

    async def _get(
        self, caller: RouteCaller, source: OperationSource, query: OperationQuery
    ) -> OperationStatus:
        for status in await self._find_visible(caller, source, query):
            if status.namespace == query.namespace:
                return status
        where = query.namespace or "the cluster"
        step = "see `decube status operations list`"
        raise NotFound(f"{where} has no {query.kind} {query.id}: {step}")

    async def _find_visible(
        self, caller: RouteCaller, source: OperationSource, query: OperationQuery
    ) -> Sequence[OperationStatus]:
        if query.namespace and not source.is_namespaced:
            return []
        can_see_some = source.is_namespaced and not query.namespace
        if not can_see_some and not caller.is_allowed(source.permission, query.namespace):
            return []
        access = _Access(caller, self._find_namespace_uid)
        return [
            replace(status, cancel_obstacle=await _cancel_obstacle(status, source, access))
            for status in await source.find(query.namespace, query.id)
            if query.matches(status) and await access.allows(source.permission, status)
        ]


class _Access:
    """What one user may do with operations. It remembers its lookups, so it serves one request."""

    def __init__(self, caller: RouteCaller, find_namespace_uid: FindNamespaceUid) -> None:
        self.allows_in = cache(caller.is_allowed)
        self._find_namespace_uid = find_namespace_uid
        self._uids: dict[str, str] = {}

    async def allows(self, permission: Permission, status: OperationStatus) -> bool:
        if self.allows_in(permission, ""):
            return True
        namespace = status.namespace
        if not status.namespace_uid or not self.allows_in(permission, namespace):
            return False
        if namespace not in self._uids:
            self._uids[namespace] = await self._find_namespace_uid(namespace)
        return status.namespace_uid == self._uids[namespace]


def _scope_of(source: OperationSource, namespace: str) -> str:
    """Return where to authorize: a role in a namespace does not count for the cluster."""
    return namespace if source.is_namespaced else ""


async def _cancel_obstacle(
    status: OperationStatus, source: OperationSource, access: _Access
) -> str:
    """Say why this user cannot cancel it, so that no client needs to know the rules."""
    if status.has_ended:
        return "it has ended"
    if status.cancel_obstacle or source.cancellation is None:
        return status.cancel_obstacle
    needed = source.cancellation.permission
    if await access.allows(needed, status):
        return ""
    obstacle = f"that needs `{needed.verb}` on {needed.resource}"
    if access.allows_in(needed, status.namespace):
        return f"{obstacle} in the whole cluster, since it belongs to an earlier namespace"
    return obstacle


def _order(status: OperationStatus) -> tuple[bool, float]:
    return status.has_ended, -status.created_at.timestamp() if status.created_at else 0.0
