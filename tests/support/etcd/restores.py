"""Saves and restores a real etcd with its own tools, which do not raise the revision by default."""

from __future__ import annotations

import shutil
import subprocess
from typing import TYPE_CHECKING

from tests.support.peers import PATIENT_ETCDCTL, peer

if TYPE_CHECKING:
    from pathlib import Path

    from tools.servers import EtcdProcess


def save_snapshot(etcd: EtcdProcess, directory: Path) -> Path:
    """Save a snapshot in a directory, and return its file."""
    file = directory / "backup"
    etcdctl = (peer("etcdctl"), *PATIENT_ETCDCTL, "--endpoints", etcd.etcd_address)
    subprocess.run([*etcdctl, "snapshot", "save", file], check=True)
    return file


def remove_data(etcd: EtcdProcess) -> str:
    """Kill etcd and delete its data. Return the flag that names the directory."""
    etcd.kill()
    (data_dir,) = (flag for flag in etcd.command if flag.startswith("--data-dir="))
    shutil.rmtree(data_dir.partition("=")[2])
    return data_dir


def restore_snapshot(etcd: EtcdProcess, file: Path, *flags: str, has_new_id: bool = True) -> None:
    """Kill etcd, and start it with the data of a snapshot."""
    data_dir = remove_data(etcd)
    member = [flag for flag in etcd.command if flag.startswith("--initial-")]
    token = ["--initial-cluster-token=new"] if has_new_id else []
    restore = (peer("etcdutl"), "snapshot", "restore", *token, *flags)
    subprocess.run([*restore, data_dir, *member, file], check=True)
    etcd.ensure_started()
