"""Old log files and the least recently used images are removed."""

from __future__ import annotations

from typing import TYPE_CHECKING
from unittest.mock import AsyncMock, Mock, patch

from decube.containers.types import Image
from decube.kit.clock import ManualClock
from decube.parts.orchestrator.agent.garbage_collection import (
    ImageAndLogGarbageCollector,
    _rotate_log_file,
    images_to_remove,
)

if TYPE_CHECKING:
    from pathlib import Path


def test_old_logs_are_removed(tmp_path: Path) -> None:
    log = tmp_path / "0.log"
    for number in range(12):
        log.write_text(str(number))
        _rotate_log_file(log)
    assert {file.read_text() for file in tmp_path.iterdir()} == {"8", "9", "10", "11"}


def test_images_go_in_the_order_of_their_last_use() -> None:
    images = [Image(id=name, names=(), size_bytes=100, user="", is_pinned=False) for name in "abc"]
    used = {"a": 3.0, "b": 1.0, "c": 2.0}
    assert [image.id for image in images_to_remove(images, used, 150)] == ["b", "c"]
    assert images_to_remove(images, used, 0) == []


async def test_unused_images_go_when_only_inodes_are_low(tmp_path: Path) -> None:
    """The node kept its images, and evicted one pod after another."""
    runtime = AsyncMock()
    runtime.images.directory.return_value = tmp_path
    runtime.images.all.return_value = [
        Image(id=name, names=(), size_bytes=100, user="", is_pinned=False) for name in "ab"
    ]
    runtime.list_containers.return_value = [Mock(image_id="a")]
    collector = ImageAndLogGarbageCollector(runtime, Mock(), ManualClock())
    disk = Mock(f_frsize=4096, f_blocks=100, f_bavail=50, f_files=100, f_favail=1)
    with patch("os.statvfs", return_value=disk):
        await collector.remove_images_under_disk_pressure()
    runtime.images.remove.assert_awaited_once_with("b")
