"""The common reserve of disk space, on a disk of 20 GiB whose free space the test sets."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace
from typing import TYPE_CHECKING

import pytest

from decube.kit.disk_reserve import (
    NoSpace,
    claim_space,
    read_disk,
    registered_reclaimer,
    require_space,
)

if TYPE_CHECKING:
    from pathlib import Path

MIB = 1 << 20
RESERVE_MIB = 2458


@pytest.fixture
def disk(monkeypatch: pytest.MonkeyPatch) -> SimpleNamespace:
    """Return a disk with 100 MiB beyond its reserve."""
    state = SimpleNamespace(
        f_frsize=MIB, f_blocks=20 << 10, f_bavail=RESERVE_MIB + 100, f_files=1000, f_favail=100
    )
    monkeypatch.setattr("os.statvfs", lambda _: state)
    return state


@pytest.mark.usefixtures("disk")
def test_the_error_says_what_is_needed_and_free(tmp_path: Path) -> None:
    measured = read_disk(tmp_path)
    assert measured.reserve.size_bytes > measured.eviction_threshold.size_bytes
    require_space(tmp_path / "not/yet", "the backup", 100 * MIB)
    with pytest.raises(NoSpace, match=r"backup needs 101.0 MiB.* 2.5 GiB free.* 2.4 GiB.*: prune"):
        require_space(tmp_path / "not/yet", "the backup", 101 * MIB, remedy="prune")
    with pytest.raises(NoSpace, match="needs 31 inodes"):
        require_space(tmp_path, "the restore", 0, 31)


def test_a_file_system_without_a_limit_has_enough_inodes(
    disk: SimpleNamespace, tmp_path: Path
) -> None:
    disk.f_files = disk.f_favail = 0
    require_space(tmp_path, "the restore", 0, 10**6)


async def test_a_claim_counts_until_it_is_written(disk: SimpleNamespace, tmp_path: Path) -> None:
    async with claim_space(tmp_path, "the first", 60 * MIB) as claim:
        with pytest.raises(NoSpace, match=r"60\.0 MiB for other operations"):
            require_space(tmp_path, "the second", 41 * MIB)
        disk.f_bavail -= 50
        claim.add_written(50 * MIB)
        require_space(tmp_path, "the second", 40 * MIB)
    require_space(tmp_path, "the second", 50 * MIB)


async def test_guarded_work_ends_when_another_writer_reaches_the_reserve(
    disk: SimpleNamespace, tmp_path: Path
) -> None:
    async with claim_space(tmp_path, "the restore", MIB) as claim:
        disk.f_bavail = RESERVE_MIB - 1
        with pytest.raises(NoSpace):
            await claim.guard(asyncio.Event().wait())


async def test_dispensable_data_goes_only_as_far_as_needed(
    disk: SimpleNamespace, tmp_path: Path
) -> None:
    sizes_mib = [30, 30, 30]

    async def reclaim(_: Path, missing_bytes: int) -> bool:
        if sum(sizes_mib) * MIB < missing_bytes:
            return False
        disk.f_bavail += sizes_mib.pop()
        return True

    with registered_reclaimer(reclaim):
        with pytest.raises(NoSpace):
            async with claim_space(tmp_path, "the restore", 200 * MIB):
                pass
        async with claim_space(tmp_path, "the restore", 150 * MIB):
            assert sizes_mib == [30]
