"""A restore into the data directory is all or nothing, and leaves the agent's files alone."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest

from decube.installation.credentials import Credentials, Invitation
from decube.installation.layout import Installation, Layout
from decube.installation.plan import _check_membership
from decube.installation.server_data import Restore, has_store, restore_step
from decube.installation.steps import run_steps
from decube.kit.errors import Damaged

if TYPE_CHECKING:
    from collections.abc import Callable
    from pathlib import Path


def write_store(directory: Path) -> None:
    (directory / "etcd/wal").mkdir(parents=True)
    (directory / "etcd/wal/1.log").write_text("log")
    (directory / "etcd/1.checkpoint").write_text("checkpoint")
    (directory / "cluster-secret.key").touch()


def fail_halfway(directory: Path) -> None:
    write_store(directory)
    raise Damaged("a chunk is damaged")


def restore(layout: Layout, into: Callable[[Path], None], *, dry_run: bool = False) -> str:
    steps = [restore_step(layout, Restore("/srv/backups", into))]
    return run_steps(steps, print, dry_run=dry_run)[-1].result


def test_a_restore_happens_once_and_not_in_a_dry_run(tmp_path: Path) -> None:
    layout = Layout(tmp_path)
    assert restore(layout, fail_halfway, dry_run=True) == "planned"
    assert restore(layout, write_store) == "done"
    assert has_store(layout)
    assert restore(layout, fail_halfway) == "unchanged"


def test_a_failed_restore_leaves_only_the_volumes(tmp_path: Path) -> None:
    layout = Layout(tmp_path)
    layout.agent_data.mkdir(parents=True)
    with pytest.raises(Damaged):
        restore(layout, fail_halfway)
    assert list(layout.server_data.iterdir()) == [layout.agent_data]


def test_a_restore_that_was_interrupted_while_it_moved_continues(tmp_path: Path) -> None:
    layout = Layout(tmp_path)
    restore(layout, write_store)
    (layout.server_data / "restored").mkdir()
    (layout.server_data / "etcd").rename(layout.server_data / "restored/etcd")
    assert restore(layout, fail_halfway) == "done"
    assert has_store(layout)


def test_a_server_cannot_join_during_a_restore(tmp_path: Path) -> None:
    """A later `install --restore` moved the snapshot over the data of the joined server."""
    layout = Layout(tmp_path)
    installation = Installation(name="m1", host="10.0.0.1", roles=("server",))
    credentials = Credentials(layout, installation, "server")
    invitation = Invitation("10.0.0.2:6443", f"{'a' * 6}.{'b' * 32}.{'c' * 64}")
    assert not list(_check_membership(credentials, invitation))
    write_store(layout.server_data / "restored")
    [finding] = _check_membership(credentials, invitation)
    assert "the data of another cluster" in str(finding)
