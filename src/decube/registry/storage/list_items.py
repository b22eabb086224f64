"""Encodes stored objects as the items of a list, usually without decoding them.

The core decompresses each value, and splices its `resourceVersion` in as `rows.py` does for one.
"""

from __future__ import annotations

from operator import attrgetter
from typing import TYPE_CHECKING, Final, NamedTuple

import msgspec

from decube.kube.schema.json_values import join_list_items
from decube.objects.cache_compression import packed_values
from decube.registry.storage.rows import (
    decode_stored_object,
    stored_object_to_response_json,
    type_meta_json_prefix,
)

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from decube.kube.kinds import ResourceKind
    from decube.store.types import KeyValue

_METADATA_OPENING: Final = b'{"metadata":{'
_REVISION: Final = attrgetter("mod_revision")


class ItemFormat(NamedTuple):
    """The JSON before a list item's `metadata` fields and, in a metadata-only list, after them."""

    opening: bytes
    after_metadata: bytes | None = None


def encode_list_items(kind: ResourceKind, rows: Sequence[KeyValue]) -> bytes:
    """Encode a LIST response's `items` as comma-separated JSON objects.

    They include `kind` and `apiVersion` only if they are custom resources.
    """
    if kind.custom is not None:  # Their CRD may have got new defaults.
        return b",".join(
            [stored_object_to_response_json(kind, row.value, row.mod_revision) for row in rows]
        )

    def convert(row: KeyValue) -> bytes:
        item = decode_stored_object(kind, row.value, row.mod_revision)
        del item["kind"], item["apiVersion"]
        return msgspec.json.encode(item)

    return _encode_comma_separated_items(kind, rows, ItemFormat(_METADATA_OPENING), convert)


def encode_metadata_only_list_items(
    kind: ResourceKind, rows: Sequence[KeyValue], template: bytes
) -> bytes:
    """Encode metadata-only LIST items, replacing `%b` in `template` with each one's `metadata`."""

    def convert(row: KeyValue) -> bytes:
        item = decode_stored_object(kind, row.value, row.mod_revision)
        return template % msgspec.json.encode(item["metadata"])

    before, _, after = template.partition(b"%b")
    return _encode_comma_separated_items(kind, rows, ItemFormat(before + b"{", after), convert)


def _encode_comma_separated_items(
    kind: ResourceKind,
    rows: Sequence[KeyValue],
    item_format: ItemFormat,
    convert: Callable[[KeyValue], bytes],
) -> bytes:
    """Join stored JSON; `convert` re-encodes objects from another version or another writer."""
    return join_list_items(
        packed_values(rows),
        list(map(_REVISION, rows)),
        type_meta_json_prefix(kind),
        item_format,
        lambda index: convert(rows[index]),
    )
