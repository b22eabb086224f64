"""Old log files and the least recently used images are removed."""

from __future__ import annotations

import os
from typing import TYPE_CHECKING
from unittest.mock import AsyncMock, Mock, patch

import pytest
from tests.unit.agent.runtime.test_plan import instance

from decube.agent.garbage_collection import ImageAndLogGarbageCollector, _rotate_log_file
from decube.agent.runtime.cri_config import POD_UID_LABEL
from decube.cri.types import Image
from decube.kit.clock import ManualClock
from decube.kit.errors import Unavailable

if TYPE_CHECKING:
    from pathlib import Path


def test_old_logs_are_removed(tmp_path: Path) -> None:
    log = tmp_path / "0.log"
    for number in range(12):
        log.write_text(str(number))
        _rotate_log_file(log)
    assert {file.read_text() for file in tmp_path.iterdir()} == {"8", "9", "10", "11"}


def test_files_of_other_programs_do_not_stop_the_rotation(tmp_path: Path) -> None:
    """A log that logrotate had compressed ended each pass before the GC of images."""
    for name in ("0.log", "0.log.1.gz"):
        (tmp_path / name).touch()
    _rotate_log_file(tmp_path / "0.log")
    assert {file.name for file in tmp_path.iterdir()} == {"0.log.1", "0.log.1.gz"}


async def test_a_log_keeps_its_name_if_the_runtime_cannot_reopen_it(tmp_path: Path) -> None:
    """It was never rotated again."""
    log = tmp_path / "default_web_u/a/0.log"
    log.parent.mkdir(parents=True)
    log.touch()
    os.truncate(log, 11 * 2**20)
    runtime = AsyncMock()
    runtime.list_containers.return_value = [instance("a", labels={POD_UID_LABEL: "u"})]
    runtime.reopen_log.side_effect = Unavailable("restarting")
    collector = ImageAndLogGarbageCollector(runtime, Mock(log_root=tmp_path), ManualClock(), Mock())
    await collector._rotate_logs()
    assert log.exists()


async def test_a_log_that_cannot_be_reopened_delays_no_other_cleanup(tmp_path: Path) -> None:
    """Each pass ended at that log, before the other logs and the images."""
    for name in "ab":
        log = tmp_path / f"default_web_u/{name}/0.log"
        log.parent.mkdir(parents=True)
        log.touch()
        os.truncate(log, 11 * 2**20)
    runtime, clock = AsyncMock(), ManualClock()
    runtime.list_containers.return_value = [
        instance(name, labels={POD_UID_LABEL: "u"}) for name in "ab"
    ]
    runtime.reopen_log.side_effect = [Unavailable("no space left on device"), None]
    runtime.images.directory.return_value = tmp_path
    runtime.images.all.return_value = []
    collector = ImageAndLogGarbageCollector(runtime, Mock(log_root=tmp_path), clock, Mock())
    one_pass = AsyncMock(side_effect=[None, EOFError])
    with patch.object(clock, "sleep", one_pass), pytest.raises(EOFError):
        await collector.run()
    assert log.with_name("0.log.1").exists()
    runtime.images.all.assert_awaited()


async def test_images_go_in_the_order_of_their_last_use(tmp_path: Path) -> None:
    """Use was only recorded while the disk was full, and one failed removal ended all."""
    runtime, clock, used = AsyncMock(), ManualClock(), ["b", "c", "a"]
    runtime.images.directory.return_value = tmp_path
    runtime.images.all.return_value = [
        Image(id=name, names=(), size_bytes=100, user="", is_pinned=False) for name in "abcd"
    ]

    async def use_next_image(_: float) -> None:
        await clock.advance(60)
        runtime.list_containers.return_value = [Mock(image_id=used.pop(0))]

    collector = ImageAndLogGarbageCollector(runtime, Mock(log_root=tmp_path), clock, Mock())
    with (
        patch("os.statvfs", return_value=Mock(f_frsize=4096, f_blocks=100, f_bavail=50)),
        patch.object(clock, "sleep", use_next_image),
        pytest.raises(IndexError),
    ):
        await collector.run()
    runtime.list_containers.return_value = []
    runtime.images.remove.side_effect = [Unavailable("busy"), None, None]
    await collector.remove_unused_images(150)
    assert [call.args[0] for call in runtime.images.remove.call_args_list] == ["d", "b", "c"]


async def test_unused_images_go_when_only_inodes_are_low(tmp_path: Path) -> None:
    """The node kept its images, and evicted one pod after another."""
    runtime = AsyncMock()
    runtime.images.directory.return_value = tmp_path
    runtime.images.all.return_value = [
        Image(id=name, names=(), size_bytes=100, user="", is_pinned=False) for name in "ab"
    ]
    runtime.list_containers.return_value = [Mock(image_id="a")]
    collector = ImageAndLogGarbageCollector(runtime, Mock(), ManualClock(), Mock())
    disk = Mock(f_frsize=4096, f_blocks=100, f_bavail=50, f_files=100, f_favail=1)
    with patch("os.statvfs", return_value=disk):
        await collector.remove_images_under_disk_pressure()
    runtime.images.remove.assert_awaited_once_with("b")


async def test_only_links_to_removed_logs_are_removed(tmp_path: Path) -> None:
    logs, links = tmp_path / "pods", tmp_path / "containers"
    logs.mkdir()
    links.mkdir()
    (logs / "0.log").touch()
    (links / "kept.log").symlink_to(logs / "0.log")
    (links / "dead.log").symlink_to(logs / "1.log")
    (links / "foreign.log").symlink_to(tmp_path / "other")
    (links / "file.log").touch()
    clock = ManualClock()
    runtime = AsyncMock(**{"images.directory.side_effect": Unavailable("down")})
    collector = ImageAndLogGarbageCollector(runtime, Mock(log_root=logs), clock, Mock())
    one_pass = AsyncMock(side_effect=[None, EOFError])
    with patch.object(clock, "sleep", one_pass), pytest.raises(EOFError):
        await collector.run()
    assert {link.stem for link in links.iterdir()} == {"kept", "foreign", "file"}


async def test_the_status_has_the_largest_images_and_changes_slowly() -> None:
    runtime, clock, names = AsyncMock(), ManualClock(), (*(f"a:{n}" for n in "54321"), "a@sha256:0")
    runtime.images.all.return_value = [
        Image(id=str(size), names=names, size_bytes=size, user="", is_pinned=False)
        for size in range(60)
    ]
    collector = ImageAndLogGarbageCollector(runtime, Mock(), clock, Mock())
    listed = ["a@sha256:0", "a:1", "a:2", "a:3", "a:4"]
    largest = [{"names": listed, "sizeBytes": size} for size in range(59, 9, -1)]
    for expected in (largest, largest, []):
        await collector.remove_unused_images(0)
        assert collector.status_images == expected
        runtime.images.all.return_value = []
        await clock.advance(20)


@pytest.mark.parametrize(("free_blocks", "count"), [(1, 2), (50, 0)])
async def test_a_disk_that_stays_full_is_an_event_every_five_minutes(
    tmp_path: Path, free_blocks: int, count: int
) -> None:
    runtime, clock, events, passes = AsyncMock(), ManualClock(), Mock(), [60] * 12
    runtime.images.directory.return_value = tmp_path
    runtime.images.all.return_value = []

    async def sleep(_: float) -> None:
        await clock.advance(passes.pop())

    collector = ImageAndLogGarbageCollector(runtime, Mock(log_root=tmp_path), clock, events)
    with (
        patch("os.statvfs", return_value=Mock(f_frsize=4096, f_blocks=100, f_bavail=free_blocks)),
        patch.object(clock, "sleep", sleep),
        pytest.raises(IndexError),
    ):
        await collector.run()
    reasons = [call.args[0] for call in events.record_node_event.call_args_list]
    assert reasons == ["ImageGCFailed"] * count
