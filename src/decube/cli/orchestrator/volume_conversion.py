"""`decube volumes convert`."""

from typing import TYPE_CHECKING, Annotated, Literal

from cyclopts import Parameter

from decube.cli.kubernetes.options import Cluster, Session
from decube.cli.options import Output

if TYPE_CHECKING:
    from decube.backups.types import Move


def convert(
    claim: Annotated[str, Parameter(help="NAME or NAMESPACE/NAME of the claim.")],
    /,
    *,
    to: Annotated[
        Literal["sized", "growing", "directory"] | None,
        Parameter(help="The new kind; by default sized if the claim asks for that, else growing."),
    ] = None,
    keep_source: Annotated[
        bool, Parameter(negative=(), help="Keep the old copy, as a Released volume.")
    ] = False,
    ignore_budgets: Annotated[
        bool, Parameter(negative=(), help="Stop the pods despite their disruption budgets.")
    ] = False,
    dry_run: Annotated[bool, Parameter(negative=(), help="Only show what would happen.")] = False,
    wait: Annotated[
        bool, Parameter(help="Wait for the end; it also continues without this command.")
    ] = True,
    cluster: Cluster = Cluster(),
    output: Output = "table",
) -> None:
    """Give a volume snapshots or a size limit, with a short stop of its pods.

    A sized volume has the size of its claim as a limit. A growing one can fill
    the disk, as a directory can. Both have snapshots; a directory is faster.
    The files are copied as in a move, so the node needs room for them twice.

    For example:

        decube volumes convert data -n shop
        decube volumes convert data -n shop --to sized
    """
    from decube.backups.types import MoveRequest
    from decube.cli.orchestrator.operations import moves

    request = MoveRequest(
        volume="", kind=to or "auto", keeps_source=keep_source, ignores_budgets=ignore_budgets
    )

    async def work(session: Session) -> list[Move]:
        claims = await moves.select_claims(session, claim, "")
        plans = await moves.plan_moves(session, claims, request)
        return plans if dry_run else await moves.run_moves(session, plans, wait=wait)

    results = cluster.run(work)
    moves.print_moves(results, output)
    moves.require_success(results)
