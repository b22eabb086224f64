"""e2d's snapshot file is read in all its forms, and never written."""

from __future__ import annotations

import gzip
from typing import TYPE_CHECKING

import pytest
from tests.support.etcd.backups import CA_HASH, backups_in, create, database, e2d_file, sent

from decube.kit.errors import Damaged, Denied, Unavailable

if TYPE_CHECKING:
    from pathlib import Path

    from decube.etcd_clusters.backups.service import BackupService

DATABASE = database(600)
FORMS = {
    "plain": e2d_file(DATABASE),
    "gzip": e2d_file(DATABASE, compressed=True),
    "encrypted": e2d_file(DATABASE, key=CA_HASH),
    "gzip and encrypted": e2d_file(DATABASE, compressed=True, key=CA_HASH),
}


@pytest.fixture
def file(tmp_path: Path) -> Path:
    return tmp_path / "e2d" / "etcd.snapshot"


def backups_with(file: Path, content: bytes, key: bytes | None = CA_HASH) -> BackupService:
    file.parent.mkdir(exist_ok=True)
    file.write_bytes(content)
    return backups_in(file.parent.parent / "data", key, file=f"file://{file}")


def content_of(file: Path) -> bytes:
    return file.read_bytes()


async def fetched(backups: BackupService, to: Path) -> bytes:
    newest = await backups.newest()
    assert newest is not None
    assert newest.id == "e2d"
    await backups.fetch(newest, to)
    return content_of(to)


@pytest.mark.parametrize("form", FORMS)
async def test_every_form_of_the_file_is_read(file: Path, tmp_path: Path, form: str) -> None:
    backups = backups_with(file, FORMS[form])
    assert await fetched(backups, tmp_path / "database") == sent(DATABASE)


@pytest.mark.parametrize("form", FORMS)
async def test_the_rest_of_a_longer_file_is_ignored(file: Path, tmp_path: Path, form: str) -> None:
    """e2d writes over its last snapshot and does not shorten the file."""
    backups = backups_with(file, FORMS[form] + b"the end of an earlier snapshot" * 1000)
    assert await fetched(backups, tmp_path / "database") == sent(DATABASE)


@pytest.mark.parametrize("form", FORMS)
async def test_a_file_that_ends_too_early_is_damaged(file: Path, tmp_path: Path, form: str) -> None:
    backups = backups_with(file, FORMS[form][:-100])
    with pytest.raises(Damaged, match="e2d's snapshot is damaged"):
        await fetched(backups, tmp_path / "database")
    assert not (tmp_path / "database").exists()


@pytest.mark.parametrize("form", ["gzip", "encrypted", "gzip and encrypted"])
async def test_a_changed_byte_is_found_before_the_database_appears(
    file: Path, tmp_path: Path, form: str
) -> None:
    content = bytearray(FORMS[form])
    content[len(content) // 2] ^= 1
    backups = backups_with(file, bytes(content))
    with pytest.raises(Damaged, match="e2d's snapshot is damaged"):
        await fetched(backups, tmp_path / "database")
    assert not (tmp_path / "database").exists()


@pytest.mark.parametrize("form", ["encrypted", "gzip and encrypted"])
async def test_a_wrong_or_missing_key_is_denied(file: Path, tmp_path: Path, form: str) -> None:
    with pytest.raises(Denied, match="does not decrypt e2d's snapshot"):
        await fetched(backups_with(file, FORMS[form], bytes(32)), tmp_path / "database")
    with pytest.raises(Denied, match="encrypted, and there is no key"):
        await fetched(backups_with(file, FORMS[form], None), tmp_path / "database")


@pytest.mark.parametrize(
    "content",
    [b"", b"ENCRYPTED:", b"a text", gzip.compress(b"a text", mtime=0)],
    ids=["empty", "encrypted and empty", "text", "compressed text"],
)
async def test_another_file_is_an_error(file: Path, tmp_path: Path, content: bytes) -> None:
    """Otherwise a cluster would start empty."""
    with pytest.raises(Damaged):
        await fetched(backups_with(file, content), tmp_path / "database")


async def test_own_backups_are_next_to_the_file_and_come_first(file: Path) -> None:
    backups = backups_with(file, FORMS["plain"])
    own = await create(backups, database(5))
    assert await backups.newest() == own
    assert [backup.id for backup in await backups.list()] == [own.id, "e2d"]
    assert own.location == f"{file.parent}/etcd.snapshot.backups/{own.id}"
    assert await backups.prune() == 0
    assert content_of(file) == FORMS["plain"]


async def test_a_file_that_e2d_replaces_during_a_read_is_not_mixed(
    file: Path, tmp_path: Path
) -> None:
    backups = backups_with(file, FORMS["plain"])
    newest = await backups.newest()
    assert newest is not None
    backups_with(file, e2d_file(database(601)))
    with pytest.raises(Unavailable, match="has changed: try again"):
        await backups.fetch(newest, tmp_path / "database")
