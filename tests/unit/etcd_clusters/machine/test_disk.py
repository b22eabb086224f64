"""The data of a member stays whole when its log is in a directory of its own."""

from __future__ import annotations

import tempfile
from datetime import UTC, datetime
from pathlib import Path

import pytest

from decube.etcd_clusters.machine.disk import MemberDisk
from decube.kit.clock import ManualClock

LOG = "0000000000000000-0000000000000000.wal"


def fill(member: Path, log: Path) -> None:
    """Create what etcd creates."""
    (member / "snap").mkdir(parents=True)
    (member / "snap" / "db").write_text("database")
    log.mkdir(parents=True)
    (log / LOG).write_text("log")


def test_a_restored_log_is_moved_to_another_file_system(tmp_path: Path) -> None:
    """The restore failed with `Invalid cross-device link`, each time."""
    fill(tmp_path / "restored" / "member", tmp_path / "restored" / "member" / "wal")
    with tempfile.TemporaryDirectory(dir="/dev/shm") as other:
        disk = MemberDisk(tmp_path / "data", Path(other) / "wal")
        disk.prepare()
        disk.install_restored(tmp_path / "restored")
        assert disk.has_data
        assert (Path(other) / "wal" / LOG).read_text() == "log"
        assert (disk.member / "snap" / "db").read_text() == "database"
        assert not (disk.member / "wal").exists()


def test_an_interrupted_restore_leaves_no_log_without_its_database(tmp_path: Path) -> None:
    """Etcd started on such a log as a member of the restored cluster, without its data."""
    fill(tmp_path / "restored" / "member", tmp_path / "restored" / "member" / "wal")
    disk = MemberDisk(tmp_path / "missing", tmp_path / "wal")
    with pytest.raises(FileNotFoundError):
        disk.install_restored(tmp_path / "restored")
    assert not disk.has_data


def test_data_is_set_aside_together_with_its_log(tmp_path: Path) -> None:
    """The database was renamed first. After an interruption etcd started with the log alone."""
    disk = MemberDisk(tmp_path, tmp_path / "wal", ManualClock(datetime(2026, 1, 2, tzinfo=UTC)))
    fill(disk.member, tmp_path / "wal")
    taken = tmp_path / "wal.20260102T000000000000.removed"
    (taken / "content").mkdir(parents=True)
    with pytest.raises(OSError, match="not empty"):
        disk.set_aside("removed")
    assert disk.has_data
    assert disk.member.exists()
