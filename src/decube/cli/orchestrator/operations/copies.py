"""`decube volumes promote`, and the copies in `decube volumes list`."""

from typing import TYPE_CHECKING, Annotated

from cyclopts import Parameter

from decube.cli.kubernetes.options import Cluster, Session
from decube.cli.options import Output
from decube.cli.terminal.confirmation import ask, is_interactive
from decube.cli.terminal.errors import report
from decube.cli.terminal.output import print_line, print_object
from decube.kit.errors import DecubeError, NotFound, Unimplemented

if TYPE_CHECKING:
    from decube.replicas.types import Copy, Failover, PromoteRequest


def promote(
    claim: Annotated[str, Parameter(help="NAME or NAMESPACE/NAME of the claim.")],
    /,
    *,
    accept_loss: Annotated[
        bool, Parameter(negative=(), help="Continue without the writes that the copy lacks.")
    ] = False,
    dry_run: Annotated[bool, Parameter(negative=(), help="Only show what would happen.")] = False,
    cluster: Cluster = Cluster(),
    output: Output = "table",
) -> None:
    """Start the pods of a replicated volume on its copy.

    If the volume's node runs, the pods stop for a moment, and nothing is lost.
    Otherwise it says how old the copy is, and asks first. The files of that node
    are then kept as a deleted volume. Volumes that share a pod switch together.

    For example:

        decube volumes promote data -n shop --dry-run
        decube volumes promote data -n shop --accept-loss
    """
    import msgspec

    from decube.cli.orchestrator.operations.moves import select_claims
    from decube.replicas.types import PromoteRequest, describe_seconds

    ((namespace, name),) = cluster.run(lambda session: select_claims(session, claim, ""))
    dry = PromoteRequest(volume=name, is_dry_run=True, accepts_loss=accept_loss)
    result = cluster.run(lambda session: _post(session, namespace, dry))
    if not dry_run:
        if not (result.is_lossless or accept_loss) and is_interactive():
            report(f"the copy on {result.target} is {describe_seconds(result.lost_s or 0)} old")
            accept_loss = ask("Continue without the later writes?")
        request = PromoteRequest(volume=name, accepts_loss=accept_loss)
        result = cluster.run(lambda session: _run(session, namespace, request))
    if output in ("json", "yaml"):
        print_object(msgspec.to_builtins(result), output)
    elif output == "name":
        print_line(result.id)
    elif dry_run:
        print_line(f"would switch {result.subject}; {result.describe_loss('would be')}")
    else:
        print_line(f"switched {result.subject}; {result.describe_loss()}")


async def read_copies(session: Session, namespace: str) -> dict[str, Copy]:
    """Return the copies of a namespace or of all, by `NAMESPACE/CLAIM`, if they can be known."""
    import msgspec

    from decube.replicas.types import REPLICAS_PATH, CopyList

    try:
        response = await session.api.call("GET", REPLICAS_PATH + (namespace or "_"))
    except DecubeError:  # for example, an older server
        return {}
    return {f"{c.namespace}/{c.claim}": c for c in msgspec.convert(response, CopyList).copies}


async def _run(session: Session, namespace: str, request: PromoteRequest) -> Failover:
    import msgspec

    from decube.cli.operations.api import wait_for_end
    from decube.replicas.types import REPLICAS_PATH, CopyList

    started = await _post(session, namespace, request)
    ended = await wait_for_end(session, started.status())
    if ended.phase != "Succeeded":
        raise DecubeError(f"cannot switch {started.subject}: {'; '.join(ended.errors)}")
    listed = msgspec.convert(await session.api.call("GET", REPLICAS_PATH + namespace), CopyList)
    return next(failover for failover in listed.failovers if failover.id == started.id)


async def _post(session: Session, namespace: str, request: PromoteRequest) -> Failover:
    import msgspec

    from decube.replicas.types import REPLICAS_PATH, Failover

    try:
        response = await session.api.call("POST", f"{REPLICAS_PATH}{namespace}/promote", request)
    except NotFound as error:
        if "resource" in error.details:
            raise
        raise Unimplemented("the server has no replicated volumes: upgrade it") from None
    return msgspec.convert(response, Failover)
