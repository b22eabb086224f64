"""A dump is written as chunks and read back, and all damage is found."""

from __future__ import annotations

import hashlib
from typing import TYPE_CHECKING

import msgspec
import pyrage
import pytest
from tests.support.store.snapshots import KIB, SNAPSHOT_ID, gathered, noise, stored, stream

from decube.archives.chunks import ChunkFormat
from decube.archives.encryption import DecryptionKeys, Recipients
from decube.archives.location.directory import DirectoryLocation
from decube.archives.writer import split_at_chunk_boundaries, write_chunks
from decube.kit.errors import Damaged, Denied, Invalid
from decube.snapshots.locations import SnapshotIndex
from decube.snapshots.reader import SnapshotReader
from decube.snapshots.reads import verify

if TYPE_CHECKING:
    from collections.abc import AsyncIterator
    from pathlib import Path

    from decube.snapshots.manifest import Manifest

KEY = pyrage.x25519.Identity.generate()
RECIPIENTS = Recipients([KEY.to_public()])
KEYS = DecryptionKeys([KEY], "a key")
FORMS = {
    "plain": ChunkFormat(chunk_bytes=64 * KIB),
    "zstd": ChunkFormat("zstd", chunk_bytes=64 * KIB),
    "age": ChunkFormat(recipients=RECIPIENTS, chunk_bytes=64 * KIB),
    "zstd and age": ChunkFormat("zstd", RECIPIENTS, chunk_bytes=64 * KIB),
}
CONTENT = noise(150 * KIB) + bytes(90 * KIB)


@pytest.fixture
def index(tmp_path: Path) -> SnapshotIndex:
    return SnapshotIndex(DirectoryLocation(tmp_path))


@pytest.fixture(params=FORMS)
def form(request: pytest.FixtureRequest) -> ChunkFormat:
    return FORMS[request.param]


def reader(
    index: SnapshotIndex, manifest: Manifest, keys: DecryptionKeys | None = KEYS
) -> SnapshotReader:
    return SnapshotReader(index, manifest, keys=keys)


def flip(path: Path, offset: int) -> None:
    content = bytearray(path.read_bytes())
    content[offset] ^= 1
    path.write_bytes(content)


async def test_a_stored_dump_is_read_back_unchanged(
    index: SnapshotIndex, form: ChunkFormat
) -> None:
    manifest = await stored(index, CONTENT, form)
    assert len(manifest.chunks) == 4
    assert manifest.size_bytes == len(CONTENT)
    assert manifest.checksum == hashlib.sha256(CONTENT).hexdigest()
    assert await gathered(reader(index, manifest).content()) == CONTENT
    assert await index.get(SNAPSHOT_ID) == manifest


async def test_compression_saves_space(index: SnapshotIndex) -> None:
    manifest = await stored(index, CONTENT, FORMS["zstd"])
    assert manifest.stored_bytes < 160 * KIB


async def test_the_hash_and_size_of_a_chunk_are_those_of_the_stored_bytes(
    index: SnapshotIndex, form: ChunkFormat, tmp_path: Path
) -> None:
    manifest = await stored(index, CONTENT, form)
    for entry in manifest.chunks:
        content = (tmp_path / "snapshots" / SNAPSHOT_ID / entry.name).read_bytes()
        assert hashlib.sha256(content).hexdigest() == entry.sha256
        assert len(content) == entry.stored_bytes


@pytest.mark.parametrize("offset", [0, 1000, -1])
async def test_a_flipped_bit_is_found(
    index: SnapshotIndex, form: ChunkFormat, tmp_path: Path, offset: int
) -> None:
    manifest = await stored(index, CONTENT, form)
    flip(tmp_path / "snapshots" / SNAPSHOT_ID / "chunk-1", offset)
    with pytest.raises(Damaged, match=f"chunk-1 of snapshot {SNAPSHOT_ID} is damaged"):
        await gathered(reader(index, manifest).content())


@pytest.mark.parametrize("name", ["zstd", "age", "zstd and age"])
@pytest.mark.parametrize("offset", [1000, -1])
async def test_damage_is_found_without_hashes_if_compressed_or_encrypted(
    index: SnapshotIndex, tmp_path: Path, name: str, offset: int
) -> None:
    manifest = await stored(index, CONTENT, FORMS[name])
    flip(tmp_path / "snapshots" / SNAPSHOT_ID / "chunk-1", offset)
    with pytest.raises(Damaged, match=f"chunk-1 of snapshot {SNAPSHOT_ID} is damaged"):
        await gathered(reader(index, manifest).content(check_hashes=False))


@pytest.mark.parametrize("remaining", [0, 1, 1000])
async def test_a_truncated_chunk_is_found_without_hash_checks(
    index: SnapshotIndex, form: ChunkFormat, tmp_path: Path, remaining: int
) -> None:
    manifest = await stored(index, CONTENT, form)
    path = tmp_path / "snapshots" / SNAPSHOT_ID / "chunk-2"
    path.write_bytes(path.read_bytes()[:remaining])
    with pytest.raises(Damaged, match=r"chunk-2 .* bytes short"):
        await gathered(reader(index, manifest).content(check_hashes=False))


async def test_a_missing_chunk_is_reported_by_name(index: SnapshotIndex, tmp_path: Path) -> None:
    manifest = await stored(index, CONTENT, FORMS["plain"])
    (tmp_path / "snapshots" / SNAPSHOT_ID / "chunk-3").unlink()
    with pytest.raises(Damaged, match=r"chunk-3 .* is missing"):
        await gathered(reader(index, manifest).content())


async def test_chunks_in_another_order_are_found(index: SnapshotIndex, tmp_path: Path) -> None:
    manifest = await stored(index, CONTENT, FORMS["plain"])
    folder = tmp_path / "snapshots" / SNAPSHOT_ID
    (folder / "chunk-0").rename(folder / "aside")
    (folder / "chunk-1").rename(folder / "chunk-0")
    (folder / "aside").rename(folder / "chunk-1")
    with pytest.raises(Damaged, match="chunk-0"):
        await gathered(reader(index, manifest).content())


async def test_a_dump_that_differs_from_the_manifest_is_found(index: SnapshotIndex) -> None:
    manifest = await stored(index, CONTENT, FORMS["zstd"])
    altered = msgspec.structs.replace(manifest, checksum="0" * 64)
    with pytest.raises(Damaged, match="SHA-256 of its dump"):
        await gathered(reader(index, altered).content())


async def test_a_verification_compares_the_hash_of_the_dump_in_every_form(
    index: SnapshotIndex, form: ChunkFormat
) -> None:
    manifest = await stored(index, CONTENT, form)
    altered = msgspec.structs.replace(manifest, checksum="0" * 64)
    result = (await verify(altered, reader(index, altered), lambda *_: None)).result
    assert not result.valid
    assert "SHA-256 of the dump" in result.errors[0]
    assert result.image_checked


async def test_a_chunk_is_not_decompressed_beyond_its_declared_size(index: SnapshotIndex) -> None:
    manifest = await stored(index, bytes(60 * KIB), FORMS["zstd"])
    entry = msgspec.structs.replace(manifest.chunks[0], plain_bytes=100)
    altered = msgspec.structs.replace(manifest, chunks=(entry,))
    with pytest.raises(Damaged, match="longer than the manifest says"):
        await gathered(reader(index, altered).content(check_hashes=False))


async def test_a_missing_key_is_reported(index: SnapshotIndex) -> None:
    manifest = await stored(index, CONTENT, FORMS["age"])
    with pytest.raises(Denied, match="is encrypted, and there is no key"):
        await gathered(reader(index, manifest, None).content())


async def test_a_wrong_key_is_reported(index: SnapshotIndex) -> None:
    manifest = await stored(index, CONTENT, FORMS["age"])
    other = DecryptionKeys([pyrage.x25519.Identity.generate()], "other.key")
    with pytest.raises(Denied, match=r"none of the keys in other\.key decrypts chunk-0"):
        await gathered(reader(index, manifest, other).content())


async def test_a_wrong_key_neither_is_nor_hides_damage(
    index: SnapshotIndex, tmp_path: Path
) -> None:
    manifest = await stored(index, CONTENT, FORMS["age"])
    other = DecryptionKeys([pyrage.x25519.Identity.generate()], "other.key")
    outcome = await verify(manifest, reader(index, manifest, other), lambda *_: None)
    result = outcome.result
    # Scripts that only read `valid` trusted a snapshot that the server could not restore.
    assert (result.valid, result.image_checked, result.errors) == (False, False, [result.key_error])
    assert outcome.first_error is None
    flip(tmp_path / "snapshots" / SNAPSHOT_ID / "chunk-2", 100)
    result = (await verify(manifest, reader(index, manifest, other), lambda *_: None)).result
    assert (result.valid, len(result.errors)) == (False, 1)
    assert result.key_error not in result.errors


async def test_a_verification_reports_all_damaged_chunks(
    index: SnapshotIndex, form: ChunkFormat, tmp_path: Path
) -> None:
    manifest = await stored(index, CONTENT, form)
    sound = (await verify(manifest, reader(index, manifest), lambda *_: None)).result
    assert sound.valid
    assert sound.image_checked
    assert sound.bytes_checked == manifest.stored_bytes
    for name in ("chunk-0", "chunk-2"):
        flip(tmp_path / "snapshots" / SNAPSHOT_ID / name, 100)
    damaged = (await verify(manifest, reader(index, manifest), lambda *_: None)).result
    assert not damaged.valid
    assert not damaged.image_checked
    assert [error.split()[0] for error in damaged.errors] == ["chunk-0", "chunk-2"]


async def test_a_verification_checks_encrypted_chunks_without_the_key(
    index: SnapshotIndex, tmp_path: Path
) -> None:
    manifest = await stored(index, CONTENT, FORMS["zstd and age"])
    result = (await verify(manifest, reader(index, manifest, None), lambda *_: None)).result
    assert result.valid
    assert not result.image_checked
    flip(tmp_path / "snapshots" / SNAPSHOT_ID / "chunk-1", 500)
    result = (await verify(manifest, reader(index, manifest, None), lambda *_: None)).result
    assert not result.valid


async def test_an_error_in_the_dump_ends_the_write(index: SnapshotIndex) -> None:
    async def failing() -> AsyncIterator[bytes]:
        async for block in stream(CONTENT):
            yield block
        raise Damaged("the store is damaged")

    folder = index.folder(SNAPSHOT_ID)
    with pytest.raises(Damaged, match="the store is damaged"):
        await write_chunks(index.location, folder, failing(), FORMS["plain"], lambda *_: None)
    assert not await index.has_manifest(SNAPSHOT_ID)


def test_key_files_of_age_are_read(tmp_path: Path) -> None:
    path = tmp_path / "key.txt"
    path.write_text(f"# created: today\n# public key: {KEY.to_public()}\n{KEY}\n")
    sealed = RECIPIENTS.encrypt([b"secret"])
    assert b"".join(DecryptionKeys.load(path).decrypt(sealed, "it")) == b"secret"
    assert pyrage.decrypt(b"".join(sealed), [KEY]) == b"secret"


def test_a_file_without_a_key_is_rejected_without_showing_its_content(tmp_path: Path) -> None:
    path = tmp_path / "key.txt"
    path.write_text("AGE-SECRET-KEY-1MISTYPED\n")
    with pytest.raises(Invalid, match="contains no usable age or SSH private key") as caught:
        DecryptionKeys.load(path)
    assert "MISTYPED" not in str(caught.value)
    assert caught.value.__cause__ is None


def test_an_invalid_recipient_is_rejected() -> None:
    with pytest.raises(Invalid, match='"age1nobody" is not a recipient') as caught:
        Recipients.parse([str(KEY.to_public()), "age1nobody"])
    assert caught.value.field == "snapshot.encryption.recipients"


async def test_a_block_is_divided_only_at_the_end_of_a_chunk() -> None:
    async def blocks() -> AsyncIterator[bytes]:
        for size in (3, 7, 25, 0, 5, 10):
            yield bytes(size)

    pieces = [len(piece) async for piece in split_at_chunk_boundaries(blocks(), 10)]
    assert pieces == [3, 7, 10, 10, 5, 5, 10]
