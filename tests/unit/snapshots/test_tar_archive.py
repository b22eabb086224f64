"""Archives and manifests that other programs wrote."""

from __future__ import annotations

import asyncio
import tarfile
from typing import TYPE_CHECKING

import msgspec
import pytest

from decube.kit.errors import Damaged, Invalid
from decube.snapshots.manifest import SNAPSHOT_FORMAT
from decube.snapshots.tar_archive import unpack

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

ID = "snap-20260131T120000000Z-1f2e3d4c"


async def pieces(content: bytes) -> AsyncIterator[bytes]:
    yield content


async def test_a_member_of_negative_size_is_rejected() -> None:
    info = tarfile.TarInfo(f"{ID}/manifest.json")
    info.size = -5
    header = info.tobuf(tarfile.GNU_FORMAT)
    with pytest.raises(Invalid, match="not a snapshot archive"):
        # The upload fails before it uses the index.
        await asyncio.wait_for(unpack(ID, pieces(header), None, set()), 5)  # type: ignore[arg-type]


MANIFEST: dict[str, object] = {
    "format": "decube-snapshot",
    "format_version": 1,
    "id": ID,
    "name": "n",
    "kind": "automatic",
    "created_at": "2026-01-31T12:00:00Z",
    "etcd_revision": "7",
    "tool_version": "t",
    "cluster_id": "aa",
    "size_bytes": 0,
    "stored_bytes": 0,
    "checksum": "",
    "status": "completed",
}


@pytest.mark.parametrize(
    ("field", "value"),
    [("created_at", "x"), ("created_at", "2026-01-31T12:00:00"), ("etcd_revision", "soon")],
)
def test_a_manifest_with_an_invalid_time_or_revision_is_damaged(field: str, value: str) -> None:
    assert SNAPSHOT_FORMAT.decode(ID, msgspec.json.encode(MANIFEST)).id == ID
    with pytest.raises(Damaged, match=field):
        SNAPSHOT_FORMAT.decode(ID, msgspec.json.encode({**MANIFEST, field: value}))


def test_a_stored_chunk_that_does_not_fit_in_memory_is_damage() -> None:
    """An encrypted chunk is decrypted in memory, and its stored size had no limit."""
    size = 1 << 40
    chunk = {"name": "chunk-0", "plain_bytes": 1, "stored_bytes": size, "sha256": ""}
    manifest = {**MANIFEST, "size_bytes": 1, "stored_bytes": size, "chunks": [chunk]}
    with pytest.raises(Damaged, match="chunk-0 has an impossible size"):
        SNAPSHOT_FORMAT.decode(ID, msgspec.json.encode(manifest))
