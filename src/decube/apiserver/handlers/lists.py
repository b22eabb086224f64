"""Encodes list responses. Large ones are sent in chunks while they are read."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

import msgspec

from decube.apiserver.http.content import negotiate_object_table_or_metadata, prefers_protobuf
from decube.apiserver.http.responses import (
    ChunkedResponse,
    Response,
    add_warning_headers,
    indent_json,
)
from decube.apiserver.tables.convertor import (
    PARTIAL_OBJECT_METADATA_TEMPLATE,
    stored_objects_to_table,
)
from decube.kit.offload import offload
from decube.registry.cpu_cost import estimate_validation_cpu_cost
from decube.registry.storage.list_items import encode_list_items, encode_metadata_only_list_items
from decube.registry.storage.unreadable import unreadable_object_message

if TYPE_CHECKING:
    from collections.abc import AsyncGenerator
    from datetime import datetime

    from decube.apiserver.http.request import ApiRequest
    from decube.kube.kinds import ResourceKind
    from decube.registry.storage.listing import ListIterator
    from decube.store.types import KeyValue

_PROTOBUF_LIST_BYTES_MAX: Final = 8 * 1024 * 1024
_UNREADABLE_WARNINGS_MAX: Final = 20


async def list_response(
    kind: ResourceKind, listing: ListIterator, request: ApiRequest, now: datetime
) -> Response | ChunkedResponse:
    """Return a list response in the format of `Accept`, chunked if large. Raises `StatusError`."""
    encoder = _ListEncoder(kind, request, now)
    rows = await listing.next_chunk()
    head, items = encoder.type_meta_and_column_definitions(), [await encoder.encode_items(rows)]
    if request.responds_in_protobuf:
        items = await _buffer_protobuf_list_items(listing, encoder, items[0])
    warnings = _unreadable_object_warnings(kind, listing.unreadable_object_reasons())
    if not listing.is_complete:
        encode = _indent_list_in_chunks if request.wants_indented_json else _encode_list_in_chunks
        return ChunkedResponse(encode(listing, encoder, head, b"".join(items)), warnings=warnings)
    head["metadata"] = encoder.list_metadata(listing)
    body = b"".join([encoder.encode_list_header(head), *items, b"]}"])
    return add_warning_headers(Response(200, body), warnings)


async def _buffer_protobuf_list_items(
    listing: ListIterator, encoder: _ListEncoder, first: bytes
) -> list[bytes]:
    """Buffer a list's items up to a size limit, because a protobuf list cannot be streamed."""
    parts, size = [first], len(first)
    while size < _PROTOBUF_LIST_BYTES_MAX and (items := await encoder.encode_next_items(listing)):
        parts += [b",", items]
        size += len(items)
    return parts


def _unreadable_object_warnings(kind: ResourceKind, unreadable: dict[bytes, str]) -> list[str]:
    """Return warnings that name the corrupt (undecodable) objects omitted from a list."""
    keys = sorted(unreadable)[:_UNREADABLE_WARNINGS_MAX]
    warnings = [unreadable_object_message(kind, key, unreadable[key]) for key in keys]
    if more := len(unreadable) - len(keys):
        warnings.append(f"{more} more {kind.group_resource} are unreadable")
    return warnings


async def _encode_list_in_chunks(
    listing: ListIterator, encoder: _ListEncoder, head: dict[str, Any], items: bytes
) -> AsyncGenerator[bytes]:
    """Yield a list in chunks. `metadata` comes last, since `continue` is only known at the end."""
    yield encoder.encode_list_header(head) + items
    while items := await encoder.encode_next_items(listing):
        yield b"," + items
    yield b'],"metadata":%b}' % msgspec.json.encode(encoder.list_metadata(listing))


async def _indent_list_in_chunks(
    listing: ListIterator, encoder: _ListEncoder, head: dict[str, Any], items: bytes
) -> AsyncGenerator[bytes]:
    """Like `_encode_list_in_chunks`, but indented."""
    empty_list = indent_json(encoder.encode_list_header(head) + b"]}")
    yield empty_list.rpartition(b"]")[0] + _indent_items(items)
    while items := await encoder.encode_next_items(listing):
        yield b"," + _indent_items(items)
    ending = indent_json(msgspec.json.encode({"metadata": encoder.list_metadata(listing)}))
    yield b"\n  ]," + ending.removeprefix(b"{")


def _indent_items(items: bytes) -> bytes:
    """Indent comma-separated objects as the items of a list, which are two levels deep."""
    return b"\n    " + indent_json(b"[[%b]]" % items).strip(b"[] \n")


class _ListEncoder:
    """Encodes a list as full objects, `Table` rows or `PartialObjectMetadata`."""

    def __init__(self, kind: ResourceKind, request: ApiRequest, now: datetime) -> None:
        self._kind = kind
        self._representation = negotiate_object_table_or_metadata(request.header(b"accept"))
        self._prefers_protobuf = prefers_protobuf(request.header(b"accept"))
        self._include = request.query.get("includeObject", "")
        self._now = now

    def encode_list_header(self, head: dict[str, Any]) -> bytes:
        """Encode the top-level fields of the list, up to its first item."""
        field = "rows" if self._representation == "Table" else "items"
        return msgspec.json.encode({**head, field: []}).removesuffix(b"]}")

    def type_meta_and_column_definitions(self) -> dict[str, Any]:
        """Return the top-level fields of the list, other than its items and `metadata`."""
        if self._representation == "Table":
            table = stored_objects_to_table(self._kind, (), self._include, self._now)
            return {
                name: value for name, value in table.items() if name not in ("metadata", "rows")
            }
        if self._representation == "PartialObjectMetadata":
            return {"kind": "PartialObjectMetadataList", "apiVersion": "meta.k8s.io/v1"}
        return {"kind": self._kind.list_kind, "apiVersion": self._kind.api_version}

    def list_metadata(self, listing: ListIterator) -> dict[str, Any]:
        """Return the `ListMeta` of the response, once all its items have been read."""
        metadata: dict[str, Any] = {"resourceVersion": str(listing.revision)}
        # Lists of custom resources always have `continue`, and untyped clients rely on that.
        if listing.token or (self._kind.custom is not None and self._representation == "object"):
            metadata["continue"] = listing.token
        if listing.token and listing.remaining:
            metadata["remainingItemCount"] = listing.remaining
        return metadata

    async def encode_next_items(self, listing: ListIterator) -> bytes:
        """Read and encode the next chunk that has items. Returns b"" at the end of the list."""
        while not listing.is_complete:
            if items := await self.encode_items(await listing.next_chunk()):
                return items
        return b""

    async def encode_items(self, rows: list[KeyValue]) -> bytes:
        """Encode stored objects as the comma-separated JSON items of a list response."""
        weight = 0
        if self._kind.custom is not None and rows:
            # The defaults of a custom kind are applied at each read.
            largest = max(rows, key=lambda row: row.value_size)
            weight = await estimate_validation_cpu_cost(self._kind, largest.value)
        return await offload(weight, self._encode_items_blocking, rows)

    def _encode_items_blocking(self, rows: list[KeyValue]) -> bytes:
        kind = self._kind
        if self._representation == "Table":
            table = stored_objects_to_table(kind, rows, self._include, self._now)
            return msgspec.json.encode(table["rows"])[1:-1]
        if self._representation == "PartialObjectMetadata":
            # Items have no kind in protobuf, so they equal what client-go gets and watches.
            item = (
                b'{"metadata":%b}' if self._prefers_protobuf else PARTIAL_OBJECT_METADATA_TEMPLATE
            )
            return encode_metadata_only_list_items(kind, rows, item)
        return encode_list_items(kind, rows)
