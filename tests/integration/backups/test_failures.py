"""Success is reported only for what can be restored, and no fault leaves a database paused."""

from __future__ import annotations

import os
import signal
from typing import TYPE_CHECKING

import pytest
from tests.integration.backups.test_volumes import PAUSE, Application
from tests.integration.containers.test_local_volumes import decube, volumes
from tests.support.nodes.agent import Cluster, cluster_of_one
from tests.support.orchestrator.backups import restic_on_path
from tests.support.waiting import wait_until

if TYPE_CHECKING:
    from collections.abc import Iterator

WAITING = "touch /data/paused; until test -e /data/go; do usleep 50000; done"


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    directory = tmp_path_factory.mktemp("cluster")
    with restic_on_path(directory), cluster_of_one(directory) as running:
        yield running


def start_paused_backup(app: Application) -> str:
    """Start a backup whose hook `before` waits for the file `go`."""
    app.annotate(before=WAITING, after=PAUSE["after"])
    backup: str = app.backups.run("create", "--no-wait")["id"]
    wait_until((app.files() / "paused").exists, "the pause")
    return backup


def wait_for_end(app: Application, backup: str) -> str:
    wait_until(lambda: app.backups.run("show", backup)["finished_at"], "the end of the backup")
    return app.backups.text("show", backup)


def test_an_unreadable_file_is_no_success(cluster: Cluster) -> None:
    """Even root cannot read a path of more than 4096 bytes."""
    app = Application(cluster, "unreadable").start()
    directory = os.open(app.files(), os.O_RDONLY)
    for _ in range(17):
        os.mkdir(name := "d" * 250, dir_fd=directory)
        parent, directory = directory, os.open(name, os.O_RDONLY, dir_fd=directory)
        os.close(parent)
    os.close(directory)
    backup = app.backups.run("create", is_ok=False)
    assert (backup["phase"], backup["volumes"][0]["state"]) == ("Partial", "Failed")
    assert "file name too long" in backup["errors"][0]
    assert "no backup with the volume" in app.backups.error("restore", "--volume", "data")


def test_a_claim_that_is_being_deleted_comes_back(cluster: Cluster) -> None:
    """Its files were saved without the claim, and a restore succeeded without both."""
    app = Application(cluster, "terminating").start()
    (app.files() / "file").write_text("precious")
    app.kubectl("delete", "pvc", "data", "--wait=false")
    app.backups.run("create")
    app.backups.run("restore", "--to-namespace", "rescued")
    assert (Application(cluster, "rescued").files() / "file").read_text() == "precious"


def test_a_restore_waits_for_a_claim_that_is_going(cluster: Cluster) -> None:
    """Directly after `apps remove --volumes` it failed with "restore again when it is gone"."""
    app = Application(cluster, "going").start()
    (app.files() / "file").write_text("precious")
    app.backups.run("create")
    app.kubectl("delete", "pvc", "data", "--wait=false")
    started = app.backups.run("restore", "--no-wait")["id"]
    wait_until(lambda: app.backups.run("show", started)["attempts"], "the start")
    app.kubectl("delete", "pod", "db")
    wait_until(lambda: app.backups.run("show", started)["finished_at"], "the end", 60)
    assert app.backups.run("show", started)["phase"] == "Succeeded"
    app.wait_until_ready()
    assert (app.files() / "file").read_text() == "precious"


def test_single_files_do_not_stand_for_a_lost_volume(cluster: Cluster) -> None:
    """The claim came back with only these files, and a new claim ignored --to-path."""
    app = Application(cluster, "paths").start()
    for name in ("one", "two"):
        (app.files() / name).write_text(name)
    app.backups.run("create")
    app.kubectl("delete", "pod/db", "pvc/data")
    path = ("restore", "--volume", "data", "--path", "one")
    assert "--to-volume" in app.backups.error(*path)
    assert "--to-path" in app.backups.error(*path, "--to-volume", "new", "--to-path", "other")
    assert not app.kubectl("get", "pvc", "-o", "name")
    app.backups.run(*path, "--to-volume", "new")
    assert [file.name for file in app.files("new").iterdir()] == ["one"]


def test_the_pause_limit_holds_while_the_server_hangs(cluster: Cluster) -> None:
    """It began only when all hooks `before` of the node had ended."""
    app = Application(cluster, "limit").start(**{"pause-limit": "10s"})
    paused = app.files() / "paused"
    backup = start_paused_backup(app)
    os.kill(cluster.pid, signal.SIGSTOP)
    try:
        wait_until(lambda: not paused.exists(), "the end of the pause", 25)
    finally:
        os.kill(cluster.pid, signal.SIGCONT)
    shown = wait_for_end(app, backup)
    assert "Partial" in shown
    assert "paused for 10 s" in shown


@pytest.mark.slow
def test_an_agent_ends_the_pause_without_a_server(cluster: Cluster) -> None:
    app, agent = Application(cluster, "alone").start(), cluster.agents[0]
    paused = app.files() / "paused"
    backup = start_paused_backup(app)
    os.kill(cluster.pid, signal.SIGSTOP)
    agent.kill()
    cluster.kill()
    agent.begin()
    try:
        wait_until(lambda: not paused.exists(), "the end of the pause", 20)
    finally:
        (paused.parent / "go").touch()
        cluster.ensure_started()
    wait_for_end(app, backup)


@pytest.mark.slow
def test_a_restored_snapshot_does_not_replace_a_backup(cluster: Cluster) -> None:
    """The backup ran again with its id, and today's files hid those that it had saved."""
    app = Application(cluster, "rewound").start()
    (file := app.files() / "file").write_text("good")
    backup = start_paused_backup(app)
    decube(cluster, "snapshots", "create", "during")
    (file.parent / "go").touch()
    assert "Succeeded" in wait_for_end(app, backup)
    file.write_text("spoiled")
    decube(cluster, "snapshots", "restore", "during", "--yes")
    wait_for_end(app, backup)
    app.backups.run("restore", backup, "--volume", "data", "--to-volume", "old")
    assert (app.files("old") / "file").read_text() == "good"


@pytest.mark.slow
def test_a_repeated_restore_keeps_files_that_a_pod_has_used(cluster: Cluster) -> None:
    """A snapshot brought the waiting claim back, and the restore replaced its directory unasked."""
    app, copy = Application(cluster, "source").start(), Application(cluster, "target")
    (app.files() / "random").write_bytes(os.urandom(1 << 20))
    app.backups.run("create")
    pack = max(app.repository().glob("data/*/*"), key=lambda path: path.stat().st_size)
    pack.write_bytes((content := pack.read_bytes())[::-1])
    restore = ("restore", "--to-namespace", "target", "--start")
    assert "has failed" in app.backups.error(*restore)
    decube(cluster, "snapshots", "create", "waiting")
    pack.write_bytes(content)
    app.backups.run(*restore)
    copy.wait_until_ready()
    (newer := copy.files() / "newer").touch()
    decube(cluster, "snapshots", "restore", "waiting", "--yes")
    assert "--overwrite" in app.backups.error(*restore)
    assert newer.exists()
    wait_until(lambda: "Orphaned" in volumes(cluster, "list"), "the node's report")
    volumes(cluster, "adopt", newer.parent.name)
    copy.kubectl("wait", "--for=jsonpath={.status.phase}=Bound", "pvc/data")
    assert (copy.files() / "newer").exists()
