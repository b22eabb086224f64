"""The directories of runs are deleted whatever they contain, and nothing else is."""

from __future__ import annotations

import os
import tempfile
from pathlib import Path

import pytest

from decube.jobs.executor.supervisor.directories import DirectoryCleaner, RunDirectory

NOBODY = 65534


def delete_queued(cleaner: DirectoryCleaner) -> None:
    cleaner.delete(cleaner.begin_batch(0.0))
    cleaner.end_batch()


def test_a_deep_tree_is_deleted_but_not_the_target_of_a_link(tmp_path: Path) -> None:
    (tmp_path / "kept" / "inner").mkdir(parents=True)
    run = RunDirectory(tmp_path, "1.1")
    run.create_work(None)
    (run.work / "link").symlink_to(tmp_path / "kept")
    # Deeper than the longest path, and than Python's recursion limit.
    parent = os.open(run.work, os.O_RDONLY)
    for _ in range(1100):
        os.mkdir("folder", dir_fd=parent)
        child = os.open("folder", os.O_RDONLY, dir_fd=parent)
        os.close(parent)
        parent = child
    os.close(parent)
    delete_queued(DirectoryCleaner(tmp_path, ()))
    assert {path.name for path in tmp_path.rglob("*")} == {"kept", "inner", "runs", "trash"}


@pytest.mark.requires("root")
def test_a_user_deletes_directories_without_permissions() -> None:
    with tempfile.TemporaryDirectory() as name:
        os.chown(name, NOBODY, NOBODY)
        os.seteuid(NOBODY)
        try:
            run = RunDirectory(Path(name), "1.1")
            run.create_work(None)
            (run.work / "a" / "b").mkdir(parents=True)
            for directory in (run.work / "a" / "b", run.work / "a", run.work):
                directory.chmod(0)
            delete_queued(DirectoryCleaner(Path(name), ()))
        finally:
            os.seteuid(0)
        assert {path.name for path in Path(name).rglob("*")} == {"runs", "trash"}


def test_a_new_supervisor_keeps_only_what_the_executor_needs(tmp_path: Path) -> None:
    ended, forgotten, prepared = (RunDirectory(tmp_path, f"{run}.1") for run in range(3))
    for run in (ended, forgotten):
        run.create_work(None)
    prepared.create()
    (tmp_path / "work" / "0").mkdir(parents=True)
    cleaner = DirectoryCleaner(tmp_path, {"0.1"})
    delete_queued(cleaner)
    assert {path.name for path in tmp_path.rglob("*")} == {"runs", "trash", "0.1", "2.1"}
    cleaner.close({"0.1"})
    assert [*ended.path.parent.iterdir()] == [ended.path]
