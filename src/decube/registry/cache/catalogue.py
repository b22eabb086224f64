"""The kinds that the API currently serves, like a `RESTMapper`."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.kube.kinds import ResourceKind, built_in_kinds

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Mapping, Sequence

    KindsByGroup = Mapping[str, Sequence[ResourceKind]]

_NO_CUSTOM_KINDS: Final[KindsByGroup] = {}
_LAST_GROUP: Final = "apps.decube.io"


class ApiGroupKindIndex:
    """The served kinds of one API group. Instances never change, so derived data can be cached."""

    def __init__(self, built_in: Sequence[ResourceKind], custom: Sequence[ResourceKind]) -> None:
        kinds = (*built_in, *custom)
        self.custom_kinds = custom
        self.by_resource = {(kind.version, kind.resource): kind for kind in kinds}
        # Like client-go's RESTMapper, it also accepts a kind in lower case.
        self.by_kind = {kind.kind.lower(): kind for kind in reversed(kinds)}
        self.by_kind |= {kind.kind: kind for kind in reversed(kinds)}
        self.by_version: dict[str, list[ResourceKind]] = {}
        """The kinds of each version, the preferred version first."""
        for kind in self.by_resource.values():
            self.by_version.setdefault(kind.version, []).append(kind)


class KindCatalogue:
    """Finds the served built-in and custom kinds by resource, kind or storage key prefix.

    After `invalidate`, the callback `custom_kinds_by_group` supplies the kinds of established CRDs.
    Only the API groups for which it returns a new list are reindexed, so a CRD change leaves the
    other groups alone.
    """

    def __init__(self, virtual_kinds: Sequence[ResourceKind] = ()) -> None:
        """`virtual_kinds` are served without being stored, such as `PodMetrics`."""
        self.custom_kinds_by_group: Callable[[], KindsByGroup] = lambda: _NO_CUSTOM_KINDS
        self._indexed = _NO_CUSTOM_KINDS
        self._is_stale = False
        self._built_in: dict[str, list[ResourceKind]] = {}
        self._built_in_by_prefix: dict[str, ResourceKind] = {}
        self._custom_by_prefix: dict[str, ResourceKind] = {}
        for kind in (*built_in_kinds(), *virtual_kinds):
            self._built_in.setdefault(kind.group, []).append(kind)
            self._built_in_by_prefix.setdefault(kind.key_prefix, kind)
        self._groups = {
            name: ApiGroupKindIndex(kinds, ()) for name, kinds in self._built_in.items()
        }

    def __iter__(self) -> Iterator[ResourceKind]:
        return (kind for group in self.groups().values() for kind in group.by_resource.values())

    def invalidate(self) -> None:
        """Mark the custom kinds stale after a CRD change, so the next lookup reloads them."""
        self._is_stale = True

    def groups(self) -> Mapping[str, ApiGroupKindIndex]:
        """Return the served API groups: the built-in ones, then the others by name, and ours."""
        if self._is_stale:
            self._reindex_changed_api_groups(self.custom_kinds_by_group())
            self._is_stale = False
        return self._groups

    def custom_kinds(self) -> list[ResourceKind]:
        """Return the kinds of established CRDs, the preferred version of each group first."""
        return [kind for group in self.groups().values() for kind in group.custom_kinds]

    def resolve_group_version_resource(
        self, group: str, version: str, resource: str
    ) -> ResourceKind | None:
        """Return the kind of a `GroupVersionResource`."""
        found = self.groups().get(group)
        return None if found is None else found.by_resource.get((version, resource))

    def resolve_group_version_kind(self, api_version: str, kind: str) -> ResourceKind | None:
        """Return the kind of a `GroupVersionKind`."""
        group, _, version = api_version.rpartition("/")
        found = self.groups().get(group)
        kinds = () if found is None else found.by_version.get(version, ())
        return next((served for served in kinds if served.kind == kind), None)

    def versions_of_resource(self, group: str, resource: str) -> list[ResourceKind]:
        """Return all served versions of a `GroupResource`."""
        found = self.groups().get(group)
        kinds = () if found is None else found.by_resource.values()
        return [served for served in kinds if served.resource == resource]

    def resolve_group_kind(self, group: str, kind: str) -> ResourceKind | None:
        """Return the preferred version of a `GroupKind`."""
        found = self.groups().get(group)
        return None if found is None else found.by_kind.get(kind)

    def find_by_storage_prefix(self, key_prefix: str) -> ResourceKind | None:
        """Return the preferred version of the kind that is stored under a key prefix."""
        self.groups()
        return self._built_in_by_prefix.get(key_prefix) or self._custom_by_prefix.get(key_prefix)

    def _reindex_changed_api_groups(self, custom: KindsByGroup) -> None:
        groups, indexed = dict(self._groups), self._indexed
        changed = [
            name for name in {*indexed, *custom} if custom.get(name) is not indexed.get(name)
        ]
        for name in changed:
            for kind in indexed.get(name, ()):
                self._custom_by_prefix.pop(kind.key_prefix, None)
            kinds = custom.get(name, ())
            self._custom_by_prefix |= {kind.key_prefix: kind for kind in reversed(kinds)}
            groups[name] = ApiGroupKindIndex(self._built_in.get(name, ()), kinds)
        if custom.keys() != indexed.keys():
            # For a name that two groups have, clients take the first: Argo CD's `applications`.
            others = custom.keys() - self._built_in.keys()
            names = *self._built_in, *sorted(others, key=lambda name: (name == _LAST_GROUP, name))
            groups = {name: groups[name] for name in names}
        self._indexed, self._groups = custom, groups
