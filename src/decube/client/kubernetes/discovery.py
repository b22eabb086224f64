"""Finds the kinds that a server has, by any name that people use for them."""

from __future__ import annotations

import difflib
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from decube.client.kubernetes.resource import Resource
from decube.kit.errors import NotFound

if TYPE_CHECKING:
    from collections.abc import Iterator

    from decube.client.kubernetes.client import KubernetesClient
    from decube.client.kubernetes.resource import Object

_ACCEPT: Final = (
    "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList,"
    "application/json;g=apidiscovery.k8s.io;v=v2beta1;as=APIGroupDiscoveryList"
)


class Kind(NamedTuple):
    """A kind of objects. `names` are in lower case, without the group."""

    resource: Resource
    name: str
    is_namespaced: bool
    names: frozenset[str]
    categories: tuple[str, ...]
    verbs: tuple[str, ...]
    subresources: tuple[str, ...]

    @property
    def group(self) -> str:
        """The API group, "" for the core group."""
        return self.resource.api_version.rpartition("/")[0]

    @property
    def plural(self) -> str:
        """The name of the resource: `deployments`."""
        return self.resource.resource

    def reference(self, name: str) -> str:
        """Return the text with which a command names an object: `deployment.apps/web`."""
        group = f".{self.group}" if self.group else ""
        return f"{self.name.lower()}{group}/{name}"


class Kinds:
    """The kinds of one server, in the order of its discovery."""

    def __init__(self, kinds: list[Kind]) -> None:
        self._kinds = kinds

    def named(self, typed: str) -> list[Kind]:
        """Return the kind `deploy` or `deployments.apps`, or those of the category `all`.

        Raises `NotFound`.
        """
        name, _, group = typed.lower().partition(".")
        for kind in self._kinds:
            versioned = f"{kind.resource.api_version.rpartition('/')[2]}.{kind.group}".rstrip(".")
            if name in kind.names and group in ("", kind.group, versioned):
                return [kind]
        found = [kind for kind in self._kinds if name in kind.categories and not group]
        if found:
            return found
        known = sorted(name for kind in self._kinds for name in kind.names)
        near = difflib.get_close_matches(name, known, n=1)
        raise NotFound(
            f'the server has no resource type "{typed}"',
            hint=f"did you mean {near[0]}?" if near else "`decube get all` shows the usual ones",
        )

    def of(self, item: Object) -> Kind | None:
        """Return the kind of an object."""
        for kind in self._kinds:
            if (kind.resource.api_version, kind.name) == (item["apiVersion"], item["kind"]):
                return kind
        return None

    def __iter__(self) -> Iterator[Kind]:
        """Return the kinds in order."""
        return iter(self._kinds)


async def read_kinds(api: KubernetesClient) -> Kinds:
    """Ask a server for its kinds."""
    kinds = []
    for path in ("/api", "/apis"):
        found = await api.call("GET", path, accept=_ACCEPT)
        for group in found["items"]:
            for version in group["versions"]:
                name = group["metadata"].get("name", "")
                api_version = f"{name}/{version['version']}" if name else version["version"]
                kinds += [_kind(api_version, one) for one in version.get("resources") or ()]
    return Kinds(kinds)


def _kind(api_version: str, found: dict[str, Any]) -> Kind:
    name = found["responseKind"]["kind"]
    names = {found["resource"], found.get("singularResource"), name.lower()}
    return Kind(
        Resource(api_version, found["resource"]),
        name,
        found["scope"] == "Namespaced",
        frozenset(filter(None, names | set(found.get("shortNames") or ()))),
        tuple(found.get("categories") or ()),
        tuple(found["verbs"]),
        tuple(one["subresource"] for one in found.get("subresources") or ()),
    )
