"""Serves the leader's requests about VolumeSnapshots and clones; see `kube/volume_snapshots/`.

Beside each snapshot, a record says whose it is. It is written first and deleted last.
"""

from __future__ import annotations

import asyncio
import time
from contextlib import suppress
from typing import TYPE_CHECKING, Final
from weakref import WeakValueDictionary

import msgspec

from decube.agent.backups.snapshots import in_thread, take_in_pause
from decube.agent.disk_images.store import DiskImageStore
from decube.kit.disk_reserve import claim_space
from decube.kit.errors import Conflict, DecubeError, Invalid, Unavailable, system_reason
from decube.kit.files import replace_file_durably
from decube.kit.tasks import wait_at_most
from decube.kit.text import format_size
from decube.kube.kinds import NODES
from decube.kube.metadata import annotations_of, name_of
from decube.kube.volume_snapshots import SNAPSHOT_COUNT
from decube.kube.volume_snapshots.messages import (
    CloneVolume,
    DeleteSnapshot,
    ListSnapshots,
    LiveVolume,
    NodeSnapshot,
    Owner,
    Request,
    TakeSnapshot,
)

if TYPE_CHECKING:
    from collections.abc import Sequence
    from pathlib import Path

    from decube.agent.backups.instant import NodePods
    from decube.client.kubernetes.client import KubernetesClient
    from decube.client.kubernetes.informer import SharedInformer
    from decube.kube.api import Node

SNAPSHOTS_PER_NAMESPACE_MAX: Final = 100
_QUOTA_FACTOR: Final = 3
_PREFIX: Final = "snapshot-"
"""Other snapshots belong to backups, moves and copies."""
_COUNT_INTERVAL_S: Final = 30.0
_DECODER: Final = msgspec.json.Decoder(Request)


class NodeSnapshots:
    """The snapshots of a node. A namespace takes one at a time."""

    def __init__(self, data: Path, records: Path, pods: NodePods) -> None:
        self._images, self._pods = DiskImageStore(data), pods
        self._storage, self._records = data.absolute() / "storage", records
        self._locks: WeakValueDictionary[str, asyncio.Lock] = WeakValueDictionary()
        self._changed = asyncio.Event()

    async def serve(self, query: str) -> list[NodeSnapshot]:
        """Carry out a request. Raises `DecubeError`."""
        try:
            request = _DECODER.decode(query)
            if isinstance(request, CloneVolume):
                async with self._lock(request.target):
                    await self._clone(request)
                return []
            if request.name is None:
                return await in_thread(self._list, None)
            async with self._lock(request.name):
                return await self._serve_one(request, request.name)
        except msgspec.DecodeError as error:
            raise Invalid(f"the node cannot read the request: {error}") from error
        except OSError as error:
            raise Unavailable(
                f"the node has failed: {error.strerror or system_reason(error)}"
            ) from error

    async def report_count(self, api: KubernetesClient, nodes: SharedInformer[Node]) -> None:
        """Keep the annotation of the Node, with which the leader notices unknown and lost ones."""
        while True:
            self._changed.clear()
            with suppress(DecubeError, OSError):  # The next pass retries.
                count = len(await in_thread(self._names))
                value = str(count) if count else None
                for node in list(nodes.objects.values()):
                    if annotations_of(node).get(SNAPSHOT_COUNT) != value:
                        patch = {"metadata": {"annotations": {SNAPSHOT_COUNT: value}}}
                        await api.patch(NODES, "", name_of(node), patch)
            await wait_at_most(self._changed.wait(), _COUNT_INTERVAL_S)

    def _lock(self, name: str) -> asyncio.Lock:
        return self._locks.setdefault(name, asyncio.Lock())

    async def _serve_one(
        self, request: TakeSnapshot | ListSnapshots | DeleteSnapshot, name: str
    ) -> list[NodeSnapshot]:
        found = await in_thread(self._list, name)
        if isinstance(request, DeleteSnapshot):
            if name.startswith(_PREFIX) and "/" not in name:
                await in_thread(self._delete, name)
                self._changed.set()
            return []
        if isinstance(request, TakeSnapshot) and not found:
            async with self._lock(f"/{request.owner.namespace}"):
                await self._take(request)
            self._changed.set()
            return await in_thread(self._list, name)
        return found

    async def _take(self, request: TakeSnapshot) -> None:
        require_within_limits(request, await in_thread(self._list, None))
        await in_thread(self._write_record, request)
        try:
            await self._take_of_volume(request.volume, request.name)
        except DecubeError, OSError:
            await in_thread(self._delete, request.name)
            raise
        await in_thread(self._write_record, request)  # Writing out the caches took time.

    async def _take_of_volume(self, volume: LiveVolume, name: str) -> None:
        if not await in_thread(self._images.is_image, volume.name):
            raise Conflict(
                f"the node has no disk image for the claim {volume.claim}: no pod has used it yet, "
                "its files are missing, or the node could only create a directory"
            )
        async with claim_space(self._storage, "the snapshot", 0):
            snapshots = {volume.name: name}
            await take_in_pause(
                self._images, self._pods, volume.namespace, [volume.claim], snapshots
            )

    async def _clone(self, request: CloneVolume) -> None:
        link, source = self._storage / request.target, request.source
        if link.is_symlink():
            return
        if isinstance(source, str):
            await in_thread(self._images.create, link, request.limit_bytes, source)
            return
        snapshot = f"tmp-clone-{request.target}"
        try:
            await self._take_of_volume(source, snapshot)
            await in_thread(self._images.create, link, request.limit_bytes, snapshot)
        finally:
            await in_thread(self._images.delete_snapshot, snapshot)

    def _delete(self, name: str) -> None:
        self._images.delete_snapshot(name)
        (self._records / name).unlink(missing_ok=True)

    def _names(self) -> list[str]:
        return sorted(name for name in self._images.snapshots() if name.startswith(_PREFIX))

    def _list(self, only: str | None) -> list[NodeSnapshot]:
        return [self._read_record(name) for name in self._names() if only in (None, name)]

    def _read_record(self, name: str) -> NodeSnapshot:
        try:
            return msgspec.json.decode((self._records / name).read_bytes(), type=NodeSnapshot)
        except FileNotFoundError, msgspec.DecodeError:
            owner = Owner("unknown", "unknown", name.removeprefix(_PREFIX))
            return NodeSnapshot(name, owner, size_bytes=0, is_sized=False, created_ns=0)

    def _write_record(self, request: TakeSnapshot) -> None:
        size = request.size_bytes, request.is_sized
        record = NodeSnapshot(request.name, request.owner, *size, time.time_ns())
        self._records.mkdir(mode=0o700, exist_ok=True)
        replace_file_durably(self._records / request.name, msgspec.json.encode(record))


def require_within_limits(request: TakeSnapshot, existing: Sequence[NodeSnapshot]) -> None:
    """Raise `Conflict` if a namespace may not have one more snapshot on this node."""
    namespace = request.owner.namespace
    sizes = [found.size_bytes for found in existing if found.owner.namespace == namespace]
    if len(sizes) >= SNAPSHOTS_PER_NAMESPACE_MAX:
        raise Conflict(
            f"the namespace has {len(sizes)} snapshots on this node, the limit: delete some"
        )
    limit_bytes = _QUOTA_FACTOR * request.quota_bytes
    if limit_bytes and sum(sizes) + request.size_bytes > limit_bytes:
        raise Conflict(
            f"the namespace's snapshots on this node would exceed {format_size(limit_bytes)}, "
            f"{_QUOTA_FACTOR} times its quota for storage: delete some"
        )
