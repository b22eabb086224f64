"""`decube nodes retire`: drains a machine, removes it from the cluster, and locks it out."""

import asyncio
from collections.abc import Iterator, Sequence
from contextlib import suppress
from itertools import product
from typing import TYPE_CHECKING, Annotated, Any, Final

from cyclopts import Parameter

from decube.cli.installation.options import DryRun
from decube.cli.kubernetes.options import Session, WaitingCluster
from decube.cli.options import ObjectOutput
from decube.cli.terminal.confirmation import Yes, confirm
from decube.cli.terminal.errors import report
from decube.cli.terminal.output import print_line, print_object
from decube.kit.errors import Conflict, Denied, Invalid, NotFound, Unavailable
from decube.kit.text import count_of, join_abbreviated

if TYPE_CHECKING:
    from decube.kube.api import Pod
    from decube.model.joining import Retirement

_TIMEOUT_S: Final = 600.0
_POLL_S: Final = 2.0
_NAMES_MAX: Final = 5
_JOBS_PATH: Final = "/apis/jobs.decube.io/v1"
_ROTATION: Final = (
    "A server's disk has the cluster's CAs and secrets, which still work. Unless you have erased "
    "it, replace them: see `decube manual machines#a-stolen-machine`."
)


def retire(
    name: Annotated[str, Parameter(help="The name of the server, node or executor.")],
    /,
    *,
    now: Annotated[
        bool, Parameter(negative=(), help="Do not wait for pods and runs, as after a theft.")
    ] = False,
    unknown: Annotated[
        bool,
        Parameter(negative=(), help="Also lock out a name that the cluster no longer lists."),
    ] = False,
    lose_backups: Annotated[
        bool,
        Parameter(negative=(), help="Copy nothing, and give up backups and images only it has."),
    ] = False,
    dry_run: DryRun = False,
    yes: Yes = False,
    cluster: WaitingCluster = WaitingCluster(),
    output: ObjectOutput = "table",
) -> None:
    """Remove a machine from the cluster, and lock it out.

    A living machine is drained first, within disruption budgets, and finishes
    its runs; that may take 10 minutes. Backups and images that only it has are
    copied to another machine, or else it fails. Then its certificates and
    tokens end, with all join tokens that admit its name, and its node, executor
    and server are removed. The files of local volumes stay on its disk. It
    fails if the other servers have no quorum. Repeat it to complete an
    interrupted run. It asks first on a terminal, and needs --yes elsewhere.

    For example:

        decube nodes retire worker-1 --dry-run
        decube nodes retire worker-1
        decube nodes retire worker-1 --now --yes
    """
    from decube.kube.validation.formats import subdomain

    name = name.removeprefix("node/").removeprefix("nodes/")
    if problem := subdomain(name):
        raise Invalid(f'"{name}" is not the name of a machine: {problem}', field="name")
    found, warnings = cluster.run(lambda session: _inspect(session, name, unknown=unknown))
    steps = list(_describe_steps(found, now=now, lose_backups=lose_backups))
    gaps = list(_describe_gaps(found))
    losses = list(_describe_lost_copies(found, lose_backups=lose_backups))
    warnings += (*losses, *gaps)
    for warning in warnings:
        report(f"warning: {warning}")
    if not dry_run:
        if losses and not lose_backups:
            hint = f"start {name} and repeat this, or accept the loss with --lose-backups"
            raise Conflict(f"{name} does not respond, and has backups or images", hint=hint)
        confirm(f"retire {name}: {', '.join(steps)}", yes=yes)
        timeout_s = cluster.timeout_s(_TIMEOUT_S)
        body = {"allowsLoss": True} if lose_backups else {}
        cluster.run(lambda session: _retire(session, found, body, timeout_s, now=now))
    next_steps = ["If the machine still runs, `decube uninstall` there stops its containers."]
    next_steps += [_ROTATION] if found.is_server else []
    next_steps = [*gaps, *next_steps]
    if output != "table":
        result = {"name": name, "dry_run": dry_run, "steps": steps, "warnings": warnings}
        print_object({**result, "next_steps": next_steps}, output)
    elif dry_run:
        print_line("\n".join(f"would {step}" for step in steps))
    else:
        outcome = "retired, but may not be locked out:" if gaps else "retired and locked out."
        print_line("\n".join((f"{name} is {outcome}", *next_steps)))


async def _inspect(session: Session, name: str, *, unknown: bool) -> tuple[Retirement, list[str]]:
    """Return what a machine is, and what retiring it loses. Raises `DecubeError`."""
    import msgspec

    from decube.cli.orchestrator.operations.copies import read_copies
    from decube.cli.orchestrator.volume_inventory import read_inventory
    from decube.kube.deleted_volumes import DELETED_COUNT
    from decube.kube.kinds import NODES, PODS
    from decube.kube.metadata import annotations_of
    from decube.kube.volume_snapshots import SNAPSHOT_COUNT
    from decube.model.joining import MEMBERS_MIN, RETIREMENTS_ROUTE, Retirement

    try:
        response = await session.api.call("POST", f"{RETIREMENTS_ROUTE}{name}?dryRun=All", {})
    except NotFound as error:
        message = "this server cannot retire machines"
        raise NotFound(message, hint="upgrade all servers first") from error
    found = msgspec.convert(response, Retirement)
    if not (found.is_known or unknown):
        raise NotFound(
            f'no machine is called "{name}"',
            hint="see `decube nodes list` and `decube executor list`; if you have deleted its "
            "Node, --unknown locks it out",
        )
    pods, _ = await session.api.list(PODS, {"fieldSelector": f"spec.nodeName={name}"})
    warnings = list(_describe_lost_pods(pods))
    inventory = [local for local in await read_inventory(session.api) if local.node == name]
    copies = (await read_copies(session, "")).items()
    if last := [key for key, copy in copies if (copy.copy_node, copy.state) == (name, "Waiting")]:
        warnings.append(
            f"it has the last copy of {join_abbreviated(last, _NAMES_MAX)}: first run "
            "`decube volumes promote` and `decube volumes move`"
        )
    if volumes := [local.name for local in inventory if local.status != "Copy"]:
        warnings.append(
            f"{count_of(len(volumes), 'local volume')} will be out of reach, and pods that need "
            f"one will wait; the files stay on {name}: {join_abbreviated(volumes, _NAMES_MAX)}"
        )
    with suppress(NotFound):
        node = await session.api.get(NODES, "", name)
        if count := annotations_of(node).get(DELETED_COUNT):
            warnings.append(
                f"its deleted volumes ({count}) can no longer be undeleted, and their files stay "
                f"on {name}: see `decube volumes list --deleted`"
            )
        if count := annotations_of(node).get(SNAPSHOT_COUNT):
            warnings.append(f"its snapshots of volumes ({count}) can no longer be restored")
    needs_quorum = found.is_server and not found.uses_postgres
    if needs_quorum and found.remaining_servers == MEMBERS_MIN - 1:
        warnings.append("two servers remain, and neither may fail until a third has joined")
    return found, warnings


def _describe_gaps(found: Retirement) -> Iterator[str]:
    """Yield the ways in that the retirement cannot close."""
    if found.uses_postgres:
        yield "it has the credentials of store.url, and so access to all data: replace them"
    if found.is_executor and not found.tokens:
        yield (
            "its executor has no token of its own: if it uses that of another user, revoke it "
            "(`decube access tokens list`); without access control, it needs none"
        )


def _describe_lost_pods(pods: Sequence[Pod]) -> Iterator[str]:
    from decube.kube.metadata import controller_of, name_of, namespace_of
    from decube.kube.pods import is_terminal

    losses = dict[str, list[str]]()
    for pod in pods:
        if is_terminal(pod):
            continue
        name = f"{namespace_of(pod)}/{name_of(pod)}"
        if not controller_of(pod):
            losses.setdefault("nothing replaces these pods", []).append(name)
        volumes = pod["spec"].get("volumes") or ()
        if any("emptyDir" in volume or "ephemeral" in volume for volume in volumes):
            losses.setdefault("these pods lose their temporary volumes", []).append(name)
    for loss, names in losses.items():
        yield f"{loss}: {join_abbreviated(names, _NAMES_MAX)}"


def _describe_lost_copies(found: Retirement, *, lose_backups: bool) -> Iterator[str]:
    names, is_reachable = found.only_copies.names, found.only_copies.is_reachable
    if names and (lose_backups or not is_reachable):
        yield f"{found.name} has the only copy of {join_abbreviated(names, _NAMES_MAX)}"


def _describe_steps(found: Retirement, *, now: bool, lose_backups: bool) -> Iterator[str]:
    if found.is_ready and not now:
        yield "drain its node"
    if found.is_executor and not now:
        yield "wait for its runs"
    if (names := found.only_copies.names) and found.only_copies.is_reachable and not lose_backups:
        yield f"copy to another machine what only it has: {join_abbreviated(names, _NAMES_MAX)}"
    if found.join_tokens:
        yield f"revoke {count_of(len(found.join_tokens), 'join token')}"
    yield "lock out its certificates and tokens"
    if found.is_executor:
        yield "disconnect its executor"
    if found.is_node or found.pods:
        yield "delete its Node and its remaining pods"
    if found.is_server:
        yield "remove its server"


async def _retire(
    session: Session, found: Retirement, body: dict[str, bool], timeout_s: float, *, now: bool
) -> None:
    from decube.cli.orchestrator.drain import run_drain
    from decube.drains.types import TIMEOUT_S_MAX, DrainRequest
    from decube.kube.drain.selection import EVICT_ALL
    from decube.model.joining import RETIREMENTS_ROUTE

    name = found.name
    if found.is_executor and not now:
        await _require_access_to_runs(session, name)
    try:
        if found.is_ready and not now:
            report(f"draining {name}")
            request = DrainRequest(rules=EVICT_ALL, timeout_s=min(timeout_s, TIMEOUT_S_MAX))
            await run_drain(session, name, request, report)
        if found.is_executor and not now:
            await _wait_for_runs(session, name, timeout_s)
    except Unavailable as error:
        hint = (
            f"{name} is not retired: repeat the command, with --now to skip the wait; "
            f"`decube drain {name} --undo` lets pods return"
        )
        raise Unavailable(error.message, hint=hint) from error
    # Removing a server begins with copies and a backup.
    api = session.api.with_timeout(max(timeout_s, _TIMEOUT_S))
    await api.call("POST", RETIREMENTS_ROUTE + name, {"allowsUnknown": True, **body})


async def _require_access_to_runs(session: Session, name: str) -> None:
    """Raise `Denied` before the drain if this user could not wait for the runs after it."""
    try:
        await _runs_on(session, name)
    except Denied as error:
        hint = "nothing has changed: run this as the server's owner, or skip the wait with --now"
        raise Denied(f"cannot wait for the runs of {name}: {error.message}", hint=hint) from error


async def _wait_for_runs(session: Session, name: str, timeout_s: float) -> None:
    """Wait until an executor is idle. Locked out, it would continue runs that others repeat."""
    is_reported = False
    try:
        async with asyncio.timeout(timeout_s):
            while runs := await _runs_on(session, name):
                if not is_reported:
                    report(f"waiting for {count_of(runs, 'run')} on {name}")
                is_reported = True
                await asyncio.sleep(_POLL_S)
    except TimeoutError as error:
        raise Unavailable(f"{name} still has runs after {timeout_s:g} s") from error


async def _runs_on(session: Session, name: str) -> int:
    runs: list[dict[str, Any]] = []
    with suppress(NotFound):  # This server has no jobs.
        for resource, state in product(("jobruns", "globaljobruns"), ("ASSIGNED", "RUNNING")):
            path = f"{_JOBS_PATH}/{resource}?fieldSelector=status.state%3D{state}"
            runs += (await session.api.call("GET", path))["items"]
    return sum(run["status"].get("executor") == name for run in runs)
