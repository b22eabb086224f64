"""Saves and restores a real etcd with its own tools, which do not raise the revision by default."""

from __future__ import annotations

import shutil
import subprocess
from typing import TYPE_CHECKING

from tests.support.peers import peer

if TYPE_CHECKING:
    from pathlib import Path

    from tools.servers import EtcdProcess


def save_snapshot(etcd: EtcdProcess, directory: Path) -> Path:
    """Save a snapshot in a directory, and return its file."""
    file = directory / "backup"
    etcdctl = (peer("etcdctl"), "--endpoints", etcd.etcd_address)
    subprocess.run([*etcdctl, "snapshot", "save", file], check=True)
    return file


def restore_snapshot(etcd: EtcdProcess, file: Path) -> None:
    """Kill etcd, and start it with the data of a snapshot and a new cluster id."""
    etcd.kill()
    (data_dir,) = (flag for flag in etcd.command if flag.startswith("--data-dir="))
    shutil.rmtree(data_dir.partition("=")[2])
    member = [flag for flag in etcd.command if flag.startswith("--initial-")]
    restore = (peer("etcdutl"), "snapshot", "restore", "--initial-cluster-token=new")
    subprocess.run([*restore, data_dir, *member, file], check=True)
    etcd.ensure_started()
