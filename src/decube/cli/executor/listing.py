"""`decube executor list` and `remove`: the executors that the cluster knows."""

from functools import partial
from typing import Annotated, Final

from cyclopts import Parameter

from decube.cli.jobs.client import job_client
from decube.cli.options import Output, Server
from decube.cli.resources import Listing, Object, RestResource
from decube.cli.terminal.output import format_pairs
from decube.cli.terminal.table import Columns
from decube.client.routes import EXECUTORS


def _executor_table_row(executor: Object) -> tuple[str, ...]:
    labels = format_pairs(executor["labels"])
    return (
        executor["name"],
        f"{executor['running']}/{executor['capacity']}",
        labels or "-",
        executor["version"] or "-",
        executor["connected_at"],
        ",".join(executor.get("namespaces", ["GLOBAL"])) or "-",
    )


EXECUTOR: Final = RestResource(
    name="executor",
    route=EXECUTORS,
    identity="name",
    form="NAME",
    columns=Columns(
        ("NAME", "RUNNING", "LABELS", "VERSION", "CONNECTED", "NAMESPACES"), required=2
    ),
    row=_executor_table_row,
)


def list_executors(
    *,
    absent: Annotated[
        bool, Parameter(negative=(), help="List those that are down or gone instead.")
    ] = False,
    server: Server = Server(),
    output: Output = "table",
) -> None:
    """List the connected executors, with their running jobs, capacity and namespaces.

    For example:

        decube executor list
        decube executor list --absent -o json
    """
    query = {"absent": "true"} if absent else {}
    executors = job_client(server).call("GET", EXECUTOR.route, query=query)["executors"]
    EXECUTOR.print_listing(Listing(executors), output)


def remove_executors(*names: str, server: Server = Server(), output: Output = "table") -> None:
    """Forget executors that are gone, so that fan-outs no longer wait for them.

    Their tokens stay valid, and one that connects again is known again.

    For example:

        decube executor remove web-2
    """
    client = job_client(server)
    delete = partial(EXECUTOR.delete, client)
    EXECUTOR.delete_each(EXECUTOR.parse_all(names), delete, ignore_not_found=False, output=output)
