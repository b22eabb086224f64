"""`decube jobs runs`, `status` and `cancel`."""

import re
from collections.abc import Sequence
from typing import Annotated, Any, Final

from cyclopts import Parameter

from decube.cli.jobs.client import job_client
from decube.cli.jobs.namespaces import (
    AllNamespaces,
    JobServer,
    namespace_query,
)
from decube.cli.jobs.output import JOB, describe_machines, format_value
from decube.cli.jobs.step_tree import print_tree
from decube.cli.jobs.workflow import read_workflow
from decube.cli.options import Output
from decube.cli.other_meanings import join_hints, pointer_for_command
from decube.cli.parsing.values import ALLOW_EMPTY
from decube.cli.resources import Object, RestResource, read_all_pages
from decube.cli.terminal.errors import report, report_error
from decube.cli.terminal.output import format_size, print_line, print_separator
from decube.cli.terminal.table import Columns, escape_controls
from decube.client.rest import RestClient
from decube.client.routes import RUNS, USER
from decube.kit.errors import Denied, Invalid, NotFound
from decube.model.qualified_names import namespace_of

_NOT_IN_STATUS: Final = ("attempts", "files", "is_workflow", "resource_version")
_DIGITS: Final = re.compile(r"[0-9]+")
_RUN_ID: Final = re.compile(r"[1-9][0-9]{18}")
_LIMIT_DEFAULT: Final = 50
_EXIT_CODES: Final = {"SUCCEEDED": 0, "TIMED_OUT": 124, "CANCELLED": 130}
InDoubt = Annotated[
    bool,
    Parameter(
        negative=(),
        help="All runs that wait for a decision after a restore or promotion. "
        "`-n '*'` includes those of teams.",
    ),
]


def _run_table_row(run: Object) -> tuple[str, ...]:
    return (
        run["id"],
        run["job"],
        run["state"],
        run["user"] or "-",
        run["created_at"],
        run["reason"] or (f"exit code {run['exit_code']}" if run["exit_code"] else "-"),
    )


RUN: Final = RestResource(
    name="run",
    route=RUNS,
    identity="id",
    form="1851234567890123456",
    columns=Columns(
        ("ID", "JOB", "STATE", "USER", "CREATED", "REASON"), required=3, free_text="REASON"
    ),
    row=_run_table_row,
    key_prefix="/decube/runs/",
)


def parse_run_id(run: str, pointer: str = "", *, form: re.Pattern[str] = _DIGITS) -> str:
    """Return the id in an argument. `pointer` names a command with a namesake. Raises `Invalid`."""
    run_id = RUN.parse(run)
    if not form.fullmatch(run_id):
        raise Invalid(
            f'"{run}" is not the id of a run: ids have 19 digits',
            field="run",
            hint=join_hints("`decube jobs runs` shows the ids", pointer_for_command(pointer)),
        )
    return run_id


def exit_code_for_run(run: dict[str, Any]) -> int:
    """Map a finished run to the exit code of `decube jobs run --wait`."""
    if run["state"] == "FAILED" and run["exit_code"]:
        return int(run["exit_code"])
    return _EXIT_CODES.get(run["state"], 1)


def report_failure(run: dict[str, Any]) -> None:
    """Report the state, exit code and reason of a finished run, unless it succeeded."""
    if run["state"] == "SUCCEEDED":
        return
    code = "" if run["exit_code"] is None else f" with exit code {run['exit_code']}"
    reason = f": {escape_controls(run['reason'])}" if run["reason"] else ""
    hint = (
        f"`decube jobs retry {run['id']} --from-failed` repeats the steps that did not succeed, "
        "and those that a rollback has undone; without that option, all steps run again"
    )
    report(
        f"run {run['id']} ended as {run['state']}{code}{reason}",
        hint if run.get("is_workflow") and not run["parent"] else None,
    )


def runs(
    *,
    job: Annotated[str, Parameter(help="Only runs of this job."), ALLOW_EMPTY] = "",
    state: Annotated[
        str,
        Parameter(help="Only runs in this state, such as running, awaiting_approval or in_doubt."),
        ALLOW_EMPTY,
    ] = "",
    user: Annotated[str, Parameter(help="Only runs of this user."), ALLOW_EMPTY] = "",
    mine: Annotated[bool, Parameter(negative=(), help="Only your own runs.")] = False,
    selector: Annotated[
        str,
        Parameter(name=["--selector", "-l"], help="By the labels of their jobs: tier=web,!old."),
        ALLOW_EMPTY,
    ] = "",
    limit: Annotated[int, Parameter(help="The maximum number; 0 lists all.")] = _LIMIT_DEFAULT,
    all_namespaces: AllNamespaces = False,
    server: JobServer = JobServer(),
    output: Output = "table",
) -> None:
    """List runs, the newest first.

    For example:

        decube jobs runs --mine
        decube jobs runs --job backup --state failed
        decube jobs runs --namespace shop --selector tier=web
        decube jobs runs --state awaiting_approval
    """
    client = job_client(server)
    if mine:
        if user:
            raise Invalid("give either --user or --mine", field="user")
        user = _caller_name(client)
    job = job and JOB.parse(job, server)
    query = {"job": job, "state": state.upper(), "user": user, "label_selector": selector}
    query |= server.list_query(all_namespaces=all_namespaces)
    if not all_namespaces:
        query |= namespace_query(namespace_of(job))
    listing = read_all_pages(
        client, RUNS, {name: value for name, value in query.items() if value}, limit
    )
    RUN.print_listing(listing, output)


def _caller_name(client: RestClient) -> str:
    """Return the caller's user name, which is the server's owner if access control is off."""
    from decube.model.reserved_keys import OWNER_NAME

    caller = client.call("GET", USER)
    return str(caller["user"]) if caller["is_on"] else OWNER_NAME


def status(run: str, /, *, server: JobServer = JobServer(), output: Output = "table") -> None:
    """Show one run, and the steps of a workflow. Exit code 3 if it does not exist.

    For example:

        decube jobs status 1851234567890123456 -o yaml
    """
    client = job_client(server)
    details = client.call("GET", RUN.path(run))["run"]
    if output != "table":
        RUN.print_item(details, output)
        return
    for name, value in (details | {"machines": describe_machines(details)}).items():
        if value not in ("", None, {}, []) and name not in _NOT_IN_STATUS:
            print_line(f"{name.replace('_', ' ') + ':':<15} {format_value(value)}")
    for file in details.get("files", ()):
        print_line(
            f"{'file:':<15} {escape_controls(file['name'])} ({format_size(file['size_bytes'])})"
        )
    for attempt in details["attempts"]:
        print_line(f"{'attempt ' + str(attempt['number']) + ':':<15} {format_value(attempt)}")
    if details.get("is_workflow"):
        print_line("")
        print_tree(read_workflow(client, details["id"]))


def cancel(
    *runs: str,
    force: Annotated[
        bool, Parameter(negative=(), help="Also cancel the steps with which a workflow cleans up.")
    ] = False,
    in_doubt: InDoubt = False,
    server: JobServer = JobServer(),
    output: Output = "table",
) -> int:
    """Cancel runs. Their executors stop them first. Exit code 3 if one does not exist.

    A workflow stops all steps, and then runs those with `when: always`. With
    --force, these are stopped too, or do not start.

    For example:

        decube jobs cancel 1851234567890123456
        decube jobs cancel --in-doubt
    """
    query = {"force": "true"} if force else {}
    identities = select_runs(runs, server, in_doubt=in_doubt)
    client = job_client(server)
    codes = []
    for run in identities:
        try:
            cancelled = client.call("POST", f"{RUN.path(run)}/cancel", query=query)["run"]
        except (Denied, Invalid, NotFound) as error:
            codes.append(report_error(error))
            continue
        done = "is cancelled" if cancelled["finished_at"] else "is being stopped"
        if cancelled["finished_at"] and cancelled["state"] != "CANCELLED":
            done = f"has already ended as {cancelled['state']}"
        print_separator(output, len(identities))
        RUN.print_done(cancelled, done, output)
    return codes[0] if codes else 0


def select_runs(runs: Sequence[str], server: JobServer, *, in_doubt: bool) -> Sequence[str]:
    """Return the given run ids or, with `in_doubt`, runs whose outcome a rollback lost."""
    if not in_doubt:
        # The server would reject a wrong id only after the runs before it have changed.
        return [parse_run_id(run, form=_RUN_ID) for run in RUN.parse_all(runs)]
    if runs:
        raise Invalid("give either runs or --in-doubt", field="in_doubt")
    query = {"state": "IN_DOUBT", **server.list_query()}
    listing = read_all_pages(job_client(server), RUNS, query, 0)
    identities = sorted(run["id"] for run in listing.items)
    if not identities:
        report("no run waits for a decision")
    return identities
