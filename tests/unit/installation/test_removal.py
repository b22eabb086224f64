"""What `decube uninstall` keeps, and when it warns."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest

from decube.etcd_clusters.types import ClusterStatus, MachineStatus
from decube.installation import removal
from decube.installation.identity import Identity, describe_installation
from decube.installation.layout import Installation, Layout
from decube.installation.local_server import LocalServer
from decube.installation.steps import run_steps

if TYPE_CHECKING:
    from pathlib import Path


@pytest.mark.parametrize("has_volume", [True, False])
def test_a_node_keeps_its_name_for_its_volumes(tmp_path: Path, *, has_volume: bool) -> None:
    """It joined again under its host name, and the pods of its volumes stayed pending."""
    layout = Layout(tmp_path)
    layout.write_installation(Installation(name="worker-a", host="192.0.2.1", roles=("node",)))
    if has_volume:
        (layout.volumes / "pvc-1").mkdir(parents=True)
    run_steps(removal.plan_removal(layout, purge=False), print, dry_run=False)
    assert layout.read_installation() is None
    default, renamed = (
        describe_installation(layout, "executor", Identity(name=name), "192.0.2.1").name
        for name in ("", "other")
    )
    assert (default == "worker-a", renamed) == (has_volume, "other")


@pytest.mark.parametrize(("down", "is_needed"), [("", False), ("m1", False), ("m2", True)])
def test_a_server_is_needed_while_another_is_down(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, down: str, *, is_needed: bool
) -> None:
    """Its removal stopped the cluster without a warning."""
    machines = tuple(
        MachineStatus(name=name, role="follower", healthy=name != down)
        for name in ("m1", "m2", "m3")
    )
    status = ClusterStatus(
        machine="m1",
        cluster_id="1",
        size=3,
        healthy=True,
        tolerates=int(not down),
        machines=machines,
    )
    monkeypatch.setattr(LocalServer, "cluster", lambda _: status)
    assert removal.is_needed_for_quorum(Layout(tmp_path)) is is_needed
