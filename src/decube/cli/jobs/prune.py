"""`decube jobs prune`."""

import math
from typing import Annotated

from cyclopts import Parameter

from decube.cli.jobs.client import job_client
from decube.cli.jobs.namespaces import JobServer
from decube.cli.options import Output
from decube.cli.terminal.confirmation import Yes, confirm
from decube.cli.terminal.output import print_line, print_object
from decube.client.routes import RUNS
from decube.kit.durations import parse_duration
from decube.kit.errors import Invalid


def prune(
    *,
    older_than: Annotated[
        str, Parameter(help="Only runs that ended this long ago, like 7d or 12h; 0 means all.")
    ],
    yes: Yes = False,
    server: JobServer = JobServer(),
    output: Output = "table",
) -> None:
    """Delete the logs and files of a team's finished runs, to free its quota.

    Old uploads are deleted too. The runs stay in the history, and files that an
    unfinished run needs are kept.

    For example:

        decube jobs prune -n shop --older-than 7d
    """
    if not (namespace := server.default_namespace):
        hint = "the logs and files of global jobs expire after jobs.history"
        raise Invalid("give the team's --namespace", field="namespace", hint=hint)
    query = {"namespace": namespace, "older_than_seconds": str(_parse_age_s(older_than))}
    client, totals = job_client(server), {"runs": 0, "uploads": 0}
    confirm(f"delete the logs and files of {namespace} that are older than {older_than}", yes=yes)
    while True:
        page = client.call("POST", f"{RUNS}/prune", query=query)
        totals = {name: count + page[name] for name, count in totals.items()}
        if not page["continue"]:
            break
        query["continue"] = page["continue"]
    if output in ("json", "yaml"):
        print_object(totals, output)
    else:
        print_line(f"pruned runs: {totals['runs']}, deleted uploads: {totals['uploads']}")


def _parse_age_s(text: str) -> int:
    """Require a unit, because 7 seconds in place of 7 days would delete everything."""
    try:
        seconds = parse_duration(text).seconds
    except ValueError as error:
        raise Invalid(f"--older-than: {error}", field="older_than") from error
    if seconds < 0:
        raise Invalid(f"--older-than {text} is negative", field="older_than")
    return math.ceil(seconds)
