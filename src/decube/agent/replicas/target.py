"""Holds the copies of volumes that another node uses.

That node is not trusted: it reaches only the copies that the leader has named, and only as far as
the disk's reserve. A volume that a claim has used here is written only after the leader has made it
a copy, so no restored snapshot of the store lets older data overwrite it.
"""

from __future__ import annotations

import os
from contextlib import closing
from typing import TYPE_CHECKING, Final

import msgspec

from decube.agent.backups.tree_changes import OPEN_DIRECTORY
from decube.agent.replicas.finder import describe
from decube.agent.replicas.journal import CopyJournal, NodeTime, common_record, read_record
from decube.kit.disk_reserve import Space, SpaceClaim
from decube.kit.errors import Conflict, Invalid
from decube.kube.kinds import PERSISTENT_VOLUMES
from decube.kube.metadata import annotations_of, name_of
from decube.kube.replicated_volumes import COPY_ID, is_copy
from decube.kube.volume_kinds import limit_bytes_of
from decube.replicas.protocol import SEALED, Age, Chunk, Describe, Done, Held, Mark, PassEnd

if TYPE_CHECKING:
    from collections.abc import Sequence
    from pathlib import Path

    from decube.agent.disk_images.store import DiskImageStore
    from decube.agent.replicas.context import ReplicaContext
    from decube.agent.replicas.worker_thread import WorkerThread
    from decube.kube.api import PersistentVolume
    from decube.replicas.protocol import CopiedVolume, ReplicaChannel

_CHUNK_BYTES: Final = 256 << 10
_USER: Final = "copy"
"""It stands for a pod when the directory of a copy is created."""


def find_age(journals: Path, volumes: Sequence[CopiedVolume]) -> Age:
    """Return the age of the copies' last complete round. It blocks, and raises `OSError`."""
    record = common_record(journals, volumes)
    return Age(record.instant.age_s(NodeTime.now()), record.is_sealed) if record else Age(None)


def enlarge_full_copy(images: DiskImageStore, copy: PersistentVolume) -> bool:
    """Give a sized copy twice its limit, and return whether it has grown. Raises `OSError`.

    It can need more than its volume: a moved file may arrive before its old name goes, and holes
    and shared blocks are written out. A committed round that did not fit would leave it unusable.
    """
    name, limit_bytes = name_of(copy), limit_bytes_of(copy)
    if limit_bytes is None or not images.is_image(name):
        return False
    before = os.statvfs(images.mount_point(name))
    images.grow(name, 2 * limit_bytes)
    return os.statvfs(images.mount_point(name)).f_blocks > before.f_blocks


class CopyHolder:
    """One task of the target. Its methods raise `DecubeError` and `OSError`."""

    def __init__(
        self, volumes: Sequence[CopiedVolume], node: ReplicaContext, thread: WorkerThread
    ) -> None:
        self._volumes, self._node, self._thread = volumes, node, thread

    async def seal(self) -> Age:
        """Make the copies ready for pods, and keep later rounds away from them."""
        journal = self._open_journal()
        await self._thread.run(journal.recover)
        await self._thread.run(journal.seal)
        return await self._thread.run(find_age, self._node.journals, self._volumes)

    async def demote(self) -> None:
        """Let the volumes count as copies of this moment, before any round has reached them."""
        journal = self._open_journal()
        await self._thread.run(journal.recover)
        await self._thread.run(journal.commit, self._volumes[0].copy_id, NodeTime.now())

    async def hold(self, channel: ReplicaChannel) -> None:
        """Apply the rounds that the leader sends, until cancelled."""
        for volume in self._volumes:
            await self._prepare(volume)
        with closing(self._open_journal()) as journal:
            await self._thread.run(journal.recover)
            record = common_record(self._node.journals, self._volumes)
            await channel.send(Held(record.round if record else ""))
            if isinstance(message := await channel.receive(), Describe):
                await self._send_manifests(channel, message.key)
                message = await channel.receive()
            while True:
                await self._receive_pass(channel, journal, channel.require(message, Mark).round)
                message = await channel.receive()

    def _open_journal(self) -> CopyJournal:
        def enlarge(volume: CopiedVolume) -> bool:
            copy = local.watched_volumes.get(("", volume.copy))
            return copy is not None and enlarge_full_copy(local.storage.images, copy)

        local = self._node.local
        return CopyJournal(self._node.journals, self._tops(), enlarge)

    def _tops(self) -> dict[CopiedVolume, Path]:
        directory_of = self._node.local.existing_volume_directory
        return {volume: directory_of(volume.copy) for volume in self._volumes}

    async def _prepare(self, volume: CopiedVolume) -> None:
        stored = await self._node.api.get(PERSISTENT_VOLUMES, "", volume.copy)
        if not is_copy(stored) or annotations_of(stored).get(COPY_ID) != volume.copy_id:
            raise Conflict(f"the volume {volume.copy} is no longer this copy")
        await self._node.local.prepare_volume_for_pod(volume.copy, _USER)
        used = self._node.local.storage.read_volume_metadata(volume.copy)
        if used is None or used.claim_uid:
            raise Conflict(
                f"{volume.copy} may have newer data than the volume in use, as after the restore "
                "of a snapshot: see `decube manual volume-reference#replicated-volumes`"
            )
        if (record := read_record(self._node.journals, volume)) and record.is_sealed:
            raise Conflict(f"{volume.copy} was about to be promoted", reason=SEALED)

    async def _send_manifests(self, channel: ReplicaChannel, key: bytes) -> None:
        def encode(path: Path) -> bytes:
            top = os.open(path, OPEN_DIRECTORY)
            try:
                return msgspec.msgpack.encode(describe(top, key, self._thread.check))
            finally:
                os.close(top)

        for index, path in enumerate(self._tops().values()):
            encoded = await self._thread.run(encode, path)
            for start in range(0, len(encoded), _CHUNK_BYTES):
                await channel.send(Chunk(index, encoded[start : start + _CHUNK_BYTES]))
        await channel.send(Done())

    async def _receive_pass(
        self, channel: ReplicaChannel, journal: CopyJournal, round_id: str
    ) -> None:
        def add(chunk: Chunk) -> None:
            if chunk.volume >= len(self._volumes):
                raise Invalid("a change belongs to no volume")
            # The replay needs as much again, and must not fail halfway.
            needed = Space(journal.pending_bytes + 2 * len(chunk.data))
            for directory in (self._node.journals, self._node.data / "storage"):
                SpaceClaim(directory, "the copy", needed, "free space on that disk").require_all()
            journal.add(self._volumes[chunk.volume], round_id, chunk.data)

        instant = NodeTime.now()
        await channel.send(Done())
        while isinstance(message := await channel.receive(), Chunk):
            await self._thread.run(add, message)
        await self._thread.run(journal.end_pass)
        if channel.require(message, PassEnd).is_consistent:
            await self._thread.run(journal.commit, round_id, instant)
        await channel.send(Done())
