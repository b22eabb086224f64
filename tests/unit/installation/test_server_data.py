"""A restore into the data directory is all or nothing, and leaves the agent's files alone."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest

from decube.config.load import load
from decube.installation.configuration import ServerSettings
from decube.installation.credentials import Credentials
from decube.installation.layout import Installation, Layout
from decube.installation.plan import _check_membership, _check_origin_of_data
from decube.installation.server_data import Restore, has_store, move_restored_step, restore_step
from decube.installation.steps import run_steps
from decube.kit.errors import Conflict, Damaged, DecubeError

if TYPE_CHECKING:
    from collections.abc import Callable
    from pathlib import Path

    from decube.config.settings import Settings


def write_store(directory: Path) -> None:
    (directory / "etcd/wal").mkdir(parents=True)
    (directory / "etcd/wal/1.log").write_text("log")
    (directory / "etcd/1.checkpoint").write_text("checkpoint")
    (directory / "cluster-secret.key").touch()


def fail_halfway(directory: Path) -> None:
    write_store(directory)
    raise Damaged("a chunk is damaged")


def settings_with(**directories: Path) -> Settings:
    flags = [(f"etcd.{name}", str(path), "--set") for name, path in directories.items()]
    return load(flags=flags).settings


def restore(
    layout: Layout, into: Callable[[Path], None], *, dry_run: bool = False, **directories: Path
) -> str:
    steps = [
        restore_step(layout, Restore("/srv/backups", into)),
        move_restored_step(layout, settings_with(**directories)),
    ]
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


@pytest.mark.parametrize(
    ("directories", "checkpoints", "log"),
    [
        ({"data_dir": "disk"}, "disk", "disk/wal"),
        ({"wal_dir": "disk"}, "var/lib/decube/etcd", "disk"),
        ({"data_dir": "a/store", "wal_dir": "b"}, "a/store", "b"),
    ],
)
def test_a_restore_goes_to_the_configured_directories(
    tmp_path: Path, directories: dict[str, str], checkpoints: str, log: str
) -> None:
    """The store stayed in its default directory, and the server did not start."""
    paths = {name: tmp_path / path for name, path in directories.items()}
    for into, result in ((write_store, "done"), (fail_halfway, "unchanged")):
        assert restore(Layout(tmp_path), into, dry_run=False, **paths) == result
    found = {file: file.read_text() for file in tmp_path.rglob("1.*")}
    assert found == {
        tmp_path / checkpoints / "1.checkpoint": "checkpoint",
        tmp_path / log / "1.log": "log",
    }


def test_a_failed_move_can_be_repeated_with_other_directories(tmp_path: Path) -> None:
    """The log stayed on the first disk, and the checkpoints went to the second."""
    layout, first, second = Layout(tmp_path), tmp_path / "first", tmp_path / "second"
    (first / "1.checkpoint").mkdir(parents=True)
    with pytest.raises((OSError, DecubeError), match=r"(?i)exists"):
        restore(layout, write_store, data_dir=first)
    assert restore(layout, fail_halfway, data_dir=second) == "done"
    files = {file for file in tmp_path.rglob("1.*") if file.is_file()}
    assert files == {second / "1.checkpoint", second / "wal/1.log"}


def test_a_repeated_move_replaces_no_file(tmp_path: Path) -> None:
    layout, disk = Layout(tmp_path), tmp_path / "disk"
    restore_step(layout, Restore("/srv/backups", write_store)).apply()
    (disk / "wal").mkdir(parents=True)
    (disk / "wal/1.log").write_text("another store")
    with pytest.raises(Conflict, match="is not empty"):
        restore(layout, fail_halfway, data_dir=disk)
    assert (disk / "wal/1.log").read_text() == "another store"


def test_a_restore_is_rejected_if_a_configured_directory_has_files(tmp_path: Path) -> None:
    """The installation went on, with a server that is set to use that old store."""
    layout, disk = Layout(tmp_path), tmp_path / "disk"
    installation = Installation(name="m1", host="10.0.0.1", roles=("server",))
    server = ServerSettings("", settings_with(data_dir=disk / "etcd"))
    arguments = layout, installation, server, Restore("/srv/backups", write_store)
    assert not list(_check_origin_of_data(*arguments))
    write_store(disk)
    [finding] = _check_origin_of_data(*arguments)
    assert "is not empty: it has 1.log" in str(finding)


def test_a_server_cannot_join_during_a_restore(tmp_path: Path) -> None:
    """A later `install --restore` moved the snapshot over the data of the joined server."""
    layout = Layout(tmp_path)
    installation = Installation(name="m1", host="10.0.0.1", roles=("server",))
    credentials = Credentials(layout, installation, "server")
    assert not list(_check_membership(credentials, "a cluster"))
    restore_step(layout, Restore("/srv/backups", write_store)).apply()
    [finding] = _check_membership(credentials, "a cluster")
    assert "the data of another cluster" in str(finding)
