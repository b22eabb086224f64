"""Handles `get`, `list` and `watch`."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

import msgspec

from decube.access.users import tenant_of
from decube.apiserver.handlers.lists import list_response
from decube.apiserver.http.content import negotiate_object_table_or_metadata
from decube.apiserver.http.limits import InFlightLimiter, InFlightLimits, is_optional_watch
from decube.apiserver.http.options import validate_list_options
from decube.apiserver.http.responses import (
    ChunkedResponse,
    Response,
    encode_watch_error_event,
    encode_watch_event,
    json_response,
)
from decube.apiserver.tables.convertor import (
    PARTIAL_OBJECT_METADATA_TEMPLATE,
    partial_object_metadata,
    stored_objects_to_table,
)
from decube.kit.offload import offload
from decube.kube.errors import StatusError
from decube.objects.namespace_start import read_namespace_start
from decube.registry.cache.delegator import CacheDelegator
from decube.registry.cpu_cost import estimate_validation_cpu_cost
from decube.registry.storage.list_items import encode_metadata_only_list_items
from decube.registry.storage.listing import ListIterator, ListParameters
from decube.registry.storage.rows import (
    decode_stored_object,
    encode_for_storage,
    stored_object_to_response_json,
)
from decube.registry.storage.selection import (
    SelectionPredicate,
    decode_indexed_fields,
    parse_selection_predicate,
)
from decube.registry.storage.stored_versions import is_in_dropped_version
from decube.registry.storage.versioned_store import convert_to_request_version
from decube.store.revisions import read_current_revision
from decube.store.types import LATEST, KeyValue, Revision

if TYPE_CHECKING:
    from collections.abc import AsyncGenerator, Callable, Collection
    from contextlib import AbstractContextManager

    from decube.apiserver.http.request import ApiRequest
    from decube.apiserver.http.request_info import QueryParameters, ResourceRequest
    from decube.kit.clock import Clock
    from decube.kube.kinds import ResourceKind
    from decube.kube.metadata import Object
    from decube.registry.cache.listers import ObjectLister
    from decube.registry.cache.watch_cache import CacheWatcher, WatchCache, WatchEvent
    from decube.registry.cache.watch_caches import WatchCacheManager
    from decube.registry.storage.node_leases import NodeLeaseStore

_BOOKMARK_INTERVAL_S: Final = 60.0
_DEFAULT_WATCH_TIMEOUT_S: Final = 1800
_CHUNK_BYTES: Final = 256 * 1024
_AWAITED_REVISIONS_MAX: Final = 1_000_000
_FELL_BEHIND: Final = "the watch fell behind, or the store was restored: list again"
_BEFORE_NAMESPACE: Final = "the resource version is older than the namespace: list again"


class ReadHandler:
    """Serves gets, lists and watches of stored objects."""

    def __init__(  # noqa: PLR0913 - one argument per dependency
        self,
        store: NodeLeaseStore,
        watch_caches: WatchCacheManager,
        listers: ObjectLister,
        clock: Clock,
        limits: InFlightLimits,
        *,
        is_store_remote: Callable[[], bool],
    ) -> None:
        self._store = store
        self._delegator = CacheDelegator(store, watch_caches, listers.converter, is_store_remote)
        self.listers = listers
        self._watch_caches = watch_caches
        self._clock = clock
        self._lists = InFlightLimiter("lists", limits.lists, limits.lists_per_user)
        self._watches = InFlightLimiter("watches", limits.watches, limits.watches_per_user)

    def hold_watch_slot(self, user: str) -> AbstractContextManager[None]:
        """Count a stream as one of a user's watches. Raises `StatusError` at the limit."""
        return self._watches.hold_in_flight_slot(tenant_of(user))

    async def find_fresh_caches(self, kinds: Collection[ResourceKind]) -> set[ResourceKind]:
        """Wait briefly for caches to catch up with the store, and return the kinds that have."""
        return await self._delegator.find_fresh_caches(kinds)

    async def get(self, target: ResourceRequest, query: QueryParameters, accept: str) -> Response:
        """Return one object in the format that `Accept` asks for. Raises `StatusError`."""
        kind, representation = target.kind, negotiate_object_table_or_metadata(accept)
        watch_cache = self._watch_caches.for_kind(kind)
        if revision_min := _parse_min_resource_version(query):
            await self._reject_too_large_resource_version(watch_cache, revision_min)
        row = await self._delegator.get(watch_cache, *target.key, revision_min)
        # The defaults of a custom kind are applied at each read.
        weight = 0 if kind.custom is None else await estimate_validation_cpu_cost(kind, row.value)
        if representation == "object":
            return Response(
                200,
                await offload(
                    weight, stored_object_to_response_json, kind, row.value, row.mod_revision
                ),
            )
        obj = await offload(weight, decode_stored_object, kind, row.value, row.mod_revision)
        if representation == "PartialObjectMetadata":
            return json_response(partial_object_metadata(obj))
        version = {"resourceVersion": obj["metadata"]["resourceVersion"]}
        return json_response(self.convert_to_table(target, query, [row], version))

    def written_object_to_table(
        self, target: ResourceRequest, query: QueryParameters, obj: Object
    ) -> Object:
        """Return the result of a write as a `Table`. After a dry run, it may have no version."""
        version = obj["metadata"].get("resourceVersion", "")
        revision, value = Revision(int(version or 0)), encode_for_storage(target.kind, obj)
        row = KeyValue(target.kind.key(*target.key), value, revision, revision, 1)
        return self.convert_to_table(target, query, [row], {"resourceVersion": version})

    def convert_to_table(
        self,
        target: ResourceRequest,
        query: QueryParameters,
        rows: list[KeyValue],
        metadata: dict[str, Any],
    ) -> dict[str, Any]:
        """Return stored objects as a `Table` with the given list metadata."""
        include = query.get("includeObject", "")
        table = stored_objects_to_table(target.kind, rows, include, self._clock.now())
        return {**table, "metadata": metadata}

    async def list(
        self, target: ResourceRequest, request: ApiRequest, confinement: str
    ) -> Response | ChunkedResponse:
        """Return a list of objects. Raises `StatusError`.

        `confinement` is the namespace of a user who may not read all, and thus no earlier one.
        """
        validate_list_options(request.query, is_watch=False)
        tenant = tenant_of(request.user_name, confinement)
        request.cleanup_callbacks.enter_context(self._lists.hold_in_flight_slot(tenant))
        watch_cache = self._watch_caches.for_kind(target.kind)
        if revision := request.query.get_int("resourceVersion"):
            await self._reject_too_large_resource_version(watch_cache, revision)
        revision_min = _parse_min_resource_version(request.query)
        query = parse_list_query(target, request.query, self._clock)
        await self._delegator.require_defined_versions(watch_cache, query)
        listing = self._delegator.new_list_iterator(watch_cache, query, revision_min)
        if listing.revision and listing.revision < await self._find_start(confinement):
            raise StatusError("Expired", _BEFORE_NAMESPACE)
        return await list_response(target.kind, listing, request, self._clock.now())

    async def _find_start(self, namespace: str) -> int:
        """Return the last revision before a namespace was created; 0 for no namespace."""
        return (await read_namespace_start(self._store, namespace)).revision if namespace else 0

    async def _reject_too_large_resource_version(
        self, watch_cache: WatchCache, revision: int
    ) -> None:
        """Raise `StatusError` for a resourceVersion newer than the store's, to force a relist."""
        if self._delegator.can_serve_without_store_read(watch_cache, revision):
            return
        current = await read_current_revision(self._store)
        if revision > current:
            message = "Too large resource version"
            raise StatusError(
                "Timeout",
                f"Timeout: {message}: {revision}, current: {current}",
                causes=[{"reason": "ResourceVersionTooLarge", "message": message}],
                retryAfterSeconds=1,
            )

    async def watch(
        self, target: ResourceRequest, request: ApiRequest, confinement: str
    ) -> ChunkedResponse:
        """Start a watch, and return its stream of events. Raises `StatusError`.

        As in Kubernetes, an expired `resourceVersion` yields an `ERROR` event, not an HTTP error.
        """
        validate_list_options(request.query, is_watch=True)
        tenant = tenant_of(request.user_name, confinement)
        is_optional = is_optional_watch(request.user_name, target)
        request.cleanup_callbacks.enter_context(
            self._watches.hold_in_flight_slot(tenant, is_optional=is_optional)
        )
        query, allows_bookmarks = request.query, request.query.get_bool("allowWatchBookmarks")
        deadline_s = self._clock.monotonic_s() + (
            query.get_int("timeoutSeconds") or _DEFAULT_WATCH_TIMEOUT_S
        )
        watch_cache, encoder = (
            self._watch_caches.for_kind(target.kind),
            _WatchEncoder(self, target, request),
        )
        scope = ListParameters(namespace=target.namespace, selection=encoder.selection)
        await self._delegator.require_defined_versions(watch_cache, scope)
        revision, initial = await self._start_revision_and_initial_events(target, query, encoder)
        # Not an error by itself: the version of a list from an idle cache can be older.
        start = await self._find_start(confinement if initial is None else "")
        try:
            await self._reject_watch_before_min_resource_version(watch_cache, query, revision)
            await self._reject_far_future_resource_version(watch_cache, revision)
            subscription = await self._subscribe(watch_cache, target, encoder.selection, revision)
        except StatusError as error:
            return encoder.streaming_response(_single_chunk_stream(encoder.encode_error(error)))
        request.cleanup_callbacks.callback(
            watch_cache.unsubscribe, target.namespace, encoder.selection, subscription
        )

        async def events() -> AsyncGenerator[bytes]:
            bookmark_s = self._clock.monotonic_s() + _BOOKMARK_INTERVAL_S
            if initial is not None:
                async for chunk in initial:
                    yield chunk
                    del chunk
            while (left_s := deadline_s - self._clock.monotonic_s()) > 0 and not encoder.has_failed:
                pending = await subscription.next_events(min(left_s, _BOOKMARK_INTERVAL_S))
                if subscription.is_expired or (pending and pending[0].revision <= start):
                    reason = _FELL_BEHIND if subscription.is_expired else _BEFORE_NAMESPACE
                    yield encoder.encode_error(StatusError("Expired", reason))
                    return
                is_drained = subscription.is_draining and not pending
                if is_drained or self._watch_caches.is_watch_outdated(
                    target.kind, has_events=bool(pending)
                ):
                    return
                now_s, reached = self._clock.monotonic_s(), subscription.reached_revision
                # Also between events: the selectors may match none of them.
                is_bookmark_due = not pending or now_s >= min(bookmark_s, deadline_s)
                while pending and not encoder.has_failed:
                    yield await encoder.pop_and_encode_pending_events(pending)
                if is_bookmark_due and allows_bookmarks and not encoder.has_failed:
                    bookmark_s = now_s + _BOOKMARK_INTERVAL_S
                    yield encoder.encode_bookmark(reached)

        return encoder.streaming_response(events())

    async def _subscribe(
        self,
        watch_cache: WatchCache,
        target: ResourceRequest,
        selection: SelectionPredicate,
        revision: int,
    ) -> CacheWatcher:
        """Subscribe to a watch cache. The watch ends soon if its CRD has changed meanwhile."""
        subscription = await watch_cache.subscribe(target.namespace, selection, revision)
        if self._watch_caches.is_watch_outdated(target.kind):
            self._watch_caches.drain_outdated_watches_soon()
        return subscription

    async def _start_revision_and_initial_events(
        self, target: ResourceRequest, query: QueryParameters, encoder: _WatchEncoder
    ) -> tuple[int, AsyncGenerator[bytes] | None]:
        revision = 0 if query.get_bool("sendInitialEvents") else query.get_int("resourceVersion")
        if revision:
            return revision, None
        listing = self._delegator.new_list_iterator(
            self._watch_caches.for_kind(target.kind),
            parse_list_query(target, query, self._clock, limit=0),
            _parse_min_resource_version(query),
        )
        rows = await listing.next_chunk()
        sends_initial = query.get_bool("sendInitialEvents") or "sendInitialEvents" not in query
        initial = encoder.encode_initial_events(listing, rows) if sends_initial else None
        return listing.revision, initial

    async def _reject_watch_before_min_resource_version(
        self, watch_cache: WatchCache, query: QueryParameters, start_revision: int
    ) -> None:
        """Raise `StatusError` if a watch would start before the `resourceVersion` it asks for."""
        if (revision_min := _parse_min_resource_version(query) or 0) > start_revision:
            await self._reject_too_large_resource_version(watch_cache, revision_min)

    async def _reject_far_future_resource_version(
        self, watch_cache: WatchCache, start_revision: int
    ) -> None:
        """Raise a 410 `StatusError` if a watch's `resourceVersion` is far ahead of the store's.

        Such a version comes from a copy of this store that was restored from a backup. Without the
        error, the client would never get an event again.
        """
        reachable = start_revision - _AWAITED_REVISIONS_MAX
        if reachable > watch_cache.revision and reachable > await read_current_revision(
            self._store
        ):
            message = (
                f"resource version {start_revision} is not of this cluster's store: list again"
            )
            raise StatusError("Expired", message)


class _WatchEncoder:
    """Encodes watch events: full objects or metadata as JSON or protobuf, and `Table`s as JSON."""

    def __init__(self, reads: ReadHandler, target: ResourceRequest, request: ApiRequest) -> None:
        self._reads = reads
        self._target = target
        self._query = request.query
        self._representation = negotiate_object_table_or_metadata(request.header(b"accept"))
        self._is_protobuf = request.responds_in_protobuf and self._representation != "Table"
        self._sends_columns = True
        self.selection = _parse_selection_predicate(target, request.query)
        self._is_converted = target.kind.has_conversion_webhook
        self.has_failed = False
        """Whether the watch has to end, because an object cannot be converted."""

    def streaming_response(self, events: AsyncGenerator[bytes]) -> ChunkedResponse:
        """Return the response that streams encoded events."""
        return ChunkedResponse(events, is_endless=True, is_protobuf=self._is_protobuf)

    def encode_error(self, error: StatusError) -> bytes:
        """Return the event that ends a failed watch."""
        return encode_watch_error_event(error, is_protobuf=self._is_protobuf)

    async def encode_initial_events(
        self, listing: ListIterator, rows: list[KeyValue]
    ) -> AsyncGenerator[bytes]:
        """Yield an `ADDED` event per existing object, in chunks. `rows` is the first page."""
        yield b"".join([self._encode_object_event("ADDED", row) for row in rows])
        while not listing.is_complete:
            rows = await listing.next_chunk()
            yield b"".join([self._encode_object_event("ADDED", row) for row in rows])
        if self._query.get_bool("sendInitialEvents"):
            yield self.encode_bookmark(listing.revision, is_initial_end=True)

    async def pop_and_encode_pending_events(self, pending: list[WatchEvent]) -> bytes:
        """Remove up to one response chunk of watch events from `pending`, and encode them."""
        if self._is_event_in_dropped_version(pending[0]):
            self.has_failed = True
            reason = "a change is of a version that its CustomResourceDefinition lacks: list again"
            return self.encode_error(StatusError("Expired", reason))
        if self._is_converted:
            try:
                return await self._encode_event_in_requested_version(pending.pop(0))
            except StatusError as error:
                self.has_failed = True
                return self.encode_error(error)
        lines: list[bytes] = []
        count = size = 0
        while count < len(pending) and size < _CHUNK_BYTES:
            if count and self._is_event_in_dropped_version(pending[count]):
                break
            lines.append(self._encode_watch_event(pending[count]))
            size += len(lines[-1])
            count += 1
        del pending[:count]
        return b"".join(lines)

    def _is_event_in_dropped_version(self, event: WatchEvent) -> bool:
        kind, entry = self._target.kind, event.after or event.before
        return bool(kind.custom and entry and is_in_dropped_version(kind, entry.row))

    def _encode_watch_event(self, event: WatchEvent) -> bytes:
        event_type = event.event_type_for_selectors(self.selection)
        if not event_type:
            return b""
        if self._representation == "object":
            return event.encode(event_type, is_protobuf=self._is_protobuf)
        return self._encode_object_event(event_type, event.stored_object_to_send(event_type))

    async def _encode_event_in_requested_version(self, event: WatchEvent) -> bytes:
        """Encode an event after conversion to the requested version. Raises `StatusError`.

        Selectors apply to the converted object: its fields and labels can differ by version.
        """
        if self.selection.matches_everything:
            event_type = event.event_type_for_selectors(self.selection)
            row = await self._convert_to_requested_version(event.stored_object_to_send(event_type))
            return self._encode_object_event(event_type, row)
        before, after = [
            None if entry is None else await self._convert_and_filter_by_selectors(entry.row)
            for entry in (event.before, event.after)
        ]
        if after is not None:
            return self._encode_object_event("ADDED" if before is None else "MODIFIED", after)
        if before is None:
            return b""
        row = msgspec.structs.replace(before, mod_revision=event.revision)
        return self._encode_object_event("DELETED", row)

    async def _convert_and_filter_by_selectors(self, row: KeyValue) -> KeyValue | None:
        row = await self._convert_to_requested_version(row)
        return row if self.selection.matches(row, decode_indexed_fields(row)) else None

    async def _convert_to_requested_version(self, row: KeyValue) -> KeyValue:
        converter = self._reads.listers.converter
        (converted,) = await convert_to_request_version(self._target.kind, [row], converter)
        return converted

    def _encode_object_event(self, event_type: str, row: KeyValue) -> bytes:
        kind = self._target.kind
        if self._representation == "object":
            obj: Any = msgspec.Raw(
                stored_object_to_response_json(kind, row.value, row.mod_revision)
            )
        elif self._representation == "PartialObjectMetadata":
            obj = msgspec.Raw(
                encode_metadata_only_list_items(kind, [row], PARTIAL_OBJECT_METADATA_TEMPLATE)
            )
        else:
            metadata = {"resourceVersion": str(row.mod_revision)}
            obj = self._reads.convert_to_table(self._target, self._query, [row], metadata)
            if not self._sends_columns:
                obj["columnDefinitions"] = None
            self._sends_columns = False
        return encode_watch_event(event_type, obj, is_protobuf=self._is_protobuf)

    def encode_bookmark(self, revision: int, *, is_initial_end: bool = False) -> bytes:
        metadata: dict[str, Any] = {"resourceVersion": str(revision), "creationTimestamp": None}
        if is_initial_end:
            metadata["annotations"] = {"k8s.io/initial-events-end": "true"}
        kind = self._target.kind
        obj: Any = {"kind": kind.kind, "apiVersion": kind.api_version, "metadata": metadata}
        if self._representation == "PartialObjectMetadata":
            obj = partial_object_metadata(obj)
        elif self._representation == "Table":
            # Typed clients drop the annotations of a Table, so an empty row repeats them.
            rows = [{"cells": [], "object": partial_object_metadata(obj)}] if is_initial_end else []
            obj = {"kind": "Table", "apiVersion": "meta.k8s.io/v1", "metadata": metadata}
            obj |= {"columnDefinitions": None, "rows": rows}
        return encode_watch_event("BOOKMARK", obj, is_protobuf=self._is_protobuf)


async def _single_chunk_stream(line: bytes) -> AsyncGenerator[bytes]:
    yield line


def _parse_selection_predicate(
    target: ResourceRequest, query: QueryParameters
) -> SelectionPredicate:
    fields = query.get("fieldSelector", "")
    if target.name:
        fields = f"metadata.name={target.name}" + (f",{fields}" if fields else "")
    return parse_selection_predicate(target.kind, query.get("labelSelector", ""), fields)


def _parse_min_resource_version(query: QueryParameters) -> int | None:
    """Return the `resourceVersion` of a read with `NotOlderThan` semantics, and otherwise None."""
    if not query.get("resourceVersion") or query.get("resourceVersionMatch") == "Exact":
        return None
    try:
        return query.get_int("resourceVersion")
    except StatusError:
        return None  # a GET ignores a malformed version


def parse_list_query(
    target: ResourceRequest, query: QueryParameters, clock: Clock, limit: int | None = None
) -> ListParameters:
    """Parse the selectors, paging and revision of a list request. Raises `StatusError`."""
    revision = LATEST
    if query.get("resourceVersionMatch") == "Exact":
        revision = query.get_int("resourceVersion")  # type: ignore[assignment]
    if limit is None:
        limit = max(0, query.get_signed_int("limit")) if query.get("limit") else 0
    return ListParameters(
        namespace=target.namespace,
        selection=_parse_selection_predicate(target, query),
        limit=limit,
        token=query.get("continue", ""),
        revision=revision,
        received_unix_s=int(clock.unix_s()),
    )
