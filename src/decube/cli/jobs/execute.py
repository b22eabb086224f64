"""`decube jobs run` and `execute`: queue a run, and wait for its result."""

import contextlib
import sys
import threading
from collections.abc import Sequence
from pathlib import Path
from typing import Annotated, Final, TextIO

from cyclopts import Parameter

from decube.cli.jobs.arguments import parse_argument_lists, parse_arguments, read_argument_file
from decube.cli.jobs.choices import Machines
from decube.cli.jobs.client import job_client
from decube.cli.jobs.logs import follow_to_end
from decube.cli.jobs.namespaces import (
    JobServer,
    in_namespace_of,
)
from decube.cli.jobs.output import JOB
from decube.cli.jobs.runs import RUN, exit_code_for_run, report_failure
from decube.cli.jobs.steps import follow_workflow
from decube.cli.options import Output
from decube.cli.parsing.values import ALLOW_EMPTY
from decube.cli.resources import Object
from decube.cli.terminal.errors import report, report_error
from decube.cli.terminal.output import OutputFormat, print_line
from decube.client.rest import RestClient
from decube.client.routes import RUNS
from decube.kit.errors import DecubeError, Exhausted, NotLeader, Unavailable

_WAIT_S_MAX: Final = 20
_LATE_REASON_S: Final = 2.0
"""Some reasons for a pending run, such as an unset secret, appear only at its first dispatch."""

ParameterFile = Annotated[
    Path | None,
    Parameter(
        name=["--file", "-f"],
        allow_leading_hyphen=True,
        help="YAML with parameters, see `decube jobs template`; - is standard input. NAME=VALUE "
        "counts before it.",
    ),
]
Uploads = Annotated[
    tuple[str, ...],
    Parameter(negative=(), help="A parameter of the type file, as NAME=PATH; can be repeated."),
]


def run(
    job: str,
    /,
    *arguments: str,
    file: ParameterFile = None,
    upload: Uploads = (),
    machines: Machines = Machines(),
    wait: Annotated[
        bool,
        Parameter(
            name=["--wait", "-w"],
            negative=(),
            help="Print the log, and exit with the exit code of the job. With -o, the log is on "
            "stderr.",
        ),
    ] = False,
    priority: Annotated[int | None, Parameter(help="0 to 100; by default that of the job.")] = None,
    idempotency_key: Annotated[
        str,
        Parameter(help="With the same key, a repeated command queues no second run."),
        ALLOW_EMPTY,
    ] = "",
    callback_url: Annotated[str, Parameter(help="This URL gets the result."), ALLOW_EMPTY] = "",
    server: JobServer = JobServer(),
    output: Output = "table",
) -> int:
    """Run a job with parameters, and print the id of the run.

    With --wait the exit code is that of the job; 124 after its timeout, 130 if
    somebody cancelled it. Ctrl-C only stops waiting: `decube jobs cancel` stops
    the run. For a workflow, --wait prints the logs of all steps, and shows their
    states on stderr.

    To run an image in a pod, use `decube run`.

    For example:

        decube jobs run hello name=Ann
        decube jobs run -n shop deploy version=2
        decube jobs run backup -f parameters.yaml --wait
        decube jobs run import --upload orders=orders.csv
        decube jobs run restart --machine-selector zone=a
    """
    client, job = job_client(server), JOB.parse(job, server)
    body = {
        "job": job,
        **machines.body(),
        "arguments": _collect_arguments(client, job, file, arguments, upload),
        "priority": priority,
        "idempotency_key": idempotency_key,
        "callback_url": callback_url,
    }
    queued = client.call("POST", in_namespace_of(job, RUNS), body=body)["run"]
    if not wait:
        if output == "table":
            print_line(queued["id"])
            _report_pending_reason(queued)
        else:
            RUN.print_item(queued, output)
        return 0
    return wait_for_run(client, queued, output)


def wait_for_run(client: RestClient, queued: Object, output: OutputFormat) -> int:
    """Print the log of a new run until it has ended, and return its exit code."""
    report(f"run {queued['id']} is queued")
    finished = _follow_run(client, queued, sys.stdout if output == "table" else sys.stderr)
    if output != "table":
        RUN.print_item(finished, output)
    report_failure(finished)
    return exit_code_for_run(finished)


def execute(
    *,
    job_name: Annotated[str, Parameter(help="The job.")],
    args: Annotated[
        tuple[str, ...],
        Parameter(negative=(), help="Parameters as NAME=VALUE,NAME=VALUE; can be repeated."),
        ALLOW_EMPTY,
    ] = (),
    server: JobServer = JobServer(),
    output: Output = "table",
) -> None:
    """Run a job, with the options and output of Octavius.

    `decube jobs run` is shorter, and can wait for the result.

    For example:

        decube jobs execute --job-name hello --args name=Ann,surname=Lee
    """
    client = job_client(server)
    arguments = parse_argument_lists(args)
    if output == "table":
        report(f"Job {job_name} is being added to pending list")
    job = JOB.parse(job_name, server)
    body = {"job": job, "arguments": arguments}
    queued = client.call("POST", in_namespace_of(job, RUNS), body=body)["run"]
    if output != "table":
        RUN.print_item(queued, output)
        return
    report("Job has been added to pending list successfully.")
    report(f"You can see the execution logs using getlogs --job-id {queued['id']}")
    print_line(queued["id"])
    _report_pending_reason(queued)


def _collect_arguments(
    client: RestClient, job: str, file: Path | None, words: Sequence[str], uploads: Sequence[str]
) -> dict[str, str]:
    """Return the arguments of a run from all sources, and upload its files."""
    arguments = {**read_argument_file(file), **parse_arguments(words)}
    if not uploads:
        return arguments
    from decube.cli.jobs.files import upload_files

    parse_arguments((*words, *uploads))  # rejects a name that both have
    return arguments | upload_files(client, job, uploads)


def _report_pending_reason(queued: Object) -> None:
    if queued["reason"]:
        report(f"it waits: {queued['reason']}")


def _follow_run(client: RestClient, queued: Object, log: TextIO) -> Object:
    """Print a run's log until its end, and return the finished run."""
    run_id = queued["id"]
    late_reason_timer = threading.Timer(
        _LATE_REASON_S, _fetch_and_report_pending_reason, (client, run_id)
    )
    late_reason_timer.daemon = True
    try:
        if queued.get("is_workflow"):
            return follow_workflow(client, run_id, sys.stderr, log).run
        _report_pending_reason(queued)
        if not queued["reason"]:
            late_reason_timer.start()
        try:
            follow_to_end(client, run_id, log)
        except DecubeError as error:
            # For example, only another server has the log. The result counts.
            report_error(error)
        return _wait_until_finished(client, run_id)
    except KeyboardInterrupt:
        report(
            f"run {run_id} continues",
            f"`decube jobs logs {run_id} -f` follows it, `decube jobs cancel {run_id}` stops it",
        )
        raise
    finally:
        late_reason_timer.cancel()


def _wait_until_finished(client: RestClient, run_id: str) -> Object:
    """Long-poll a run until it has finished, retrying while the server is unavailable."""
    from decube.kit.backoff import Backoff, BackoffPolicy

    backoff = Backoff(BackoffPolicy(max_s=2.0))
    wait_s = min(_WAIT_S_MAX, max(1, int(client.timeout_s / 2)))
    while True:
        try:
            run: Object = client.call("GET", RUN.path(run_id), query={"wait": str(wait_s)})["run"]
        except (Unavailable, NotLeader, Exhausted) as error:
            if not backoff.failures:
                report(f"{error.message}; trying again")
            threading.Event().wait(backoff.next_delay_s())
            continue
        if run["finished_at"]:
            return run
        backoff.reset()


def _fetch_and_report_pending_reason(client: RestClient, run_id: str) -> None:
    with contextlib.suppress(DecubeError):
        run = client.call("GET", f"{RUNS}/{run_id}")["run"]
        if run["state"] == "PENDING":
            _report_pending_reason(run)
