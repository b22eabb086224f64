"""Serves LIST requests: reads the matching objects at one revision, in chunks, as raw JSON."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple

import msgspec

from decube.kit.errors import Compacted, Invalid
from decube.kube.errors import StatusError, bad_request
from decube.model.metadata import ResourceVersion
from decube.objects.continue_token import ListCursor, decode_cursor, encode_cursor, listing_digest
from decube.registry.storage.selection import SelectionPredicate, decode_indexed_fields
from decube.registry.storage.stored_versions import require_defined_version
from decube.registry.storage.unreadable import unreadable_reason
from decube.store.pages import PAGE_KEYS_MAX, next_page_key_limit
from decube.store.types import LATEST, KeyRange, KeyValue, RangeRequest, RangeResult, Revision

if TYPE_CHECKING:
    from decube.kube.kinds import ResourceKind
    from decube.objects.cache import Cache
    from decube.registry.storage.selection import IndexedObjectFields
    from decube.store.protocol import Store

CHUNK_BYTES: Final = 128 * 1024
"""Larger chunks would delay other requests, and each running list holds one in memory."""
_FIRST_READ_KEYS: Final = 8
"""Few, because a row can have 1.5 MiB. The sizes of these rows determine the next read."""
CONTINUE_TOKEN_TTL_S: Final = 360
"""Kubernetes compacts every 5 minutes, so its tokens last 5 to 10. Our history is kept longer."""
_BEFORE_ISSUE_TIME: Final = "\0"
"""A token's key ends with this and its time of issue."""
_REVISION_EXPIRED: Final = "The resourceVersion for the provided list is too old."
_CONTINUE_EXPIRED: Final = (
    "The provided continue parameter is too old to display a consistent list result. You can start "
    "a new list without the continue parameter, or use the continue token in this response to "
    "retrieve the remainder of the results. Continuing with the provided token results in an "
    "inconsistent list - objects that were created, modified, or deleted between the time the "
    "first chunk was returned and now may show up in the list."
)


class ListParameters(msgspec.Struct, frozen=True, kw_only=True):
    """The namespace ("" for all), selectors, limit, `continue` token and revision of a LIST."""

    namespace: str = ""
    selection: SelectionPredicate
    limit: int = 0
    token: str = ""
    revision: int = LATEST
    received_unix_s: int = 0
    """When the request arrived. It decides if `token` has expired, and dates the next one."""

    @property
    def key_prefix(self) -> str:
        """The common prefix of the storage keys in the LIST's namespace."""
        prefix = self.selection.kind.key_prefix
        return f"{prefix}{self.namespace}/" if self.namespace else prefix

    @property
    def single_object_key(self) -> bytes:
        """The object's storage key if the LIST selects just one by `metadata.name`, else b""."""
        kind, name = self.selection.kind, self.selection.exact_match_value_of_field("metadata.name")
        is_one_object = name and (self.namespace or not kind.is_namespaced)
        return kind.key(self.namespace, name) if is_one_object else b""


class ListResult(NamedTuple):
    """The result of a LIST: the stored objects, the revision, and the undecodable ones skipped."""

    rows: list[KeyValue]
    revision: int
    unreadable: dict[bytes, str]


class WatchCacheListPage(RangeResult, frozen=True):
    """A LIST page read from the watch cache, whose objects need no check for corruption."""

    size_bytes: int


class ListIterator:
    """Reads the objects of a LIST request in chunks, all from the same store revision.

    After the last chunk, `token` holds `metadata.continue` and `remaining` holds
    `remainingItemCount`. `unreadable` maps the key of each skipped, undecodable object to its
    error.
    """

    def __init__(
        self,
        store: Store,
        kind: ResourceKind,
        query: ListParameters,
        cache: Cache[IndexedObjectFields] | None = None,
    ) -> None:
        """Parse the query's `continue` token. Raises `StatusError` if it is invalid or expired.

        Objects found in the watch `cache` are known to be decodable, and are not checked again.
        """
        self._cache = cache
        self.unreadable: dict[bytes, str] = {}
        key_prefix, selection = query.key_prefix, query.selection
        self._digest = listing_digest(key_prefix, str(selection.labels), repr(selection.fields))
        self._store = store
        self._kind = kind
        self._query = query
        self._keys = KeyRange.prefix(key_prefix.encode())
        self._keys_max = _FIRST_READ_KEYS
        self._selected = 0
        self.revision: int = query.revision
        self.is_complete = False
        self.token = ""
        self.remaining = 0
        self._continue_from: ListCursor | None = None
        if query.token:
            self._continue_from, issued_unix_s = _parse_continue_token(query.token, self._digest)
            self.revision = self._continue_from.resource_version
            # Anyone can compute a token, and the request is authorized only for this prefix.
            if not self._continue_from.last_key.startswith(key_prefix):
                raise bad_request("continue key is not valid: it belongs to another list")
            if 0 < issued_unix_s < query.received_unix_s - CONTINUE_TOKEN_TTL_S:
                raise self._expired_revision_error()
            last = self._continue_from.last_key.encode(errors="surrogateescape")
            self._keys = KeyRange(last + b"\0", self._keys.end)
        elif key := query.single_object_key:
            self._keys = KeyRange(key, key + b"\0")

    async def next_chunk(self) -> list[KeyValue]:
        """Return the next stored objects of the list, about `CHUNK_BYTES`. Raises `StatusError`."""
        rows: list[KeyValue] = []
        size = 0
        while size < CHUNK_BYTES and not self.is_complete:
            page = await self._read_unfiltered_chunk()
            for row in () if self._kind.custom is None else page.kvs:
                require_defined_version(self._kind, row)
            if isinstance(page, WatchCacheListPage) and self._query.selection.matches_everything:
                selected, scanned = list(page.kvs), len(page.kvs)
                size += page.size_bytes
            else:
                selected, scanned = self._filter_page_by_selectors(page)
                size += sum(row.value_size for row in selected)
            rows += selected
            self._selected += len(selected)
            self._advance_cursor(page, scanned)
        return rows

    def _filter_page_by_selectors(self, page: RangeResult) -> tuple[list[KeyValue], int]:
        """Return the matching objects up to the list's limit, and how many rows it scanned."""
        rows, matches_everything = [], self._query.selection.matches_everything
        for scanned, row in enumerate(page.kvs, 1):
            view = self._cached_indexed_fields(row)
            if view is None and not self._check_readable_or_record_error(row):
                continue
            if matches_everything or self._matches_selectors(row, view):
                rows.append(row)
                if self._selected + len(rows) == self._query.limit:
                    return rows, scanned
        return rows, len(page.kvs)

    def _advance_cursor(self, page: RangeResult, scanned: int) -> None:
        has_more = page.more or scanned < len(page.kvs)
        self.is_complete = not has_more or 0 < self._query.limit <= self._selected
        if not has_more:
            return
        last_key = page.kvs[scanned - 1].key
        self._keys = KeyRange(last_key + b"\0", self._keys.end)
        if self.is_complete:
            last = last_key.decode(errors="surrogateescape")
            dated = f"{last}{_BEFORE_ISSUE_TIME}{self._query.received_unix_s}"
            position = ListCursor(ResourceVersion(self.revision), dated)
            self.token = encode_cursor(position, self._digest)
            if self._query.selection.matches_everything:
                self.remaining = page.count - scanned

    def unreadable_object_reasons(self) -> dict[bytes, str]:
        """Return the undecodable objects that this LIST skipped, or will skip on later pages."""
        cached = {} if self._cache is None or self.is_complete else self._cache.unreadable
        start, end = self._keys.key, self._keys.end
        following = {key: reason for key, reason in cached.items() if start <= key < end}
        return self.unreadable | following

    def _cached_indexed_fields(self, row: KeyValue) -> IndexedObjectFields | None:
        entry = None if self._cache is None else self._cache.get(row.key)
        return entry.view if entry and entry.row.mod_revision == row.mod_revision else None

    def _matches_selectors(self, row: KeyValue, view: IndexedObjectFields | None) -> bool:
        # A conversion webhook can have changed the labels of a custom resource.
        if view is None or self._kind.has_conversion_webhook:
            view = decode_indexed_fields(row)
        return self._query.selection.matches(row, view)

    def _check_readable_or_record_error(self, row: KeyValue) -> bool:
        reason = unreadable_reason(row)
        name = self._query.selection.exact_match_value_of_field("metadata.name")
        if reason and name in ("", self._kind.parse_key(row.key)[1]):
            self.unreadable[row.key] = reason
        return not reason

    async def _read_unfiltered_chunk(self) -> RangeResult:
        """Read the next objects from the store. The first read pins the list's revision."""
        keys_max = self._keys_max
        if self._query.limit and self._query.selection.matches_everything:
            keys_max = min(keys_max, self._query.limit - self._selected)
        request = RangeRequest(
            range=self._keys,
            limit=keys_max,
            revision=Revision(self.revision),
            bytes_max=CHUNK_BYTES,
        )
        try:
            result = await self._store.range(request)
        except Compacted as error:
            raise self._expired_revision_error() from error
        self.revision = self.revision or result.revision
        if isinstance(result, WatchCacheListPage):  # Unlike etcd, the cache stops at `bytes_max`.
            self._keys_max = min(4 * len(result.kvs), PAGE_KEYS_MAX)
        else:
            self._keys_max = next_page_key_limit(result.kvs, CHUNK_BYTES)
        return result

    def _expired_revision_error(self) -> StatusError:
        """Return the 410 error for an expired revision, with a token to continue a paged list."""
        if self._continue_from is None:
            return StatusError("Expired", _REVISION_EXPIRED)
        error = StatusError("Expired", _CONTINUE_EXPIRED)
        latest = ListCursor(ResourceVersion(LATEST), self._continue_from.last_key)
        error.metadata["continue"] = encode_cursor(latest, self._digest)
        return error


async def read_list_page(store: Store, kind: ResourceKind, query: ListParameters) -> ListResult:
    """Read the objects of a LIST request into memory, up to its `limit`. Raises `StatusError`."""
    listing = ListIterator(store, kind, query)
    rows: list[KeyValue] = []
    while not listing.is_complete:
        rows += await listing.next_chunk()
    return ListResult(rows, listing.revision, listing.unreadable)


def _parse_continue_token(token: str, digest: str) -> tuple[ListCursor, int]:
    """Return a token's position and its time of issue, which is 0 if it has none."""
    try:
        cursor = decode_cursor(token, digest)
    except Invalid as error:
        raise bad_request(f"continue key is not valid: {error.message}") from error
    key, separator, issued = cursor.last_key.rpartition(_BEFORE_ISSUE_TIME)
    if separator and issued.isdecimal():
        return ListCursor(cursor.resource_version, key), int(issued)
    return cursor, 0
