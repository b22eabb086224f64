"""Old log files and the least recently used images are removed."""

from __future__ import annotations

from typing import TYPE_CHECKING

from decube.containers.types import Image
from decube.parts.orchestrator.agent.garbage_collection import _rotate_log_file, images_to_remove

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
