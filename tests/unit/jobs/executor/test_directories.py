"""The directories of runs are deleted whatever they contain, and nothing else is."""

from __future__ import annotations

import os
from typing import TYPE_CHECKING

from decube.jobs.executor.supervisor.directories import DirectoryCleaner, RunDirectory

if TYPE_CHECKING:
    from pathlib import Path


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
