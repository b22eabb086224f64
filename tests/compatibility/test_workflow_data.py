"""An installation of 039e062e opens and restores completely, and its workflows continue."""

from __future__ import annotations

import base64
import subprocess
from pathlib import Path
from typing import TYPE_CHECKING, Any

import pytest
from tests.compatibility.comparing import as_released
from tests.compatibility.test_cluster_data import CHANGING_FIELDS, check_use, unpack
from tests.compatibility.write_cluster_data import ENGINES, decube, server_in
from tests.compatibility.write_workflow_data import (
    cluster_secret,
    executor_of,
    state,
    wait_for_step,
)
from tests.support.node import DECUBE

if TYPE_CHECKING:
    from tests.support.orchestrator.server import Orchestrator

RELEASED = Path(__file__).parent / "released" / "039e062e"


def check(server: Orchestrator, written: dict[str, Any]) -> None:
    found = state(server, written["tokens"]["ada"], written["runs"])
    assert as_released(found, written["state"], *CHANGING_FIELDS) == written["state"]
    current = cluster_secret(server, "show")
    assert written["secrets_of_snapshots"]["workflows"] in current
    check_workflows(server, written, written["runs"]["waiting"])


def check_workflows(server: Orchestrator, written: dict[str, Any], waiting: str) -> None:
    """Approve the run that waits, and a retry of the rejected one."""
    tokens, runs = written["tokens"], written["runs"]
    ada = tokens["ada"]
    with executor_of(server, tokens):
        retry = decube(server, ada, "jobs", "retry", runs["rejected"], "--from-failed").strip()
        for run, version in ((waiting, 3), (retry, 2)):
            wait_for_step(server, ada, run, "approve", "AWAITING_APPROVAL")
            decube(server, tokens["rita"], "jobs", "approve", run)
            wait_for_step(server, ada, run, "deploy", "SUCCEEDED")
            # The file and the value are from the build on the old release.
            deployed = f"shop {version} as b{version} with a key of 9 characters\n"
            assert decube(server, ada, "jobs", "logs", run, "--step=deploy") == deployed
    check_use(server, written)


@pytest.mark.parametrize("engine", ENGINES)
def test_a_data_directory_opens_and_its_workflows_continue(tmp_path: Path, engine: str) -> None:
    written = unpack(tmp_path, engine, RELEASED)
    with server_in(tmp_path, engine) as server:
        server.ensure_started()
        check(server, written)


def test_a_snapshot_is_restored_in_place(tmp_path: Path) -> None:
    written = unpack(tmp_path, "log", RELEASED)
    ada = written["tokens"]["ada"]
    with server_in(tmp_path, "log") as server:
        server.ensure_started()
        server.kubectl("-n", "shop", "delete", "secret/db", "widget/one")
        decube(server, ada, "jobs", "secrets", "set", "release", "DEPLOY_KEY", typed="other")
        decube(server, ada, "snapshots", "restore", "workflows", "--yes")
        check(server, written)


def restore_on_a_new_machine(directory: Path, snapshot: str) -> dict[str, Any]:
    """Restore with only the snapshot's secret, and with the logs and files of runs."""
    written = unpack(directory / "lost", "log", RELEASED)
    lost, data = directory / "lost" / "data", directory / "data"
    backups = (lost / "snapshots").rename(directory / "snapshots")
    restore = [DECUBE, "snapshots", "restore", snapshot, "--from", backups, "--data-dir", data]
    assert subprocess.run(restore, check=False, capture_output=True).returncode == 11
    secret = directory / "saved.key"
    secret.write_text(written["secrets_of_snapshots"][snapshot])
    subprocess.run([*restore, "--secret-file", secret], check=True)
    for name in ("job-logs", "job-files"):
        (lost / name).rename(data / name)
    return written


def test_a_snapshot_is_restored_on_a_new_machine_with_the_cluster_secret(tmp_path: Path) -> None:
    written = restore_on_a_new_machine(tmp_path, "workflows")
    ada, runs = written["tokens"]["ada"], written["runs"]
    with server_in(tmp_path, "log") as server:
        server.ensure_started()
        found, released = state(server, ada, runs), written["state"]
        # The lost server may have continued the run, so it waits for a decision.
        assert runs["waiting"] in decube(server, ada, "jobs", "runs", "--state=in_doubt")
        unfinished = released["steps"].pop("waiting")["run"]["id"]
        for listed in (found["runs"], released["runs"]):
            listed["runs"] = [run for run in listed["runs"] if run["id"] != unfinished]
        assert as_released(found, released, *CHANGING_FIELDS) == released
        retry = decube(server, ada, "jobs", "retry", unfinished, "--from-failed").strip()
        check_workflows(server, written, retry)


def test_a_snapshot_from_before_the_rotation_is_restored_with_its_secret(tmp_path: Path) -> None:
    written = restore_on_a_new_machine(tmp_path, "everything")
    with server_in(tmp_path, "log") as server:
        server.ensure_started()
        value = server.kubectl("-n", "shop", "get", "secret/db", "-o", "jsonpath={.data.key}")
        assert base64.b64decode(value).decode() == "größer"
        check_use(server, written)
