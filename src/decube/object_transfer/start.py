"""Starts held workloads, and gives the changed field back to its managers.

That takes two writes. The first records the managers, and the second removes the label, so a
repeated command completes an interrupted one.
"""

from __future__ import annotations

import asyncio
import json
from contextlib import suppress
from typing import TYPE_CHECKING, Final

from decube.client.kubernetes.discovery import discover_resources
from decube.kit.errors import Conflict, Denied
from decube.kube.kinds import PERSISTENT_VOLUME_CLAIMS
from decube.kube.workloads import HELD
from decube.object_transfer.changes import is_partial, manager_id
from decube.object_transfer.holds import held_field, release_patch
from decube.object_transfer.items import (
    DATA,
    FIELD_OWNERS,
    OPERATOR,
    POD_SPEC_PATHS,
    REPLICAS,
    Item,
    merged,
    nest,
    nested,
    type_of,
)
from decube.object_transfer.reading import get_item
from decube.object_transfer.volumes import claims_of
from decube.object_transfer.writer import RETRY_DELAYS_S, patch_item

if TYPE_CHECKING:
    from collections.abc import Sequence

    from decube.client.kubernetes.client import KubernetesClient
    from decube.client.kubernetes.resource import Object

_MANAGER: Final = "decube-migrate-start"


async def find_held(api: KubernetesClient, namespace: str, selector: str = HELD) -> list[Item]:
    """Return the held workloads of a namespace, or of all for "". Raises `DecubeError`."""
    found = []
    for kind in await discover_resources(api):
        if type_of(kind) in POD_SPEC_PATHS:
            objects, _ = await api.list(kind.resource, {"labelSelector": selector}, namespace)
            found += [Item(kind, obj) for obj in objects]
    return sorted(found, key=lambda item: item.key)


async def find_obstacles(
    api: KubernetesClient, workloads: Sequence[Item], *, allow_empty: bool
) -> list[str]:
    """Return for each workload why it should not start yet, or ""."""
    pending: dict[str, list[str]] = {}
    if not allow_empty:
        for namespace in {item.namespace for item in workloads}:
            pending[namespace] = await _pending_claims(api, namespace)
        # An operator's claims can be in namespaces without any workload.
        if any(OPERATOR in item.annotations for item in workloads):
            with suppress(Denied):
                pending[""] = await _pending_claims(api, "")
    obstacles = []
    for item in workloads:
        if is_partial(item):
            obstacles.append("it is only partly copied: run `decube migrate kubernetes` again")
        elif empty := claims_of(item, pending.get(item.namespace, ())):
            obstacles.append(f"the files of {', '.join(empty)} have not been copied")
        elif OPERATOR in item.annotations and any(pending.values()):
            obstacles.append("it is an operator, and the files of some claims have not been copied")
        else:
            obstacles.append("")
    return obstacles


async def start_workload(api: KubernetesClient, workload: Item) -> None:
    """Let a held workload run. Raises `DecubeError`."""
    for delay_s in RETRY_DELAYS_S:
        await asyncio.sleep(delay_s)
        current = await get_item(api, workload)
        if current is None or HELD not in current.labels:
            return
        try:
            if patch := release_patch(current):
                owners = {FIELD_OWNERS: json.dumps(_owners_of_held_field(current))}
                patch["metadata"] = {"annotations": owners}
                current = await patch_item(api, current, patch, _MANAGER)
            await patch_item(api, current, _closing_patch(current), _MANAGER)
        except Conflict:
            continue
        return
    raise Conflict(f"{workload.key} keeps changing", hint="run the command again")


async def _pending_claims(api: KubernetesClient, namespace: str) -> list[str]:
    claims, _ = await api.list(PERSISTENT_VOLUME_CLAIMS, {}, namespace)
    return [
        claim["metadata"]["name"]
        for claim in claims
        if nested(claim, "metadata", "annotations", DATA) == "pending"
    ]


def _owners_of_held_field(item: Item) -> list[Object]:
    path = tuple(f"f:{name}" for name in held_field(item))
    return [
        {**entry, "fieldsV1": nest(path, fields)}
        for entry in item.managers
        if (fields := nested(entry, "fieldsV1", *path)) is not None
    ]


def _closing_patch(item: Item) -> Object:
    entries = {manager_id(entry): entry for entry in item.managers if entry["manager"] != _MANAGER}
    for owner in json.loads(item.annotations.get(FIELD_OWNERS, "[]")):
        entry = entries.get(manager_id(owner), owner)
        entries[manager_id(owner)] = merged(entry, {"fieldsV1": owner["fieldsV1"]})
    return {
        "metadata": {
            "labels": {HELD: None},
            "annotations": dict.fromkeys((REPLICAS, FIELD_OWNERS, OPERATOR)),
            "managedFields": list(entries.values()) or [{}],
        }
    }
