"""The option `--plan` of commands that change the cluster."""

import sys
from collections.abc import Awaitable, Callable, Sequence
from typing import TYPE_CHECKING, Annotated, Any

from cyclopts import Parameter

from decube.cli.terminal.confirmation import confirm

if TYPE_CHECKING:
    from decube.backups.types import Move
    from decube.cli.kubernetes.manifests import Definitions
    from decube.cli.kubernetes.options import Cluster, Session, WaitingCluster
    from decube.cli.kubernetes.references import ObjectRef
    from decube.plans.types import Change, Report

PlanFirst = Annotated[
    bool, Parameter(name="--plan", negative=(), help="Show the consequences, and ask first.")
]


def confirm_plan(
    cluster: Cluster | WaitingCluster,
    changes_of: Callable[[Session], Awaitable[list[Change]]],
    *,
    yes: bool,
    definitions: Definitions | None = None,
) -> None:
    """Show the plan of changes, and ask. Raises `DecubeError` unless they may be made."""
    from decube.cli.plans.changes import with_jobs
    from decube.cli.plans.output import terminal_lines
    from decube.cli.plans.planner import make_plan
    from decube.plans.api import PlanBody

    async def work(session: Session) -> Report:
        return await make_plan(session, PlanBody(changes=await changes_of(session)))

    plan = with_jobs(cluster.run(work), definitions) if definitions else cluster.run(work)
    # Beside the question: standard output has the command's own result.
    print(*terminal_lines(plan, is_wide=False), sep="\n", file=sys.stderr)
    confirm("do this harm" if plan.verdict == "harm" else "make these changes", yes=yes)


def confirm_apply(cluster: Cluster, definitions: Definitions, *, force: bool, yes: bool) -> None:
    """Like `confirm_plan`, for the objects of files."""
    from decube.cli.plans.changes import applies_of

    confirm_plan(
        cluster,
        lambda s: applies_of(s, cluster, definitions, force=force),
        yes=yes,
        definitions=definitions,
    )


def confirm_deletion(
    cluster: WaitingCluster,
    find: Callable[[Session], Awaitable[list[ObjectRef]]],
    propagation: Any,  # noqa: ANN401 - a `propagationPolicy`
    definitions: Definitions,
    *,
    ignore_not_found: bool,
    yes: bool,
) -> None:
    """Like `confirm_plan`, for the deletion of objects."""
    from decube.cli.plans.changes import deletion_of

    async def changes(session: Session) -> list[Change]:
        return [
            deletion_of(
                ref.kind, ref.namespace, ref.name, propagation, ignore_not_found=ignore_not_found
            )
            for ref in await find(session)
        ]

    confirm_plan(cluster, changes, yes=yes, definitions=definitions)


def confirm_drain(cluster: WaitingCluster, node: str, moves: Sequence[Move], *, yes: bool) -> None:
    """Like `confirm_plan`, for the drain of a node with these moves of its volumes."""
    from decube.plans.types import Drain, VolumeMove

    moved = [
        VolumeMove(namespace=move.namespace, claim=claim, node=move.target)
        for move in moves
        for claim in sorted(move.claims)
    ]

    async def changes(_: Session) -> list[Change]:
        return [Drain(node=node, moves=moved)]

    confirm_plan(cluster, changes, yes=yes)
