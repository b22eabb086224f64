"""Earlier locations are read and pruned, and cannot break the current one."""

from __future__ import annotations

import os
from typing import TYPE_CHECKING

import pytest
from tests.support.etcd.backups import backups_in, create, database
from tests.support.store.snapshots import stream

from decube.archives.location.directory import DirectoryLocation
from decube.archives.location.factory import open_location
from decube.archives.location.history import LocationHistory
from decube.kit.errors import Conflict, NotFound

if TYPE_CHECKING:
    from pathlib import Path

    from decube.archives.location.protocol import Location

KEY = "snapshots/one/chunk-0"
TWO_DAYS_S = 2 * 24 * 3600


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
