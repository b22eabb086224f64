"""Reads all objects of a cluster, with GET requests only.

A resource or an object that cannot be read is named in the result: it is never taken for absent.
"""

from __future__ import annotations

import asyncio
import re
from typing import TYPE_CHECKING, Final

from decube.client.kubernetes.discovery import discover_resources
from decube.client.kubernetes.errors import TRANSIENT_ERRORS
from decube.kit.errors import Compacted, DecubeError, Denied, NotFound, Unauthenticated
from decube.object_transfer.exclusions import is_worth_reading
from decube.object_transfer.items import CRD, Inventory, Item, Note, type_of

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Collection, Iterable, Sequence

    from decube.client.kubernetes.client import KubernetesClient
    from decube.client.kubernetes.discovery import ApiResource
    from decube.client.kubernetes.resource import Resource

_CONCURRENCY: Final = 8
_RETRY_DELAYS_S: Final = (0.2, 1.0)
_LEFT_OUT: Final = re.compile(r" (is|are) unreadable\b")
"""DeCube leaves a damaged object out of a list, and says so in a warning."""
_NOT_FOR_NAMESPACE_ADMINS: Final = ("PodTemplate",)
"""Kubernetes' role `admin` lacks these, so they are no part of what its users own."""


async def read_inventory(
    api: KubernetesClient, namespaces: Sequence[str] = (), skipped_types: Collection[str] = ()
) -> Inventory:
    """Read the cluster-scoped objects, and those of some or all namespaces.

    Raises `NotFound` for a missing namespace, and `DecubeError` if discovery fails.
    """
    served = await discover_resources(api)
    reader = _Reader(api, is_whole_cluster=not namespaces)
    reader.unread += [Note(name, "its API server does not respond") for name in served.stale]
    versions: dict[str, list[ApiResource]] = {}
    for kind in served:
        if is_worth_reading(kind) and type_of(kind) not in skipped_types:
            versions.setdefault(type_of(kind), []).append(kind)
    if namespaces:
        namespace_kind = versions.pop("Namespace")[0]
        for name in namespaces:
            await reader.read_namespace(namespace_kind, name)
    for kind in versions.pop(CRD, [])[:1]:
        await reader.read(kind, "")
    # The stored version needs no conversion webhook, which does not run yet in the target.
    stored = {
        (f"{crd.get('spec', 'group')}/{version['name']}", crd.get("spec", "names", "plural"))
        for crd in reader.items
        for version in crd.get("spec", "versions") or ()
        if version["storage"]
    }
    kinds = [
        max(choices, key=lambda kind: (kind.resource.api_version, kind.plural) in stored)
        for choices in versions.values()
    ]
    scopes = [
        (kind, namespace)
        for kind in kinds
        for namespace in (namespaces if namespaces and kind.is_namespaced else [""])
    ]
    await for_each(scopes, lambda scope: reader.read(*scope))
    items = sorted(reader.items, key=lambda item: item.key)
    return Inventory(items, sorted(reader.unread), reader.optional, reader.denied)


async def list_items(
    api: KubernetesClient,
    kind: ApiResource,
    namespace: str = "",
    on_warning: Callable[[str], None] = lambda _message: None,
) -> list[Item]:
    """List the objects of a resource, again if that fails for a moment. Raises `DecubeError`."""
    delays_s = list(_RETRY_DELAYS_S)
    while True:
        try:
            pages = api.pages(kind.resource.path(namespace), {}, on_warning=on_warning)
            return [Item(kind, obj) async for page in pages for obj in page["items"] or ()]
        except (*TRANSIENT_ERRORS, Compacted):
            if not delays_s:
                raise
            await asyncio.sleep(delays_s.pop(0))


async def get_item(api: KubernetesClient, like: Item) -> Item | None:
    """Return the cluster's object with the key of another. Raises `DecubeError`."""
    try:
        return like.with_object(await api.call("GET", like.path()))
    except NotFound:
        return None


async def for_each[T](values: Iterable[T], work: Callable[[T], Awaitable[None]]) -> None:
    """Do work for several values at a time. The first error cancels the rest, and is raised."""
    remaining = iter(values)

    async def worker() -> None:
        for value in remaining:
            await work(value)

    try:
        async with asyncio.TaskGroup() as group:
            for _ in range(_CONCURRENCY):
                group.create_task(worker(), name="transfer")
    except* DecubeError as errors:
        raise errors.exceptions[0] from None


class _Reader:
    def __init__(self, api: KubernetesClient, *, is_whole_cluster: bool) -> None:
        self._api = api
        self._is_whole_cluster = is_whole_cluster
        self.items: list[Item] = []
        self.unread: list[Note] = []
        self.optional: set[Note] = set()
        self.denied: dict[Note, Resource] = {}

    async def read(self, kind: ApiResource, namespace: str) -> None:
        subject = f"{kind.plural}.{kind.group}".rstrip(".")
        place = f" in {namespace}" if namespace else ""
        warnings = set[str]()
        try:
            found = await list_items(self._api, kind, namespace, warnings.add)
        except Unauthenticated:
            raise
        except Denied:
            is_too_wide = kind.is_namespaced and not namespace
            scope = " in all namespaces; try --namespace" if is_too_wide else place
            self.unread.append(note := Note(subject, f"this user may not list them{scope}"))
            if namespace and type_of(kind) not in _NOT_FOR_NAMESPACE_ADMINS:
                self.denied[note] = kind.resource
            elif not self._is_whole_cluster:
                self.optional.add(note)
        except DecubeError as error:
            self.unread.append(Note(subject + place, error.message))
        else:
            self.items += found
            damaged = [Note(f"all {subject}{place}", w) for w in warnings if _LEFT_OUT.search(w)]
            self.unread += damaged
            # One damaged ClusterRole must not fail the backups of all namespaces.
            if not (self._is_whole_cluster or namespace or type_of(kind) == CRD):
                self.optional.update(damaged)

    async def read_namespace(self, kind: ApiResource, name: str) -> None:
        try:
            obj = await self._api.get(kind.resource, "", name)
        except Denied:
            self.unread.append(
                note := Note(f"namespace {name}", "this user may not read its labels")
            )
            self.optional.add(note)
            obj = {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name}}
        self.items.append(Item(kind, obj))
