"""Examines the target before a migration: its resources, its objects, and dry runs."""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING, Final

import msgspec

from decube.client.http_client import Request
from decube.client.kubernetes.discovery import discover_resources
from decube.client.kubernetes.errors import (
    MissingDependency,
    NotAuthorized,
    ObjectInvalid,
    WebhookMissing,
    error_from_response,
)
from decube.client.kubernetes.warning_headers import parse_warnings
from decube.kit.errors import Denied, Internal, NotFound, TooLarge
from decube.kit.http.messages import is_success
from decube.kube.workloads import HELD
from decube.object_transfer.addresses import load_balancer_ports
from decube.object_transfer.changes import Copy, object_to_create
from decube.object_transfer.compatibility import (
    CSI_DRIVER,
    DEVICE_CLASS,
    INGRESS_CLASS,
    RUNTIME_CLASS,
)
from decube.object_transfer.copies import Options, plan_copies
from decube.object_transfer.items import STORAGE_CLASS, Inventory, Key, Note, merged, type_of
from decube.object_transfer.plan import Plan, Target, make_plan
from decube.object_transfer.reading import for_each, get_item, list_items
from decube.object_transfer.start import find_held
from decube.object_transfer.volumes import is_default_class

if TYPE_CHECKING:
    from decube.client.kubernetes.client import KubernetesClient
    from decube.client.kubernetes.discovery import ApiResource

_SURROUNDINGS: Final = (
    "Namespace", "Node", STORAGE_CLASS, INGRESS_CLASS, CSI_DRIVER, RUNTIME_CLASS, DEVICE_CLASS,
)  # fmt: skip


async def plan_migration(
    api: KubernetesClient, source: Inventory, options: Options
) -> tuple[Plan, Target]:
    """Plan a migration to the cluster of `api`, without changing it. Raises `DecubeError`."""
    kinds = await discover_resources(api)
    target = Target({kind.resource for kind in kinds})

    async def read_surroundings(kind: ApiResource) -> None:
        try:
            target.items.update({item.key: item for item in await list_items(api, kind)})
        except Denied:
            target.unread_types.add(type_of(kind))

    await for_each([kind for kind in kinds if type_of(kind) in _SURROUNDINGS], read_surroundings)
    if any(map(load_balancer_ports, source.items)):
        await for_each([kind for kind in kinds if type_of(kind) == "Service"], read_surroundings)
    defaults = [item.name for item in target.items.values() if is_default_class(item)]
    copies = plan_copies(source, options, defaults)
    served = [copy for copy in copies.all if copy.manifest.kind.resource in target.served]
    collections: dict[tuple[str, str], list[Copy]] = {}
    for copy in served:
        collections.setdefault(copy.key[:2], []).append(copy)
    await for_each(collections.values(), lambda group: _read_existing(api, target, group))
    for namespace in options.namespaces or [""]:
        with suppress(Denied):
            jobs = await find_held(api, namespace, f"{HELD}=jobs")
            target.items.update({item.key: item for item in jobs})
    # Not even a dry run may reach the source, so this first makes sure that it is another cluster.
    planned = make_plan(source, copies, target, options).actions
    new = [copy for copy in served if copy.key in planned and copy.key not in target.items]
    await for_each(new, lambda copy: _dry_run(api, target, copy))
    namespaces = [Key("Namespace", "", name) for name in options.namespaces]
    await for_each(namespaces, lambda key: _check_namespace(api, target, key))
    target.warnings.sort()
    return make_plan(source, copies, target, options), target


async def _read_existing(api: KubernetesClient, target: Target, copies: list[Copy]) -> None:
    """Read the target's objects for copies of one resource and namespace."""
    first = copies[0].manifest
    try:
        found = await list_items(api, first.kind, first.namespace)
    except Denied, NotFound, Internal:
        found = []
        for copy in copies:
            try:
                found += filter(None, [await get_item(api, copy.manifest)])
            except (Denied, Internal) as error:
                # A team's member may work in a namespace without the right to read it.
                if copy.key.type == "Namespace":
                    target.items[copy.key] = copy.manifest.with_object(
                        merged(copy.manifest.obj, {"metadata": {"uid": "unknown"}})
                    )
                else:
                    target.rejections[copy.key] = f"cannot read it in the target: {error.message}"
    target.items.update({item.key: item for item in found})


async def _check_namespace(api: KubernetesClient, target: Target, key: Key) -> None:
    """Record whether the user may change an existing namespace: the member of a team may not."""
    if namespace := target.items.get(key):
        path, media_type = f"{namespace.path()}?dryRun=All", "application/merge-patch+json"
        try:
            await api.call("PATCH", path, {"metadata": {}}, media_type=media_type)
        except Denied:
            target.read_only.add(key)


async def _dry_run(api: KubernetesClient, target: Target, copy: Copy) -> None:
    """Record what the target says to a create. `default` stands in for a missing namespace."""
    obj, namespace = object_to_create(copy, {}), copy.key.namespace
    is_stand_in = bool(namespace) and Key("Namespace", "", namespace) not in target.items
    if is_stand_in:
        obj, namespace = merged(obj, {"metadata": {"namespace": "default"}}), "default"
    path = f"{copy.manifest.kind.resource.path(namespace)}?dryRun=All"
    response = await api.send(Request("POST", path, msgspec.json.encode(obj), "application/json"))
    if is_success(response.status):
        target.warnings += [Note(str(copy.key), text) for text in parse_warnings(response.warnings)]
        return
    error = error_from_response(response.status, response.body)
    is_forbidden = isinstance(error, NotAuthorized) and not is_stand_in
    if is_forbidden or isinstance(error, (TooLarge, ObjectInvalid)):
        target.rejections[copy.key] = error.message
    elif not is_stand_in and not isinstance(error, (NotFound, MissingDependency, WebhookMissing)):
        # Admission may only miss an object that the migration creates earlier.
        target.warnings.append(Note(str(copy.key), f"it may be rejected: {error.message}"))
