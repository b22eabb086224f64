"""Prepares a restored store for its recovery, before any server or agent has seen it.

The snapshot describes machines that may no longer exist. What a pod could act on is reset:

- No volume has a state, so each agent reports whether it has the files, and creates no directory.
- A claim without a volume has a fence, since a newer backup may have its files.
- No server runs, and the machine whose name the new one takes is dead, so that the name is free.
"""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING, Final

import msgspec
from msgspec.structs import replace

from decube.backups.recovery.record import read_recovery, write_recovery
from decube.kit.errors import Corrupt
from decube.kube.kinds import NODES, PERSISTENT_VOLUME_CLAIMS, PERSISTENT_VOLUMES, PODS
from decube.kube.local_volumes import (
    MOVING,
    STATE,
    VolumeDirectoryState,
    predates_directory_states,
    volume_directory_state,
)
from decube.kube.volumes import SELECTED_NODE
from decube.model.reserved_keys import API_SERVERS_PREFIX, SERVER_RECORDS_PREFIX
from decube.objects.kind import ROOT
from decube.store.pages import read_all
from decube.store.types import Delete, KeyRange, Put, Txn

if TYPE_CHECKING:
    from collections.abc import Callable
    from typing import Any

    from decube.backups.recovery.types import Recovery
    from decube.kube.kinds import ResourceKind
    from decube.store.protocol import Store

FENCE: Final = "recovery"
"""The value of the annotation `MOVING` of a claim that waits for the recovery."""


async def prepare_recovery(store: Store, recovery: Recovery) -> None:
    """Reset the objects, and store the recovery as pending. Raises `DecubeError`."""
    unused: list[str] = []

    def forget_state(volume: Any) -> None:  # noqa: ANN401 - as it is stored
        state = volume_directory_state(volume)
        is_bound = volume.get("status", {}).get("phase") == "Bound"
        if state and is_bound and not predates_directory_states(volume):
            del volume["metadata"]["annotations"][STATE]
            if state == VolumeDirectoryState.PENDING:
                unused.append(volume["metadata"]["name"])

    def replace_node(node: Any) -> None:  # noqa: ANN401
        if node["metadata"]["name"] == recovery.node:
            node["status"]["addresses"] = [{"type": "InternalIP", "address": recovery.host}]
            _set_ready(node, "Unknown")

    def stop_pod(pod: Any) -> None:  # noqa: ANN401
        if pod["spec"].get("nodeName") == recovery.node:
            _set_ready(pod, "False")

    await _rewrite(store, PERSISTENT_VOLUMES, forget_state)
    await _rewrite(store, PERSISTENT_VOLUME_CLAIMS, _fence)
    await _rewrite(store, NODES, replace_node)
    await _rewrite(store, PODS, stop_pod)
    session = KeyRange(f"{ROOT}executors/{recovery.node}".encode())
    servers = map(KeyRange.prefix, (API_SERVERS_PREFIX, SERVER_RECORDS_PREFIX))
    await store.txn(Txn(success=tuple(map(Delete, (session, *servers))), beyond_quota=True))
    with suppress(Corrupt):
        # This snapshot is of an unfinished recovery, so its objects are as old as the first one's.
        if (earlier := await read_recovery(store)) and earlier.is_active:
            unused += earlier.unused_volumes
            recovery = replace(recovery, snapshot_at=earlier.snapshot_at)
    await write_recovery(store, replace(recovery, unused_volumes=tuple(unused)))


async def _rewrite(store: Store, kind: ResourceKind[Any], change: Callable[[Any], None]) -> None:
    """Change each object of a kind in place. One that cannot be read stays as it is."""
    async for row in read_all(store, KeyRange.prefix(kind.key_prefix.encode())):
        try:
            change(obj := msgspec.json.decode(row.value))
        except ValueError, LookupError, TypeError, AttributeError:
            continue
        if obj != msgspec.json.decode(row.value):
            put = Put(row.key, msgspec.json.encode(obj), lease=row.lease)
            await store.txn(Txn(success=(put,), beyond_quota=True))


def _fence(claim: Any) -> None:  # noqa: ANN401
    if not claim["spec"].get("volumeName"):
        annotations = claim["metadata"].setdefault("annotations", {})
        annotations.pop(SELECTED_NODE, None)
        annotations[MOVING] = FENCE


def _set_ready(obj: Any, status: str) -> None:  # noqa: ANN401
    for condition in obj["status"]["conditions"]:
        if condition["type"] == "Ready":
            condition["status"] = status
