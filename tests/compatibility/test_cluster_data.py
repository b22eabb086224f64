"""Secrets, custom resources, jobs, tables and users that a9347073 wrote all work today."""

from __future__ import annotations

import json
import subprocess
import tarfile
from pathlib import Path
from typing import TYPE_CHECKING, Any

import pytest
from tests.compatibility.comparing import as_released
from tests.compatibility.write_cluster_data import (
    ENGINES,
    Customer,
    decube,
    run_job,
    server_in,
    state,
)
from tests.support.node import DECUBE
from tests.support.peers import PATIENT_ETCDCTL, peer
from tests.support.tar_files import extract_trusted

from decube.db import sync

if TYPE_CHECKING:
    from tests.support.orchestrator.server import Orchestrator

RELEASED = Path(__file__).parent / "released" / "a9347073"
# A restore raises versions, and controllers update the status as time passes.
CHANGING_FIELDS = ("resource_version", "status", "managedFields", "updateTimestamp")


def unpack(directory: Path, engine: str, released: Path = RELEASED) -> dict[str, Any]:
    """Write the data directory, and return what it contains."""
    with tarfile.open(released / f"{engine}.tar.xz") as archive:
        extract_trusted(archive, directory)
    return json.loads((released / f"{engine}.json").read_text())


def check(server: Orchestrator, written: dict[str, Any]) -> None:
    tokens = written["tokens"]
    found = state(server, tokens["ada"])
    (bundle,) = (item["data"] for item in found["objects"] if "ca.crt" in item.get("data", {}))
    bundle["ca.crt"] = bundle["ca.crt"][: len(found["authority"])]  # The kubelets' CA follows.
    assert as_released(found, written["state"], *CHANGING_FIELDS) == written["state"]
    check_use(server, written)


def check_use(server: Orchestrator, written: dict[str, Any]) -> None:
    """Use the tokens, the job and the table. This turns access control off."""
    tokens = written["tokens"]
    bob = ("--kubeconfig=/dev/null", f"--server=https://{server.kubernetes_address}")
    bob += (f"--certificate-authority={server.kubeconfig.with_name('ca.crt')}", "get", "-n", "shop")
    assert "web" in server.kubectl(f"--token={tokens['bob']}", *bob, "deployments")
    assert "Forbidden" in server.kubectl(f"--token={tokens['bob']}", *bob, "secrets", is_ok=False)
    assert "logged in" in server.kubectl(f"--token={tokens['eve']}", *bob, "pods", is_ok=False)
    (run,) = (run for run in written["state"]["runs"]["runs"] if run["job"] == "greet")
    log = "Ann has a key of 12 characters\n"
    assert decube(server, tokens["ada"], "jobs", "logs", run["id"]) == log
    assert run_job(server, tokens["ada"], tokens["build-1"]) == log
    decube(server, tokens["ada"], "access", "off", "--yes")  # it keeps programs from tables
    with sync.connect(f"http://{server.etcd_address}", namespace="shop") as database:
        assert list(database.select(Customer)) == [Customer(id=1, email="ann@example.com")]


@pytest.mark.parametrize("engine", ENGINES)
def test_a_data_directory_opens_with_all_it_had(tmp_path: Path, engine: str) -> None:
    written = unpack(tmp_path, engine)
    with server_in(tmp_path, engine) as server:
        server.ensure_started()
        check(server, written)
        command = [
            peer("etcdctl"),
            *PATIENT_ETCDCTL,
            f"--endpoints={server.etcd_address}",
            "user",
            "get",
            "patroni",
        ]
        assert "Roles: postgres" in subprocess.check_output(command, text=True)


def test_a_snapshot_is_restored_in_place(tmp_path: Path) -> None:
    written = unpack(tmp_path, "log")
    with server_in(tmp_path, "log") as server:
        server.ensure_started()
        server.kubectl("-n", "shop", "delete", "secret/db", "widget/one")
        decube(server, written["tokens"]["ada"], "snapshots", "restore", "everything", "--yes")
        check(server, written)


def test_a_snapshot_is_restored_on_a_new_machine_with_the_key_files(tmp_path: Path) -> None:
    written = unpack(tmp_path / "lost", "log")
    lost, data = tmp_path / "lost" / "data", tmp_path / "data"
    backups = (lost / "snapshots").rename(tmp_path / "snapshots")
    restore = [DECUBE, "snapshots", "restore", "--from", backups, "--data-dir", data]
    rejected = subprocess.run(restore, check=False, capture_output=True, text=True)
    assert (rejected.returncode, "--secret-file" in rejected.stderr) == (11, True)
    assert not (data / "etcd").exists()
    keys = [f"--secret-file={lost / name}" for name in ("jobs.key", "kubernetes/secret.key")]
    subprocess.run([*restore, *keys], check=True)
    (lost / "job-logs").rename(data / "job-logs")
    with server_in(tmp_path, "log") as server:
        server.ensure_started()
        check(server, written)


@pytest.mark.parametrize("is_upgraded", [False, True])
def test_a_restore_finds_the_key_files_in_the_new_data_directory(
    tmp_path: Path, *, is_upgraded: bool
) -> None:
    """They and a snapshot were a full backup, but the directory then counted as not empty."""
    written = unpack(tmp_path / "lost", "log")
    lost, data = tmp_path / "lost" / "data", tmp_path / "data"
    if is_upgraded:
        with server_in(tmp_path / "lost", "log") as server:
            server.ensure_started()
            decube(server, written["tokens"]["ada"], "snapshots", "create")
    backups = (lost / "snapshots").rename(tmp_path / "snapshots")
    (data / "kubernetes").mkdir(parents=True)
    names = ("jobs.key", "kubernetes/secret.key")
    keys = {(lost / name).rename(data / name) for name in names}
    contents = {file: file.read_bytes() for file in keys}
    restore = [DECUBE, "snapshots", "restore", "--from", backups, "--data-dir", data]
    subprocess.run([*restore, "--dry-run"], check=True)
    assert set(data.rglob("*")) == {*keys, data / "kubernetes"}
    subprocess.run(restore, check=True)
    assert {file: file.read_bytes() for file in keys} == contents
    (lost / "job-logs").rename(data / "job-logs")
    with server_in(tmp_path, "log") as server:
        server.ensure_started()
        check(server, written)
