"""Answers lists. Those of more than one piece are sent while they are read."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

import msgspec

from decube.kit.offload import offload
from decube.parts.orchestrator.apiserver.accept import negotiate_representation
from decube.parts.orchestrator.apiserver.answers import ChunkedResponse, Response, with_warnings
from decube.parts.orchestrator.apiserver.tables.answers import (
    partial_object_metadata,
    rows_to_table,
)
from decube.parts.orchestrator.registry.storage.rows import decode, response_json
from decube.parts.orchestrator.registry.storage.unreadable import unreadable_message
from decube.parts.orchestrator.registry.weights import weight_of

if TYPE_CHECKING:
    from collections.abc import AsyncGenerator
    from datetime import datetime

    from decube.parts.orchestrator.apiserver.incoming import ApiRequest
    from decube.parts.orchestrator.model.kinds import ResourceKind
    from decube.parts.orchestrator.registry.storage.listing import Listing
    from decube.store.types import KeyValue

_UNREADABLE_WARNINGS_MAX: Final = 20


async def list_response(
    kind: ResourceKind, listing: Listing, request: ApiRequest, now: datetime
) -> Response | ChunkedResponse:
    """Return a list in the negotiated representation, chunked if large. Raises `StatusError`."""
    encoder = _ListEncoder(kind, request, now)
    rows = await listing.next()
    head, items = encoder.head(), await encoder.items(rows)
    warnings = _unreadable_warnings(kind, listing.unreadable_in_scope())
    if not listing.is_complete:
        return ChunkedResponse(_list_chunks(listing, encoder, head, items), warnings=warnings)
    head["metadata"] = _list_metadata(listing)
    body = b'%b,"%b":[%b]}' % (_encode_unclosed(head), encoder.items_field, items)
    return with_warnings(Response(200, body), warnings)


def _unreadable_warnings(kind: ResourceKind, unreadable: dict[bytes, str]) -> list[str]:
    """Return warnings that name the unreadable objects that a list leaves out."""
    keys = sorted(unreadable)[:_UNREADABLE_WARNINGS_MAX]
    warnings = [unreadable_message(kind, key, unreadable[key]) for key in keys]
    if more := len(unreadable) - len(keys):
        warnings.append(f"{more} more {kind.group_resource} are unreadable")
    return warnings


async def _list_chunks(
    listing: Listing, encoder: _ListEncoder, head: dict[str, Any], items: bytes
) -> AsyncGenerator[bytes]:
    """Yield a list in chunks. `metadata` comes last, since `continue` is only known at the end."""
    yield b'%b,"%b":[%b' % (_encode_unclosed(head), encoder.items_field, items)
    while not listing.is_complete:
        if items := await encoder.items(await listing.next()):
            yield b"," + items
    yield b'],"metadata":%b}' % msgspec.json.encode(_list_metadata(listing))


class _ListEncoder:
    """Encodes a list as full objects, `Table` rows or `PartialObjectMetadata`."""

    def __init__(self, kind: ResourceKind, request: ApiRequest, now: datetime) -> None:
        self._kind = kind
        self._representation = negotiate_representation(request.header(b"accept"))
        self._include = request.query.get("includeObject", "")
        self._now = now
        self.items_field = b"rows" if self._representation == "Table" else b"items"

    def head(self) -> dict[str, Any]:
        """Return the top-level fields of the list, other than its items and `metadata`."""
        if self._representation == "Table":
            table = rows_to_table(self._kind, (), self._include, self._now)
            return {
                name: value for name, value in table.items() if name not in ("metadata", "rows")
            }
        if self._representation == "PartialObjectMetadata":
            return {"kind": "PartialObjectMetadataList", "apiVersion": "meta.k8s.io/v1"}
        return {"kind": self._kind.list_kind, "apiVersion": self._kind.api_version}

    async def items(self, rows: list[KeyValue]) -> bytes:
        """Return the rows as comma-separated JSON items."""
        weight = 0
        if self._kind.custom is not None and rows:
            # The defaults of a custom kind are applied at each read.
            weight = await weight_of(self._kind, max((row.value for row in rows), key=len))
        return await offload(weight, self._encode, rows)

    def _encode(self, rows: list[KeyValue]) -> bytes:
        kind = self._kind
        if self._representation == "Table":
            table = rows_to_table(kind, rows, self._include, self._now)
            return msgspec.json.encode(table["rows"])[1:-1]
        if self._representation == "PartialObjectMetadata":
            items = [
                partial_object_metadata(decode(kind, row.value, row.mod_revision)) for row in rows
            ]
            return msgspec.json.encode(items)[1:-1]
        return b",".join([response_json(kind, row.value, row.mod_revision) for row in rows])


def _encode_unclosed(head: dict[str, Any]) -> bytes:
    """Encode an object as JSON without its closing brace."""
    return msgspec.json.encode(head)[:-1]


def _list_metadata(listing: Listing) -> dict[str, Any]:
    metadata: dict[str, Any] = {"resourceVersion": str(listing.revision)}
    if listing.token:
        metadata["continue"] = listing.token
        if listing.remaining:
            metadata["remainingItemCount"] = listing.remaining
    return metadata
