"""What a server with default backups does unasked."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from tests.support.orchestrator.backups import Backups, restic_on_path
from tests.support.orchestrator.server import Orchestrator
from tests.support.users import logged_in

if TYPE_CHECKING:
    from pathlib import Path

DEFAULTS = {"DECUBE_ORCHESTRATOR_DEFAULT_BACKUPS": "always"}


def test_the_default_schedule_stays_off(tmp_path: Path) -> None:
    def crons(namespace: str, *options: str) -> list[str]:
        schedules = Backups(server, namespace).run("schedule", *options)["schedules"]
        return ["off" if found["is_off"] else found["spec"]["cron"] for found in schedules]

    with Orchestrator(tmp_path, **DEFAULTS) as server:
        server.ensure_started()
        assert crons("default") == ["0 3 * * *"]
        assert crons("default", "--off") == []
        assert crons("kube-system") == ["0 3 * * *"]
        assert crons("default", "-A") == ["0 3 * * *", "off"]
        assert crons("default", "--off", "-A") == []
        server.kill()
        server.ensure_started()
        assert crons("default", "-A") == []
        # A team cannot decline what an administrator has set.
        assert crons("default", "@weekly", "-A") == crons("default") == ["@weekly"]


@pytest.mark.parametrize("has_location", [False, True])
def test_status_says_that_a_single_machine_has_no_copy(
    tmp_path: Path, *, has_location: bool
) -> None:
    settings = {"DECUBE_SNAPSHOT_LOCATION": str(tmp_path / "same-disk")} if has_location else {}
    with Orchestrator(tmp_path, **DEFAULTS, **settings) as server:
        server.ensure_started()
        said = " ".join(logged_in(server, "view")("status").stdout.split())
        assert "no copy off this machine" in said
        assert "decube backups location set" in said


def test_status_names_a_failed_backup(tmp_path: Path) -> None:
    """With a location, `status` said nothing although no backup had ever reached it."""
    (location := tmp_path / "location").mkdir()
    (location / "backups").write_text("not a directory")
    with (
        restic_on_path(tmp_path),
        Orchestrator(tmp_path, DECUBE_SNAPSHOT_LOCATION=str(location)) as server,
    ):
        server.ensure_started()
        backups, cli = Backups(server), logged_in(server, "view")
        backups.error("create")
        warning = "default: the last backup has failed"
        assert warning in " ".join(cli("status").stdout.split())
        listed = cli("backups", "schedule")
        assert warning in " ".join(listed.stderr.split())


@pytest.mark.parametrize(
    ("choice", "warning"), [("never", "are lost with it"), ("always", "no copy off this machine")]
)
def test_a_new_backup_says_if_it_gets_no_copy(tmp_path: Path, choice: str, warning: str) -> None:
    with (
        restic_on_path(tmp_path),
        Orchestrator(tmp_path, DECUBE_ORCHESTRATOR_DEFAULT_BACKUPS=choice) as server,
    ):
        server.ensure_started()
        done = logged_in(server, "edit")("backups", "create", "--all-namespaces")
        assert warning in " ".join(done.stderr.split())
