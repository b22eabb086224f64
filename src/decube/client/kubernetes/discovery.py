"""API discovery, and the lookup of resources by plural, singular, short name or category."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final, NamedTuple

from decube.client.kubernetes.resource import Object, Resource
from decube.kit.errors import NotFound, Unimplemented
from decube.kit.text import closest_match

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

    from decube.client.kubernetes.client import KubernetesClient

_ACCEPT: Final = (
    "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList,"
    "application/json;g=apidiscovery.k8s.io;v=v2beta1;as=APIGroupDiscoveryList"
)


class ApiResource(NamedTuple):
    """A resource from API discovery. `name` is its kind, `names` are its lowercase aliases."""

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
        """Return an object name as `kubectl -o name` prints it: `deployment.apps/web`."""
        group = f".{self.group}" if self.group else ""
        return f"{self.name.lower()}{group}/{name}"


class ResourceMapper:
    """Maps names and objects to the resources of a server, like a `RESTMapper`."""

    def __init__(self, kinds: list[ApiResource], stale: Sequence[str] = ()) -> None:
        """`stale` has the group versions whose extension server does not respond."""
        self._kinds = kinds
        self.stale = stale

    def named(self, argument: str) -> list[ApiResource]:
        """Resolve a resource name such as `deploy` or `deployments.apps`, or a category (`all`).

        Raises `NotFound`.
        """
        name, _, group = argument.lower().partition(".")
        for kind in self._kinds:
            versioned = f"{kind.resource.api_version.rpartition('/')[2]}.{kind.group}".rstrip(".")
            if name in kind.names and group in ("", kind.group, versioned):
                return [kind]
        if in_category := [kind for kind in self._kinds if name in kind.categories and not group]:
            return in_category
        aliases = sorted(name for kind in self._kinds for name in kind.names)
        similar = closest_match(name, aliases)
        raise NotFound(
            f'the server has no resource type "{argument}"',
            hint=f"did you mean {similar}?" if similar else "`decube get all` shows the usual ones",
        )

    def of(self, item: Object) -> ApiResource | None:
        """Return the resource for the `apiVersion` and `kind` of an object."""
        for kind in self._kinds:
            if (kind.resource.api_version, kind.name) == (item["apiVersion"], item["kind"]):
                return kind
        return None

    def __iter__(self) -> Iterator[ApiResource]:
        """Iterate over the resources in discovery order."""
        return iter(self._kinds)


async def discover_resources(api: KubernetesClient) -> ResourceMapper:
    """Read a server's resources through aggregated discovery."""
    kinds, stale = [], []
    for path in ("/api", "/apis"):
        discovery = await api.call("GET", path, accept=_ACCEPT)
        if "items" not in discovery:
            raise Unimplemented("the server has no aggregated discovery: it is older than 1.27")
        for group in discovery["items"]:
            for version in group["versions"]:
                name = group["metadata"].get("name", "")
                api_version = f"{name}/{version['version']}" if name else version["version"]
                kinds += [
                    _parse_resource(api_version, entry)
                    for entry in version.get("resources") or ()
                    if entry.get("responseKind")  # not if it has only subresources
                ]
                if version.get("freshness") == "Stale":
                    stale.append(api_version)
    return ResourceMapper(kinds, stale)


def resources_of_crd(crd: Object) -> list[ApiResource]:
    """Return the resources that a CRD's manifest defines, or none if it is malformed."""
    try:
        spec, names = crd["spec"], crd["spec"]["names"]
        entry = {"resource": names["plural"], "responseKind": names, "scope": spec["scope"]}
        return [
            _parse_resource(f"{spec['group']}/{version['name']}", entry)
            for version in spec["versions"]
            if version["served"]
        ]
    except AttributeError, KeyError, TypeError:
        return []


def _parse_resource(api_version: str, entry: dict[str, Any]) -> ApiResource:
    name = entry["responseKind"]["kind"]
    names = {entry["resource"], entry.get("singularResource"), name.lower()}
    return ApiResource(
        Resource(api_version, entry["resource"]),
        name,
        entry["scope"] == "Namespaced",
        frozenset(filter(None, names | set(entry.get("shortNames") or ()))),
        tuple(entry.get("categories") or ()),
        tuple(entry.get("verbs") or ()),
        tuple(subresource["subresource"] for subresource in entry.get("subresources") or ()),
    )
