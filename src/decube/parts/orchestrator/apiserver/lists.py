"""Answers lists. Those of more than one piece are sent while they are read."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

import msgspec

from decube.kit.offload import offload
from decube.parts.orchestrator.apiserver.accept import wanted_form
from decube.parts.orchestrator.apiserver.answers import Answer, Pieces, with_warnings
from decube.parts.orchestrator.apiserver.tables.answers import partial, table_json
from decube.parts.orchestrator.registry.storage.rows import decode, response_json
from decube.parts.orchestrator.registry.storage.unreadable import unreadable_message
from decube.parts.orchestrator.registry.weights import weight_of

if TYPE_CHECKING:
    from collections.abc import AsyncGenerator
    from datetime import datetime

    from decube.parts.orchestrator.apiserver.incoming import Incoming
    from decube.parts.orchestrator.model.kinds import ResourceKind
    from decube.parts.orchestrator.registry.storage.listing import Listing
    from decube.store.types import KeyValue

_WARNINGS_MAX: Final = 20


async def list_answer(
    kind: ResourceKind, listing: Listing, request: Incoming, now: datetime
) -> Answer | Pieces:
    """Return a list in the form that its client wants. Raises `Refused`."""
    lines = _Lines(kind, request, now)
    rows = await listing.next()
    head, items = lines.head(), await lines.items(rows)
    warnings = _warnings(kind, listing.unreadable_in_scope())
    if not listing.is_complete:
        return Pieces(_pieces(listing, lines, head, items), warnings=warnings)
    head["metadata"] = _metadata(listing)
    body = b'%b,"%b":[%b]}' % (_opened(head), lines.name, items)
    return with_warnings(Answer(200, body), warnings)


def _warnings(kind: ResourceKind, unreadable: dict[bytes, str]) -> list[str]:
    """Return the warnings that name the rows which a list leaves out."""
    keys = sorted(unreadable)[:_WARNINGS_MAX]
    warnings = [unreadable_message(kind, key, unreadable[key]) for key in keys]
    if more := len(unreadable) - len(keys):
        warnings.append(f"{more} more {kind.group_resource} are unreadable")
    return warnings


async def _pieces(
    listing: Listing, lines: _Lines, head: dict[str, Any], items: bytes
) -> AsyncGenerator[bytes]:
    """Return the pieces of a list. Only its end shows how it continues, so the metadata is last."""
    yield b'%b,"%b":[%b' % (_opened(head), lines.name, items)
    while not listing.is_complete:
        if items := await lines.items(await listing.next()):
            yield b"," + items
    yield b'],"metadata":%b}' % msgspec.json.encode(_metadata(listing))


class _Lines:
    """Writes the objects of a list: complete, as rows of a table, or only their metadata."""

    def __init__(self, kind: ResourceKind, request: Incoming, now: datetime) -> None:
        self._kind = kind
        self._form = wanted_form(request.header(b"accept")).form
        self._include = request.query.get("includeObject", "")
        self._now = now
        self.name = b"rows" if self._form == "Table" else b"items"

    def head(self) -> dict[str, Any]:
        """Return what a list has besides objects and metadata."""
        if self._form == "Table":
            table = table_json(self._kind, (), self._include, self._now)
            return {
                name: value for name, value in table.items() if name not in ("metadata", "rows")
            }
        if self._form == "PartialObjectMetadata":
            return {"kind": "PartialObjectMetadataList", "apiVersion": "meta.k8s.io/v1"}
        return {"kind": self._kind.list_kind, "apiVersion": self._kind.api_version}

    async def items(self, rows: list[KeyValue]) -> bytes:
        """Return objects with commas between them."""
        weight = 0
        if self._kind.custom is not None and rows:
            # The defaults of a custom kind are applied at each read.
            weight = await weight_of(self._kind, max((row.value for row in rows), key=len))
        return await offload(weight, self._encode, rows)

    def _encode(self, rows: list[KeyValue]) -> bytes:
        kind = self._kind
        if self._form == "Table":
            table = table_json(kind, rows, self._include, self._now)
            return msgspec.json.encode(table["rows"])[1:-1]
        if self._form == "PartialObjectMetadata":
            items = [partial(decode(kind, row.value, row.mod_revision)) for row in rows]
            return msgspec.json.encode(items)[1:-1]
        return b",".join([response_json(kind, row.value, row.mod_revision) for row in rows])


def _opened(head: dict[str, Any]) -> bytes:
    """Return an object in JSON without its end."""
    return msgspec.json.encode(head)[:-1]


def _metadata(listing: Listing) -> dict[str, Any]:
    metadata: dict[str, Any] = {"resourceVersion": str(listing.revision)}
    if listing.token:
        metadata["continue"] = listing.token
        if listing.remaining:
            metadata["remainingItemCount"] = listing.remaining
    return metadata
