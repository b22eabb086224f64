"""Several versions of etcd on one machine."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest

from decube.etcd_clusters.machine.binaries import EtcdBinaries
from decube.etcd_clusters.machine.state_file import ManagerStateFile
from decube.etcd_clusters.process.binary import Version, environment, read_version
from decube.kit.errors import Conflict, NotFound

if TYPE_CHECKING:
    from pathlib import Path


def install(path: Path, version: str) -> Path:
    """Install a program that responds to `--version` like etcd."""
    path.parent.mkdir(parents=True, exist_ok=True)
    partial = path.with_name("partial")
    partial.write_text(f"#!/bin/sh\necho 'etcd Version: {version}'\n")
    partial.chmod(0o755)
    partial.replace(path)
    return path


@pytest.mark.parametrize("pattern", ["", "etcd-*", "*/etcd"])
async def test_all_versions_are_found(tmp_path: Path, pattern: str) -> None:
    usual = install(tmp_path / "usual" / "etcd", "3.6.1")
    opt = tmp_path / "opt"
    install(opt / ("etcd-b" if pattern == "etcd-*" else "b/etcd"), "3.7.2")
    install(opt / ("etcd-a" if pattern == "etcd-*" else "a/etcd"), "3.7.10")
    (opt / "etcdctl").write_text("no etcd")
    programs = await EtcdBinaries.find(usual, (str(opt / pattern),))
    assert programs.versions == ("3.7.10", "3.7.2", "3.6.1")
    assert programs.current.path == usual


async def test_a_file_that_is_not_etcd_is_left_out(tmp_path: Path) -> None:
    install(tmp_path / "etcd-3.7", "3.7.2")
    (tmp_path / "etcd-3.6").write_text("no program")
    programs = await EtcdBinaries.find(tmp_path / "etcd-3.7", (str(tmp_path),))
    assert programs.versions == ("3.7.2",)


async def test_without_any_program_the_error_says_so(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("decube.etcd_clusters.process.binary._DEFAULT_PATHS", ())
    monkeypatch.setenv("PATH", str(tmp_path))
    with pytest.raises(NotFound, match="there is no program `etcd`"):
        await EtcdBinaries.find(None, (str(tmp_path),))
    install(tmp_path / "opt" / "etcd", "3.7.2")
    assert (await EtcdBinaries.find(None, (str(tmp_path / "opt"),))).versions == ("3.7.2",)


async def test_a_choice_is_remembered_until_the_usual_program_changes(tmp_path: Path) -> None:
    old, new = install(tmp_path / "old/etcd", "3.6.1"), install(tmp_path / "new/etcd", "3.7.1")
    other = install(tmp_path / "other/etcd", "3.7.2")
    places = (str(tmp_path),)
    programs = await EtcdBinaries.find(old, places, ManagerStateFile(tmp_path))
    programs.select(next(found for found in programs.installed if found.path == new))
    again = await EtcdBinaries.find(old, places, ManagerStateFile(tmp_path))
    assert again.current.path == new
    changed = await EtcdBinaries.find(other, places, ManagerStateFile(tmp_path))
    assert changed.current.path == other


async def test_a_program_that_was_replaced_is_read_again(tmp_path: Path) -> None:
    """A package's upgrade replaces the program; the next start then failed on its flags."""
    usual = install(tmp_path / "etcd", "3.5.1")
    programs = await EtcdBinaries.find(usual, ())
    install(usual, "3.6.1")
    await programs.rescan()
    assert str(programs.current.version) == "3.6.1"


async def test_data_of_a_newer_etcd_chooses_the_program(tmp_path: Path) -> None:
    usual, new = install(tmp_path / "old/etcd", "3.6.1"), install(tmp_path / "new/etcd", "3.7.1")
    programs = await EtcdBinaries.find(usual, (str(tmp_path),))
    programs.select_for_data(Version(3, 5))
    assert programs.current.path == usual
    programs.select_for_data(Version(3, 7))
    assert programs.current.path == new
    with pytest.raises(Conflict, match=r"this machine has 3.7.1, 3.6.1: install etcd 3.8"):
        programs.select_for_data(Version(3, 8))


def test_a_program_is_asked_once_for_its_version(tmp_path: Path) -> None:
    """Each trial restore asked etcd and its tool again, and the manager had asked before."""
    program = install(tmp_path / "etcd", "3.6.1")
    asked = tmp_path / "asked"
    program.write_text(f"#!/bin/sh\necho 1 >> {asked}\necho 'etcd Version: 3.7.1'\n")
    for _ in range(3):
        assert read_version(program) == Version(3, 7, 1)
    assert asked.read_text().split() == ["1"]
    install(program, "3.7.12")
    assert read_version(program) == Version(3, 7, 12)


def test_members_reach_each_other_without_a_proxy(monkeypatch: pytest.MonkeyPatch) -> None:
    names = {"HTTP_PROXY", "https_proxy", "ALL_PROXY"}
    for name in names:
        monkeypatch.setenv(name, "http://127.0.0.1:1")
    assert names.isdisjoint(environment())
