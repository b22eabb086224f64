"""A copy of a cluster owns nothing that its original has written."""

from __future__ import annotations

import shutil
from datetime import UTC, datetime, timedelta
from typing import TYPE_CHECKING

from tests.support.store.backends import embedded

from decube.snapshots.ownership import WRITER_FILE, Ownership, mark_as_copy

if TYPE_CHECKING:
    from pathlib import Path

NOW = datetime(2026, 1, 1, tzinfo=UTC)
LATER = NOW + timedelta(days=2)


async def test_a_copied_directory_owns_nothing(tmp_path: Path) -> None:
    (original := tmp_path / "original").mkdir()
    Ownership(original).inherit(NOW)
    written = [(await Ownership(original).claim(NOW), NOW), ("", NOW)]
    copy = shutil.copytree(original, tmp_path / "copy")
    assert await Ownership(copy).own_writers(written) == set()
    moved = original.rename(tmp_path / "moved")
    assert await Ownership(moved).own_writers(written) == {written[0][0], ""}


async def test_a_clone_that_looks_the_same_is_found_by_its_writes(tmp_path: Path) -> None:
    ownership, file = Ownership(tmp_path), tmp_path / WRITER_FILE
    writer = await ownership.claim(NOW)
    cloned = file.read_bytes()
    await ownership.claim(LATER)
    file.write_bytes(cloned)
    assert await ownership.own_writers([(writer, NOW), (writer, LATER)]) == set()
    assert await ownership.claim(LATER) != writer


async def test_servers_own_each_others_writes_until_their_store_is_restored(tmp_path: Path) -> None:
    directories = [tmp_path / name for name in ("first", "second", "restored")]
    for directory in directories:
        directory.mkdir()
    mark_as_copy(directories[2])
    async with embedded() as store:
        first, second, restored = (Ownership(directory, store) for directory in directories)
        writer = await first.claim(NOW)
        assert await second.own_writers([(writer, NOW)]) == {writer}
        restored.inherit(NOW)
        assert await restored.own_writers([(writer, NOW), ("", NOW)]) == set()
        await restored.adopt([(writer, NOW)])
        assert await restored.own_writers([(writer, NOW)]) == {writer}
        assert await restored.own_writers([(writer, NOW), (writer, LATER)]) == set()
