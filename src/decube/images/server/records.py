"""The rows of images in the store, `/decube/images/UID/DIGEST`."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final, NamedTuple

import msgspec

from decube.images.types import ImageRecord
from decube.model.reserved_keys import IMAGES_PREFIX
from decube.store.table import RowDamaged, StoredRow, Table, TableRow, commit

if TYPE_CHECKING:
    from decube.kit.clock import Clock
    from decube.store.protocol import Store

IMAGES: Final = Table(IMAGES_PREFIX, ImageRecord, "images")
_TICK_S: Final = 0.001


class StoredImage(NamedTuple):
    """A record, and its row as it was read; None if there is no readable one."""

    record: ImageRecord
    row: StoredRow[ImageRecord] | None = None

    def replaced_by(self, record: ImageRecord) -> StoredImage:
        """Return another record for this row, which counts as newer whatever the clocks say."""
        successor = msgspec.structs.replace(record, updated_at=self.record.updated_at)
        return StoredImage(successor, self.row)


class ImageRecords:
    """Reads and writes the rows. A write succeeds only if the row has not changed."""

    def __init__(self, store: Store, clock: Clock) -> None:
        self._store = store
        self._clock = clock

    async def all(self, uid: str = "") -> list[StoredImage]:
        """Return the readable rows of a namespace or of all, including removed images."""
        listing = await IMAGES.list(self._store, f"{uid}/" if uid else "")
        return [StoredImage(row.value, row) for row in listing.rows.values()]

    async def get(self, uid: str, digest: str) -> StoredImage | None:
        """Return the row of an image, also of a removed one. Raises `RowDamaged`."""
        row = await IMAGES.row(f"{uid}/{digest}").read(self._store)
        return StoredImage(row.value, row) if row else None

    async def update(self, image: StoredImage, **changes: Any) -> ImageRecord | None:  # noqa: ANN401
        """Write a record with changed fields. Return it, or None after a conflict."""
        updated_at = max(self._clock.unix_s(), image.record.updated_at + _TICK_S)
        record = msgspec.structs.replace(image.record, updated_at=updated_at, **changes)
        row = _row_of(record)
        write = row.updating(image.row, record)
        found = image.row or await row.read_even_damaged(self._store)
        if isinstance(found, RowDamaged):  # A saved record or a push is the source of the row.
            write = row.replacing(found, record)
        return record if await commit(self._store, write) else None

    async def delete(self, image: StoredImage) -> None:
        """Delete a row, unless it has changed."""
        await commit(self._store, _row_of(image.record).deleting(image.row))


def _row_of(record: ImageRecord) -> TableRow[ImageRecord]:
    return IMAGES.row(f"{record.namespace_uid}/{record.digest}")
