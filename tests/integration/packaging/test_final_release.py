"""The steps of `make release` that need other programs, with a release of one file."""

from __future__ import annotations

from itertools import pairwise
from typing import TYPE_CHECKING

import pytest
from tools.dist.architectures import ARCHITECTURES
from tools.dist.final import check_commit, check_signing_key, sign_checksums
from tools.dist.layers import BuildError, run
from tools.dist.release import VERSION, Release
from tools.dist.rpm import write_rpm

if TYPE_CHECKING:
    from pathlib import Path

TIME = "20260101000000"


@pytest.fixture
def final(tmp_path: Path) -> Release:
    (directory := tmp_path / "release").mkdir()
    (directory / "LICENSE").write_text("text")
    release_id = f"{VERSION}-{TIME}-abc"
    return Release(directory, release_id, ARCHITECTURES["aarch64"], TIME, is_final=True)


@pytest.mark.requires("rpm")
def test_the_rpm_package_is_reproducible_and_has_the_scripts(
    final: Release, tmp_path: Path
) -> None:
    first = write_rpm(final, tmp_path).read_bytes()
    package = write_rpm(final, tmp_path)

    assert package.read_bytes() == first
    query = ("rpm", f"--dbpath={tmp_path}/database", "--query", "--package", package)
    assert run(*query) == f"decube-{VERSION}-1.aarch64\n"
    assert "/opt/decube/package/LICENSE\n" in run(*query, "--list")
    assert run(*query, "--scripts").count(f"release=/opt/decube/releases/{final.id}\n") == 2


@pytest.mark.requires("rpm")
def test_dpkg_and_rpm_put_a_development_build_between_two_releases(final: Release) -> None:
    development = final._replace(is_final=False).package_version
    minor, _, patch = VERSION.rpartition(".")
    released = "0.1.0+20991231000000.3fa9c1d2e4"
    for older, newer in pairwise([released, VERSION, development, f"{minor}.{int(patch) + 1}"]):
        run("dpkg", "--compare-versions", older, "lt", newer)
        assert run("rpm", "--eval", f"%{{lua:print(rpm.vercmp('{older}', '{newer}'))}}") == "-1\n"


@pytest.mark.requires("minisign")
def test_minisign_accepts_the_signature_only_for_the_same_checksums(tmp_path: Path) -> None:
    run("minisign", "-G", "-W", "-s", "secret", "-p", "public", cwd=tmp_path)
    (checksums := tmp_path / "SHA256SUMS").write_text("one")
    verify = ("minisign", "-V", "-p", tmp_path / "public", "-m", checksums)

    check_signing_key(tmp_path / "secret")
    sign_checksums(checksums, tmp_path / "secret")

    assert f"decube {VERSION}" in run(*verify)
    checksums.write_text("another")
    with pytest.raises(BuildError, match="verification failed"):
        run(*verify)


def test_only_an_unchanged_commit_with_a_new_version_is_released(tmp_path: Path) -> None:
    def git(*arguments: str) -> None:
        run("git", "-c", "user.name=test", "-c", "user.email=test", *arguments, cwd=tmp_path)

    git("init")
    git("commit", "--allow-empty", "--message=first")
    check_commit(tmp_path)
    git("tag", f"v{VERSION}")
    check_commit(tmp_path)

    (tmp_path / "new.py").touch()
    with pytest.raises(BuildError, match=r"\?\? new\.py"):
        check_commit(tmp_path)

    git("add", ".")
    git("commit", "--message=second")
    with pytest.raises(BuildError, match="raise the version"):
        check_commit(tmp_path)
