"""Damaged manifests and snapshots of e2d are rejected by an error of the product."""

from __future__ import annotations

import gzip
import json
from typing import TYPE_CHECKING, Any

import pytest
from hypothesis import example, given, seed
from hypothesis import strategies as st
from tests.support.etcd.backups import CA_HASH, PAGE_BYTES, database, e2d_file, sent

from decube.etcd_clusters.backups.e2d import decode_e2d_snapshot
from decube.etcd_clusters.backups.manifest import BACKUP_FORMAT
from decube.kit.errors import Damaged, Denied, Unimplemented

if TYPE_CHECKING:
    from collections.abc import Iterator

ID = "backup-20260131T120000000Z-1f2e3d4c"
MANIFEST: dict[str, Any] = {
    "format": "decube-etcd-backup",
    "format_version": 1,
    "tool_version": "1.0.0",
    "id": ID,
    "created_at": "2026-01-31T12:00:00.000000Z",
    "revision": 7,
    "cluster_id": "cdf818194e3a8c32",
    "etcd_version": "3.7.1",
    "size_bytes": 10,
    "stored_bytes": 10,
    "checksum": "0" * 64,
    "database_checksum": "0" * 64,
    "chunks": [{"name": "chunk-0", "plain_bytes": 10, "stored_bytes": 10, "sha256": "0" * 64}],
}
DATABASE = database(3)
FILES = [
    e2d_file(DATABASE),
    e2d_file(DATABASE, compressed=True),
    e2d_file(DATABASE, key=CA_HASH),
    e2d_file(DATABASE, compressed=True, key=CA_HASH),
]
JSON = st.recursive(
    st.none() | st.booleans() | st.integers() | st.floats() | st.text(max_size=20),
    lambda inner: st.lists(inner, max_size=3) | st.dictionaries(st.text(max_size=9), inner),
    max_leaves=5,
)


def pieces(content: bytes, length: int) -> Iterator[bytes]:
    for start in range(0, len(content), length):
        yield content[start : start + length]


@seed(20)
@given(st.sampled_from(sorted(MANIFEST)), JSON)
@example("cluster_id", "\x1b[2J")
@example("id", "../../etc")
@example("revision", 1 << 80)
@example("chunks", [{"name": "../x", "plain_bytes": 10, "stored_bytes": 10, "sha256": ""}])
def test_a_changed_field_gives_a_valid_manifest_or_an_error(field: str, value: object) -> None:
    content = json.dumps({**MANIFEST, field: value}).encode("utf-8", "surrogatepass")
    try:
        manifest = BACKUP_FORMAT.decode(ID, content)
    except Damaged, Unimplemented:
        return
    assert manifest.id == ID
    assert manifest.etcd_version.isprintable()
    assert sum(chunk.plain_bytes for chunk in manifest.chunks) == manifest.size_bytes


@seed(20)
@given(st.sampled_from(FILES), st.data())
def test_a_changed_file_of_e2d_gives_its_database_or_an_error(
    file: bytes, data: st.DataObject
) -> None:
    start = data.draw(st.integers(0, len(file)))
    end = data.draw(st.integers(start, min(len(file), start + 64)))
    changed = file[:start] + data.draw(st.binary(max_size=64)) + file[end:]
    length = data.draw(st.integers(1, 5000))
    try:
        found = b"".join(decode_e2d_snapshot(pieces(changed, length), CA_HASH))
    except Damaged, Denied:
        return
    # A plain file has no checksum, except that of its first page.
    assert len(found) == len(sent(DATABASE))
    if not changed.startswith(DATABASE[:16]):
        assert found == sent(DATABASE)


def test_a_bomb_is_not_decompressed() -> None:
    """A few bytes of gzip can expand to more than the memory."""
    taken = 0

    def counted() -> Iterator[bytes]:
        nonlocal taken
        for piece in pieces(gzip.compress(DATABASE + bytes(50 << 20)), PAGE_BYTES):
            taken += 1
            yield piece

    with pytest.raises(Damaged, match="longer than its database"):
        for _ in decode_e2d_snapshot(counted(), None):
            pass
    assert taken < 10
