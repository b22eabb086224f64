"""Restored files move into place, also after a crash, and through no link."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest

from decube.agent.backups.staging import Staging

if TYPE_CHECKING:
    from pathlib import Path


def stage(storage: Path, volume: str) -> Staging:
    staging = Staging(storage)
    (storage / volume).mkdir()
    (storage / volume / "file").write_text("old")
    (files := staging.create(volume) / "volume").mkdir()
    (files / "file").write_text("new")
    return staging


def test_the_next_agent_completes_the_renames_of_all_volumes(tmp_path: Path) -> None:
    staging, _, _ = (stage(tmp_path, name) for name in ("data", "log", "unfinished"))
    (obstacle := tmp_path / ".restoring" / "log" / "previous").write_text("")
    with pytest.raises(NotADirectoryError):
        staging.replace_volumes(["data", "log"])
    staging.discard(["data", "log"])
    obstacle.unlink()
    staging.discard(Staging(tmp_path).recover())
    contents = [(tmp_path / name / "file").read_text() for name in ("data", "log", "unfinished")]
    assert contents == ["new", "new", "old"]
    assert not list((tmp_path / ".restoring").iterdir())


def test_a_link_in_the_volume_is_not_followed(tmp_path: Path) -> None:
    staging = stage(tmp_path, "data")
    (outside := tmp_path / "outside").mkdir()
    (tmp_path / "data" / "link").symlink_to(outside)
    with pytest.raises(OSError, match="link is a file or a link"):
        staging.move_paths("data", {"file": "link/file"})
    staging.move_paths("data", {"file": "link"})
    assert not (tmp_path / "data" / "link").is_symlink()
    assert not list(outside.iterdir())
