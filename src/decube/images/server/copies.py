"""Gives every server a copy of every image. A server always fetches, and verifies what it gets."""

from __future__ import annotations

import asyncio
import hashlib
import math
from contextlib import suppress
from typing import TYPE_CHECKING, Final, Protocol
from weakref import WeakValueDictionary

import structlog

from decube.images.server.directory import COPY, FOLDER, blob_key
from decube.kit.disk_reserve import NoSpace, SpaceClaim
from decube.kit.errors import DecubeError, Invalid, NotFound, Unavailable
from decube.kit.tasks import cancel_and_wait

if TYPE_CHECKING:
    from collections.abc import AsyncGenerator, Callable, Sequence

    from decube.archives.location.protocol import StoredObject
    from decube.images.server.directory import ImageDirectory
    from decube.images.types import ImageRecord

_READ_BYTES: Final = 1 << 20
_log = structlog.get_logger("decube.images")


class Peer(Protocol):
    """Another running server. Its methods raise `NotFound` and `Unavailable`."""

    name: str

    async def read(self, key: str, offset: int, length: int) -> bytes:
        """Read a part of a file."""
        ...

    async def list_objects(self, prefix: str) -> Sequence[StoredObject]:
        """List the files below a folder."""
        ...

    async def copy_image(self, record: ImageRecord, *, is_stored: bool) -> None:
        """Let the server run `ImageCopies.fetch`."""
        ...


class ImageCopies:
    """Reads blobs wherever they are, and makes and counts copies."""

    def __init__(self, directory: ImageDirectory, peers: Callable[[], Sequence[Peer]]) -> None:
        self.peers = peers
        self._directory = directory
        self._locks: WeakValueDictionary[str, asyncio.Lock] = WeakValueDictionary()

    def lock(self, name: str) -> asyncio.Lock:
        """Return the lock with a name, which exists while it is in use."""
        return self._locks.setdefault(name, asyncio.Lock())

    async def fetch(self, record: ImageRecord, *, is_stored: bool) -> None:
        """Fetch the blobs that this server lacks, for a push. Raises `Unavailable`.

        Once the image `is_stored`, its record is saved, which keeps the blobs after a restore.
        """
        if is_stored:
            await asyncio.to_thread(self._directory.write_record, record)
        for digest in record.blobs:
            self._directory.retain(record.namespace_uid, digest)
        await self.repair(record)

    async def repair(self, record: ImageRecord) -> None:
        """Fetch the blobs that this server lacks. Raises `Unavailable`."""
        uid = record.namespace_uid
        for digest, size in record.blobs.items():
            async with self.lock(blob_key(uid, digest)):
                if self._directory.size_of(uid, digest) != size:
                    await self._fetch_blob(uid, digest, size)

    async def _fetch_blob(self, uid: str, digest: str, size: int) -> None:
        directory, key = self._directory, blob_key(uid, digest)
        failure = f"no running server has an intact copy of the blob {digest}"
        async with directory.claim_space(size) as claim:
            for peer in self.peers():
                try:
                    return await claim.guard(self._copy_blob(peer, uid, digest, size, claim))
                except NoSpace:
                    raise
                except NotFound, Invalid:
                    continue
                except DecubeError as error:  # That copy may well be intact.
                    failure = f"cannot copy the blob {digest} from another server: {error.message}"
                finally:
                    directory.delete(key + COPY, if_older_than=math.inf)
        raise Unavailable(failure)

    async def _copy_blob(
        self, peer: Peer, uid: str, digest: str, size: int, claim: SpaceClaim
    ) -> None:
        directory, key = self._directory, blob_key(uid, digest)
        directory.delete(key + COPY, if_older_than=math.inf)
        for offset in range(0, size or 1, _READ_BYTES):
            chunk = await peer.read(key, offset, min(_READ_BYTES, size - offset))
            await asyncio.to_thread(directory.append, uid, digest, COPY, chunk)
            claim.release(len(chunk))
        await asyncio.to_thread(directory.complete, uid, digest, COPY)

    async def distribute(self, record: ImageRecord, *, is_stored: bool) -> int:
        """Ask all servers to fetch an image, until there are enough copies. Raises `Unavailable`.

        Returns their number. The other servers complete theirs in the background.
        """
        await self.fetch(record, is_stored=is_stored)
        copies, reason = 1, "no other server runs"
        requests = [
            asyncio.ensure_future(peer.copy_image(record, is_stored=is_stored))
            for peer in self.peers()
        ]
        try:
            for request in asyncio.as_completed(requests):
                try:
                    await request
                except DecubeError as error:
                    reason = error.message
                    continue
                copies += 1
                if copies >= record.copies_min:
                    break
        finally:
            await cancel_and_wait(*requests)
        if copies < record.copies_min:
            raise Unavailable(f"the image needs a copy on a second server: {reason}")
        return copies

    async def count(self, records: Sequence[ImageRecord]) -> list[int]:
        """Return for each image how many running servers have its rarest blob."""

        async def sizes_on(peer: Peer) -> dict[str, int]:
            with suppress(DecubeError):
                return {file.key: file.size_bytes for file in await peer.list_objects(FOLDER)}
            return {}

        own = await asyncio.to_thread(self._directory.files)
        servers = [{key: file.st_size for key, file in own.items()}]
        servers += await asyncio.gather(*map(sizes_on, self.peers()))
        return [
            min(
                sum(sizes.get(blob_key(record.namespace_uid, digest)) == size for sizes in servers)
                for digest, size in record.blobs.items()
            )
            for record in records
        ]

    async def stream(self, uid: str, digest: str, size: int) -> AsyncGenerator[bytes]:
        """Yield a blob, from another server if this one lacks it. Raises `Unavailable`.

        A damaged local copy is deleted, so that the next pull works and the copy is repaired.
        """
        key, checksum = blob_key(uid, digest), hashlib.sha256()
        is_local = self._directory.size_of(uid, digest) == size

        def read_locally(offset: int, length: int) -> bytes:
            chunk = self._directory.read(uid, digest, offset, length)
            checksum.update(chunk)
            return chunk

        for offset in range(0, size, _READ_BYTES):
            length = min(_READ_BYTES, size - offset)
            if not is_local:
                yield await self._read_from_any_peer(key, offset, length)
                continue
            chunk = await asyncio.to_thread(read_locally, offset, length)
            if offset + length == size and f"sha256:{checksum.hexdigest()}" != digest:
                _log.error("a damaged blob is deleted, to be fetched again", file=key)
                self._directory.delete(key, if_older_than=math.inf)
                raise Unavailable(f"this server's copy of the blob {digest} was damaged")
            yield chunk

    async def _read_from_any_peer(self, key: str, offset: int, length: int) -> bytes:
        failure = "no running server has this image: push it again"
        for peer in self.peers():
            try:
                if len(chunk := await peer.read(key, offset, length)) == length:
                    return chunk
            except NotFound:
                continue
            except DecubeError as error:
                failure = f"cannot read the image from another server: {error.message}"
        raise Unavailable(failure)
