"""An upgrade verifies and unpacks releases, and keeps those that processes use."""

from __future__ import annotations

import hashlib
import io
import shutil
import subprocess
import tarfile
from typing import TYPE_CHECKING

import pytest

from decube.installation.layout import Layout
from decube.installation.releases import select_release
from decube.installation.upgrade.archive import unpack_release
from decube.installation.upgrade.pruning import prune_releases
from decube.installation.upgrade.verification import open_verified
from decube.installation.versions import is_older, may_be_mixed
from decube.kit.errors import Damaged, Exhausted, Invalid

if TYPE_CHECKING:
    from pathlib import Path

RELEASE = {"r/release.json": b"{}", "r/bin/decube": b"#!/bin/sh\n", "r/bin/other": "decube"}


def pack(entries: dict[str, bytes | str], mode: str = "w:gz") -> bytes:
    """Return an archive with files, and with symbolic links for strings."""
    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode=mode) as archive:  # type: ignore[call-overload]
        for name, content in entries.items():
            member = tarfile.TarInfo(name)
            if isinstance(content, str):
                member.type, member.linkname = tarfile.SYMTYPE, content
                archive.addfile(member)
            else:
                member.size, member.mode = len(content), 0o4777
                archive.addfile(member, io.BytesIO(content))
    return buffer.getvalue()


def unpack(directory: Path, content: bytes, bytes_max: int = 1 << 20) -> Path:
    (directory / "staging").mkdir()
    return unpack_release(directory / "file", io.BytesIO(content), directory / "staging", bytes_max)


def verify_checksum(file: Path) -> bool:
    messages: list[str] = []
    with open_verified(file, (), file.parent, 0, messages.append) as content:
        assert content.read() == file.read_bytes()
    return messages == ["the checksum matches SHA256SUMS"]


def test_an_archive_is_unpacked_without_its_special_modes(tmp_path: Path) -> None:
    release = unpack(tmp_path, pack(RELEASE))
    assert (release / "bin/other").read_bytes() == b"#!/bin/sh\n"
    assert (release / "bin/decube").stat().st_mode & 0o7777 == 0o755


def test_only_the_release_of_a_package_is_used(tmp_path: Path) -> None:
    files = {f"./usr/lib/{name}": content for name, content in RELEASE.items()}
    data = pack({**files, "./usr/bin/decube": "/usr/lib/r/bin/decube"}, "w:xz")
    members = {"debian-binary": b"2.0\n", "control.tar.gz": b"odd", "data.tar.xz": data}
    package = b"!<arch>\n" + b"".join(
        f"{name:<48}{len(content):<10}`\n".encode() + content + b"\n" * (len(content) % 2)
        for name, content in members.items()
    )
    assert unpack(tmp_path, package) == tmp_path / "staging/usr/lib/r"
    assert not (tmp_path / "staging/usr/bin/decube").is_symlink()


@pytest.mark.parametrize(
    "entries",
    [
        {"../outside": b"x"},
        {"r/up": "../.."},
        {"r/up": "../..", "r/up/outside": b"x"},
        {"r/here": ".", "r/up": "here/.."},
    ],
)
def test_nothing_leads_out_of_the_release(tmp_path: Path, entries: dict[str, bytes | str]) -> None:
    with pytest.raises(Invalid, match=r"unsafe path|leads out|twice"):
        unpack(tmp_path, pack({**RELEASE, **entries}))
    assert not (tmp_path / "outside").exists()


@pytest.mark.parametrize(
    ("content", "error", "message"),
    [
        (b"", Invalid, "not an archive"),
        (b"<html>404</html>", Invalid, "not an archive"),
        (pack({"README": b"x"}), Invalid, "contains no release"),
        (pack({**RELEASE, "r/large": bytes(1 << 19)})[:-6], Damaged, "is damaged"),
        (b"!<arch>\n", Damaged, "has no files"),
        (pack({**RELEASE, "r/large": bytes(1 << 20)}), Exhausted, "not enough space"),
    ],
    ids=["empty", "error page", "other archive", "truncated", "empty package", "too large"],
)
def test_other_files_are_rejected(
    tmp_path: Path, content: bytes, error: type[Exception], message: str
) -> None:
    with pytest.raises(error, match=message):
        unpack(tmp_path, content)


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_the_checksum_beside_a_file_is_compared(tmp_path: Path, encoding: str) -> None:
    file, checksums = tmp_path / "a.tar.gz", tmp_path / "SHA256SUMS"
    file.write_bytes(b"release")
    assert not verify_checksum(file)
    line = f"{hashlib.sha256(b'release').hexdigest().upper()} *a.tar.gz\r\n"
    checksums.write_bytes(line.encode(encoding))
    assert verify_checksum(file)
    file.write_bytes(b"changed")
    with pytest.raises(Damaged, match="does not have the checksum"):
        verify_checksum(file)
    with pytest.raises(Invalid, match=r"no checksum of b\.tar\.gz"):
        verify_checksum(file.rename(tmp_path / "b.tar.gz"))


def test_a_release_stays_while_a_process_runs_it(tmp_path: Path) -> None:
    layout = Layout(tmp_path)
    for name in ("unused", "running", "previous", "selected", "unpacking.partial"):
        (layout.releases / name).mkdir(parents=True)
    select_release(layout, layout.releases / "selected")
    program = shutil.copy("/bin/cat", layout.releases / "running")
    pipe = subprocess.PIPE
    with subprocess.Popen(["cat"], executable=program, stdin=pipe, stdout=pipe, bufsize=0) as shim:
        assert shim.stdin
        assert shim.stdout
        shim.stdin.write(b"started\n")
        shim.stdout.readline()
        assert prune_releases(layout, {"previous"}) == ["unused"]
    assert prune_releases(layout, {"previous"}) == ["running"]
    assert sorted(path.name for path in layout.releases.iterdir()) == ["previous", "selected"]


def test_versions_compare_by_number_and_build() -> None:
    assert is_older("0.9.0", "0.10.0")
    assert is_older("0.1.0", "0.1.0.post20261219120000")
    assert not is_older("unknown", "0.1.0")


@pytest.mark.parametrize(
    ("own", "accepted", "rejected"),
    [
        ("0.9.0", ["0.7.0", "0.10.5", ""], ["0.11.0", "0.6.9", "0.1.0.post20261219120000"]),
        ("0.12.0", ["0.7.0.post20261219120000", "0.9.0", "0.13.7"], ["0.14.0", "1.0.0"]),
        ("1.0.0", ["0.7.0", "0.40.0", "1.1.0"], ["1.2.0", "2.0.0"]),
    ],
)
def test_a_version_accepts_those_from_0_7_up_to_the_next(
    own: str, accepted: list[str], rejected: list[str]
) -> None:
    assert [version for version in accepted + rejected if may_be_mixed(version, own)] == accepted
