"""Problems with cgroups are found on both versions, and a stopped runtime is one problem."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest

from decube.agent import preflight
from decube.agent.preflight import find_cgroup_problem
from decube.cri.containerd_paths import OWN_PATHS

if TYPE_CHECKING:
    from pathlib import Path


@pytest.fixture
def root(tmp_path: Path) -> Path:
    (tmp_path / "cgroup.controllers").write_text("cpuset cpu io memory pids\n")
    return tmp_path


def found(root: Path) -> str:
    problem = find_cgroup_problem(root)
    return "" if problem is None else f"{problem.finding}; {problem.remedy}"


async def test_a_stopped_bundled_containerd_is_named_and_its_settings_are_not_judged(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    socket, unit = tmp_path / "absent.sock", tmp_path / "decube-containerd.service"
    unit.touch()
    monkeypatch.setattr(preflight, "locate_containerd", lambda: OWN_PATHS._replace(socket=socket))
    monkeypatch.setattr(preflight, "INSTALLED_UNIT", unit)
    monkeypatch.setattr(preflight, "find_cgroup_problem", lambda _: None)  # It writes to the host.
    _, results = await preflight._check_runtime_and_host_and_start_test_pod(socket)
    assert results[0].remedy == "systemctl start decube-containerd"
    assert not {"oom_score_adj", "CNI plugins"} & {result.name for result in results}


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
