"""Functions that need root: they change owners, users or mounts."""

from __future__ import annotations

import os
import shutil
import socket
import tempfile
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import pytest
from tests.unit.jobs.executor.test_directories import delete_queued

from decube.agent.mounts import unmount
from decube.agent.volumes.projected import ProjectedFile, write_volume_files_atomically
from decube.agent.volumes.sources import ensure_empty_dir
from decube.jobs.executor.supervisor.directories import DirectoryCleaner, RunDirectory
from decube.kit.net.unix_sockets import peer_credentials
from decube.kit.ownership import creating_files_for_owner

pytestmark = pytest.mark.requires("root")

SERVICE_USER = 4711
NOBODY = 65534


def test_a_large_uid_is_not_negative() -> None:
    """Such a user, as directory services assign them, was a stranger to its own processes."""
    uid = 3_000_000_000
    os.seteuid(uid)
    try:
        left, right = socket.socketpair()
    finally:
        os.seteuid(0)
    with left, right:
        assert peer_credentials(left) == (os.getpid(), uid, os.getegid())


def test_only_new_files_go_to_the_owner_of_the_directory(tmp_path: Path) -> None:
    """Root's commands leave no files that the owner of a data directory cannot use."""
    (tmp_path / "agent").mkdir()
    os.chown(tmp_path, SERVICE_USER, SERVICE_USER)
    with creating_files_for_owner(tmp_path):
        (tmp_path / "wal").mkdir()
        (tmp_path / "wal/1.log").touch()
        (tmp_path / "agent/volume").touch()
    owners = {str(path.relative_to(tmp_path)): path.stat().st_uid for path in tmp_path.rglob("*")}
    assert owners == {"agent": 0, "agent/volume": 0, "wal": SERVICE_USER, "wal/1.log": SERVICE_USER}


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


def test_the_directories_of_projected_files_belong_to_the_fs_group(tmp_path: Path) -> None:
    """Only the files did."""
    files = {"a/b/config": ProjectedFile(b"1", 0o600)}
    write_volume_files_atomically(tmp_path, files, datetime(2026, 1, 1, tzinfo=UTC), 77)
    paths = [tmp_path, *tmp_path.rglob("*")]
    assert {path.lstat().st_gid for path in paths} == {77}
    assert {path.stat().st_mode & 0o7777 for path in paths if path.is_dir()} == {0o2755}


@pytest.mark.parametrize(
    ("size_limit", "memory_limits", "expected_mib"),
    [
        ("0", ["0"], 100),
        ("1Gi", ["1Gi"], 100),
        ("0", ["8Mi", "4Mi"], 12),
        ("0", ["8Mi", "0"], 100),
        ("16Mi", ["8Mi"], 8),
        ("4Mi", ["8Mi"], 4),
    ],
)
def test_an_empty_dir_in_memory_is_no_larger_than_its_pod_or_node(
    tmp_path: Path, size_limit: str, memory_limits: list[str], expected_mib: int
) -> None:
    """Without a `sizeLimit`, it had half of the node's memory."""
    containers = [{"resources": {"limits": {"memory": limit}}} for limit in memory_limits]
    pod: Any = {"metadata": {}, "spec": {"containers": containers}}
    volume: Any = {"name": "data", "emptyDir": {"medium": "Memory", "sizeLimit": size_limit}}
    ensure_empty_dir(pod, volume, tmp_path / "data", {"memory": "100Mi"})
    size_bytes = shutil.disk_usage(tmp_path / "data").total
    unmount(tmp_path / "data")
    assert size_bytes == expected_mib << 20
