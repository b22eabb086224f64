"""`decube jobs schedule`: the commands that manage cron and one-time schedules."""

from collections.abc import Iterator
from functools import partial
from typing import Annotated, Any, Final, Literal

from cyclopts import App, Parameter

from decube.cli.arguments import parse_ttl_seconds
from decube.cli.jobs.arguments import parse_arguments
from decube.cli.jobs.choices import Machines
from decube.cli.jobs.client import job_client
from decube.cli.jobs.namespaces import (
    AllNamespaces,
    JobServer,
    NamespacedResource,
)
from decube.cli.jobs.output import JOB, describe_machines
from decube.cli.jobs.runs import RUN
from decube.cli.options import Output
from decube.cli.resources import Object, read_all_pages
from decube.cli.terminal.errors import report
from decube.cli.terminal.output import OutputFormat, format_pairs, print_line, print_object
from decube.cli.terminal.table import Columns, escape_controls, print_table
from decube.client.rest import RestClient
from decube.client.routes import SCHEDULES
from decube.kit.durations import Duration
from decube.kit.errors import Denied, Invalid, NotFound
from decube.model.catch_up import CATCH_UP_S_MAX, CATCH_UP_S_MIN
from decube.model.names import validate_name
from decube.model.qualified_names import beside

app = App(name="schedule", help="Run jobs at certain times.", version_flags=[])

_NEXT_SHOWN: Final = 3


def _format_cron_or_time(schedule: Object) -> str:
    if schedule["at"]:
        return f"at {schedule['at']}"
    return f"{schedule['cron']} {schedule['time_zone']}"


def _format_next_run_time(schedule: Object) -> str:
    return "paused" if schedule["paused"] else next(iter(schedule["next"]), "-")


def _schedule_table_row(schedule: Object) -> tuple[str, ...]:
    is_missed = schedule.get("last_missed_time") == schedule["last_time"]
    no_run = "missed" if is_missed else "no run"
    last = schedule["last_run"] or (no_run if schedule["last_reason"] else "-")
    return (
        schedule["name"],
        schedule["job"],
        _format_cron_or_time(schedule),
        _format_next_run_time(schedule),
        last,
    )


SCHEDULE: Final = NamespacedResource(
    name="schedule",
    route=SCHEDULES,
    check_identity=validate_name,
    identity="name",
    form="nightly",
    columns=Columns(("NAME", "JOB", "WHEN", "NEXT", "LAST RUN"), required=2),
    row=_schedule_table_row,
    key_prefix="/decube/schedules/",
)


@app.command
def create(
    name: str,
    job: str,
    /,
    *arguments: str,
    cron: Annotated[
        str, Parameter(help="Repeat: five fields like '0 3 * * MON-FRI', or a word like @daily.")
    ] = "",
    at: Annotated[
        str, Parameter(help="Run once, like 2026-12-01T08:00; local time in --time-zone.")
    ] = "",
    time_zone: Annotated[str, Parameter(help="The clock that counts, like Europe/Berlin.")] = "UTC",
    overlap: Annotated[
        Literal["skip", "queue", "replace", "allow"],
        Parameter(
            help="While an earlier run is unfinished: skip the new one, let it wait, cancel the "
            "earlier one, or allow both."
        ),
    ] = "skip",
    catch_up: Annotated[
        str, Parameter(help="How late the latest missed run may start after an outage.")
    ] = "1h",
    machines: Machines = Machines(),
    server: JobServer = JobServer(),
    output: Output = "table",
) -> None:
    """Run a job at certain times, with arguments as NAME=VALUE.

    On the days when clocks change, a daily job still runs exactly once.

    For example:

        decube jobs schedule create nightly backup to=nas --cron '0 3 * * *'
        decube jobs schedule create move migrate --at 2030-12-01T08:00
    """
    name, job = SCHEDULE.parse_with_job(name, job, server)
    body = {
        "name": name,
        "job": job,
        "arguments": parse_arguments(arguments),
        **machines.body(),
        "cron": cron,
        "at": at,
        "time_zone": time_zone,
        "overlap": overlap,
        "catch_up_seconds": _parse_catch_up_seconds(catch_up),
    }
    response = job_client(server).call("POST", SCHEDULE.route_for(name), body=body)
    for warning in response.get("warnings", ()):
        report(f"warning: {escape_controls(warning)}")
    created = response["schedule"]
    SCHEDULE.print_done(created, "created", output)
    if output == "table":
        print_line(f"next: {', '.join(created['next'][:_NEXT_SHOWN])}")


def _parse_catch_up_seconds(text: str) -> int:
    seconds = parse_ttl_seconds(text)
    if not CATCH_UP_S_MIN <= seconds <= CATCH_UP_S_MAX:
        low, high = (Duration.of_seconds(bound).short for bound in (CATCH_UP_S_MIN, CATCH_UP_S_MAX))
        raise Invalid(f"--catch-up {text} is out of bounds: {low} to {high}", field="catch_up")
    return seconds


@app.command(name="list")
def list_schedules(
    *,
    limit: Annotated[int, Parameter(help="The maximum number of schedules; 0 lists all.")] = 0,
    all_namespaces: AllNamespaces = False,
    server: JobServer = JobServer(),
    output: Output = "table",
) -> None:
    """List the schedules with their next times.

    For example:

        decube jobs schedule list
    """
    query = server.list_query(all_namespaces=all_namespaces)
    SCHEDULE.print_listing(read_all_pages(job_client(server), SCHEDULES, query, limit), output)


@app.command
def describe(
    schedule: str, /, *, server: JobServer = JobServer(), output: Output = "table"
) -> None:
    """Show a schedule, its next times, and what happened at the last one.

    For example:

        decube jobs schedule describe nightly
    """
    client, schedule = job_client(server), SCHEDULE.parse(schedule, server)
    details = client.call("GET", SCHEDULE.path(schedule))["schedule"]
    if output != "table":
        SCHEDULE.print_item(details, output)
        return
    arguments = format_pairs(details["arguments"], " ")
    rows = [
        ("name", details["name"]),
        ("job", f"{details['job']} {arguments}".strip()),
        *(
            [("problem", problem)]
            if (problem := _missing_job_warning(client, details["job"]))
            else []
        ),
        *([("machines", describe_machines(details))] if "machines" in details else []),
        ("when", _format_cron_or_time(details)),
        ("overlap", details["overlap"]),
        ("catch-up", Duration.of_seconds(details["catch_up_seconds"]).short),
        ("user", details["user"]),
        *([("paused", "yes")] if details["paused"] else []),
        *(("next", time) for time in details["next"]),
        *(
            [("last", f"{details['last_time']}: {_describe_last_launch(client, details)}")]
            if details["last_time"]
            else []
        ),
        *_times_without_a_run(details),
    ]
    print_table(("FIELD", "VALUE"), rows)


def _times_without_a_run(schedule: Object) -> Iterator[tuple[str, str]]:
    if missed := schedule.get("missed_count"):
        latest = f"{schedule['last_missed_time']}: {schedule['last_missed_reason']}"
        yield "missed", f"{missed}, most recently {latest}"
    if skipped := schedule.get("skipped_count"):
        yield "skipped", f"{skipped}, while an earlier run was executing"


def _missing_job_warning(client: RestClient, job: str) -> str:
    """Return a warning if a schedule's job, or that of a step at any depth, is missing, or ""."""
    remaining, seen = {job: ""}, set[str]()
    while remaining:
        name, use = remaining.popitem()
        seen.add(name)
        try:
            steps = client.call("GET", JOB.path(name))["job"].get("steps", ())
        except NotFound:
            return f"job {name}{use} does not exist: publish it, or remove the schedule"
        except Denied:
            continue
        for step in steps:
            if (named := beside(name, step.get("job", ""))) and named not in seen:
                remaining[named] = f" of step {step['name']} in {name}"
    return ""


def _describe_last_launch(client: RestClient, schedule: Object) -> str:
    """Describe a schedule's last launch: its run and state, or why it was skipped."""
    run_id = schedule["last_run"]
    if not run_id:
        return str(schedule["last_reason"])
    try:
        state = client.call("GET", RUN.path(run_id))["run"]["state"]
    except Denied, NotFound:
        return str(run_id)
    return f"{run_id} {state}"


@app.command
def pause(schedule: str, /, *, server: JobServer = JobServer(), output: Output = "table") -> None:
    """Start no runs until the schedule is resumed.

    For example:

        decube jobs schedule pause nightly
    """
    _post_action(schedule, "pause", "paused", server, output)


@app.command
def resume(schedule: str, /, *, server: JobServer = JobServer(), output: Output = "table") -> None:
    """Start runs again. The times of the pause are not caught up.

    You become the owner of a schedule that has left its repository, or whose
    owner has lost the right to it.

    For example:

        decube jobs schedule resume nightly
    """
    _post_action(schedule, "resume", "resumed", server, output)


@app.command
def trigger(schedule: str, /, *, server: JobServer = JobServer(), output: Output = "table") -> None:
    """Start a run now and print its id. Exit code 5 if the overlap forbids it.

    For example:

        decube jobs schedule trigger nightly
    """
    path = SCHEDULE.path(SCHEDULE.parse(schedule, server), "trigger")
    started = job_client(server).call("POST", path)
    if output in ("json", "yaml"):
        print_object(started, output)
    else:
        print_line(f"run/{started['id']}" if output == "name" else started["id"])


@app.command
def remove(
    *schedules: str,
    ignore_not_found: Annotated[
        bool, Parameter(negative=(), help="Succeed also if a schedule does not exist.")
    ] = False,
    server: JobServer = JobServer(),
    output: Output = "table",
) -> None:
    """Delete schedules. Their runs stay.

    For example:

        decube jobs schedule remove nightly
    """
    remove_one = partial(SCHEDULE.delete, job_client(server))
    names = SCHEDULE.parse_all(schedules, server)
    SCHEDULE.delete_each(names, remove_one, ignore_not_found=ignore_not_found, output=output)


def _post_action(
    schedule: str, action: str, verb: str, server: JobServer, output: OutputFormat
) -> None:
    path = SCHEDULE.path(SCHEDULE.parse(schedule, server), action)
    changed: Any = job_client(server).call("POST", path)
    SCHEDULE.print_done(changed["schedule"], verb, output)
