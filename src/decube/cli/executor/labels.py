"""`decube executor labels`: lists and releases the labels that only tokens can grant."""

from typing import Final

from cyclopts import App

from decube.cli.jobs.client import job_client
from decube.cli.options import Output, Server
from decube.cli.resources import Listing, RestResource
from decube.cli.terminal.table import Columns
from decube.client.routes import EXECUTOR_LABELS
from decube.kit.errors import NotFound
from decube.model.names import quoted

app = App(
    name="labels", help="List and release the labels that only tokens can grant.", version_flags=[]
)

_LABEL: Final = RestResource(
    name="label",
    route=EXECUTOR_LABELS,
    identity="label",
    form="KEY=VALUE",
    columns=Columns(("LABEL", "GRANTED TO"), required=2),
    row=lambda reserved: (reserved["label"], ",".join(reserved["executors"]) or "-"),
)


@app.command(name="list")
def list_labels(*, server: Server = Server(), output: Output = "table") -> None:
    """List the reserved labels, with the executors whose tokens grant them.

    `decube access tokens create --executor NAME --label KEY=VALUE` reserves one.

    For example:

        decube executor labels list
    """
    labels = job_client(server).call("GET", EXECUTOR_LABELS)["labels"]
    _LABEL.print_listing(Listing(labels), output)


@app.command
def release(label: str, /, *, server: Server = Server(), output: Output = "table") -> None:
    """Let every executor claim a label again. Exit code 3 if it is not reserved.

    Revoke the tokens that grant it first.

    For example:

        decube executor labels release zone=a
    """
    if not job_client(server).call("DELETE", EXECUTOR_LABELS, query={"label": label})["deleted"]:
        raise NotFound(
            f"the label {quoted(label)} is not reserved",
            hint="`decube executor labels list` shows those that are",
        )
    _LABEL.print_done({"label": label, "executors": []}, "released", output)
