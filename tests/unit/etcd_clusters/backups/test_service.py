"""Backups are complete or absent, and no error looks like a location without backups."""

from __future__ import annotations

import asyncio
from datetime import timedelta
from typing import TYPE_CHECKING

import pyrage
import pytest
from tests.support.etcd.backups import CA_HASH, CLUSTER_ID, backups_in, create, database, sent
from tests.support.store.snapshots import stream

from decube.archives.index import ManifestIndex
from decube.archives.location.directory import DirectoryLocation
from decube.etcd_clusters.backups.locations import FOLDER
from decube.etcd_clusters.backups.manifest import BACKUP_FORMAT
from decube.etcd_clusters.backups.service import BackupOptions, BackupService, BackupStore
from decube.kit.clock import ManualClock, SystemClock
from decube.kit.errors import Damaged, Denied, NotFound, Unavailable, Unimplemented

if TYPE_CHECKING:
    from collections.abc import AsyncIterator
    from pathlib import Path

DATABASE = database()
FORMS: dict[str, dict[str, object]] = {
    "plain": {"compression": False},
    "zstd": {},
    "the CA's key": {"encryption": True},
}


def files(directory: Path) -> list[str]:
    return sorted(path.name for path in directory.rglob("*") if path.is_file())


@pytest.mark.parametrize("form", FORMS)
async def test_a_backup_is_fetched_as_it_was_sent(tmp_path: Path, form: str) -> None:
    backups = backups_in(tmp_path, CA_HASH, **FORMS[form])
    created = await create(backups, DATABASE)
    assert created.revision == 7
    assert created.cluster_id == CLUSTER_ID
    assert created.size_bytes == len(DATABASE) + 32
    assert created.checksum == sent(DATABASE)[-32:].hex()
    assert await backups.newest() == created
    assert list(await backups.list()) == [created]
    await backups.fetch(created, tmp_path / "file")
    assert (tmp_path / "file").read_bytes() == sent(DATABASE)


async def test_a_new_location_has_no_backups(tmp_path: Path) -> None:
    backups = backups_in(tmp_path)
    assert list(await backups.list()) == []
    assert await backups.newest() is None
    assert await backups.prune() == 0


@pytest.mark.parametrize(
    "content",
    [
        sent(DATABASE)[:-1],
        sent(DATABASE)[:100_000],
        sent(DATABASE)[:-33] + sent(DATABASE)[-32:],
        sent(DATABASE[:5000] + b"!" + DATABASE[5001:])[:-32] + sent(DATABASE)[-32:],
        sent(b"no database" * 100),
        b"",
    ],
)
async def test_a_stream_that_is_cut_off_or_damaged_leaves_nothing(
    tmp_path: Path, content: bytes
) -> None:
    backups = backups_in(tmp_path)
    with pytest.raises(Unavailable, match="etcd sent"):
        await backups.create(stream(content), revision=1, cluster_id="", etcd_version="")
    assert await backups.newest() is None
    assert files(tmp_path) == []


async def test_a_cancelled_backup_leaves_nothing(tmp_path: Path) -> None:
    has_begun = asyncio.Event()

    async def endless() -> AsyncIterator[bytes]:
        yield DATABASE
        while True:
            yield bytes(1 << 20)
            has_begun.set()
            await asyncio.sleep(0)

    backups = backups_in(tmp_path)
    creating = asyncio.create_task(
        backups.create(endless(), revision=1, cluster_id="", etcd_version="")
    )
    await has_begun.wait()
    creating.cancel()
    await asyncio.gather(creating, return_exceptions=True)
    assert creating.cancelled()
    assert files(tmp_path) == []


async def test_a_missing_directory_is_not_a_location_without_backups(tmp_path: Path) -> None:
    """A backup disk that is not mounted must not lead to an empty cluster."""
    backups = backups_in(tmp_path, location=str(tmp_path / "mount" / "backups"))
    for call in (backups.list, backups.newest, backups.prune):
        with pytest.raises(Unavailable, match=r"mount/backups does not exist"):
            await call()
    with pytest.raises(Unavailable, match=r"mount/backups does not exist"):
        await create(backups, DATABASE)
    assert files(tmp_path) == []


async def test_a_damaged_manifest_of_the_newest_backup_is_an_error(tmp_path: Path) -> None:
    backups = backups_in(tmp_path)
    older = await create(backups, DATABASE)
    newest = await create(backups, DATABASE)
    manifest = tmp_path / "etcd-backups" / newest.id / "manifest.json"
    manifest.write_text("{")
    with pytest.raises(Damaged, match=f"the newest backup .* {newest.id} is damaged") as caught:
        await backups.newest()
    assert caught.value.details["previous"] == older.id
    assert list(await backups.list()) == [older]
    manifest.write_text('{"format": "decube-etcd-backup", "format_version": 2}')
    with pytest.raises(Unimplemented, match="use a newer version"):
        await backups.newest()


async def test_a_wrong_clock_does_not_hide_the_newest_writes(tmp_path: Path) -> None:
    """A leader whose clock is a day fast was always followed by older names."""
    index = ManifestIndex(DirectoryLocation(tmp_path), BACKUP_FORMAT, FOLDER)
    fast = ManualClock(SystemClock().now() + timedelta(days=1))
    other = BackupService(
        BackupStore(index, is_own=True), BackupOptions(scratch=tmp_path, clock=fast)
    )
    await create(other, DATABASE, revision=7)
    backups = backups_in(tmp_path)
    after = await create(backups, DATABASE, revision=8)
    assert await backups.newest() == after


async def test_a_location_with_only_damaged_backups_is_not_empty(tmp_path: Path) -> None:
    backups = backups_in(tmp_path)
    only = await create(backups, DATABASE)
    (tmp_path / "etcd-backups" / only.id / "manifest.json").write_text("{")
    with pytest.raises(Damaged, match=only.id):
        await backups.list()


async def test_a_damaged_chunk_is_found_before_the_file_appears(tmp_path: Path) -> None:
    backups = backups_in(tmp_path, compression=False)
    created = await create(backups, DATABASE)
    chunk = tmp_path / "etcd-backups" / created.id / "chunk-0"
    chunk.write_bytes(chunk.read_bytes()[:-1] + b"!")
    with pytest.raises(Damaged, match=f"chunk-0 of backup {created.id} is damaged"):
        await backups.fetch(created, tmp_path / "new" / "file")
    assert not list((tmp_path / "new").iterdir())


async def test_a_deleted_backup_is_not_reported_as_damaged(tmp_path: Path) -> None:
    backups = backups_in(tmp_path)
    created = await create(backups, DATABASE)
    for path in (tmp_path / "etcd-backups" / created.id).iterdir():
        path.unlink()
    with pytest.raises(NotFound, match=created.id):
        await backups.fetch(created, tmp_path / "file")


async def test_an_encrypted_backup_needs_its_key(tmp_path: Path) -> None:
    created = await create(backups_in(tmp_path, CA_HASH, encryption=True), DATABASE)
    with pytest.raises(Denied, match="is encrypted, and there is no key"):
        await backups_in(tmp_path).fetch(created, tmp_path / "file")
    with pytest.raises(Denied, match="none of the keys in the CA's private key decrypts chunk-0"):
        await backups_in(tmp_path, bytes(32)).fetch(created, tmp_path / "file")
    assert not (tmp_path / "file").exists()


async def test_backups_from_before_a_change_of_keys_are_readable(tmp_path: Path) -> None:
    key = pyrage.x25519.Identity.generate()
    (tmp_path / "key").write_text(str(key))
    before = await create(backups_in(tmp_path, CA_HASH, encryption=True), DATABASE)
    backups = backups_in(
        tmp_path, CA_HASH, recipients=(str(key.to_public()),), identity_file=str(tmp_path / "key")
    )
    after = await create(backups, DATABASE)
    for backup in (before, after):
        await backups.fetch(backup, tmp_path / "file")
        assert (tmp_path / "file").read_bytes() == sent(DATABASE)
    with pytest.raises(Denied):
        await backups_in(tmp_path, CA_HASH).fetch(after, tmp_path / "file")


async def test_a_directory_that_cannot_be_examined_is_an_error_of_the_location(
    tmp_path: Path,
) -> None:
    """A stale mount or a forbidden parent crashed the schedule, and the status showed nothing."""
    with pytest.raises(Unavailable, match="file name too long"):
        await create(backups_in(tmp_path, location=str(tmp_path / ("x" * 300))), DATABASE)
