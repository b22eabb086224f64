"""`decube drain`: asks the cluster to drain a node, and shows how far it is."""

import asyncio
from collections.abc import Callable, Iterator, Sequence
from dataclasses import asdict, dataclass
from functools import partial
from typing import Annotated, Final

from cyclopts import App, Parameter

from decube.cli.kubernetes.options import GracePeriod, Session, WaitingCluster
from decube.cli.options import Output
from decube.cli.plans.asking import PlanFirst, confirm_drain
from decube.cli.terminal.confirmation import Yes, ask, is_interactive
from decube.cli.terminal.errors import report
from decube.cli.terminal.output import print_line, print_object
from decube.kit.errors import DecubeError, Invalid, NotFound
from decube.kit.text import join_abbreviated
lazy from decube.cli.operations.following import follow_operation
lazy from decube.cli.orchestrator.operations.moves import describe_result
lazy from decube.drains.client import LeaderDrain, request_drain, request_preview
lazy from decube.drains.types import (
    TIMEOUT_S_DEFAULT,
    TIMEOUT_S_MAX,
    Drain,
    DrainPreview,
    DrainProgress,
    DrainRequest,
)
lazy from decube.kube.drain.selection import DrainRules
lazy from decube.kube.kinds import NODES
lazy from decube.kube.validation.formats import subdomain

app = App(name="drain", version_flags=[])
_NAMES_MAX: Final = 5


@Parameter(name="*")
@dataclass(frozen=True, kw_only=True)
class DrainOptions:
    """The options that decide what a drain does with each pod."""

    ignore_daemonsets: Annotated[
        bool, Parameter(negative=(), help="Skip pods of DaemonSets, which would be recreated.")
    ] = False
    delete_emptydir_data: Annotated[
        bool, Parameter(negative=(), help="Evict pods whose emptyDir volumes are then lost.")
    ] = False
    force: Annotated[bool, Parameter(negative=(), help="Evict pods that have no controller.")] = (
        False
    )
    wait_for_jobs: Annotated[
        bool, Parameter(negative=(), help="Let pods of Jobs finish instead of evicting them.")
    ] = False


@app.default
def drain(
    node: Annotated[str, Parameter(help="The name of the node.")],
    /,
    *,
    options: DrainOptions = DrainOptions(),
    grace_period: GracePeriod = -1,
    move_volumes: Annotated[
        bool | None,
        Parameter(help="Move the local volumes of the pods to other nodes. A terminal asks."),
    ] = None,
    undo: Annotated[
        bool, Parameter(negative=(), help="Uncordon the node, which also ends its drain.")
    ] = False,
    plan: PlanFirst = False,
    yes: Yes = False,
    cluster: WaitingCluster = WaitingCluster(),
    output: Output = "table",
) -> None:
    """Cordon a node and evict its pods.

    PodDisruptionBudgets are respected: the drain waits until each eviction is
    allowed, for at most 10 minutes. The cluster runs it, so it outlasts this
    command. A pod with a local volume cannot start on another node, unless the
    volume moves too.

    For example:

        decube drain worker-1 --ignore-daemonsets
        decube drain worker-1 --ignore-daemonsets --move-volumes --plan
        decube drain worker-1 --undo
    """
    name = _parse_node_name(node)
    if plan and undo:
        raise Invalid("--plan does not work with --undo, which stops no pod", field="plan")
    if undo:
        cluster.run(partial(_uncordon, name))
        _print_result(name, None, output)
        return

    request = _new_request(options, grace_period, cluster, move_volumes=bool(move_volumes))
    preview = cluster.run(partial(_preview, name, request))
    if preview.unchecked_claims:
        names = join_abbreviated(preview.unchecked_claims, _NAMES_MAX)
        report(
            f"warning: if these volumes are local, their pods cannot start elsewhere: {names}",
            "a user who may list persistentvolumes can tell, and move them with --move-volumes",
        )
    if move_volumes is None and _wants_to_move(preview.local_claims, may_ask=not yes):
        request = _new_request(options, grace_period, cluster, move_volumes=True)
        preview = cluster.run(partial(_preview, name, request))
    if plan:
        confirm_drain(cluster, name, preview.moves, yes=yes)
    say = print_line if output == "table" else lambda _line: None
    ended = cluster.run(lambda session: run_drain(session, name, request, say))
    _print_result(name, ended, output)


async def run_drain(
    session: Session, node: str, request: DrainRequest, say: Callable[[str], None]
) -> Drain:
    """Start a drain, and `say` what it achieves. Raises `DecubeError` unless it succeeds."""
    started = await request_drain(session.api, node, request)
    said: set[str] = set()

    async def read_next() -> Drain:
        record = await started.read_next()
        for line in _describe_results(node, record.progress):
            if line not in said:
                said.add(line)
                say(line)
        return record

    try:
        ended = await follow_operation(started.record, read_next, Drain.status)
    except asyncio.CancelledError:
        if isinstance(started, LeaderDrain):
            report("the drain continues", f"`decube drain {node} --undo` ends it")
        raise
    try:
        ended.require_success()
    except DecubeError as error:
        error.details = {"hint": f"`decube drain {node} --undo` lets pods return"}
        raise
    return ended


def _parse_node_name(node: str) -> str:
    name = node.removeprefix("node/").removeprefix("nodes/")
    if not name or "/" in name:
        raise Invalid(f'"{node}" is neither NAME nor TYPE/NAME', field="node")
    if subdomain(name):
        raise NotFound(f'nodes "{name}" not found')
    return name


def _new_request(
    options: DrainOptions, grace_period: int, cluster: WaitingCluster, *, move_volumes: bool
) -> DrainRequest:
    return DrainRequest(
        rules=DrainRules(**asdict(options)),
        move_volumes=move_volumes,
        grace_period_s=None if grace_period < 0 else grace_period,
        timeout_s=min(cluster.timeout_s(TIMEOUT_S_DEFAULT), TIMEOUT_S_MAX),
    )


async def _uncordon(node: str, session: Session) -> None:
    await session.api.patch(NODES, "", node, {"spec": {"unschedulable": None}})


async def _preview(node: str, request: DrainRequest, session: Session) -> DrainPreview:
    preview = await request_preview(session.api, node, request)
    preview.require_unblocked()
    return preview


def _wants_to_move(claims: Sequence[str], *, may_ask: bool) -> bool:
    if not claims:
        return False
    names = join_abbreviated(claims, _NAMES_MAX)
    report(f"pods with these local volumes cannot start on another node: {names}")
    if may_ask and is_interactive():
        return ask("Move the volumes to other nodes?")
    report("--move-volumes moves the volumes too")
    return False


def _describe_results(node: str, progress: DrainProgress) -> Iterator[str]:
    if progress.is_cordoned:
        yield f"node/{node} accepts no new pods"
    for move in progress.moves:
        if not move.is_active:
            yield from describe_result(move)
    for pod in progress.pods_in("Gone"):
        yield f"pod {pod.label} evicted"
    for pod in progress.pods_in("Finished"):
        yield f"pod {pod.label} has finished"
    yield from (volume.describe() for volume in progress.switchovers if volume.state != "Waiting")


def _print_result(node: str, ended: Drain | None, output: str) -> None:
    """Print the result of a drain, or without one that of `--undo`."""
    if output in ("json", "yaml"):
        evicted = [pod.label for pod in ended.progress.pods_in("Gone")] if ended else []
        print_object({"node": node, "accepts_pods": ended is None, "evicted": evicted}, output)
    elif output == "name":
        print_line(f"node/{node}")
    elif ended is None:
        print_line(f"node/{node} accepts pods again")
    else:
        print_line(f"node/{node} is drained; `decube drain {node} --undo` lets pods return")
