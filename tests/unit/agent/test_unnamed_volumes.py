"""Files get into a volume whole, whatever a crash or a link does."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest

from decube.agent.unnamed_volumes import transfer
from decube.agent.unnamed_volumes.scanning import scan
from decube.agent.unnamed_volumes.sources import Source

if TYPE_CHECKING:
    from pathlib import Path


@pytest.fixture
def top(tmp_path: Path) -> Path:
    (tmp_path / "volume").mkdir()
    (tmp_path / "top/data/sub").mkdir(parents=True)
    (tmp_path / "top/data/sub/row").write_text("row")
    (tmp_path / "top/data/other").write_text("other")
    (tmp_path / "top/data").chmod(0o750)
    return tmp_path / "top"


def names_in(directory: Path) -> list[str]:
    return sorted(str(path.relative_to(directory)) for path in directory.rglob("*"))


@pytest.mark.parametrize("is_disposable", [True, False])
def test_each_step_can_be_repeated_after_a_crash(top: Path, *, is_disposable: bool) -> None:
    volume, source = top.parent / "volume", Source(top / "data", ".", is_disposable=is_disposable)
    (volume / ".decube-partial/half").mkdir(parents=True)
    for _ in range(2):
        assert transfer.needs_files(volume)
        transfer.commit(source, volume, "/data", "uid")
    (volume / ".decube-ready/other").rename(volume / "other")
    assert transfer.needs_files(volume)
    for _ in range(2):
        transfer.finish(volume)
    assert names_in(volume) == ["other", "sub", "sub/row"]
    assert volume.stat().st_mode & 0o777 == 0o750
    assert (top / "data").exists() != is_disposable


def test_files_that_came_meanwhile_are_not_replaced(top: Path) -> None:
    (volume := top.parent / "volume").joinpath("other").write_text("newer")
    transfer.commit(Source(top, "data"), volume, "/data", "uid")
    transfer.finish(volume)
    assert [(volume / name).read_text() for name in ("other", "files-of-uid/other")] == [
        "newer",
        "other",
    ]


def test_a_link_leads_nowhere_outside_of_the_container(top: Path) -> None:
    links = {"absolute": "/data/sub", "up": "../../data/sub", "host": str(top), "loop": "loop"}
    for name, target in links.items():
        (top / name).symlink_to(target)
    for path, names in {
        "absolute": ["row"],
        "up": ["row"],
        "host": None,
        "data/other": None,
    }.items():
        with Source(top, path).opened() as directory:
            assert (directory and names_in(directory)) == names
    with pytest.raises(OSError, match="symbolic links"), Source(top, "loop").opened():
        pass


def test_only_later_files_with_content_count_as_written(top: Path) -> None:
    since_ns = (top / "data/other").stat().st_ctime_ns
    (top / "mount-point").touch()
    assert not scan(top, since_ns).is_written
    assert scan(top, since_ns - 1).is_written
