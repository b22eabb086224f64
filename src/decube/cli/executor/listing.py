"""`decube executor list`: prints the connected executors."""

from typing import Final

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


def list_executors(*, server: Server = Server(), output: Output = "table") -> None:
    """List the connected executors, with their running jobs, capacity and namespaces.

    For example:

        decube executor list
        decube executor list -o json
    """
    executors = job_client(server).call("GET", EXECUTOR.route)["executors"]
    EXECUTOR.print_listing(Listing(executors), output)
