"""Reads the whole state of any Kubernetes cluster for `decube plan`, with GET requests only.

All lists are at one `resourceVersion` where the server allows that. Secrets are requested as
metadata; the names of their keys come from their managed fields.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, Final
from urllib.parse import urlencode

from decube.client.kubernetes.errors import TRANSIENT_ERRORS
from decube.client.kubernetes.resource import METADATA_LIST
from decube.kit.errors import Compacted, DecubeError, Denied, Invalid, Unauthenticated
from decube.object_transfer.reading import for_each

if TYPE_CHECKING:
    from collections.abc import Collection, Mapping

    from decube.client.kubernetes.client import KubernetesClient
    from decube.client.kubernetes.discovery import ApiResource, ResourceMapper
    from decube.client.kubernetes.resource import Object

UNKNOWN_VALUE: Final = "dW5rbm93bg=="
"""Stands for each value of a Secret."""
_PAGE_SIZE: Final = "500"
_ESSENTIAL: Final = ("nodes", "pods")
"""Without them, a plan would not know where pods fit."""
_EVENTS: Final = "events"
_DUPLICATES: Final = ("events.events.k8s.io",)


@dataclass
class Snapshot:
    """The objects of a cluster. `unread` has the reason for each resource that is missing."""

    resource_version: str
    objects: list[Object] = field(default_factory=list)
    unread: dict[str, str] = field(default_factory=dict)
    read_later: list[str] = field(default_factory=list)
    """The resources that the server did not list at `resource_version`."""


async def read_snapshot(
    api: KubernetesClient, served: ResourceMapper, namespaces: Collection[str]
) -> Snapshot:
    """Read all objects. Raises `DecubeError`.

    A resource that the user may not list in all namespaces is read in `namespaces`.
    """
    for resource in _ESSENTIAL:
        try:
            first = await api.call("GET", f"/api/v1/{resource}?limit=1")
        except Denied as error:
            hint = "a plan needs a user who may list nodes, and the pods of all namespaces"
            raise Denied(error.message, hint=hint) from error
    snapshot = Snapshot(first["metadata"]["resourceVersion"])
    snapshot.unread |= dict.fromkeys(served.stale, "its API server does not respond")
    preferred: dict[str, ApiResource] = {}
    for kind in served:
        if {"list", "watch"} <= set(kind.verbs) and _name_of(kind) not in _DUPLICATES:
            preferred.setdefault(_name_of(kind), kind)
    await for_each(preferred.values(), lambda kind: _read(api, kind, namespaces, snapshot))
    return snapshot


async def _read(
    api: KubernetesClient, kind: ApiResource, namespaces: Collection[str], snapshot: Snapshot
) -> None:
    try:
        await _list_into(snapshot, api, kind, "")
    except Unauthenticated:
        raise
    except Denied:
        readable = []
        for namespace in sorted(namespaces) if kind.is_namespaced else ():
            try:
                await _list_into(snapshot, api, kind, namespace)
            except Denied:
                continue
            readable.append(namespace)
        where = f" outside {', '.join(readable)}" if readable else ""
        snapshot.unread[_name_of(kind)] = f"you may not list them{where}"
    except DecubeError as error:
        if _name_of(kind) in _ESSENTIAL:
            raise
        snapshot.unread[_name_of(kind)] = error.message


async def _list_into(
    snapshot: Snapshot, api: KubernetesClient, kind: ApiResource, namespace: str
) -> None:
    path, name = kind.resource.path(namespace), _name_of(kind)
    accept = METADATA_LIST if name == "secrets" else "application/json"
    exact = {"resourceVersion": snapshot.resource_version, "resourceVersionMatch": "Exact"}
    if name == _EVENTS:  # They can be in an etcd of their own, and only explain problems.
        items = await _list(api, path, accept, {"fieldSelector": "type=Warning"}, {})
    else:
        try:
            items = await _list(api, path, accept, {}, exact)
        except (*TRANSIENT_ERRORS, Compacted, Invalid):
            items = await _list(api, path, accept, {}, {})
            snapshot.read_later.append(name)
    type_meta = {"apiVersion": kind.resource.api_version, "kind": kind.name}
    for item in items:
        snapshot.objects.append((_secret_of(item) if name == "secrets" else item) | type_meta)


async def _list(
    api: KubernetesClient,
    path: str,
    accept: str,
    selection: Mapping[str, str],
    start: Mapping[str, str],
) -> list[Object]:
    """List all pages. A `continue` token has the version, and may not come with another."""
    items: list[Object] = []
    while True:
        query = urlencode({**selection, **start, "limit": _PAGE_SIZE})
        page = await api.call("GET", f"{path}?{query}", accept=accept)
        items += page["items"] or ()
        if not (token := page["metadata"].get("continue")):
            return items
        start = {"continue": token}


def _secret_of(partial: Object) -> Object:
    """Return a Secret for its metadata, with the keys that any manager has written."""
    keys = [
        name.removeprefix("f:")
        for entry in partial["metadata"].get("managedFields") or ()
        for part in ("f:data", "f:stringData")
        for name in entry.get("fieldsV1", {}).get(part, ())
        if name.startswith("f:")
    ]
    data: dict[str, Any] = dict.fromkeys(keys, UNKNOWN_VALUE)
    return {"metadata": partial["metadata"], "type": "Opaque", "data": data}


def _name_of(kind: ApiResource) -> str:
    return f"{kind.plural}.{kind.group}".rstrip(".")
