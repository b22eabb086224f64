"""Pushes, lists and removes the images of a namespace. The caller has authorized the request."""

from __future__ import annotations

import asyncio
import zlib
from contextlib import suppress
from datetime import UTC, datetime
from typing import TYPE_CHECKING, Final, NamedTuple

from decube.images.references import format_reference, validate_name
from decube.images.server.copies import ImageCopies
from decube.images.server.directory import UPLOAD, ImageDirectory, blob_key, digest_of
from decube.images.server.manifests import ImageConfig
from decube.images.server.records import ImageRecords, StoredImage
from decube.images.server.users import ImageUsers, find_image_users
from decube.images.types import CHUNK_BYTES, ImageRecord, ImageSummary, PushRequest, PushResponse
from decube.kit.errors import Conflict, Invalid, NotFound, TooLarge, Unavailable
from decube.store.table import RowDamaged

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Collection, Sequence
    from pathlib import Path

    from decube.images.server.copies import Peer
    from decube.images.types import ImageStatus
    from decube.kit.clock import Clock
    from decube.kube.kinds import ResourceKind
    from decube.store.protocol import Store

_COPIES_MIN: Final = 2
_FILES_MAX: Final = 10_000
"""For each namespace. An image has three, besides its layers."""
_WRITE_ATTEMPTS: Final = 5


class ImageLimits(NamedTuple):
    """The settings `orchestrator.image_*`."""

    image_bytes_max: int
    quota_bytes: int
    cluster_quota_bytes: int
    retention_s: float


class ImageCluster(NamedTuple):
    """What images need of the cluster. `store` decrypts Secrets, `refresh_peers` renews `peers`."""

    store: Store
    peers: Callable[[], Sequence[Peer]]
    refresh_peers: Callable[[], Awaitable[None]]
    kinds: Callable[[], Sequence[ResourceKind]]


class Namespace(NamedTuple):
    """A namespace. A later one with the same name has another uid, and so none of its images."""

    name: str
    uid: str


class ImageService:
    """The images of all namespaces. Its methods raise `DecubeError`."""

    def __init__(
        self, cluster: ImageCluster, data_directory: Path, limits: ImageLimits, clock: Clock
    ) -> None:
        self.directory = ImageDirectory(data_directory)
        self.records = ImageRecords(cluster.store, clock)
        self.copies = ImageCopies(self.directory, cluster.peers)
        self.limits = limits
        self.removed = asyncio.Event()
        """Set after a removal, so that its space is freed at once."""
        self._cluster = cluster
        self._clock = clock

    async def upload(
        self, namespace: Namespace, digest: str, offset: int, size: int, compressed: bytes
    ) -> int:
        """Add a chunk to a layer if it is the next one. Return how much of the layer is here."""
        self._require_allowed_size(size)
        directory, uid = self.directory, namespace.uid
        async with self.copies.lock(uid):
            if directory.retain(uid, digest) is not None:
                return size
            present = directory.size_of(uid, digest, UPLOAD) or 0
            if offset == present < size:
                chunk = await asyncio.to_thread(_decompress, compressed, size - offset)
                await self._require_room(namespace, size - offset)
                await asyncio.to_thread(directory.append, uid, digest, UPLOAD, chunk)
                present += len(chunk)
            if present >= size:
                await asyncio.to_thread(directory.complete, uid, digest, UPLOAD)
            return present

    async def push(self, namespace: Namespace, request: PushRequest) -> PushResponse:
        """Store an image on enough servers, or return the layers that it lacks."""
        name, uid = validate_name(request.name), namespace.uid
        config = ImageConfig(request.config, namespace.name)
        found = {digest: self.directory.retain(uid, digest) for digest in config.layers}
        blobs = {digest: size for digest, size in found.items() if size is not None}
        self._require_allowed_size(sum(blobs.values()))
        if missing := [digest for digest in found if digest not in blobs]:
            return PushResponse(missing=missing)
        manifest = config.manifest(blobs)
        async with self.copies.lock(uid):
            for content in (config.content, manifest):
                digest = digest_of(content)
                blobs[digest] = len(content)
                if self.directory.retain(uid, digest) is None:
                    await self._require_room(namespace, len(content))
                    await asyncio.to_thread(self.directory.write, uid, digest, content)
        await self._cluster.refresh_peers()
        now = self._clock.unix_s()
        record = ImageRecord(
            namespace=namespace.name,
            namespace_uid=uid,
            digest=digest_of(manifest),
            name=name,
            platform=config.platform,
            blobs=blobs,
            copies_min=min(_COPIES_MIN, 1 + len(self._cluster.peers())),
            pushed_at=now,
            used_at=now,
            updated_at=now,
        )
        await self.copies.distribute(record, is_stored=False)
        copies = await self.copies.distribute(await self._store(record), is_stored=True)
        reference = format_reference(namespace.name, name, record.digest)
        return PushResponse(reference=reference, copies=copies)

    async def _store(self, record: ImageRecord) -> ImageRecord:
        for _ in range(_WRITE_ATTEMPTS):
            image = StoredImage(record)
            with suppress(RowDamaged):  # The push replaces it.
                if previous := await self.records.get(record.namespace_uid, record.digest):
                    image = previous.replaced_by(record)
            if stored := await self.records.update(image):
                return stored
        raise Unavailable(f"the record of the image {record.digest} keeps changing")

    async def get(self, namespace: Namespace, digest: str) -> StoredImage:
        """Return an image of a namespace."""
        image = await self.records.get(namespace.uid, digest)
        if image is None or image.record.is_removed:
            raise NotFound(f"the namespace {namespace.name} has no image {digest}")
        return image

    async def list(self, uid: str, existing_uids: Collection[str]) -> list[ImageSummary]:
        """Return the images of the namespace with a uid, or of all for "", the newest first."""
        records = [row.record for row in await self.records.all(uid) if not row.record.is_removed]
        records.sort(key=lambda record: -record.pushed_at)
        return [
            _summarize(record, copies, is_orphaned=record.namespace_uid not in existing_uids)
            for record, copies in zip(records, await self.copies.count(records), strict=True)
        ]

    async def remove(self, namespace: Namespace, digest: str) -> None:
        """Remove an image that no object names."""
        image = await self.get(namespace, digest)
        if user := (await self.find_users(namespace.name)).of(digest):
            raise Conflict(
                f"the image {image.record.name}@{digest} is needed by {user}: change or delete "
                "that first"
            )
        if not await self.records.update(image, is_removed=True):
            raise Conflict(f"the image {digest} has just been pushed or used: try again")
        self.removed.set()

    async def find_users(self, namespace: str) -> ImageUsers:
        """Return what needs the images of a namespace."""
        return await find_image_users(self._cluster.store, self._cluster.kinds(), namespace)

    def _require_allowed_size(self, size_bytes: int) -> None:
        if size_bytes > (limit := self.limits.image_bytes_max):
            raise TooLarge(
                f"the image has at least {size_bytes} bytes without compression, but "
                f"orchestrator.image_bytes_max is {limit}",
                limit_bytes=limit,
            )

    async def _require_room(self, namespace: Namespace, size_bytes: int) -> None:
        of_all = await asyncio.to_thread(self.directory.files)
        files = [
            file for key, file in of_all.items() if key.startswith(blob_key(namespace.uid, ""))
        ]
        used_bytes, quota = sum(file.st_size for file in files), self.limits.quota_bytes
        if used_bytes + size_bytes > quota or len(files) >= _FILES_MAX:
            raise TooLarge(
                f"the images of the namespace {namespace.name} have {used_bytes} bytes in "
                f"{len(files)} files, and {size_bytes} more exceed its quota of {quota} bytes in "
                f"{_FILES_MAX} files: use `decube images remove`, or raise "
                "orchestrator.image_quota_bytes",
                limit_bytes=quota,
            )
        quota = self.limits.cluster_quota_bytes
        if sum(file.st_size for file in of_all.values()) + size_bytes > quota:
            raise TooLarge(
                f"{size_bytes} more bytes exceed the quota of {quota} bytes for the images of all "
                "namespaces: use `decube images remove`, or raise "
                "orchestrator.image_cluster_quota_bytes",
                limit_bytes=quota,
            )
        await self.directory.ensure_room(size_bytes)


def _decompress(compressed: bytes, bytes_max: int) -> bytes:
    decompressor, bytes_max = zlib.decompressobj(), min(bytes_max, CHUNK_BYTES)
    try:
        chunk = decompressor.decompress(compressed, bytes_max + 1)
    except zlib.error as error:
        raise Invalid("the chunk is not compressed with zlib") from error
    if not decompressor.eof or len(chunk) > bytes_max:
        raise Invalid(f"the chunk is cut off, or has more than {bytes_max} bytes")
    return chunk


def _summarize(record: ImageRecord, copies: int, *, is_orphaned: bool) -> ImageSummary:
    status: ImageStatus = "Recovered" if record.is_recovered else "Ready"
    if copies < record.copies_min:
        status = "Degraded" if copies else "Missing"
    return ImageSummary(
        namespace=record.namespace,
        name=record.name,
        digest=record.digest,
        reference=format_reference(record.namespace, record.name, record.digest),
        platform=record.platform,
        size_bytes=sum(record.blobs.values()),
        copies=copies,
        status="Orphaned" if is_orphaned else status,
        pushed_at=_format_time(record.pushed_at),
        used_at=_format_time(record.used_at),
    )


def _format_time(unix_s: float) -> str:
    return datetime.fromtimestamp(unix_s, UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
