"""Reads and writes keys of the store.

Keys below `/decube/` belong to the server's objects, among them secrets. Only an administrator sees
them here, and nobody changes them: their own APIs validate the writes. Only the rows of tables,
which clients write directly, can be deleted by range.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple, cast

from decube.kit.errors import Denied, Invalid, NotFound
from decube.kit.text import escape_bytes, unescape_bytes
from decube.objects.kind import ROOT
from decube.store.types import (
    LATEST,
    NO_LEASE,
    Delete,
    DeleteResult,
    KeyRange,
    Put,
    RangeRequest,
    Revision,
    Txn,
)

if TYPE_CHECKING:
    from decube.store.protocol import Store
    from decube.store.types import KeyValue, RangeResult

LIMIT_DEFAULT: Final = 200
LIMIT_MAX: Final = 1_000
_INTERNAL_PREFIX: Final = ROOT.encode()
_INTERNAL_END: Final = KeyRange.prefix(_INTERNAL_PREFIX).end
_TABLES: Final = KeyRange.prefix(f"{ROOT}tables/".encode())


class KeyPage(NamedTuple):
    """A page of keys at one revision. `last` is the key to continue after, or ""."""

    keys: tuple[KeyValue, ...]
    revision: Revision
    last: str


class Keys:
    """Lists, reads and writes raw keys of a store."""

    def __init__(self, store: Store) -> None:
        self._store = store

    async def list(
        self, prefix: str, after: str, limit: int, revision: int, *, include_internal: bool
    ) -> KeyPage:
        """Return keys that start with `prefix` and follow `after`, without their values.

        Raises `Invalid` and `Compacted`.
        """
        if limit > LIMIT_MAX:
            raise Invalid(f"limit is above {LIMIT_MAX}", field="limit")
        prefix_range = KeyRange.prefix(_unescape(prefix))
        start = max(prefix_range.key, _unescape(after) + b"\0") if after else prefix_range.key
        if not include_internal and start.startswith(_INTERNAL_PREFIX):
            start = _INTERNAL_END
        limit = limit or LIMIT_DEFAULT
        kvs: list[KeyValue] = []
        pinned = Revision(revision)
        for first, end in _visible_ranges(
            start, prefix_range.end, include_internal=include_internal
        ):
            request = RangeRequest(
                range=KeyRange(first, end),
                limit=limit + 1 - len(kvs),
                revision=pinned,
                keys_only=True,
            )
            result = await self._store.range(request)
            pinned = pinned or result.revision
            kvs += result.kvs
            if len(kvs) > limit:
                break
        page = tuple(kvs[:limit])
        return KeyPage(page, pinned, escape_bytes(page[-1].key) if len(kvs) > limit else "")

    async def get(self, key: str, revision: int, *, include_internal: bool) -> KeyValue:
        """Return a key as it was at a revision; 0 means now. Raises `NotFound` and `Compacted`."""
        raw_key = self._parse_key(key, allow_internal=include_internal)
        read_revision = Revision(revision) or LATEST
        result = await self._store.range(
            RangeRequest(range=KeyRange(raw_key), revision=read_revision)
        )
        if not result.kvs:
            raise NotFound(f"key {key} does not exist" + (" at this revision" if revision else ""))
        return result.kvs[0]

    async def put(self, key: str, value: bytes) -> KeyValue:
        """Write a key, which keeps its lease, and return it."""
        raw_key = self._parse_key(key, allow_internal=False)
        read = RangeRequest(range=KeyRange(raw_key))
        previous = await self._store.range(read)
        lease = previous.kvs[0].lease if previous.kvs else NO_LEASE
        result = await self._store.txn(Txn(success=(Put(raw_key, value, lease), read)))
        return cast("RangeResult", result.results[1]).kvs[0]

    async def delete(self, key: str) -> bool:
        """Delete a key. Return whether it existed."""
        raw_key = self._parse_key(key, allow_internal=False)
        result = await self._store.txn(Txn(success=(Delete(KeyRange(raw_key)),)))
        return any(
            isinstance(response, DeleteResult) and response.deleted for response in result.results
        )

    async def delete_range(self, key: str, end: str, *, include_tables: bool) -> DeleteResult:
        """Delete a range in etcd's notation, in one revision. Raises `Invalid` and `Denied`."""
        keys = KeyRange(self._parse_key(key, allow_internal=True), _unescape(end))
        first, last = keys.key, keys.end or keys.key + b"\0"
        is_unbounded = last == b"\0"
        is_internal = first < _INTERNAL_END and (is_unbounded or last > _INTERNAL_PREFIX)
        is_table = not is_unbounded and _TABLES.key <= first and last <= _TABLES.end
        if is_internal and not (is_table and include_tables):
            raise _internal_key_error()
        result = await self._store.txn(Txn(success=(Delete(keys),)))
        return cast("DeleteResult", result.results[0])

    @staticmethod
    def _parse_key(key: str, *, allow_internal: bool) -> bytes:
        if not key:
            raise Invalid("key is required", field="key")
        raw_key = _unescape(key)
        if raw_key.startswith(_INTERNAL_PREFIX) and not allow_internal:
            raise _internal_key_error()
        return raw_key


def _internal_key_error() -> Denied:
    return Denied(
        f"keys below {ROOT} belong to the server's own objects: use their APIs", reason="own_key"
    )


def _unescape(text: str) -> bytes:
    return unescape_bytes(text.encode(errors="surrogateescape"))


def _visible_ranges(
    start: bytes, end: bytes, *, include_internal: bool
) -> list[tuple[bytes, bytes]]:
    """Split a key range around `/decube/`, unless internal keys are included."""
    is_unbounded = end == b"\0"
    if include_internal or start >= _INTERNAL_END or (not is_unbounded and end <= _INTERNAL_PREFIX):
        return [(start, end)]
    ranges = [(start, _INTERNAL_PREFIX)]
    if is_unbounded or end > _INTERNAL_END:
        ranges.append((_INTERNAL_END, end))
    return ranges
