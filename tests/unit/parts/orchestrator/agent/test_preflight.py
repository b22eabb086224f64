"""Problems with cgroups are found on both versions."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest

from decube.parts.orchestrator.agent.preflight import find_cgroup_problem

if TYPE_CHECKING:
    from pathlib import Path


@pytest.fixture
def root(tmp_path: Path) -> Path:
    (tmp_path / "cgroup.controllers").write_text("cpuset cpu io memory pids\n")
    return tmp_path


def found(root: Path) -> str:
    problem = find_cgroup_problem(root)
    return "" if problem is None else f"{problem.finding}; {problem.remedy}"


def test_complete_cgroups_are_fine(root: Path) -> None:
    assert not found(root)
    assert sorted(path.name for path in root.iterdir()) == ["cgroup.controllers"]


def test_small_computers_lack_limits_of_memory(root: Path) -> None:
    (root / "cgroup.controllers").write_text("cpu pids\n")
    assert found(root).startswith("missing: memory; add cgroup_enable=memory to the kernel")


def test_cgroups_must_be_changeable(root: Path) -> None:
    (root / "decube-check").write_text("")
    assert found(root).startswith("cannot be changed: Not a directory; ")


def test_the_first_version_has_a_directory_for_each_kind(tmp_path: Path) -> None:
    assert found(tmp_path).startswith("not mounted; mount -t cgroup2")
    for name in ("cpu", "pids", "memory"):
        (tmp_path / name).mkdir()
        (tmp_path / name / "cgroup.procs").write_text("")
    assert not found(tmp_path)
