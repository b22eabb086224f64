"""Reads the source in pages, and maps its keys to those of the target."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING, Final

import msgspec

from decube.pb.etcd import rpc_pb2 as rpc
from decube.store.migration.record import OWN_KEYS
from decube.store.remote import methods
from decube.store.types import KeyRange

if TYPE_CHECKING:
    from collections.abc import Sequence

    from decube.pb.etcd.kv_pb2 import KeyValue
    from decube.store.remote import RemoteStore

KeyWrite = tuple[bytes, bytes | None, int]
"""A key of the target, its value (None: it is deleted), and its lease."""

PAGE_BYTES: Final = 2 * 1024 * 1024
PAGE_KEYS_MAX: Final = 5000
FIRST_PAGE_KEYS: Final = 100


class PrefixMapping(msgspec.Struct, frozen=True):
    """Maps keys with `prefix` at the source to keys with `to_prefix` at the target."""

    prefix: bytes = b""
    to_prefix: bytes = b""

    @property
    def source(self) -> KeyRange:
        """The migrated key range at the source."""
        return KeyRange.prefix(self.prefix)

    @property
    def target(self) -> KeyRange:
        """The migrated key range at the target."""
        return KeyRange.prefix(self.to_prefix)

    def to_target_key(self, key: bytes) -> bytes:
        """Return a key's name at the target."""
        return self.to_prefix + key[len(self.prefix) :]

    def to_source_key(self, key: bytes) -> bytes:
        """Return the name at the source for a key of the target."""
        return self.prefix + key[len(self.to_prefix) :]

    def to_target_range(self, start: bytes, end: bytes) -> KeyRange:
        """Return the target's range for a range of the source. An empty `end` is unbounded."""
        first = self.target.key if start == self.source.key else self.to_target_key(start)
        return KeyRange(first, self.to_target_key(end) if end else self.target.end)


@dataclass(frozen=True, slots=True)
class Page:
    """Keys from `start` up to `end`, as they were at `revision`. The last page has no `end`."""

    kvs: Sequence[KeyValue]
    start: bytes
    end: bytes
    revision: int


class PageReader:
    """Reads a key range in pages, adapting their key limit to the size of the values."""

    def __init__(
        self, store: RemoteStore, keys: KeyRange, first_keys: int = FIRST_PAGE_KEYS
    ) -> None:
        self._store = store
        self._range_end = keys.end
        self._keys = first_keys

    async def read(self, start: bytes, *, revision: int = 0) -> Page:
        """Read the page that begins at `start`: the current one, or that of a revision."""
        request = rpc.RangeRequest(
            key=start, range_end=self._range_end, limit=self._keys, revision=revision
        )
        response = await self._store.send(methods.RAW_RANGE, request)
        kvs = response.kvs
        if kvs:
            bytes_each = response.ByteSize() // len(kvs) + 1
            limit = min(PAGE_BYTES // bytes_each, 4 * self._keys, PAGE_KEYS_MAX)
            self._keys = max(1, limit)
        end = kvs[-1].key + b"\0" if response.more else b""
        return Page(kvs, start, end, revision or response.header.revision)


async def read_range(
    store: RemoteStore, keys: KeyRange, *, about: int, revision: int = 0
) -> list[KeyWrite]:
    """Read all keys of a range, which is expected to have `about` keys."""
    pages, start = PageReader(store, keys, about + len(OWN_KEYS)), keys.key
    writes: list[KeyWrite] = []
    while True:
        page = await pages.read(start, revision=revision)
        writes += [(kv.key, kv.value, kv.lease) for kv in page.kvs]
        if not page.end:
            return writes
        start = page.end
