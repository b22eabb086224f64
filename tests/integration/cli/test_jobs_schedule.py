"""`decube jobs schedule` with a running server."""

from __future__ import annotations

import json
from datetime import timedelta
from typing import TYPE_CHECKING

import pytest
from tests.support.cli import Cli
from tests.support.network.http_server import responding, send
from tests.support.waiting import wait_until

from decube.kit.clock import SystemClock
from decube.model.timestamps import rfc3339

if TYPE_CHECKING:
    from http.server import BaseHTTPRequestHandler
    from pathlib import Path

pytestmark = pytest.mark.role("admin")


@pytest.fixture(scope="module")
def job(cli: Cli, tmp_path_factory: pytest.TempPathFactory) -> str:
    """Publish a job."""
    file: Path = tmp_path_factory.mktemp("jobs") / "backup.json"
    parameters = [{"name": "to", "required": True}, {"name": "KEY", "secret": True}]
    published = {"name": "backup", "command": ["true"], "env_vars": {"args": parameters}}
    file.write_text(json.dumps(published))
    created = cli("jobs", "create", "--job-path", str(file))
    assert created.returncode == 0, created.stderr
    return "backup"


def schedule(cli: Cli, *arguments: str, code: int = 0) -> str:
    """Run a command and return what it printed, or the error if it fails as expected."""
    result = cli("jobs", "schedule", *arguments)
    assert result.returncode == code, result.stderr
    return result.stderr if code else result.stdout


def test_a_schedule_can_be_created_paused_started_and_removed(cli: Cli, job: str) -> None:
    cron = ("--cron", "0 3 * * *", "--time-zone", "Europe/Berlin")
    printed = schedule(cli, "create", "nightly", job, "to=nas", "KEY=hidden", *cron)
    assert printed.startswith("schedule/nightly created\nnext: 20")
    assert printed.count("T03:00:00+0") == 3
    assert "0 3 * * * Europe/Berlin" in schedule(cli, "list")
    assert schedule(cli, "pause", "nightly") == "schedule/nightly paused\n"
    run_id = schedule(cli, "trigger", "nightly").strip()
    assert f"run {run_id} is unfinished" in schedule(cli, "trigger", "nightly", code=5)
    assert "no executor is connected" in cli("jobs", "status", run_id).stdout
    described = schedule(cli, "describe", "nightly")
    assert f": {run_id} PENDING\n" in described
    assert "backup to=nas\n" in described
    assert "hidden" not in described
    assert ["catch-up", "1h"] in map(str.split, described.splitlines())
    assert schedule(cli, "resume", "nightly", "-o", "name") == "schedule/nightly\n"
    assert schedule(cli, "remove", "nightly") == "schedule/nightly deleted\n"
    schedule(cli, "describe", "nightly", code=3)


def test_a_date_at_the_end_of_the_calendar_leaves_the_list_readable(cli: Cli, job: str) -> None:
    """Its local time overflowed after it was stored, and then no user could list schedules."""
    date = ("--at", "9999-12-31T23:00Z", "--time-zone", "Asia/Tokyo")
    assert "next: 9999-12-31T23:00:00+00:00" in schedule(cli, "create", "never", job, "to=a", *date)
    assert "never" in schedule(cli, "list")
    schedule(cli, "remove", "never")


def test_a_deleted_job_names_its_schedules_and_triggers(cli: Cli, tmp_path: Path) -> None:
    """Nothing said that they start no more runs."""
    file = tmp_path / "report.json"
    file.write_text(json.dumps({"name": "report", "command": ["true"]}))
    assert cli("jobs", "create", "--job-path", str(file)).returncode == 0
    schedule(cli, "create", "weekly", "report", "--cron", "@weekly")
    assert "problem" not in schedule(cli, "describe", "weekly")
    assert cli("jobs", "triggers", "create", "on-push", "report").returncode == 0
    deleted = cli("jobs", "delete", "report")
    assert (deleted.returncode, deleted.stdout) == (0, "job/report deleted\n")
    assert "`decube jobs schedule remove weekly`" in deleted.stderr
    assert "`decube jobs triggers remove on-push`" in deleted.stderr
    assert cli("jobs", "triggers", "remove", "on-push").returncode == 0
    assert "job report does not exist: publish it" in schedule(cli, "describe", "weekly")
    schedule(cli, "remove", "weekly")


def test_describe_names_a_missing_job_of_a_step(cli: Cli) -> None:
    """It checked only the workflow, although no run can start."""
    jobs = """
    - {name: inner, command: ["true"]}
    - {name: middle, steps: [{name: a, job: inner}]}
    - {name: outer, steps: [{name: b, command: ["true"]}, {name: c, job: middle}]}
    """
    assert cli("jobs", "create", "-f", "-", typed=jobs).returncode == 0
    schedule(cli, "create", "nested", "outer", "--cron", "@yearly")
    assert "problem" not in schedule(cli, "describe", "nested")
    assert cli("jobs", "delete", "inner").returncode == 0
    assert "job inner of step a in middle does not exist" in schedule(cli, "describe", "nested")
    schedule(cli, "remove", "nested")


def test_an_update_warns_about_the_schedules_that_it_stops(cli: Cli, tmp_path: Path) -> None:
    file, definition = tmp_path / "clean.json", {"name": "clean", "command": ["true"]}
    file.write_text(json.dumps(definition))
    assert cli("jobs", "create", "-f", str(file)).stderr == ""
    schedule(cli, "create", "yearly", "clean", "--cron", "@yearly")
    variables = {"args": [{"name": "scope", "required": True}]}
    file.write_text(json.dumps({**definition, "env_vars": variables}))
    warning = "warning: schedule yearly cannot start job clean: parameter scope is required"
    for command, code in ((("diff",), 1), (("jobs", "update"), 0)):
        done = cli(*command, "-f", str(file))
        assert (done.returncode, done.stderr) == (code, f"decube: {warning}\n")
    schedule(cli, "remove", "yearly")


def test_a_mistake_is_explained(cli: Cli, job: str) -> None:
    cron = ("--cron", "0 3 * * mo")
    assert "the day-of-week 'mo' is wrong" in schedule(
        cli, "create", "x", job, "to=nas", *cron, code=2
    )
    assert "to is required" in schedule(cli, "create", "x", job, "--cron", "@daily", code=2)
    assert "is not NAME=VALUE" in schedule(
        cli, "create", "x", job, "to", "--cron", "@daily", code=2
    )
    assert "set either cron or at" in schedule(cli, "create", "x", job, "to=nas", code=2)


def test_a_run_starts_by_itself_at_its_time(cli: Cli, job: str) -> None:
    at = rfc3339(SystemClock().now() + timedelta(seconds=25))
    schedule(cli, "create", "once", job, "to=nas", "--at", at)
    found = {}

    def has_run() -> bool:
        found.update(json.loads(schedule(cli, "describe", "once", "-o", "json")))
        return bool(found["last_run"])

    wait_until(has_run, f"the run of {at}")
    assert found["last_time"] == at


def test_a_job_is_deleted_on_a_server_without_triggers() -> None:
    """The command failed after the deletion, when it looked for the job's triggers."""

    def respond(request: BaseHTTPRequestHandler) -> None:
        if request.command == "DELETE":
            send(request, b'{"deleted": true}')
        elif request.path.endswith("/local-access"):
            send(request, b'{"file": "", "proof": ""}')
        else:
            send(request, b'{"error": {"code": "unknown_route", "message": "no route"}}', 404)

    with responding(respond) as address:
        cli = Cli({"DECUBE_ADDRESS": address}, reason="this stand-in for a server has no users")
        deleted = cli("jobs", "delete", "report")
    assert (deleted.returncode, deleted.stdout) == (0, "job/report deleted\n"), deleted.stderr


@pytest.mark.parametrize("value", ["0", "745h"])
def test_a_catch_up_out_of_bounds_is_named_by_its_flag(cli: Cli, job: str, value: str) -> None:
    """The error named `catch_up_seconds`, which only the API has."""
    options = ("--cron", "@daily", "--catch-up", value)
    error = schedule(cli, "create", "late", job, "to=nas", *options, code=2)
    assert f"--catch-up {value} is out of bounds: 1m to 744h" in error
