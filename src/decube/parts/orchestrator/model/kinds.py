"""The kinds of objects that the API serves: those of `resources.json`, and those of users."""

from __future__ import annotations

from dataclasses import dataclass, field
from functools import cache
from importlib.resources import files
from typing import TYPE_CHECKING, Any, Final

import msgspec

from decube.parts.orchestrator.model import schema

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Mapping, Sequence

    from decube.parts.orchestrator.registry.custom.types import CustomType

Object = dict[str, Any]
"""An object as in JSON."""
_ROOT: Final = "/decube/kubernetes/"
# Pods are shared with the flat API. The newest version of a kind says how it is stored.
_OTHER_ROOTS: Final = {
    ("", "pods"): "/decube/pods/",
    ("events.k8s.io", "events"): f"{_ROOT}core/events/",
}


@dataclass(frozen=True, slots=True)
class Subresource:
    """A part of an object with its own URL, and the kind of its bodies."""

    name: str
    kind: str
    api_version: str
    verbs: tuple[str, ...]


@dataclass(frozen=True, slots=True, eq=False)
class ResourceKind:
    """One kind in one version of its group. `resource` is its name in URLs, in the plural.

    A kind that users defined has a `custom` type, all others have theirs in the schema.
    """

    group: str
    version: str
    resource: str
    kind: str
    is_namespaced: bool
    verbs: tuple[str, ...]
    short_names: tuple[str, ...] = ()
    categories: tuple[str, ...] = ()
    subresources: Mapping[str, Subresource] = field(default_factory=dict)
    root: str = ""
    singular: str = ""
    list_kind: str = ""
    custom: CustomType | None = None
    api_version: str = field(init=False, default="")
    """The `apiVersion` of the objects."""
    title: str = field(init=False, default="")
    """The resource with its group, as in messages: `deployments.apps`."""

    def __post_init__(self) -> None:
        """Derive where the objects are stored, and the usual names."""
        api_version = f"{self.group}/{self.version}" if self.group else self.version
        object.__setattr__(self, "api_version", api_version)
        title = f"{self.resource}.{self.group}" if self.group else self.resource
        object.__setattr__(self, "title", title)
        object.__setattr__(self, "singular", self.singular or self.kind.lower())
        object.__setattr__(self, "list_kind", self.list_kind or f"{self.kind}List")
        usual = f"{_ROOT}{self.group or 'core'}/{self.resource}/"
        object.__setattr__(
            self, "root", self.root or _OTHER_ROOTS.get((self.group, self.resource), usual)
        )

    def key(self, namespace: str, name: str) -> bytes:
        """Return the key of an object in the store."""
        scope = f"{namespace}/" if self.is_namespaced else ""
        return f"{self.root}{scope}{name}".encode()

    def identity(self, key: bytes) -> tuple[str, str]:
        """Return the namespace and name in a key."""
        path = key[len(self.root) :].decode(errors="replace")
        if not self.is_namespaced:
            return "", path
        namespace, _, name = path.partition("/")
        return namespace, name


class Catalogue:
    """The kinds that are served now: the built-in ones, and those that users defined.

    `defined` returns the latter. It returns the same sequence until one of them changes.
    """

    def __init__(self, others: Sequence[ResourceKind] = ()) -> None:
        """`others` are built-in kinds without stored objects."""
        self._others = others
        self.defined: Callable[[], Sequence[ResourceKind]] = tuple
        self._known: Sequence[ResourceKind] | None = None
        self._kinds: dict[tuple[str, str, str], ResourceKind] = {}
        self._by_root: dict[str, ResourceKind] = {}
        self._by_name: dict[tuple[str, str], ResourceKind] = {}

    def __iter__(self) -> Iterator[ResourceKind]:
        self._refresh()
        return iter(self._kinds.values())

    def find(self, group: str, version: str, resource: str) -> ResourceKind | None:
        """Return a kind by its names in a URL."""
        self._refresh()
        return self._kinds.get((group, version, resource))

    def at(self, root: str) -> ResourceKind | None:
        """Return the kind whose objects have keys with this start, in its first version."""
        self._refresh()
        return self._by_root.get(root)

    def named(self, group: str, kind: str) -> ResourceKind | None:
        """Return a kind by its names in objects, in its first version."""
        self._refresh()
        return self._by_name.get((group, kind))

    def versions(self) -> dict[str, list[str]]:
        """Return the groups with their versions, the preferred one first."""
        found: dict[str, list[str]] = {}
        for kind in self:
            versions = found.setdefault(kind.group, [])
            if kind.version not in versions:
                versions.append(kind.version)
        return found

    def _refresh(self) -> None:
        defined = self.defined()
        if defined is self._known:
            return
        kinds = (*built_in_kinds(), *self._others, *defined)
        self._known = defined
        self._kinds = {(kind.group, kind.version, kind.resource): kind for kind in kinds}
        first = tuple(reversed(kinds))
        self._by_root = {kind.root: kind for kind in first}
        self._by_name = {(kind.group, kind.kind): kind for kind in first}


@cache
def built_in_kinds() -> tuple[ResourceKind, ...]:
    """Return the kinds of the published API."""
    content = msgspec.json.decode(files(schema).joinpath("resources.json").read_bytes())
    return tuple(
        _kind(group["group"], version, line)
        for group in content["groups"]
        for version, lines in group["versions"].items()
        for line in lines
    )


def _kind(group: str, version: str, line: dict[str, Any]) -> ResourceKind:
    own = f"{group}/{version}" if group else version
    return ResourceKind(
        group=group,
        version=version,
        resource=line["resource"],
        kind=line["kind"],
        is_namespaced=line["namespaced"],
        verbs=tuple(line["verbs"]),
        short_names=tuple(line.get("shortNames", ())),
        categories=tuple(line.get("categories", ())),
        subresources={
            name: Subresource(
                name,
                found["kind"],
                f"{found['group']}/{found['version']}" if found.get("group") else own,
                tuple(found["verbs"]),
            )
            for name, found in line.get("subresources", {}).items()
        },
    )


@cache
def kind_of(api_version: str, kind: str) -> ResourceKind:
    """Return a built-in kind by the names in its objects. Raises `KeyError`."""
    for found in built_in_kinds():
        if (found.api_version, found.kind) == (api_version, kind):
            return found
    raise KeyError(f"{api_version} {kind}")
