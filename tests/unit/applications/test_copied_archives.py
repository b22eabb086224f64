"""`decube apps cp` writes nothing outside of its target, whatever a container sends."""

from __future__ import annotations

import io
import tarfile
from typing import TYPE_CHECKING

import pytest

from decube.cli.applications.archives import pack, unpack
from decube.kit.errors import Invalid

if TYPE_CHECKING:
    from pathlib import Path

type Entry = tuple[str, bytes, str]
TOP: Entry = (".", tarfile.DIRTYPE, "")


def archive_of(*entries: Entry) -> io.BytesIO:
    file = io.BytesIO()
    with tarfile.open(fileobj=file, mode="w") as archive:
        for name, kind, link in entries:
            member = tarfile.TarInfo(name)
            member.type, member.linkname, member.mode = kind, link, 0o755
            member.size = 3 * member.isreg()
            archive.addfile(member, io.BytesIO(b"new"))
    file.seek(0)
    return file


def test_a_directory_arrives_with_its_links_and_modes(tmp_path: Path) -> None:
    (tmp_path / "source/bin").mkdir(parents=True)
    (tmp_path / "source/bin/tool").write_text("x")
    (tmp_path / "source/bin/tool").chmod(0o755)
    (tmp_path / "source/same").hardlink_to(tmp_path / "source/bin/tool")
    (tmp_path / "source/bin/link").symlink_to("../same")
    pack(tmp_path / "source", "", file := io.BytesIO())
    file.seek(0)
    assert unpack(file, "source", tmp_path / "copy") == []
    assert (tmp_path / "copy/bin/link").read_text() == "x"
    assert (tmp_path / "copy/bin/link").is_symlink()
    assert (tmp_path / "copy/bin/tool").stat().st_mode & 0o100


@pytest.mark.parametrize(
    "entries",
    [
        [("../other", tarfile.REGTYPE, "")],
        [("OUTSIDE/other", tarfile.REGTYPE, "")],
        [("up", tarfile.SYMTYPE, ".."), ("up/other", tarfile.REGTYPE, "")],
        [("link", tarfile.SYMTYPE, "OUTSIDE/other")],
        [("first", tarfile.SYMTYPE, "here/.."), ("here", tarfile.SYMTYPE, ".")],
        [("here", tarfile.SYMTYPE, "."), ("here/up", tarfile.SYMTYPE, "..")],
        [("hard", tarfile.LNKTYPE, "../other"), ("hard", tarfile.REGTYPE, "")],
        [("mine/other", tarfile.REGTYPE, "")],
        [("pipe", tarfile.FIFOTYPE, "")],
    ],
)
def test_what_leads_outside_of_the_target_is_left_out(tmp_path: Path, entries: list[Entry]) -> None:
    (target := tmp_path / "target").mkdir()
    (target / "mine").symlink_to(tmp_path)
    (tmp_path / "other").write_text("old")
    entries = [
        (name.replace("OUTSIDE", str(tmp_path)), kind, link.replace("OUTSIDE", str(tmp_path)))
        for name, kind, link in entries
    ]
    assert unpack(archive_of(TOP, *entries), "source", target)
    assert (tmp_path / "other").read_text() == "old"
    assert {path.name for path in tmp_path.iterdir()} == {"other", "target"}
    written = (path for path in target.iterdir() if path.name != "mine")
    assert all(path.resolve().is_relative_to(target) for path in written)


def test_a_single_file_gets_the_name_of_the_target(tmp_path: Path) -> None:
    unpack(archive_of(("../other", tarfile.REGTYPE, "")), "file", tmp_path / "copy")
    assert (tmp_path / "copy").read_text() == "new"
    with pytest.raises(Invalid, match="neither a file nor a directory"):
        unpack(archive_of(("file", tarfile.SYMTYPE, "/")), "file", tmp_path / "link")
