"""API discovery at `/api` and `/apis`, in both the aggregated and the legacy format.

The resources of extension API servers come from the aggregator's cache, and are marked `Stale` if
their server does not respond. Requests for their legacy `APIResourceList` are proxied instead.
"""

from __future__ import annotations

import base64
import hashlib
from functools import partial
from typing import TYPE_CHECKING, Any, Final
from weakref import WeakKeyDictionary

import msgspec

from decube.apiserver.http.responses import (
    REVALIDATE,
    Response,
    compute_etag,
    etag_conditional_response,
    gzip_response,
    json_response,
)
from decube.registry.custom.definitions import version_sort_key
from decube.registry.storage.versions import storage_group_and_version
from decube.registry.strategies.apiregistration import BUILT_IN_PRIORITY, CUSTOM_PRIORITY
from decube.serving.rest.compression import wants_compression

if TYPE_CHECKING:
    from collections.abc import Iterable

    from decube.apiserver.aggregation.aggregator import Aggregator
    from decube.apiserver.aggregation.extension_server import ApiResource, ExtensionServer
    from decube.apiserver.http.request import ApiRequest
    from decube.kube.kinds import ResourceKind
    from decube.registry.cache.catalogue import ApiGroupKindIndex, KindCatalogue

_SEGMENTS_MAX: Final = 2
"""The path segments after `/apis`: a group and a version."""
_AGGREGATED: Final = "as=APIGroupDiscoveryList"
_AGGREGATED_CONTENT_TYPE: Final = (
    b"application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList"
)


class DiscoveryHandler:
    """Lists the groups, versions and resources that the API serves."""

    def __init__(self, catalogue: KindCatalogue, aggregator: Aggregator) -> None:
        self._catalogue = catalogue
        self._aggregator = aggregator
        self._encoded_groups: WeakKeyDictionary[ApiGroupKindIndex, msgspec.Raw] = (
            WeakKeyDictionary()
        )

    def handle(self, request: ApiRequest) -> Response | None:
        """Return the discovery document at a path, or None if there is none."""
        root, *segments = request.path.strip("/").split("/")
        accept = request.header(b"accept")
        if root not in ("api", "apis") or len(segments) > _SEGMENTS_MAX:
            return None
        if not segments and _AGGREGATED in accept and "v=v2;" in f"{accept};":
            return self._aggregated_discovery_response(request, is_core=root == "api")
        if root == "api":
            segments = ["", *segments]
        match segments:
            case [""]:
                addresses: list[Any] = []  # clients keep the address that they use
                return json_response(
                    {
                        "kind": "APIVersions",
                        "versions": ["v1"],
                        "serverAddressByClientCIDRs": addresses,
                    }
                )
            case []:
                groups = [
                    _api_group_document(name, versions)
                    for name, versions in self._versions_by_api_group().items()
                    if name
                ]
                return json_response({"kind": "APIGroupList", "apiVersion": "v1", "groups": groups})
            case [group]:
                return self._api_group_response(group)
        return self._resource_list_response(*segments) if len(segments) == _SEGMENTS_MAX else None

    def paths(self) -> Iterable[str]:
        """Yield the path of each discovery document."""
        yield "/apis"
        for group, versions in self._versions_by_api_group().items():
            prefix = f"/apis/{group}" if group else "/api"
            yield prefix
            yield from (f"{prefix}/{version}" for version in versions)

    def _versions_by_api_group(self) -> dict[str, list[str]]:
        """Map each API group to its versions. Groups and versions are sorted by priority."""
        servers, groups = self._aggregator.servers.values(), self._catalogue.groups()
        if not servers:
            return {name: list(group.by_version) for name, group in groups.items()}
        priorities = {
            (name, version): CUSTOM_PRIORITY if kinds[-1].custom else BUILT_IN_PRIORITY
            for name, group in groups.items()
            for version, kinds in group.by_version.items()
        }
        priorities |= {(server.group, server.version): server.priority for server in servers}
        by_group: dict[str, list[str]] = {}
        for group, version in sorted(priorities, key=lambda key: -priorities[key].group):
            by_group.setdefault(group, []).append(version)
        for server in servers:
            ranks = {
                version: (-priorities[server.group, version].version, version_sort_key(version))
                for version in by_group[server.group]
            }
            by_group[server.group].sort(key=ranks.__getitem__)
        return by_group

    def _api_group_response(self, name: str) -> Response | None:
        versions = self._versions_by_api_group().get(name)
        if versions is None:
            return None
        return json_response(
            {"kind": "APIGroup", "apiVersion": "v1", **_api_group_document(name, versions)}
        )

    def _served_kinds(self, group: str, version: str) -> list[ResourceKind]:
        found = self._catalogue.groups().get(group)
        return [] if found is None else found.by_version.get(version, [])

    def _encode_api_group_discovery(self, name: str, versions: list[str]) -> msgspec.Raw:
        item = {
            "metadata": {"name": name} if name else {},
            "versions": [self._build_api_version_discovery(name, version) for version in versions],
        }
        return msgspec.Raw(msgspec.json.encode(item))

    def _build_api_version_discovery(self, group: str, version: str) -> dict[str, Any]:
        """Return the `APIVersionDiscovery` of a local or an aggregated group version."""
        server = self._aggregator.servers.get(f"{group}/{version}")
        if server is None:
            resources = list(
                map(_api_resource_discovery_for_kind, self._served_kinds(group, version))
            )
        else:
            resources = _to_aggregated_discovery_entries(server)
        is_current = server is None or server.is_discovery_current
        freshness = "Current" if is_current else "Stale"
        return {"version": version, "freshness": freshness, "resources": resources}

    def _resource_list_response(self, group: str, version: str) -> Response | None:
        kinds = self._served_kinds(group, version)
        if not kinds:
            return None
        resources = [
            resource for kind in kinds for resource in _api_resource_list_entries_for_kind(kind)
        ]
        return json_response(
            {
                "kind": "APIResourceList",
                "apiVersion": "v1",
                "groupVersion": kinds[0].api_version,
                "resources": resources,
            }
        )

    def _aggregated_discovery_response(self, request: ApiRequest, *, is_core: bool) -> Response:
        items, groups = [], self._catalogue.groups()
        extended = {server.group for server in self._aggregator.servers.values()}
        # Only extension servers change the order of the catalogue.
        versions = self._versions_by_api_group() if extended else {}
        for name in [""] if is_core else filter(None, versions or groups):
            if name in extended:
                items.append(self._encode_api_group_discovery(name, versions[name]))
                continue
            group = groups[name]
            if (encoded := self._encoded_groups.get(group)) is None:
                encoded = self._encode_api_group_discovery(name, list(group.by_version))
                self._encoded_groups[group] = encoded
            items.append(encoded)
        body = msgspec.json.encode(
            {
                "kind": "APIGroupDiscoveryList",
                "apiVersion": "apidiscovery.k8s.io/v2",
                "metadata": {},
                "items": items,
            }
        )
        may_compress = wants_compression(request.scope)
        respond = gzip_response if may_compress else partial(Response, 200)
        return etag_conditional_response(
            request.header(b"if-none-match"),
            compute_etag(body),
            REVALIDATE,
            lambda: respond(body, _AGGREGATED_CONTENT_TYPE),
        )


def _api_group_document(name: str, versions: list[str]) -> dict[str, Any]:
    entries = [{"groupVersion": f"{name}/{version}", "version": version} for version in versions]
    return {"name": name, "versions": entries, "preferredVersion": entries[0]}


def _to_aggregated_discovery_entries(server: ExtensionServer) -> list[dict[str, Any]]:
    """Convert an extension API server's `APIResourceList` to aggregated discovery entries.

    Follows `ConvertGroupVersionIntoToDiscovery`.
    """

    def kind_and_verbs(resource: ApiResource) -> dict[str, Any]:
        group = resource.group if resource.version else server.group
        version = resource.version or server.version
        kind = {"group": group, "version": version, "kind": resource.kind}
        return {"responseKind": kind, "verbs": resource.verbs or ()}

    entries: dict[str, dict[str, Any]] = {}
    for resource in server.resources or ():
        name, _, subresource = resource.name.partition("/")
        # The custom metrics API lists subresources without their parents.
        parent = {
            "resource": name,
            "responseKind": {"group": "", "version": "", "kind": ""},
            "scope": "Namespaced" if resource.namespaced else "Cluster",
            "singularResource": "",
            "verbs": (),
            "subresources": [],
        }
        entry = entries.setdefault(name, parent)
        if subresource:
            entry["subresources"].append({"subresource": subresource, **kind_and_verbs(resource)})
        else:
            entry |= kind_and_verbs(resource) | {
                "singularResource": resource.singular_name,
                "shortNames": resource.short_names or (),
                "categories": resource.categories or (),
            }
    return list(entries.values())


def _api_resource_discovery_for_kind(kind: ResourceKind) -> dict[str, Any]:
    return {
        "resource": kind.resource,
        "responseKind": {"group": kind.group, "version": kind.version, "kind": kind.kind},
        "scope": "Namespaced" if kind.is_namespaced else "Cluster",
        "singularResource": kind.singular,
        "verbs": kind.verbs,
        "shortNames": kind.short_names,
        "categories": kind.categories,
        "subresources": [
            {
                "subresource": subresource.name,
                "responseKind": dict(
                    zip(
                        ("group", "version"),
                        _split_api_version(subresource.api_version),
                        strict=True,
                    ),
                    kind=subresource.kind,
                ),
                "verbs": subresource.verbs,
            }
            for subresource in kind.subresources.values()
        ],
    }


def _api_resource_list_entries_for_kind(kind: ResourceKind) -> Iterable[dict[str, Any]]:
    is_stored = "watch" in kind.verbs and "delete" in kind.verbs
    yield {
        "name": kind.resource,
        "singularName": kind.singular,
        "namespaced": kind.is_namespaced,
        "kind": kind.kind,
        "verbs": kind.verbs,
        **({"shortNames": kind.short_names} if kind.short_names else {}),
        **({"categories": kind.categories} if kind.categories else {}),
        **({"storageVersionHash": _storage_version_hash(kind)} if is_stored else {}),
    }
    for subresource in kind.subresources.values():
        group, version = _split_api_version(subresource.api_version)
        group_version = (
            {}
            if subresource.api_version == kind.api_version
            else {"group": group, "version": version}
        )
        yield {
            "name": f"{kind.resource}/{subresource.name}",
            "singularName": "",
            "namespaced": kind.is_namespaced,
            "kind": subresource.kind,
            "verbs": subresource.verbs,
            **group_version,
        }


def _storage_version_hash(kind: ResourceKind) -> str:
    """Return a kind's `storageVersionHash`, whose change triggers storage version migration."""
    group, version = storage_group_and_version(kind)
    digest = hashlib.sha256(f"{group}/{version}/{kind.kind}".encode()).digest()
    return base64.b64encode(digest[:8]).decode()


def _split_api_version(api_version: str) -> tuple[str, str]:
    group, _, version = api_version.rpartition("/")
    return group, version
