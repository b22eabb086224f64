"""Lists: rows of one revision, whose JSON is not decoded."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple

import msgspec

from decube.kit.errors import Compacted, Invalid
from decube.model.metadata import ResourceVersion
from decube.objects.continue_token import Position, listing_digest, read_token, write_token
from decube.parts.orchestrator.model.errors import StatusError, bad_request
from decube.parts.orchestrator.registry.storage.selection import SelectionPredicate, view_of
from decube.parts.orchestrator.registry.storage.unreadable import unreadable_reason
from decube.store.pages import next_page_keys
from decube.store.types import LATEST, KeyRange, KeyValue, RangeRequest, Revision

if TYPE_CHECKING:
    from decube.objects.cache import Cache
    from decube.parts.orchestrator.model.kinds import ResourceKind
    from decube.parts.orchestrator.registry.storage.selection import ObjectView
    from decube.store.protocol import Store
    from decube.store.types import RangeResult

PIECE_BYTES: Final = 128 * 1024
"""A larger piece would keep other requests waiting, and needs memory for each running list."""
_FIRST_KEYS: Final = 8
"""The first rows can have 1.5 MiB each. Their sizes decide how many follow."""
_REVISION_GONE: Final = "The resourceVersion for the provided list is too old."
_HISTORY_GONE: Final = (
    "The provided continue parameter is too old to display a consistent list result. You can start "
    "a new list without the continue parameter, or use the continue token in this response to "
    "retrieve the remainder of the results. Continuing with the provided token results in an "
    "inconsistent list - objects that were created, modified, or deleted between the time the "
    "first chunk was returned and now may show up in the list."
)


class ListQuery(msgspec.Struct, frozen=True, kw_only=True):
    """A list of a namespace, or of all with "". With a `revision`, as it was then."""

    namespace: str = ""
    selection: SelectionPredicate
    limit: int = 0
    token: str = ""
    revision: int = LATEST


class Page(NamedTuple):
    """All rows of a list, and their revision. `unreadable` is that of `Listing`."""

    rows: list[KeyValue]
    revision: int
    unreadable: dict[bytes, str]


class Listing:
    """A list that is read in pieces of one revision.

    When it `is_complete`, `token` continues a limited list, and `remaining` counts what follows.
    `unreadable` has the keys of the rows that were left out so far, each with the reason.
    """

    def __init__(
        self,
        store: Store,
        kind: ResourceKind,
        query: ListQuery,
        cache: Cache[ObjectView] | None = None,
    ) -> None:
        """Read the token of the query. Raises `StatusError`.

        Rows that the `cache` of the kind has are not checked again.
        """
        self._checked = cache
        self.unreadable: dict[bytes, str] = {}
        scope = f"{kind.key_prefix}{query.namespace}/" if query.namespace else kind.key_prefix
        selection = query.selection
        self._digest = listing_digest(scope, str(selection.labels), repr(selection.fields))
        self._store = store
        self._kind = kind
        self._query = query
        self._keys = KeyRange.prefix(scope.encode())
        self._keys_max = _FIRST_KEYS
        self._selected = 0
        self.revision: int = query.revision
        self.is_complete = False
        self.token = ""
        self.remaining = 0
        self._position: Position | None = None
        if query.token:
            self._position = _position(query.token, self._digest)
            self.revision = self._position.resource_version
            last = self._position.last_key.encode(errors="surrogateescape")
            self._keys = KeyRange(last + b"\0", self._keys.end)

    async def next(self) -> list[KeyValue]:
        """Return the next rows: about `PIECE_BYTES`, or fewer at the end. Raises `StatusError`."""
        rows: list[KeyValue] = []
        size = 0
        while size < PIECE_BYTES and not self.is_complete:
            found = await self._read()
            selected = self._select(found)
            rows += selected
            size += sum(len(row.value) for row in selected)
        return rows

    def _select(self, found: RangeResult) -> list[KeyValue]:
        """Return the selected ones of some rows, and note how the list continues."""
        selection, limit = self._query.selection, self._query.limit
        rows = []
        for place, row in enumerate(found.kvs):
            if not self._is_readable(row):
                continue
            if selection.is_everything or selection.matches(row, view_of(row)):
                rows.append(row)
                self._selected += 1
            if limit and self._selected >= limit:
                self.is_complete = True
                if found.more or place + 1 < len(found.kvs):
                    last = row.key.decode(errors="surrogateescape")
                    position = Position(ResourceVersion(self.revision), last)
                    self.token = write_token(position, self._digest)
                    if selection.is_everything:
                        self.remaining = found.count - place - 1
                return rows
        self.is_complete = not found.more
        if found.more:
            self._keys = KeyRange(found.kvs[-1].key + b"\0", self._keys.end)
        return rows

    def unreadable_in_scope(self) -> dict[bytes, str]:
        """Return `unreadable` with the rows that follow, as far as the cache knows them."""
        cached = {} if self._checked is None or self.is_complete else self._checked.unreadable
        start, end = self._keys.key, self._keys.end
        following = {key: reason for key, reason in cached.items() if start <= key < end}
        return self.unreadable | following

    def _is_readable(self, row: KeyValue) -> bool:
        entry = None if self._checked is None else self._checked.get(row.key)
        if entry is not None and entry.row.mod_revision == row.mod_revision:
            return True
        reason = unreadable_reason(row)
        name = self._query.selection.value_of("metadata.name")
        if reason and name in ("", self._kind.parse_key(row.key)[1]):
            self.unreadable[row.key] = reason
        return not reason

    async def _read(self) -> RangeResult:
        """Read rows at the revision of the list, which the first rows decide."""
        keys_max = self._keys_max
        if self._query.limit and self._query.selection.is_everything:
            keys_max = min(keys_max, self._query.limit - self._selected)
        request = RangeRequest(
            range=self._keys,
            limit=keys_max,
            revision=Revision(self.revision),
            bytes_max=PIECE_BYTES,
        )
        try:
            found = await self._store.range(request)
        except Compacted as error:
            raise self._expired() from error
        self.revision = self.revision or found.revision
        self._keys_max = next_page_keys(found.kvs, PIECE_BYTES)
        return found

    def _expired(self) -> StatusError:
        """Return the refusal of a revision without history, with a token for the rest as it is."""
        if self._position is None:
            return StatusError("Expired", _REVISION_GONE)
        refused = StatusError("Expired", _HISTORY_GONE)
        latest = Position(ResourceVersion(LATEST), self._position.last_key)
        refused.metadata["continue"] = write_token(latest, self._digest)
        return refused


async def read_page(store: Store, kind: ResourceKind, query: ListQuery) -> Page:
    """Read a list completely. Raises `StatusError`."""
    listing = Listing(store, kind, query)
    rows: list[KeyValue] = []
    while not listing.is_complete:
        rows += await listing.next()
    return Page(rows, listing.revision, listing.unreadable)


def _position(token: str, digest: str) -> Position:
    try:
        return read_token(token, digest)
    except Invalid as error:
        raise bad_request(f"continue key is not valid: {error.message}") from error
