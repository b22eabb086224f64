"""Earlier locations are read and pruned, and cannot break the current one."""

from __future__ import annotations

import asyncio
import os
from typing import TYPE_CHECKING

import pytest
from tests.support.etcd.backups import backups_in, create, database, sent
from tests.support.store.snapshots import stream

from decube.archives.index import ManifestIndex, UnfinishedChunks
from decube.archives.location import earlier
from decube.archives.location.directory import DirectoryLocation
from decube.archives.location.factory import open_location
from decube.archives.location.history import LocationHistory
from decube.etcd_clusters.backups.manifest import BACKUP_FORMAT
from decube.kit.clock import ManualClock
from decube.kit.errors import Conflict, Denied, NotFound
from decube.kit.ids import SequentialIds

if TYPE_CHECKING:
    from collections.abc import Sequence
    from pathlib import Path

    from decube.archives.location.protocol import Location

KEY = "snapshots/one/chunk-0"
TWO_DAYS_S = 2 * 24 * 3600


class OldDirectory(DirectoryLocation):
    """A read-only directory. Without its file server, a listing hangs and cannot be cancelled."""

    def __init__(self, root: Path) -> None:
        super().__init__(root)
        self.is_up = asyncio.Event()
        self.is_up.set()

    async def list_folders(self, prefix: str) -> Sequence[str]:
        try:
            await self.is_up.wait()
        finally:
            await self.is_up.wait()
        return await super().list_folders(prefix)

    async def delete(self, keys: Sequence[str]) -> None:
        raise Denied(f"cannot delete {keys[0]}: read-only file system")


def files_in(root: Path, pattern: str) -> list[Path]:
    return list(root.glob(pattern))


def change_to(root: Path, name: str) -> tuple[Location, LocationHistory]:
    (root / "data").mkdir(exist_ok=True)
    current = DirectoryLocation(root / name)
    history = LocationHistory(root / "data/locations", current.url, lambda u: open_location(u, {}))
    history.record()
    return history.combined_with(current), history


async def test_objects_of_all_earlier_locations_are_found_and_deleted(tmp_path: Path) -> None:
    names = ("data", "first", "second", "third")
    for name in names:
        location, _ = change_to(tmp_path, name)
        await location.write(f"snapshots/{name}/chunk-0", stream(name.encode()))
    assert sorted(await location.list_folders("snapshots")) == sorted(names)
    keys = [stored.key for stored in await location.list_objects("snapshots")]
    assert {await location.read(key, 0, 99) for key in keys} == {name.encode() for name in names}
    await location.delete(keys)
    assert not files_in(tmp_path, "*/snapshots/*")


def test_a_server_without_a_location_records_nothing(tmp_path: Path) -> None:
    location, history = change_to(tmp_path, "data")
    assert isinstance(location, DirectoryLocation)
    assert history.changed_at is None
    assert not list((tmp_path / "data").iterdir())


async def test_a_broken_earlier_location_is_only_a_problem(tmp_path: Path) -> None:
    change_to(tmp_path, "first")
    (tmp_path / "first").write_text("not a directory")
    location, history = change_to(tmp_path, "second")
    await location.write(KEY, stream(b"new"))
    assert await location.list_folders("snapshots") == ["one"]
    with pytest.raises(NotFound):
        await location.find("snapshots/two/chunk-0")
    (problem,) = await history.find_problems("snapshots", "snapshots")
    assert problem.name == str(tmp_path / "first")
    assert str(tmp_path / "data/locations") in problem.next_step


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16"])
async def test_a_location_can_be_added_by_hand(tmp_path: Path, encoding: str) -> None:
    await DirectoryLocation(tmp_path / "first").write(KEY, stream(b"old"))
    change_to(tmp_path, "second")
    text = f"{tmp_path}/second\r\n\r\n {tmp_path}/first \r\n"
    (tmp_path / "data/locations").write_bytes(text.encode(encoding))
    assert await change_to(tmp_path, "second")[0].read(KEY, 0, 9) == b"old"


async def test_a_copied_machine_keeps_what_its_original_writes_later(tmp_path: Path) -> None:
    original, _ = change_to(tmp_path, "first")
    await original.write(KEY, stream(b"of the original"))
    file = tmp_path / "first" / KEY
    os.utime(file, (0, file.stat().st_mtime + TWO_DAYS_S))
    copy, _ = change_to(tmp_path, "second")
    with pytest.raises(Conflict, match="where another server wrote it"):
        await copy.delete([KEY])
    assert file.exists()


async def test_earlier_backups_of_etcd_are_listed_fetched_and_pruned(tmp_path: Path) -> None:
    (tmp_path / "shared").mkdir()
    old = await create(backups_in(tmp_path), database())
    backups = backups_in(tmp_path, location=str(tmp_path / "shared"), retention_count=1)
    assert list(await backups.list()) == [old]
    await backups.fetch(old, tmp_path / "file")
    assert await backups.find_intact(old.revision, old.cluster_id) is None
    new = await create(backups, database())
    await backups.prune()
    assert list(await backups.list()) == [new]
    assert not files_in(tmp_path, "etcd-backups/*")


async def test_a_file_server_that_hangs_gets_no_more_requests(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Each request blocked a thread for ever, and the schedule of snapshots with it."""
    directory, clock = OldDirectory(tmp_path / "first"), ManualClock()
    await directory.write(KEY, stream(b"old"))
    old = earlier.EarlierLocation(directory, "first", clock=clock)
    location = earlier.CombinedLocation(DirectoryLocation(tmp_path / "second"), [old])
    assert await location.list_folders("snapshots") == ["one"]
    directory.is_up.clear()
    await clock.advance(earlier.LISTING_AGE_S_MAX)
    with monkeypatch.context() as patched:
        patched.setattr(earlier, "_WAIT_S_MAX", 0.01)
        patched.setattr(earlier, "_LISTING_S_MAX", 0.05)
        listed = await location.list_objects("snapshots")
    error = old.list_error
    directory.is_up.set()
    assert (listed, error) == ([], "it does not respond")


async def test_a_read_only_location_does_not_stop_the_pruning_of_others(tmp_path: Path) -> None:
    """Its unfinished backup failed each attempt, so the current location grew without limit."""
    clock, ids = ManualClock(), SequentialIds()
    directory, current = OldDirectory(tmp_path / "first"), DirectoryLocation(tmp_path / "second")
    first, second = sorted(BACKUP_FORMAT.new_id(clock.now(), ids) for _ in range(2))
    await directory.write(f"backups/{first}/chunk-0", stream(b"old"))
    await current.write(f"backups/{second}/chunk-0", stream(b"new"))
    old = earlier.EarlierLocation(directory, "first")
    index = ManifestIndex(earlier.CombinedLocation(current, [old]), BACKUP_FORMAT, "backups")
    assert await UnfinishedChunks(index, clock, 0).remove_abandoned(tuple) == [second]
    assert "read-only" in old.delete_error


async def test_backups_expire_in_a_directory_that_has_got_another_path(tmp_path: Path) -> None:
    """All of them seemed to be in the earlier location, so none expired."""
    (tmp_path / "first").mkdir()
    (tmp_path / "second").symlink_to("first")
    backups_in(tmp_path, location=str(tmp_path / "first")).record_location()
    backups = backups_in(tmp_path, location=str(tmp_path / "second"), retention_count=1)
    await create(backups, database(), revision=1)
    new = await create(backups, database(), revision=2)
    backups = backups_in(tmp_path, location=str(tmp_path / "second"), retention_count=1)
    assert await backups.prune() == 1
    assert await backups.find_intact(new.revision, new.cluster_id) == new


async def test_a_restore_takes_the_cluster_of_the_current_location(tmp_path: Path) -> None:
    """After the location was set to the backups to restore, a newer local one was taken."""
    (tmp_path / "machine").mkdir()
    (tmp_path / "shared").mkdir()
    location = str(tmp_path / "shared")
    wanted = await create(backups_in(tmp_path, location=location), database())
    await asyncio.sleep(0.002)  # Ids begin with the time in milliseconds.
    await backups_in(tmp_path / "machine").create(
        stream(sent(database())), revision=1, cluster_id="ab" * 8, etcd_version="3.7.1"
    )
    assert await backups_in(tmp_path / "machine", location=location).newest() == wanted
