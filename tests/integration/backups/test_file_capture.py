"""What restic sees of a captured volume: copies of busy files, and idle ones in place."""

from __future__ import annotations

import asyncio
import os
import time
from contextlib import asynccontextmanager
from typing import TYPE_CHECKING

import pytest
from tests.support.waiting import wait_until

from decube.agent.backups import file_capture, settling
from decube.agent.backups.captures import Disturbed, TooSlow
from decube.agent.backups.file_capture import FileCapture
from decube.backups.protocol import VolumeSource

if TYPE_CHECKING:
    from collections.abc import AsyncIterator
    from pathlib import Path

    from decube.agent.backups.captures import Confine

pytestmark = pytest.mark.requires("root")
STEP_NS = 20_000_000


@pytest.fixture
def volume(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    for module in (settling, file_capture):
        monkeypatch.setattr(module, "TIMESTAMP_STEP_NS", STEP_NS)
    (tmp_path / "mount" / "volume").mkdir(parents=True)
    (top := tmp_path / "pv").mkdir()
    (top / "idle").write_bytes(b"idle\n" + b"." * (2 << 20))
    return top


@asynccontextmanager
async def prepared(volume: Path, *, is_busy: bool) -> AsyncIterator[FileCapture]:
    """Prepare a capture. This process is its pod, and has a busy database open."""
    storage = volume.parent
    (cgroup := storage / "cgroup").mkdir()
    (cgroup / "cgroup.procs").write_text(str(os.getpid()) if is_busy else "")
    capture = FileCapture(storage, VolumeSource("data", "pv"), storage / "mount" / "volume")
    try:
        with (volume / "db").open("wb", buffering=0) as file:
            file.write(b"old\n")
            await capture.prepare([cgroup])
        yield capture
    finally:
        await capture.close()
        assert not list(storage.glob(".captures/*"))


async def look(confine: Confine) -> list[str]:
    """Return the first line of each file, and the inode of the idle one."""
    script = "head -qn 1 volume/db volume/idle; stat -c %i volume/idle"
    process = await asyncio.create_subprocess_exec(
        "sh", "-c", script, stdout=asyncio.subprocess.PIPE, preexec_fn=confine
    )
    return (await process.communicate())[0].decode().split()


async def test_an_idle_volume_is_read_in_place_until_it_changes(volume: Path) -> None:
    async with prepared(volume, is_busy=False) as capture:
        await capture.capture(None)
        assert await capture.read(look) == ["old", "idle", str((volume / "idle").stat().st_ino)]
        assert (capture.needs_pause, capture.copied_bytes) == (False, 0)
        (volume / "db").write_text("new\n")
        with pytest.raises(Disturbed):
            await capture.read(look)

        await capture.prepare([])
        assert capture.needs_pause
        await capture.capture(time.monotonic() + 60)
        (volume / "db").unlink()
        assert (await capture.read(look))[:2] == ["new", "idle"]


async def test_a_recently_written_volume_is_copied_when_another_repeats_the_attempt(
    volume: Path,
) -> None:
    """Several volumes with occasional writes could each spoil one of the attempts."""
    async with prepared(volume, is_busy=False) as capture:
        assert not capture.needs_pause
        await capture.prepare([])
        assert capture.needs_pause
        await capture.capture(time.monotonic() + 60)
        (volume / "db").write_text("new\n")
        assert (await capture.read(look))[:2] == ["old", "idle"]


async def test_only_the_files_in_use_are_copied(
    volume: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    changed_ns = (volume / "idle").stat().st_ctime_ns
    age_ns = 5 * 10**9  # The busy file must still be younger when it is surveyed.
    await asyncio.to_thread(wait_until, lambda: time.time_ns() > changed_ns + age_ns, "its age")
    monkeypatch.setattr(file_capture, "_AGES_NS", (0, age_ns))
    async with prepared(volume, is_busy=True) as capture:
        await capture.capture(time.monotonic() + 60)
        (volume / "db").write_text("new\n")
        assert await capture.read(look) == ["old", "idle", str((volume / "idle").stat().st_ino)]
        assert capture.copied_bytes < 1 << 20
        (volume / "idle").write_text("new\n")
        with pytest.raises(Disturbed):
            await capture.read(look)


async def test_a_late_capture_is_not_trusted(volume: Path) -> None:
    async with prepared(volume, is_busy=True) as capture:
        with pytest.raises(TooSlow):
            await capture.capture(time.monotonic())
