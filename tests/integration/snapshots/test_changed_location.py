"""Snapshots, logs and result files after `snapshot.location` or `jobs.log_location` has changed."""

from __future__ import annotations

import json
import shutil
from typing import TYPE_CHECKING

import pytest
from tests.support.access.secured import secure, succeed
from tests.support.jobs.executor_process import ExecutorProcess
from tests.support.node import NodeProcess
from tests.support.replication.three_machines import three_machines
from tests.support.users import as_owner, executor_login, logged_in, turn_on_access_control
from tests.support.waiting import wait_until

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

    from tests.support.cli import Cli

JOB = """
name: hello
command: [sh, -c, 'echo greetings; echo figures > "$DECUBE_RESULTS/report"']
results: [report]
"""


@pytest.fixture
def server(tmp_path: Path) -> Iterator[NodeProcess]:
    with NodeProcess(tmp_path) as process:
        yield process


def restart_with(server: NodeProcess, location: Path | str, **settings: str) -> Cli:
    if server.process is not None:
        assert server.stop() == 0
    locations = {"DECUBE_SNAPSHOT_LOCATION": location, "DECUBE_JOBS_LOG_LOCATION": location}
    server.environment |= {name: str(value) for name, value in (locations | settings).items()}
    server.ensure_started()
    if server.starts == 1:
        turn_on_access_control(server)
    return logged_in(server, "admin")


def run_job(server: NodeProcess) -> str:
    cli = logged_in(server, "admin")
    succeed(cli, "jobs", "create", "-f", "-", typed=JOB)
    executor = ExecutorProcess(server.directory / "executor", server.rest_address)
    executor.start(*executor_login(server, executor.name))
    try:
        run = succeed(cli, "jobs", "run", "hello", "--wait", "-o", "name").strip().split("/")[1]
    finally:
        executor.close()
    return run


def check_locations(server: NodeProcess) -> list[dict[str, str]]:
    owner = as_owner(server, reason="this check runs only on the machine of a server")
    result = owner.with_variables(**server.environment)("doctor", "backups/location", "-o", "json")
    return list(json.loads(result.stdout)["findings"])


@pytest.mark.parametrize("first", ["", "first"])
def test_earlier_files_stay_readable(server: NodeProcess, tmp_path: Path, first: str) -> None:
    """They vanished, and `jobs logs` printed nothing."""
    cli = restart_with(server, first and tmp_path / first, DECUBE_SNAPSHOT_COMPRESSION="false")
    run = run_job(server)
    succeed(cli, "snapshots", "create", "before")
    for number, location in enumerate((tmp_path / "second", "")):
        cli = restart_with(server, location)
        assert succeed(cli, "jobs", "logs", run) == "greetings\n"
        succeed(cli, "jobs", "download", run, "--to", str(tmp_path / f"results-{number}"))
        assert (tmp_path / f"results-{number}" / "report").read_text() == "figures\n"
        succeed(cli, "snapshots", "restore", "before", "--yes")
    succeed(cli, "snapshots", "delete", "before", "--yes")
    assert not list(tmp_path.glob("*/snapshots/snap-*"))


def test_earlier_snapshots_expire(server: NodeProcess, tmp_path: Path) -> None:
    schedule = {"DECUBE_SNAPSHOT_INTERVAL": "1s", "DECUBE_SNAPSHOT_RETENTION_COUNT": "1"}

    def snapshots_in(name: str) -> list[Path]:
        return list(tmp_path.glob(f"{name}/snapshots/*/manifest.json"))

    restart_with(server, tmp_path / "first", **schedule)
    wait_until(lambda: snapshots_in("first"), "there is a snapshot")
    restart_with(server, tmp_path / "second")
    wait_until(lambda: snapshots_in("second") and not snapshots_in("first"), "it is replaced")


def test_a_missing_log_is_an_error(server: NodeProcess, tmp_path: Path) -> None:
    """The command printed nothing, and succeeded."""
    restart_with(server, "")
    run = run_job(server)
    assert server.stop() == 0
    shutil.rmtree(tmp_path / "data" / "job-logs")
    result = restart_with(server, "")("jobs", "logs", run)
    assert (result.returncode, result.stdout) == (3, "")
    assert f"the server has no log of run {run}" in result.stderr


def test_doctor_reports_a_location_that_cannot_be_written(
    server: NodeProcess, tmp_path: Path
) -> None:
    restart_with(server, tmp_path / "shared")
    (passed,) = check_locations(server)
    assert passed["severity"] == "ok"
    assert f"and job logs in {tmp_path / 'shared'}, tested from" in passed["message"]
    assert not list((tmp_path / "shared").glob("*/*"))
    (tmp_path / "shared" / "job-logs").rmdir()
    (tmp_path / "shared" / "job-logs").touch()
    (finding,) = check_locations(server)
    assert finding["severity"] == "error"
    assert "cannot use jobs.log_location" in finding["message"]


def test_three_servers_change_to_a_shared_directory(tmp_path: Path) -> None:
    shared, unmounted = tmp_path / "shared", tmp_path / "unmounted"
    shared.mkdir()
    unmounted.mkdir()
    with three_machines(tmp_path, prepare=secure) as servers:
        first, second, third = servers
        succeed(logged_in(first, "edit"), "snapshots", "create", "on-first")
        for server in servers:
            logged_in(server, "admin")  # Later, restarts could interrupt its writes.
        restart_with(third, unmounted)
        restart_with(first, shared)
        cli = restart_with(second, shared)
        wait_until(lambda: "on-first" in succeed(cli, "snapshots", "list"), "it is listed")
        succeed(cli, "snapshots", "verify", "on-first")

        def messages() -> list[str]:
            return [finding["message"] for finding in check_locations(second)]

        def has_both_faults() -> bool:
            return [f"{unmounted} lacks" in text for text in messages()] == [True, True]

        wait_until(has_both_faults, "the third server does not see the others' files")
        restart_with(third, shared)
        wait_until(lambda: messages()[0].partition("tested from")[2].count(",") == 2, "all test it")
