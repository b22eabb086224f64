"""With the systemd driver, the unit of a pod's slice has its latest limits."""

from __future__ import annotations

from typing import TYPE_CHECKING

from decube.cri import cgroups
from decube.cri.types import Resources

if TYPE_CHECKING:
    from pathlib import Path

    import pytest


def test_new_limits_replace_those_of_an_earlier_resize(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A pod that was resized without a sandbox would start with the limits of the drop-ins."""
    monkeypatch.setattr(cgroups, "_UNITS", tmp_path)
    monkeypatch.setattr(cgroups, "_UNIT_PROPERTIES", tmp_path)
    cgroup, drop_ins = cgroups.PodCgroup("test"), tmp_path / "decube-podtest.slice.d"
    cgroup.ensure_limits("systemd", Resources(memory_bytes=100))
    drop_ins.mkdir()

    cgroup.ensure_limits("systemd", Resources(memory_bytes=100))
    assert drop_ins.exists()
    cgroup.ensure_limits("systemd", Resources(memory_bytes=200))
    assert not drop_ins.exists()
    assert "MemoryMax=200" in (tmp_path / "decube-podtest.slice").read_text()


def test_the_unit_limits_pids_only_if_the_pod_has_a_limit() -> None:
    assert "TasksMax=256\n" in cgroups.render_slice_unit(Resources(pids=256))
    assert "TasksMax" not in cgroups.render_slice_unit(Resources())
