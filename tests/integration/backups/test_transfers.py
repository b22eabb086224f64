"""Transfers work over slow links, a failed one is no damage, and a stalled one says why."""

from __future__ import annotations

import os
import signal
import subprocess
from contextlib import contextmanager
from pathlib import Path
from typing import TYPE_CHECKING

import pytest
from tests.integration.backups.test_volumes import Application
from tests.support.nodes.agent import Cluster, cluster_of_one
from tests.support.orchestrator.backups import restic_on_path
from tests.support.tools import require
from tests.support.waiting import wait_until

if TYPE_CHECKING:
    from collections.abc import Iterator

CONTENT = os.urandom(8 << 20)


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    directory = tmp_path_factory.mktemp("cluster")
    with restic_on_path(directory), cluster_of_one(directory) as running:
        yield running


@pytest.fixture(scope="module")
def app(cluster: Cluster) -> Application:
    started = Application(cluster, "saved").start()
    (started.files() / "random").write_bytes(CONTENT)
    started.backups.run("create")
    return started


@contextmanager
def slow_link(cluster: Cluster, rate: str) -> Iterator[None]:
    """Limit the loopback device of the cluster's own network namespace."""
    command = [require("tc"), "qdisc"]
    limit = ["tbf", "rate", rate, "burst", "128kb", "latency", "100ms"]
    with cluster.agents[0].containerd.network.entered():
        subprocess.run([*command, "add", "dev", "lo", "root", *limit], check=True)
        try:
            yield
        finally:
            subprocess.run([*command, "del", "dev", "lo", "root"], check=True)


def find_restic(parent: int, command: str) -> int | None:
    """Return the process that is running a command of restic for a server or an agent."""
    for file in Path(f"/proc/{parent}/task").glob("*/children"):
        for pid in file.read_text().split():
            try:
                arguments = Path(f"/proc/{pid}/cmdline").read_text().split("\0")
            except OSError:
                continue
            if command in arguments and not any("dry-run" in word for word in arguments):
                return int(pid)
    return None


def wait_for_restic(parent: int, command: str) -> int:
    wait_until(lambda: find_restic(parent, command), f"restic {command}")
    pid = find_restic(parent, command)
    assert pid is not None
    return pid


def test_a_download_outlasts_the_check_of_open_streams(cluster: Cluster, app: Application) -> None:
    """The check did not know restic's password, and reset each download after half a second."""
    with slow_link(cluster, "40mbit"):
        app.backups.run("restore", "--volume", "data", "--to-volume", "slowly")
    assert (app.files("slowly") / "random").read_bytes() == CONTENT


@pytest.mark.slow
def test_an_upload_outlasts_the_limit_of_a_request(cluster: Cluster) -> None:
    """A pack had to arrive within a minute."""
    app = Application(cluster, "uplink").start()
    (app.files() / "random").write_bytes(os.urandom(16 << 20))
    with slow_link(cluster, "1600kbit"):
        backup = app.backups.run("create", "--no-wait")["id"]
        wait_until(lambda: app.backups.run("show", backup)["finished_at"], "its end", 150)
    assert app.backups.run("show", backup)["phase"] == "Succeeded"


@pytest.mark.slow
def test_a_killed_verification_is_no_damage(cluster: Cluster, app: Application) -> None:
    with slow_link(cluster, "8mbit"):
        verification = app.backups.run("verify", "--no-wait")
        os.kill(wait_for_restic(cluster.pid, "--read-data-subset=100%"), signal.SIGKILL)
    wait_until(lambda: app.backups.run("show", verification["id"])["finished_at"], "its end")
    assert "killed by signal 9" in app.backups.text("show", verification["id"])
    assert not app.backups.run("show", verification["request"]["backup"])["damage"]


@pytest.mark.slow
def test_an_unreadable_location_is_no_damage(app: Application) -> None:
    """Any failure of a verification was recorded as damage, and sent an alert."""
    pack = max(app.repository().glob("data/*/*"), key=lambda path: path.stat().st_size)
    (backup,) = app.backups.phases()
    try:
        pack.rename(aside := pack.with_suffix(".aside"))
        pack.symlink_to(pack)  # Reading it fails, as on a file server that is away.
        assert "too many levels" in app.backups.error("verify")
    finally:
        aside.replace(pack)
    assert not app.backups.run("show", backup)["damage"]


@pytest.mark.slow
def test_a_stalled_restore_says_why(cluster: Cluster, app: Application) -> None:
    """It was `Running` without a cause for 15 minutes."""
    with slow_link(cluster, "8mbit"):
        restore = ("restore", "--volume", "data", "--to-volume", "stalled", "--no-wait")
        operation = app.backups.run(*restore)["id"]
        restic = wait_for_restic(cluster.agents[0].pid, "restore")
        os.kill(restic, signal.SIGSTOP)
    try:
        wait_until(lambda: app.backups.run("show", operation)["stall"], "the report", 60)
        assert "on node one, restic neither sends nor" in app.backups.text("show", operation)
    finally:
        os.kill(restic, signal.SIGCONT)
    wait_until(lambda: app.backups.run("show", operation)["finished_at"], "its end")
    ended = app.backups.run("show", operation)
    assert (ended["phase"], ended["stall"]) == ("Succeeded", "")
