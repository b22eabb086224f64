"""`decube jobs steps`, `approve` and `reject`: follow a workflow's run, and decide on its steps."""

import sys
from contextlib import closing
from typing import Annotated, Literal, TextIO

from cyclopts import Parameter

from decube.cli.jobs.arguments import parse_arguments
from decube.cli.jobs.client import job_client
from decube.cli.jobs.namespaces import (
    JobServer,
)
from decube.cli.jobs.runs import RUN, exit_code_for_run, parse_run_id, report_failure
from decube.cli.jobs.step_logs import LogSelection, StepLogs
from decube.cli.jobs.step_tree import StepProgress, print_tree
from decube.cli.jobs.workflow import StepEntry, Workflow, poll_workflow, read_workflow
from decube.cli.options import Output
from decube.cli.parsing.values import ALLOW_EMPTY
from decube.cli.resources import Object
from decube.cli.terminal.live_region import can_redraw
from decube.cli.terminal.output import OutputFormat, print_line, print_object
from decube.client.rest import RestClient
from decube.kit.errors import Conflict, Denied, Invalid

StepName = Annotated[str, Parameter(help="The step; needed only if several await approval.")]
Comment = Annotated[
    str,
    Parameter(name=["--comment", "-m"], help="The reason, which is shown with the step."),
    ALLOW_EMPTY,
]


def steps(
    run: str,
    /,
    *,
    watch: Annotated[
        bool,
        Parameter(
            name=["--watch", "-w"],
            negative=(),
            help="Show changes until the run ends, and exit with its exit code.",
        ),
    ] = False,
    server: JobServer = JobServer(),
    output: Output = "table",
) -> int:
    """Show the steps of a workflow's run, with the result of each machine and item.

    With --watch a terminal shows a live tree, and a pipe gets a line for each
    change. `-o name` prints the runs of the steps.

    For example:

        decube jobs steps 1851234567890123456
        decube jobs steps 1851234567890123456 --watch
    """
    client = job_client(server)
    workflow = _read_steps(client, run)
    if not watch:
        _print_workflow(workflow, output)
        return 0
    progress = sys.stdout if output == "table" else sys.stderr
    workflow = follow_workflow(client, workflow.run["id"], progress)
    if output != "table":
        _print_workflow(workflow, output)
    report_failure(workflow.run)
    return exit_code_for_run(workflow.run)


def approve(
    run: str,
    step: StepName = "",
    /,
    *values: Annotated[str, Parameter(help="What the approval asks for, as NAME=VALUE.")],
    comment: Comment = "",
    server: JobServer = JobServer(),
    output: Output = "table",
) -> None:
    """Approve a step of a workflow's run, so that the run continues.

    You need the role edit and must be a member of a group that the step names, and
    somebody else must have started the run. Exit code 5 if no step awaits approval.
    `decube jobs steps` shows what you approve, and which values the step asks for.

    For example:

        decube jobs approve 1851234567890123456
        decube jobs approve 1851234567890123456 production -m "tested on staging"
        decube jobs approve 1851234567890123456 percent=10 ticket=OPS-7
    """
    if "=" in step:  # no step has such a name
        step, values = "", (step, *values)
    body = {"comment": comment, "values": parse_arguments(values)}
    _decide(job_client(server), run, step, "approve", body=body, output=output)


def reject(
    run: str,
    step: StepName = "",
    /,
    *,
    comment: Comment = "",
    server: JobServer = JobServer(),
    output: Output = "table",
) -> None:
    """Reject a step of a workflow's run, so that the step fails.

    Those who may approve a step may also reject it. Exit code 5 if no step awaits
    approval.

    For example:

        decube jobs reject 1851234567890123456 -m "not before the sale ends"
    """
    _decide(job_client(server), run, step, "reject", body={"comment": comment}, output=output)


def follow_workflow(
    client: RestClient, run_id: str, progress: TextIO, log: TextIO | None = None
) -> Workflow:
    """Show the steps of a run until it has finished, and print their logs to `log`."""
    # A program that reads the log, such as `tee`, would write into the redrawn lines.
    is_live = can_redraw(progress) and (log is None or log.isatty())
    tree = StepProgress(progress, is_live=is_live)
    logs = None if log is None else StepLogs(client, LogSelection(), log, tree.region)
    with closing(tree.region):
        for workflow in poll_workflow(client, run_id, tree.notify):
            if logs is not None:
                logs.follow_new(workflow)
            tree.update(workflow)
    return workflow


def _read_steps(client: RestClient, run: str) -> Workflow:
    workflow = read_workflow(client, parse_run_id(run))
    if not workflow.steps:
        raise Invalid(
            f"run {workflow.run['id']} has no steps: {workflow.run['job']} is not a workflow",
            field="run",
            hint=f"`decube jobs status {workflow.run['id']}` shows it",
        )
    return workflow


def _print_workflow(workflow: Workflow, output: OutputFormat) -> None:
    if output == "table":
        print_tree(workflow)
    elif output == "name":
        for entry in workflow.entries():
            for run in entry.step["runs"]:
                if run["id"]:
                    RUN.print_item(run, output)
    else:
        print_object(workflow._asdict(), output)


def _decide(
    client: RestClient,
    run: str,
    path: str,
    decision: Literal["approve", "reject"],
    *,
    body: Object,
    output: OutputFormat,
) -> None:
    try:
        workflow = _read_steps(client, run)
    except Denied as denial:
        if denial.details.get("role") != "view":
            raise
        # The server names the role for this read, which is not enough for the decision.
        raise Denied(
            denial.message.replace("the role view", "the role edit"),
            hint=str(denial.details.get("hint", "")).replace("grant view ", "grant edit "),
        ) from denial
    entry = workflow.find(path) if path else _only_awaiting_step(workflow)
    route = f"{RUN.path(entry.run_id)}/steps/{entry.step['name']}/{decision}"
    response = client.call("POST", route, body=body)
    if output == "table":
        verb = "approved" if decision == "approve" else "rejected"
        print_line(f"step {entry.path} of run {workflow.run['id']} {verb}")
    elif output == "name":
        RUN.print_item(workflow.run, output)
    else:
        print_object(response, output)


def _only_awaiting_step(workflow: Workflow) -> StepEntry:
    run_id = workflow.run["id"]
    awaiting = [entry for entry in workflow.entries() if entry.step["state"] == "AWAITING_APPROVAL"]
    if not awaiting:
        raise Conflict(
            f"no step of run {run_id} awaits approval",
            hint=f"`decube jobs steps {run_id}` shows their states",
        )
    if len(awaiting) > 1:
        raise Invalid(
            f"{len(awaiting)} steps of run {run_id} await approval",
            field="step",
            hint=f"name one: {', '.join(entry.path for entry in awaiting)}",
        )
    return awaiting[0]
