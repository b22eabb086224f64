"""`decube jobs retry`: run finished runs again, a workflow also from one of its steps."""

from typing import Annotated

from cyclopts import Parameter

from decube.cli.jobs.client import job_client
from decube.cli.jobs.execute import wait_for_run
from decube.cli.jobs.namespaces import JobServer
from decube.cli.jobs.runs import RUN, InDoubt, select_runs
from decube.cli.options import Output
from decube.cli.terminal.errors import report_error
from decube.cli.terminal.output import print_line, print_separator
from decube.kit.errors import Conflict, Denied, Invalid, NotFound
from decube.model.names import quoted


def retry(
    *runs: str,
    from_failed: Annotated[
        bool, Parameter(negative=(), help="Keep the results of a workflow's successful steps.")
    ] = False,
    from_step: Annotated[
        str, Parameter(help="The same, but this step and those after it run again in any case.")
    ] = "",
    wait: Annotated[
        bool,
        Parameter(
            name=["--wait", "-w"],
            negative=(),
            help="Print the log, and exit with the exit code of the job, as `jobs run` does.",
        ),
    ] = False,
    in_doubt: InDoubt = False,
    server: JobServer = JobServer(),
    output: Output = "table",
) -> int:
    """Run finished runs again, with the same parameters. Prints the new ids.

    A run that waits for a decision after a restore or a promotion ends as LOST,
    and the new one takes its place. An approval is requested again if a step before
    it runs again, or if the workflow has changed.

    For example:

        decube jobs retry 1851234567890123456
        decube jobs retry 1851234567890123456 --from-failed
        decube jobs retry 1851234567890123456 --from-step deploy --wait
        decube jobs retry --in-doubt
    """
    if argument := next((word for word in runs if "=" in word), ""):
        # Otherwise the old value would run, with its approval, before this word is rejected.
        raise Invalid(
            f"a retry keeps the parameters of its run, so it cannot take {quoted(argument)}",
            field="run",
            hint="`decube jobs run JOB NAME=VALUE` starts a run with other values",
        )
    if wait and (in_doubt or len(runs) > 1):
        raise Invalid("--wait follows one run: give a single id", field="wait")
    query = {"from_failed": "true"} if from_failed else {}
    if from_step:
        query["from_step"] = from_step
    identities = select_runs(runs, server, in_doubt=in_doubt)
    client = job_client(server)
    codes = []
    for run in identities:
        try:
            queued = client.call("POST", f"{RUN.path(run)}/retry", query=query)["run"]
        except (Conflict, Denied, Invalid, NotFound) as error:
            codes.append(report_error(error))
            continue
        if wait:
            return wait_for_run(client, queued, output)
        if output == "table":
            print_line(queued["id"])
        else:
            print_separator(output, len(identities))
            RUN.print_item(queued, output)
    return codes[0] if codes else 0
