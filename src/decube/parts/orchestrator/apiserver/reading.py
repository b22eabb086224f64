"""Answers reads: objects, lists and watches."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

import msgspec

from decube.kit.offload import offload
from decube.parts.orchestrator.apiserver.accept import wanted_form
from decube.parts.orchestrator.apiserver.answers import Answer, Pieces, error_event, json_answer
from decube.parts.orchestrator.apiserver.limits import Limit
from decube.parts.orchestrator.apiserver.lists import list_answer
from decube.parts.orchestrator.apiserver.parameters import check_list_options
from decube.parts.orchestrator.apiserver.tables.answers import partial, table_json
from decube.parts.orchestrator.model.errors import StatusError
from decube.parts.orchestrator.registry.cache.node_listing import open_listing
from decube.parts.orchestrator.registry.storage.listing import ListQuery
from decube.parts.orchestrator.registry.storage.rows import decode, read_row, response_json
from decube.parts.orchestrator.registry.storage.selection import parse_predicate
from decube.parts.orchestrator.registry.storage.versioned_store import rows_in_version, store_for
from decube.parts.orchestrator.registry.weights import weight_of
from decube.store.types import LATEST, KeyRange, RangeRequest

if TYPE_CHECKING:
    from collections.abc import AsyncGenerator

    from decube.kit.clock import Clock
    from decube.parts.orchestrator.apiserver.incoming import Incoming
    from decube.parts.orchestrator.apiserver.limits import Limits
    from decube.parts.orchestrator.apiserver.request import Query, Target
    from decube.parts.orchestrator.registry.cache.listers import Listers
    from decube.parts.orchestrator.registry.cache.watch_cache import WatchEvent
    from decube.parts.orchestrator.registry.cache.watch_caches import WatchCaches
    from decube.parts.orchestrator.registry.storage.listing import Listing
    from decube.parts.orchestrator.registry.storage.selection import SelectionPredicate
    from decube.store.protocol import Store
    from decube.store.types import KeyValue

_BOOKMARK_S: Final = 60.0
_WATCH_S: Final = 1800
_PIECE_BYTES: Final = 256 * 1024


class Reads:
    """Serves requests that change nothing."""

    def __init__(
        self, store: Store, feeds: WatchCaches, known: Listers, clock: Clock, limits: Limits
    ) -> None:
        self._store = store
        self.known = known
        self._feeds = feeds
        self._clock = clock
        self._lists = Limit("lists", limits.lists, limits.lists_of_user)
        self._watches = Limit("watches", limits.watches, limits.watches_of_user)

    async def get(self, target: Target, query: Query, accept: str) -> Answer:
        """Answer with one object. Raises `StatusError`."""
        kind, form = target.kind, wanted_form(accept).form
        row = await read_row(self._store_of(target), kind, *target.place)
        # The defaults of a custom kind are applied at each read.
        weight = 0 if kind.custom is None else await weight_of(kind, row.value)
        if form == "object":
            return Answer(
                200, await offload(weight, response_json, kind, row.value, row.mod_revision)
            )
        item = await offload(weight, decode, kind, row.value, row.mod_revision)
        if form == "PartialObjectMetadata":
            return json_answer(partial(item))
        version = {"resourceVersion": item["metadata"]["resourceVersion"]}
        return json_answer(self.table(target, query, [row], version))

    def _store_of(self, target: Target) -> Store:
        return store_for(self._store, target.kind, self.known.converter)

    def table(
        self, target: Target, query: Query, rows: list[KeyValue], metadata: dict[str, Any]
    ) -> dict[str, Any]:
        """Return a table of rows."""
        include = query.get("includeObject", "")
        table = table_json(target.kind, rows, include, self._clock.now())
        return {**table, "metadata": metadata}

    async def list(self, target: Target, request: Incoming) -> Answer | Pieces:
        """Answer with a list of objects. Raises `StatusError`."""
        check_list_options(request.query, is_watch=False)
        request.at_end.enter_context(self._lists.running(request.user_name))
        if wanted := request.query.number("resourceVersion"):
            await self._check_reached(wanted)
        query = list_query(target, request.query)
        listing = open_listing(self._store_of(target), self._feeds.of(target.kind), query)
        return await list_answer(target.kind, listing, request, self._clock.now())

    async def _check_reached(self, wanted: int) -> None:
        """Refuse a revision of another store, so that its client lists again. Raises `StatusError`."""
        found = await self._store.range(RangeRequest(range=KeyRange(b"\0"), count_only=True))
        if wanted > found.revision:
            text = "Too large resource version"
            raise StatusError(
                "Timeout",
                f"Timeout: {text}: {wanted}, current: {found.revision}",
                causes=[{"reason": "ResourceVersionTooLarge", "message": text}],
                retryAfterSeconds=1,
            )

    async def watch(self, target: Target, request: Incoming) -> Pieces:
        """Begin a watch and return its lines. Raises `StatusError`.

        As in Kubernetes, a revision that is too old is an event, not a refusal.
        """
        check_list_options(request.query, is_watch=True)
        request.at_end.enter_context(self._watches.running(request.user_name))
        query = request.query
        ends_s = self._clock.monotonic_s() + (query.number("timeoutSeconds") or _WATCH_S)
        feed, lines = self._feeds.of(target.kind), _Lines(self, target, request)
        seen = 0 if query.flag("sendInitialEvents") else query.number("resourceVersion")
        present: AsyncGenerator[bytes] | None = None
        if not seen:
            listing = open_listing(self._store_of(target), feed, list_query(target, query, limit=0))
            rows = await listing.next()
            seen = listing.revision
            is_wanted = query.flag("sendInitialEvents") or "sendInitialEvents" not in query
            present = lines.present(listing, rows) if is_wanted else None
        try:
            subscription = await feed.subscribe(target.namespace, lines.selection, seen)
        except StatusError as error:
            return Pieces(_only(error_event(error)), is_endless=True)
        request.at_end.callback(feed.unsubscribe, target.namespace, lines.selection, subscription)

        async def events() -> AsyncGenerator[bytes]:
            if present is not None:
                async for text in present:
                    yield text
                    del text
            while (left_s := ends_s - self._clock.monotonic_s()) > 0 and not lines.has_failed:
                changes = await subscription.next(min(left_s, _BOOKMARK_S))
                if subscription.is_expired:
                    reason = "the changes were not read in time: list again"
                    yield error_event(StatusError("Expired", reason))
                    return
                if not changes and query.flag("allowWatchBookmarks"):
                    yield lines.bookmark(feed.revision)
                while changes and not lines.has_failed:
                    yield await lines.of_next(changes)

        return Pieces(events(), is_endless=True)


class _Lines:
    """Writes the events of a watch in the form that its client wants."""

    def __init__(self, reads: Reads, target: Target, request: Incoming) -> None:
        self._reads = reads
        self._target = target
        self._query = request.query
        self._form = wanted_form(request.header(b"accept")).form
        self._has_columns = True
        self.selection = _selection(target, request.query)
        custom = target.kind.custom
        self._is_converted = custom is not None and custom.conversion is not None
        self.has_failed = False
        """Whether the watch has to end, because an object cannot be converted."""

    async def present(self, listing: Listing, rows: list[KeyValue]) -> AsyncGenerator[bytes]:
        """Return the objects that exist, in pieces of which `rows` has the first."""
        yield b"".join([self.of_row("ADDED", row) for row in rows])
        while not listing.is_complete:
            rows = await listing.next()
            yield b"".join([self.of_row("ADDED", row) for row in rows])
        if self._query.flag("sendInitialEvents"):
            yield self.bookmark(listing.revision, is_initial_end=True)

    async def of_next(self, changes: list[WatchEvent]) -> bytes:
        """Remove the first changes and return their lines, so that an idle watch keeps none."""
        if self._is_converted:
            try:
                return await self._of_converted(changes.pop(0))
            except StatusError as error:
                self.has_failed = True
                return error_event(error)
        lines: list[bytes] = []
        count = size = 0
        while count < len(changes) and size < _PIECE_BYTES:
            lines.append(self.of_change(changes[count]))
            size += len(lines[-1])
            count += 1
        del changes[:count]
        return b"".join(lines)

    def of_change(self, change: WatchEvent) -> bytes:
        what = change.type_for(self.selection)
        if not what:
            return b""
        if self._form == "object":
            return change.encode(what)
        entry = change.before if change.after is None else change.after
        return b"" if entry is None else self.of_row(what, entry.row)

    async def _of_converted(self, change: WatchEvent) -> bytes:
        """Return the line of a change in the version of the kind. Raises `StatusError`."""
        what = change.type_for(self.selection)
        entry = change.before if change.after is None else change.after
        if not what or entry is None:
            return b""
        row = msgspec.structs.replace(entry.row, mod_revision=change.revision)
        converter = self._reads.known.converter
        (row,) = await rows_in_version(self._target.kind, [row], converter)
        return self.of_row(what, row)

    def of_row(self, what: str, row: KeyValue) -> bytes:
        kind = self._target.kind
        if self._form == "object":
            item: Any = msgspec.Raw(response_json(kind, row.value, row.mod_revision))
        elif self._form == "PartialObjectMetadata":
            item = partial(decode(kind, row.value, row.mod_revision))
        else:
            metadata = {"resourceVersion": str(row.mod_revision)}
            item = self._reads.table(self._target, self._query, [row], metadata)
            if not self._has_columns:
                item["columnDefinitions"] = None
            self._has_columns = False
        return msgspec.json.encode({"type": what, "object": item}) + b"\n"

    def bookmark(self, revision: int, *, is_initial_end: bool = False) -> bytes:
        metadata: dict[str, Any] = {"resourceVersion": str(revision), "creationTimestamp": None}
        if is_initial_end:
            metadata["annotations"] = {"k8s.io/initial-events-end": "true"}
        kind = self._target.kind
        item: Any = {"kind": kind.kind, "apiVersion": kind.api_version, "metadata": metadata}
        if self._form == "PartialObjectMetadata":
            item = partial(item)
        elif self._form == "Table":
            # Typed clients know no annotations of tables, so an empty row has them too.
            rows = [{"cells": [], "object": partial(item)}] if is_initial_end else []
            item = {"kind": "Table", "apiVersion": "meta.k8s.io/v1", "metadata": metadata}
            item |= {"columnDefinitions": None, "rows": rows}
        return msgspec.json.encode({"type": "BOOKMARK", "object": item}) + b"\n"


async def _only(line: bytes) -> AsyncGenerator[bytes]:
    yield line


def _selection(target: Target, query: Query) -> SelectionPredicate:
    fields = query.get("fieldSelector", "")
    if target.name:
        fields = f"metadata.name={target.name}" + (f",{fields}" if fields else "")
    return parse_predicate(target.kind, query.get("labelSelector", ""), fields)


def list_query(target: Target, query: Query, limit: int | None = None) -> ListQuery:
    """Read what a request selects. Raises `StatusError`."""
    revision = LATEST
    if query.get("resourceVersionMatch") == "Exact":
        revision = query.number("resourceVersion")  # type: ignore[assignment]
    return ListQuery(
        namespace=target.namespace,
        selection=_selection(target, query),
        limit=query.number("limit") if limit is None else limit,
        token=query.get("continue", ""),
        revision=revision,
    )
