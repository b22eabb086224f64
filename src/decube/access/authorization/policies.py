"""Watch caches of the stored roles and bindings, one for each kind.

Bindings are indexed by namespace and subject, so a lookup does not depend on other bindings.
"""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Any, Final

import msgspec

from decube.access.authorization.kinds import (
    CLUSTER_ROLE_BINDINGS,
    CLUSTER_ROLES,
    ROLE_BINDINGS,
    ROLES,
)
from decube.access.authorization.rules import Rule
from decube.access.authorization.types import (
    AnyBinding,
    AnyRole,
    ClusterRole,
    ClusterRoleBinding,
    Role,
    RoleBinding,
    RoleRef,
    Subject,
)
from decube.kit.errors import Corrupt, Invalid
from decube.kit.tasks import wait_at_most
from decube.kit.text import escape_bytes
from decube.model.selector import Selector
from decube.objects.cache import Cache
from decube.objects.codec import Codec
from decube.store.types import Revision

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator

    from decube.kit.clock import Clock
    from decube.model.metadata import Resource
    from decube.objects.codec import UnreadableRows
    from decube.objects.kind import Kind
    from decube.store.protocol import Store
    from decube.store.types import KeyValue

_SEEN_S_MAX: Final = 5.0
_BY_SUBJECT: Final = "subject"
_BY_LABEL_KEY: Final = "label-key"


class CachedRole(msgspec.Struct, frozen=True):
    """A role in the watch cache. Only an aggregated ClusterRole has `selectors`."""

    name: str
    rules: tuple[Rule, ...]
    labels: dict[str, str]
    selectors: tuple[Selector, ...] | None


class CachedBinding(msgspec.Struct, frozen=True):
    """A binding in the watch cache. Without a namespace, it is a ClusterRoleBinding."""

    name: str
    namespace: str
    role: RoleRef
    subjects: tuple[Subject, ...]


class PolicyCaches:
    """The watch caches of all roles and bindings. Used on one event loop."""

    def __init__(self, store: Store, unreadable: UnreadableRows, clock: Clock) -> None:
        by_subject = {_BY_SUBJECT: _subject_keys}
        self._roles = Cache(store, ROLES.scope(), view=_view(ROLES, unreadable, _role), clock=clock)
        self.cluster_roles = Cache(
            store,
            CLUSTER_ROLES.scope(),
            view=_view(CLUSTER_ROLES, unreadable, _role),
            indexes={_BY_LABEL_KEY: lambda role: role.labels},
            clock=clock,
        )
        self._bindings = Cache(
            store,
            ROLE_BINDINGS.scope(),
            view=_view(ROLE_BINDINGS, unreadable, _to_cached_binding),
            indexes=by_subject,
            clock=clock,
        )
        self.cluster_bindings = Cache(
            store,
            CLUSTER_ROLE_BINDINGS.scope(),
            view=_view(CLUSTER_ROLE_BINDINGS, unreadable, _to_cached_binding),
            indexes=by_subject,
            clock=clock,
        )
        self.caches = (self._roles, self.cluster_roles, self._bindings, self.cluster_bindings)

    @property
    def changes(self) -> int:
        """A counter that increases whenever a role or binding changes."""
        return (
            self._roles.changes
            + self.cluster_roles.changes
            + self._bindings.changes
            + self.cluster_bindings.changes
        )

    @property
    def role_changes(self) -> int:
        """A counter that increases whenever a role changes."""
        return self._roles.changes + self.cluster_roles.changes

    async def run(self) -> None:
        """Watch the store until cancelled, or until the store is closed."""
        async with asyncio.TaskGroup() as tasks:
            for cache in self.caches:
                tasks.create_task(cache.run())

    async def wait_until_loaded(self) -> None:
        """Wait until all four caches have synced."""
        for cache in self.caches:
            await cache.wait_until_loaded()

    async def wait_until_seen(self, written: AnyRole | AnyBinding) -> None:
        """Wait, with a timeout, until the caches contain a written role or binding."""
        await self.wait_until(type(written), Revision(written.metadata.resource_version))

    async def wait_until(self, kind: type[Resource], revision: Revision) -> None:
        """Wait, with a timeout, until the cache of a kind has reached a revision."""
        caches: dict[type[Resource], Cache[Any]] = {
            Role: self._roles,
            ClusterRole: self.cluster_roles,
            RoleBinding: self._bindings,
            ClusterRoleBinding: self.cluster_bindings,
        }
        await wait_at_most(caches[kind].wait_until(revision), _SEEN_S_MAX)

    def role(self, ref: RoleRef, namespace: str) -> CachedRole | None:
        """Return the role to which a binding of a namespace refers."""
        if ref.kind == "ClusterRole":
            entry = self.cluster_roles.get(f"{CLUSTER_ROLES.root}{ref.name}".encode())
        else:
            entry = self._roles.get(f"{ROLES.root}{namespace}/{ref.name}".encode())
        return None if entry is None else entry.view

    def select_cluster_roles(self, selector: Selector) -> Iterator[CachedRole]:
        """Return the ClusterRoles that match a label selector."""
        cache, required = self.cluster_roles, selector.required_labels
        entries = cache.select(_BY_LABEL_KEY, required[0][0]) if required else cache.entries()
        return (entry.view for entry in entries if selector.matches(entry.view.labels))

    def bindings(self) -> Iterator[CachedBinding]:
        """Return all bindings."""
        for cache in (self.cluster_bindings, self._bindings):
            for entry in cache.entries():
                yield entry.view

    def bindings_of(self, subject: str, namespace: str) -> Iterator[CachedBinding]:
        """Return a subject's ClusterRoleBindings, and its RoleBindings in a namespace."""
        for entry in self.cluster_bindings.select(_BY_SUBJECT, f"/{subject}"):
            yield entry.view
        if namespace:
            for entry in self._bindings.select(_BY_SUBJECT, f"{namespace}/{subject}"):
                if entry.view.namespace == namespace:
                    yield entry.view

    def namespaces_of(self, subject: str) -> Iterator[str]:
        """Return the namespace of each RoleBinding of a subject."""
        return (entry.view.namespace for entry in self._bindings.select(_BY_SUBJECT, subject))


def _role(obj: AnyRole) -> CachedRole:
    selectors = None
    if isinstance(obj, ClusterRole) and obj.aggregation_rule is not None:
        label_selectors = obj.aggregation_rule.cluster_role_selectors
        selectors = tuple(selector.selector() for selector in label_selectors)
    metadata = obj.metadata
    return CachedRole(metadata.name, obj.rules or (), metadata.labels, selectors)


def _to_cached_binding(obj: AnyBinding) -> CachedBinding:
    metadata = obj.metadata
    return CachedBinding(metadata.name, metadata.namespace, obj.role_ref, obj.subjects or ())


def _subject_keys(binding: CachedBinding) -> Iterable[str]:
    keys = {subject.key(binding.namespace) for subject in binding.subjects}
    return keys | {f"{binding.namespace}/{key}" for key in keys}


def _view[V, T: Resource](
    kind: Kind[T], unreadable: UnreadableRows, view: Callable[[T], V]
) -> Callable[[KeyValue], V]:
    codec = Codec(kind, unreadable)

    def read(row: KeyValue) -> V:
        obj = codec.decode(row)
        try:
            return view(obj)
        except Invalid as error:
            raise Corrupt(f"{escape_bytes(row.key)}: {error.message}") from error

    return read
