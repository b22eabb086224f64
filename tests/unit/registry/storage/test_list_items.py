"""Spliced list items equal decoded ones, whether their rows are compressed, plain or converted."""

from __future__ import annotations

import json
from typing import Any

import msgspec
import pytest

from decube.kube.kinds import CONFIG_MAPS
from decube.objects.cache_compression import EntryCompressor, packed_values
from decube.objects.cache_storage import Entry
from decube.registry.storage.list_items import encode_list_items, encode_metadata_only_list_items
from decube.registry.storage.rows import decode_stored_object, encode_for_storage
from decube.store.types import KeyValue, Revision

TEMPLATE = b'{"before":1,"metadata":%b,"after":2}'


def row_of(number: int) -> KeyValue:
    metadata = {"name": f"a{number}", "annotations": {"a": '}"]', "\\": "{é"}}
    value = encode_for_storage(CONFIG_MAPS, {"metadata": metadata, "data": {"a": "x" * number}})
    return KeyValue(b"a%d" % number, value, Revision(1), Revision(number), 1)


@pytest.fixture(scope="module")
def rows() -> list[KeyValue]:
    entries = [Entry(row_of(number), None) for number in range(1_000, 0, -1)]
    compressor: EntryCompressor[None] = EntryCompressor()
    for entry in entries:
        compressor.add(entry)
    compressor.compress_full_batch()
    rows = [entry.row for entry in entries]
    assert {type(value) for value in packed_values(rows)} == {bytes, tuple}
    # Another program has written one, and another has changed since it was compressed.
    rows[3] = msgspec.structs.replace(rows[3], value=b'{"metadata": {"name": "other"}}')
    rows[5] = msgspec.structs.replace(rows[5], value=row_of(7).value)
    return rows


def decoded(rows: list[KeyValue]) -> list[Any]:
    return [decode_stored_object(CONFIG_MAPS, row.value, row.mod_revision) for row in rows]


def test_objects_have_their_revisions(rows: list[KeyValue]) -> None:
    left_out = ("kind", "apiVersion")
    items = json.loads(b"[%b]" % encode_list_items(CONFIG_MAPS, rows))
    assert items == [
        {name: value for name, value in item.items() if name not in left_out}
        for item in decoded(rows)
    ]


def test_metadata_does_not_end_at_brackets_in_strings(rows: list[KeyValue]) -> None:
    items = json.loads(b"[%b]" % encode_metadata_only_list_items(CONFIG_MAPS, rows, TEMPLATE))
    assert items == [{"before": 1, "metadata": it["metadata"], "after": 2} for it in decoded(rows)]


def test_an_empty_list_has_no_bytes() -> None:
    assert encode_list_items(CONFIG_MAPS, []) == b""


def test_truncated_metadata_is_an_error() -> None:
    row = msgspec.structs.replace(row_of(1), value=row_of(1).value[:60])
    with pytest.raises(ValueError, match="not JSON"):
        encode_metadata_only_list_items(CONFIG_MAPS, [row], TEMPLATE)
