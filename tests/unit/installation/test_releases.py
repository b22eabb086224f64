"""Releases lie side by side, and one link selects among them."""

from __future__ import annotations

import json
import stat
from typing import TYPE_CHECKING

import pytest

from decube.installation.layout import Layout
from decube.installation.releases import (
    current_release,
    install_release,
    select_release,
    verify_release,
)
from decube.kit.errors import Damaged

if TYPE_CHECKING:
    from pathlib import Path


def unpack_privately(directory: Path) -> Path:
    """Write a release as tar does with the umask 077."""
    (directory / "bin").mkdir(mode=0o700, parents=True)
    (directory / "bin/decube").touch(mode=0o700)
    (directory / "bin/link").symlink_to("decube")
    manifest = {"id": directory.name, "version": "0.1.0", "architecture": "x86_64"}
    sizes = {"bin/decube": (directory / "bin/decube").write_text("whole")}
    (directory / "release.json").write_text(json.dumps({**manifest, "sizes": sizes}))
    return directory


def test_a_copy_is_public_and_replaces_an_interrupted_one(tmp_path: Path) -> None:
    layout, source = Layout(tmp_path), unpack_privately(tmp_path / "first")
    (layout.releases / "first.partial/stale").mkdir(parents=True)
    copy = install_release(layout, source)
    assert list(layout.releases.iterdir()) == [copy]
    assert sorted(path.name for path in copy.iterdir()) == ["bin", "release.json"]
    assert {stat.S_IMODE(path.stat().st_mode) for path in copy.glob("bin/*")} == {0o755}
    assert (copy / "bin/link").is_symlink()


def test_the_link_moves_between_releases(tmp_path: Path) -> None:
    layout = Layout(tmp_path)
    assert current_release(layout) is None
    for name in ("first", "second"):
        copy = install_release(layout, unpack_privately(tmp_path / name))
        select_release(layout, copy)
        assert current_release(layout) == copy


def test_a_truncated_or_missing_file_is_found(tmp_path: Path) -> None:
    """Such a release was installed, and failed when the file was first needed."""
    source = unpack_privately(tmp_path / "first")
    verify_release(source)
    (source / "bin/decube").write_text("wh")
    with pytest.raises(Damaged, match="has 2 bytes instead of 5"):
        verify_release(source)
    (source / "bin/decube").unlink()
    with pytest.raises(Damaged, match="bin/decube is missing"):
        verify_release(source)
