"""`decube jobs logs` and `getlogs`: print the log of a run, or those of a workflow's steps."""

import sys
from contextlib import closing
from typing import Annotated, TextIO

from cyclopts import Parameter

from decube.cli.jobs.client import job_client
from decube.cli.jobs.log_stream import LogStream
from decube.cli.jobs.namespaces import (
    JobServer,
)
from decube.cli.jobs.runs import RUN, parse_run_id
from decube.cli.jobs.step_logs import LogSelection, StepLogs
from decube.cli.jobs.workflow import poll_workflow, read_workflow
from decube.cli.parsing.values import ALLOW_EMPTY
from decube.cli.terminal.errors import report
from decube.cli.terminal.live_region import LiveRegion
from decube.cli.terminal.log_printer import LogPrinter
from decube.client.rest import RestClient
from decube.kit.errors import Denied, Invalid

Follow = Annotated[
    bool,
    Parameter(name=["--follow", "-f"], negative=(), help="Print new output until the run ends."),
]


def getlogs(
    *,
    job_id: Annotated[str, Parameter(help="The id of the run.")],
    follow: Follow = False,
    server: JobServer = JobServer(),
) -> int:
    """Print the whole output of a run so far, with the option of Octavius.

    For example:

        decube jobs getlogs --job-id 1851234567890123456 -f
    """
    return print_log(job_client(server), job_id, LogSelection(), follow=follow)


def logs(
    run: str,
    /,
    *,
    follow: Follow = False,
    tail: Annotated[int | None, Parameter(help="Only this number of last lines.")] = None,
    attempt: Annotated[int, Parameter(help="An earlier attempt; by default the latest.")] = 0,
    step: Annotated[str, Parameter(help="Only this step of a workflow."), ALLOW_EMPTY] = "",
    machine: Annotated[
        str, Parameter(help="Only steps on the executor with this name."), ALLOW_EMPTY
    ] = "",
    item: Annotated[str, Parameter(help="Only this item of a loop.")] = "",
    server: JobServer = JobServer(),
) -> int:
    """Print the output of a run.

    A terminal shows control characters other than colours as text. Files and
    pipes get the bytes as the job wrote them.

    A workflow has a log for each step, machine and item. Each line starts with
    their names, unless --step, with --machine or --item, selects a single log.

    For the output of a pod, use `decube logs`.

    For example:

        decube jobs logs 1851234567890123456 --tail 20 -f
        decube jobs logs 1851234567890123456 --attempt 1 > first.log
        decube jobs logs 1851234567890123456 --step deploy --machine web-3
    """
    query = {}
    if tail is not None:
        query["tail"] = str(tail)
    if attempt:
        query["attempt"] = str(attempt)
    return print_log(
        job_client(server), run, LogSelection(step, machine, query, item), follow=follow
    )


def print_log(client: RestClient, run: str, selection: LogSelection, *, follow: bool) -> int:
    """Print the selected logs of a run, and return the exit code. By default, retries follow."""
    run_id = parse_run_id(run, pointer="jobs logs")
    if _is_workflow(client, run_id):
        return _print_step_logs(client, run_id, selection, follow=follow)
    if selection.step or selection.machine or selection.item:
        raise Invalid(f"run {run_id} has no steps: omit --step, --machine and --item", field="step")
    stream = LogStream(client, run_id, selection.query, LogPrinter(sys.stdout))
    try:
        if follow:
            stream.follow(is_known=False)
        else:
            stream.print_stored()
    finally:
        stream.printer.end()
    return 0


def _is_workflow(client: RestClient, run_id: str) -> bool:
    try:
        return bool(client.call("GET", RUN.path(run_id))["run"].get("is_workflow"))
    except Denied:
        # A role can allow reading logs, but not runs.
        return False


def _print_step_logs(
    client: RestClient, run_id: str, selection: LogSelection, *, follow: bool
) -> int:
    region = LiveRegion(sys.stderr)
    printer = StepLogs(client, selection, sys.stdout, region)
    if not follow:
        workflow = read_workflow(client, run_id)
        selection.validate(workflow)
        printer.print_so_far(workflow)
        return printer.exit_code
    with closing(region):
        for workflow in poll_workflow(client, run_id, report):
            selection.validate(workflow)
            printer.follow_new(workflow)
            if selection.is_over(workflow):
                break
    return printer.exit_code


def follow_to_end(
    client: RestClient, run: str, output: TextIO, seen: dict[str, str] | None = None
) -> None:
    """Follow the log of an existing run to its end, reconnecting if the server restarts.

    `seen` holds the attempt and the offset up to which the log is already printed.
    """
    stream = LogStream(client, run, {}, LogPrinter(output))
    stream.query = seen or {}
    try:
        stream.follow(is_known=True)
    finally:
        stream.printer.end()
