"""The rows of images in the store, `/decube/images/UID/DIGEST`, and the search for their users."""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING, Any, Final, NamedTuple

import msgspec

from decube.images.references import find_references
from decube.images.types import ImageRecord
from decube.model.reserved_keys import IMAGES_PREFIX
from decube.store.revisions import read_current_revision
from decube.store.types import (
    LATEST,
    Delete,
    KeyRange,
    KeyValue,
    Put,
    RangeRequest,
    Revision,
    Txn,
    has_revision,
)

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Mapping

    from decube.kit.clock import Clock
    from decube.store.protocol import Store

_PAGE_ROWS: Final = 200
_PAGE_BYTES: Final = 1 << 20
_TICK_S: Final = 0.001


class StoredImage(NamedTuple):
    """A record, and the revision of its row; 0 if there is no row."""

    record: ImageRecord
    revision: int = 0

    def replaced_by(self, record: ImageRecord) -> StoredImage:
        """Return another record for this row, which counts as newer whatever the clocks say."""
        successor = msgspec.structs.replace(record, updated_at=self.record.updated_at)
        return StoredImage(successor, self.revision)


class ImageRecords:
    """Reads and writes the rows. A write succeeds only if the row has not changed."""

    def __init__(self, store: Store, clock: Clock) -> None:
        self._store = store
        self._clock = clock

    async def all(self, uid: str = "") -> list[StoredImage]:
        """Return the readable rows of a namespace or of all, including removed images."""
        prefix = IMAGES_PREFIX + (f"{uid}/".encode() if uid else b"")
        return [image async for row in self._scan(prefix) if (image := _decode(row))]

    async def get(self, uid: str, digest: str) -> StoredImage | None:
        """Return the row of an image, also of a removed one."""
        result = await self._store.range(RangeRequest(range=KeyRange(_key(uid, digest))))
        return _decode(result.kvs[0]) if result.kvs else None

    async def update(self, image: StoredImage, **changes: Any) -> ImageRecord | None:  # noqa: ANN401
        """Write a record with changed fields. Return it, or None after a conflict."""
        updated_at = max(self._clock.unix_s(), image.record.updated_at + _TICK_S)
        record = msgspec.structs.replace(image.record, updated_at=updated_at, **changes)
        key = _key(record.namespace_uid, record.digest)
        txn = Txn(
            compares=(has_revision(key, image.revision),),
            success=(Put(key, msgspec.json.encode(record)),),
        )
        return record if (await self._store.txn(txn)).succeeded else None

    async def delete(self, image: StoredImage) -> None:
        """Delete a row, unless it has changed."""
        key = _key(image.record.namespace_uid, image.record.digest)
        compares = (has_revision(key, image.revision),)
        await self._store.txn(Txn(compares=compares, success=(Delete(KeyRange(key)),)))

    async def find_users(self, namespace: str, kinds: Mapping[str, str]) -> dict[str, str]:
        """Return an object that names it for each digest that is in use in a namespace.

        `kinds` describes the objects below each prefix, with `{name}`. The search is textual and at
        one revision, so it covers every field of every kind, and objects that cannot be decoded.
        """
        revision, users = await read_current_revision(self._store), {}
        for prefix, kind in kinds.items():
            async for row in self._scan(prefix.encode(), revision):
                name = row.key[len(prefix) :].decode(errors="replace")
                for owner, digest in find_references(row.value):
                    if owner == namespace:
                        users[digest] = kind.format(name=name)
        return users

    async def _scan(self, prefix: bytes, revision: Revision = LATEST) -> AsyncIterator[KeyValue]:
        keys = KeyRange.prefix(prefix)
        while True:
            request = RangeRequest(
                range=keys, limit=_PAGE_ROWS, revision=revision, bytes_max=_PAGE_BYTES
            )
            page = await self._store.range(request)
            for row in page.kvs:
                yield row
            if not page.more:
                return
            keys = KeyRange(page.kvs[-1].key + b"\0", keys.end)


def _key(uid: str, digest: str) -> bytes:
    return IMAGES_PREFIX + f"{uid}/{digest}".encode()


def _decode(row: KeyValue) -> StoredImage | None:
    """Return None for a damaged row. The saved records keep the files of its image."""
    with suppress(ValueError):
        return StoredImage(msgspec.json.decode(row.value, type=ImageRecord), row.mod_revision)
    return None
