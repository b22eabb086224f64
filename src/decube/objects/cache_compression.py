"""Compresses the values of a cache's entries in place, so that the history shares the saving.

Objects of one kind are much alike: a pod of 4 KB differs from its neighbour in a few names and
times. So values are compressed in batches, with one of them as the dictionary. Each is still
decompressed alone, which takes a fraction of the time of decoding it. A cache that has seen less
than a batch stays uncompressed.
"""

from __future__ import annotations

from bisect import bisect_right
from operator import attrgetter
from struct import Struct
from typing import TYPE_CHECKING, Final, cast

from decube._native import lz4_compress, lz4_decompress
from decube.store.types import KeyValue
lazy from decube.objects.cache_storage import Entry

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

_BATCH_BYTES: Final = 256 * 1024
_VALUE_BYTES_MIN: Final = 256
_DICTIONARY_BYTES_MAX: Final = 16 * 1024
_DICTIONARY_TO_MEDIAN_MAX: Final = 4
"""A dictionary stays in memory as long as any value of its batch, and is indexed for each."""
_COMPRESSED: Final = cast("bytes", None)
_unpack_size: Final = Struct("<I").unpack_from
_fields_of: Final = attrgetter(*KeyValue.__struct_fields__)
_packed_fields: Final = attrgetter("block", "dictionary")
_value_field: Final[Callable[[KeyValue], bytes]] = vars(KeyValue)["value"].__get__


class _CompressedRow(KeyValue, frozen=True, gc=False):
    """A row that decompresses its value on each access, and otherwise behaves like a plain one."""

    block: bytes = b""
    dictionary: bytes = b""

    @property  # type: ignore[misc]
    def value(self) -> bytes:
        value = _value_field(self)  # `msgspec.structs.replace` can have set another one.
        return lz4_decompress(self.block, self.dictionary) if value is _COMPRESSED else value

    @property
    def value_size(self) -> int:
        value = _value_field(self)
        return _unpack_size(self.block)[0] if value is _COMPRESSED else len(value)

    def __repr__(self) -> str:
        return repr(KeyValue(*_fields_of(self)))  # The dictionary is another object.

    def __eq__(self, other: object) -> bool:
        return isinstance(other, KeyValue) and _fields_of(self) == _fields_of(other)

    def __ne__(self, other: object) -> bool:
        return not self == other

    def __hash__(self) -> int:
        return hash(KeyValue(*_fields_of(self)))


def packed_values(rows: Sequence[KeyValue]) -> list[bytes | tuple[bytes, bytes]]:
    """Return the value of each row, or its block and dictionary for the core to decompress."""
    return [
        _packed_fields(row) if value is _COMPRESSED else value
        for row, value in zip(rows, map(_value_field, rows), strict=True)
    ]


class EntryCompressor[V]:
    """Collects the new entries of a cache, and compresses them once they fill a batch."""

    def __init__(self) -> None:
        self._batch: list[Entry[V]] = []
        self._batch_bytes = 0

    def add(self, entry: Entry[V]) -> None:
        """Add an entry to the batch, unless its value is too small to gain anything."""
        if (size := len(entry.row.value)) >= _VALUE_BYTES_MIN:
            self._batch.append(entry)
            self._batch_bytes += size

    def compress_full_batch(self) -> None:
        """Compress the collected entries, if there are enough."""
        if self._batch_bytes < _BATCH_BYTES:
            return
        batch, self._batch, self._batch_bytes = self._batch, [], 0
        dictionary = _choose_dictionary(sorted((entry.row.value for entry in batch), key=len))
        for entry in batch:
            entry.row = _compress_row(entry.row, dictionary)


def _choose_dictionary(values_by_size: list[bytes]) -> bytes:
    """Return the largest value that is no outlier: with its status, it has what the others have."""
    size_max = _DICTIONARY_TO_MEDIAN_MAX * len(values_by_size[len(values_by_size) // 2])
    largest = values_by_size[bisect_right(values_by_size, size_max, key=len) - 1]
    return largest[:_DICTIONARY_BYTES_MAX]


def _compress_row(row: KeyValue, dictionary: bytes) -> KeyValue:
    block = lz4_compress(row.value, dictionary)
    if 4 * len(block) > 3 * len(row.value):
        return row
    revisions = row.create_revision, row.mod_revision
    return _CompressedRow(
        row.key, _COMPRESSED, *revisions, row.version, row.lease, block, dictionary
    )
