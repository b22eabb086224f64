"""A key that a9347073 stored without its last line break gets it back after every restore."""

from __future__ import annotations

import json
import shutil
import subprocess
from typing import TYPE_CHECKING

import pytest
from tests.compatibility.write_cluster_data import decube
from tests.support.jobs.executor_process import ExecutorProcess
from tests.support.node import DECUBE, EtcdProcess
from tests.support.old_release import extract_old_program
from tests.support.orchestrator.server import Orchestrator

if TYPE_CHECKING:
    from pathlib import Path


pytestmark = pytest.mark.slow
PEM = "-----BEGIN OPENSSH PRIVATE KEY-----\nabc\n-----END OPENSSH PRIVATE KEY-----\n"
KEY_FILES = ("jobs.key", "kubernetes/secret.key")
JOB = {
    "name": "deploy",
    "command": ["sh", "-c", 'echo "${#KEY}"'],
    "env_vars": {"secrets": [{"name": "KEY"}]},
}


def server_of(etcd: EtcdProcess, directory: Path) -> Orchestrator:
    etcd.ensure_started()
    settings = {"DECUBE_STORE_BACKEND": "etcd", "DECUBE_STORE_ENDPOINTS": etcd.etcd_address}
    return Orchestrator(directory, **settings)


@pytest.fixture(scope="module")
def old_data(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Return a data directory of the old release, with the key and the snapshot `old`."""
    directory = tmp_path_factory.mktemp("old")
    program = extract_old_program(directory)
    (directory / "job.json").write_text(json.dumps(JOB))
    (directory / "key").write_text(PEM)
    with EtcdProcess(directory) as etcd, server_of(etcd, directory) as server:
        server.command[0] = str(program)
        server.ensure_started()
        for command in (
            "jobs create -f job.json",
            "jobs secrets set deploy KEY --file key",
            "snapshots create old",
        ):
            arguments = [program, *command.split(), "--address", server.rest_address]
            subprocess.run(arguments, cwd=directory, check=True)
    return directory / "data"


def key_length_in_a_run(server: Orchestrator) -> int:
    executor = ExecutorProcess(server.directory / "executor", server.rest_address)
    executor.start()
    try:
        return int(decube(server, "", "jobs", "run", "deploy", "--wait"))
    finally:
        executor.stop()


def restore(old_data: Path, *options: str | Path) -> None:
    command = [DECUBE, "snapshots", "restore", "--from", old_data / "snapshots", *options]
    subprocess.run(command, check=True)


def copy_key_files(old_data: Path, data: Path) -> None:
    (data / "kubernetes").mkdir(parents=True)
    for name in KEY_FILES:
        shutil.copy(old_data / name, data / name)


def test_a_restore_in_place(old_data: Path, tmp_path: Path) -> None:
    """The snapshot `upgraded` has the keyring, but the key is not repaired yet."""
    copy_key_files(old_data, tmp_path / "data")
    restore(old_data, "--data-dir", tmp_path / "data")
    shutil.copytree(old_data / "snapshots", tmp_path / "data" / "snapshots", dirs_exist_ok=True)
    with Orchestrator(tmp_path) as server:
        server.ensure_started()
        decube(server, "", "snapshots", "create", "upgraded")
        assert key_length_in_a_run(server) == len(PEM)
        for snapshot in ("old", "upgraded"):
            decube(server, "", "snapshots", "restore", snapshot, "--yes")
            assert key_length_in_a_run(server) == len(PEM), snapshot


def test_a_restore_with_the_key_files_as_options(old_data: Path, tmp_path: Path) -> None:
    keys = [f"--secret-file={old_data / name}" for name in KEY_FILES]
    restore(old_data, "--data-dir", tmp_path / "data", *keys)
    with Orchestrator(tmp_path) as server:
        server.ensure_started()
        assert key_length_in_a_run(server) == len(PEM)


def test_a_restore_into_etcd(old_data: Path, tmp_path: Path) -> None:
    copy_key_files(old_data, tmp_path / "data")
    keys = [f"--secret-file={old_data / name}" for name in KEY_FILES]
    with EtcdProcess(tmp_path) as etcd, server_of(etcd, tmp_path) as server:
        restore(old_data, "--to-endpoint", etcd.etcd_address, *keys)
        server.ensure_started()
        assert key_length_in_a_run(server) == len(PEM)
