"""The steps of `make dist` that the quick releases of other tests leave out or do not check."""

from __future__ import annotations

import os
import subprocess
import tarfile
from typing import TYPE_CHECKING

import pytest
from tests.support.tools import require
from tools.dist.architectures import host_architecture
from tools.dist.archive import write_archive, write_checksums
from tools.dist.components import Component, record_components
from tools.dist.layers import run
from tools.dist.notices import write_notices
from tools.dist.portability import find_portability_problems
from tools.dist.release import Release

if TYPE_CHECKING:
    from pathlib import Path


@pytest.fixture
def small_release(tmp_path: Path) -> Release:
    (tmp_path / "decube-1").mkdir()
    return Release(tmp_path / "decube-1", "1", host_architecture(), "20260101000000")


def test_only_root_may_change_the_files_of_an_archive(
    small_release: Release, tmp_path: Path
) -> None:
    program = small_release.directory / "program"
    program.touch()
    program.chmod(0o777)
    first = write_archive(small_release, tmp_path, is_quick=False).read_bytes()
    os.utime(program, (1, 1))
    archive = write_archive(small_release, tmp_path, is_quick=False)
    assert archive.read_bytes() == first
    with tarfile.open(archive) as packed:
        member = packed.getmember("decube-1/program")
    assert (member.uid, member.gid, member.mode) == (0, 0, 0o755)


def test_the_checksums_can_be_checked_beside_the_downloads(tmp_path: Path) -> None:
    (tmp_path / "a.deb").write_text("package")
    write_checksums([tmp_path / "a.deb"], tmp_path / "SHA256SUMS")
    checked = subprocess.check_output(["sha256sum", "--check", "SHA256SUMS"], cwd=tmp_path)
    assert checked.startswith(b"a.deb: ")


def test_the_list_of_licences_is_in_the_release_and_beside_it(
    small_release: Release, tmp_path: Path
) -> None:
    record_components(small_release.directory, "go", [Component("runc", "1", "Apache-2.0", "url")])
    published = write_notices(small_release, tmp_path).read_text()
    assert "| runc | 1 | Apache-2.0 | url |" in published
    assert (small_release.directory / "licences/README.md").read_text() == published


@pytest.mark.parametrize(
    ("library", "version", "search_path", "problems"),
    [
        ("libc.so.6", "GLIBC_2.28", "$ORIGIN", []),
        ("libc.so.6", "GLIBC_2.100", "$ORIGIN", ["module.so needs GLIBC_2.100"]),
        ("libssl.so.3", "OPENSSL_3", "$ORIGIN", ["module.so needs libssl.so.3"]),
        ("libc.so.6", "GLIBC_2.3", "/build", ["module.so loads libraries from /build"]),
    ],
)
def test_what_the_oldest_machine_lacks_is_found(
    library: str, version: str, search_path: str, problems: list[str], tmp_path: Path
) -> None:
    (tmp_path / "release").mkdir()
    (tmp_path / "versions").write_text(f"{version} {{ global: used; }};")
    (tmp_path / "library.c").write_text("void used(void) {}")
    (tmp_path / "module.c").write_text("void used(void); void own(void) { used(); }")
    link = (require("cc"), "-shared", "-fPIC", "-nostdlib", "-o")
    run(
        *link,
        library,
        "library.c",
        f"-Wl,-soname,{library},--version-script,versions",
        cwd=tmp_path,
    )
    run(*link, "release/module.so", "module.c", library, f"-Wl,-rpath,{search_path}", cwd=tmp_path)
    assert [*find_portability_problems(tmp_path / "release", host_architecture())] == problems
