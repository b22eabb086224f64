"""Atomic file writes, change detection, and in-memory files."""

from __future__ import annotations

import os
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from decube.kit.files import create_memfd, file_signature, replace_file


def test_several_writers_leave_one_complete_file(tmp_path: Path) -> None:
    """They shared a partial file, so one could publish what another had only begun."""
    file = tmp_path / "certificate"
    contents = [bytes([number]) * 10_000 for number in range(8)]
    with ThreadPoolExecutor(len(contents)) as threads:
        for _ in range(20):
            list(threads.map(lambda content: replace_file(file, content), contents))
    assert file.read_bytes() in contents
    assert list(tmp_path.iterdir()) == [file]


def test_a_failed_write_leaves_nothing(tmp_path: Path) -> None:
    directory = tmp_path / "taken"
    (directory / "entry").mkdir(parents=True)
    with pytest.raises(OSError, match="directory"):
        replace_file(directory, b"content")
    assert list(tmp_path.iterdir()) == [directory]


@pytest.fixture(params=["present", "missing"])
def _call(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> None:
    """Run with a Python that has the call, and with one that lacks it."""
    if request.param == "missing":
        monkeypatch.delattr(os, "memfd_create", raising=False)


@pytest.mark.usefixtures("_call")
def test_a_file_in_memory_can_be_read_by_its_path() -> None:
    file = create_memfd("secret")
    try:
        os.write(file, b"key")
        assert Path(f"/proc/self/fd/{file}").read_bytes() == b"key"
        assert not os.get_inheritable(file)
    finally:
        os.close(file)


def test_the_signature_changes_when_a_file_is_replaced_with_the_same_mtime(tmp_path: Path) -> None:
    file = tmp_path / "certificate"
    assert file_signature(file) is None
    replace_file(file, b"old")
    os.utime(file, ns=(1, 1))
    old = file_signature(file)
    assert file_signature(file) == old
    replace_file(file, b"new")
    os.utime(file, ns=(1, 1))
    assert file_signature(file) != old
