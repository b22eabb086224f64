"""`decube status operations`: the long operations of all kinds."""

from typing import TYPE_CHECKING, Annotated, Final

from cyclopts import App, Parameter

from decube.cli.kubernetes.options import Cluster, Session, WaitingCluster
from decube.cli.options import ObjectOutput, Output
from decube.kit.errors import DecubeError, Unavailable

if TYPE_CHECKING:
    from decube.model.operations import OperationStatus

app = App(
    name="operations",
    help="List, await and cancel backups, drains, upgrades and other long operations.",
    version_flags=[],
)
Id = Annotated[str, Parameter(help="The id that `decube status operations list` shows.")]
_WAIT_S_DEFAULT: Final = 24 * 3600.0


@app.command(name="list")
def list_operations(
    *,
    kind: Annotated[str, Parameter(help="Only this kind, such as backup or drain.")] = "",
    unfinished: Annotated[bool, Parameter(negative=(), help="Only what has not ended.")] = False,
    limit: Annotated[int, Parameter(help="The most to show, up to 1000.")] = 30,
    cluster: Cluster = Cluster(),
    output: Output = "table",
) -> None:
    """List the operations that you may see: unfinished ones, and then the newest.

    Without --namespace, these are those of the cluster and of all namespaces.

    For example:

        decube status operations list
        decube status operations list --kind backup -n shop -o json
    """
    from decube.cli.operations import api, printing

    query = {"kind": kind, "namespace": cluster.namespace, "limit": str(limit)}
    query |= {"unfinished": "true"} if unfinished else {}
    printing.print_statuses(cluster.run(lambda session: api.list_statuses(session, query)), output)


@app.command
def show(
    operation_id: Id, /, *, cluster: Cluster = Cluster(), output: ObjectOutput = "table"
) -> None:
    """Show an operation, whether you can cancel it, and what a failover does to it.

    For example:

        decube status operations show 20270108-030000-5f0c1d
    """
    from decube.cli.operations import api, printing

    found = cluster.run(lambda session: api.find_status(session, operation_id, cluster.namespace))
    printing.print_status(found, output)


@app.command
def wait(
    operation_id: Id,
    /,
    *,
    cluster: WaitingCluster = WaitingCluster(),
    output: ObjectOutput = "table",
) -> None:
    """Show the progress of an operation until its end. It fails unless that succeeds.

    The exit code is 7 if it has not ended within --timeout, by default a day.
    Neither that nor Ctrl-C cancels the operation.

    For example:

        decube status operations wait 20270108-030000-5f0c1d --timeout 10m
    """
    import asyncio

    from decube.cli.operations import api, printing

    async def work(session: Session) -> OperationStatus:
        found = await api.find_status(session, operation_id, cluster.namespace)
        timeout_s = cluster.timeout_s(_WAIT_S_DEFAULT)
        try:
            async with asyncio.timeout(timeout_s):
                return await api.wait_for_end(session, found)
        except TimeoutError:
            message = f"the {found.title} has not ended within {timeout_s:g} s"
            raise Unavailable(message, hint="it continues: wait again") from None

    ended = cluster.run(work)
    printing.print_status(ended, output)
    if ended.phase != "Succeeded":
        reason = f": {ended.errors[0]}" if ended.errors else ""
        hint = f"see `{ended.command}`" if ended.command else ""
        raise DecubeError(f"the {ended.title} is {ended.phase}{reason}", hint=hint)


@app.command
def cancel(
    operation_id: Id, /, *, cluster: Cluster = Cluster(), output: ObjectOutput = "table"
) -> None:
    """Stop an operation. Its changes stay, but a deployment is rolled back.

    For example:

        decube status operations cancel 20270108-030000-5f0c1d
    """
    from decube.cli.operations import api, printing

    async def work(session: Session) -> OperationStatus:
        found = await api.find_status(session, operation_id, cluster.namespace)
        return await api.cancel(session, found)

    printing.print_status(cluster.run(work), output)
