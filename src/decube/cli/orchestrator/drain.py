"""`decube drain`: cordons a node and evicts its pods, like `kubectl drain`."""

import asyncio
import itertools
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING, Annotated, Final, cast

from cyclopts import App, Parameter

from decube.cli.options import Output
from decube.cli.orchestrator.options import (
    STRATEGIC_MERGE_PATCH,
    GracePeriod,
    Session,
    WaitingCluster,
    parse_one_target,
)
from decube.cli.orchestrator.plans.asking import PlanFirst, confirm_drain
from decube.cli.orchestrator.wait import (
    ObjectRef,
    WaitCondition,
    deletion_condition,
    wait_for_conditions,
)
from decube.cli.terminal.confirmation import Yes, ask, is_interactive
from decube.cli.terminal.errors import report
from decube.cli.terminal.output import print_line, print_object
from decube.kit.errors import Conflict, Denied, Exhausted, Internal, Invalid, NotFound, Unavailable
from decube.kit.text import count_of, join_abbreviated

if TYPE_CHECKING:
    from decube.backups.types import Move
    from decube.client.kubernetes.discovery import ApiResource
    from decube.client.kubernetes.reconnection import Reconnector
    from decube.kube.api import Pod

app = App(name="drain", version_flags=[])
_TIMEOUT_S: Final = 600.0
_RETRY_S: Final = 5.0
_NAMES_MAX: Final = 5


@Parameter(name="*")
@dataclass(frozen=True, kw_only=True)
class DrainOptions:
    """The options that let a drain evict or skip pods that would otherwise block it."""

    ignore_daemonsets: Annotated[
        bool, Parameter(negative=(), help="Skip pods of DaemonSets, which would be recreated.")
    ] = False
    delete_emptydir_data: Annotated[
        bool, Parameter(negative=(), help="Evict pods whose emptyDir volumes are then lost.")
    ] = False
    force: Annotated[bool, Parameter(negative=(), help="Evict pods that have no controller.")] = (
        False
    )


@app.default
def drain(  # noqa: C901 - one branch for each option
    node: Annotated[str, Parameter(help="The name of the node.")],
    /,
    *,
    options: DrainOptions = DrainOptions(),
    grace_period: GracePeriod = -1,
    move_volumes: Annotated[
        bool | None,
        Parameter(help="Move the local volumes of the pods to other nodes. A terminal asks."),
    ] = None,
    undo: Annotated[bool, Parameter(negative=(), help="Uncordon the node.")] = False,
    plan: PlanFirst = False,
    yes: Yes = False,
    cluster: WaitingCluster = WaitingCluster(),
    output: Output = "table",
) -> None:
    """Cordon a node and evict its pods.

    PodDisruptionBudgets are respected: the command waits until each eviction is
    allowed, for at most 10 minutes. A pod with a local volume cannot start on
    another node, unless the volume moves too.

    For example:

        decube drain worker-1 --ignore-daemonsets
        decube drain worker-1 --ignore-daemonsets --move-volumes --plan
        decube drain worker-1 --undo
    """
    name = node.removeprefix("node/").removeprefix("nodes/")
    if plan and undo:
        raise Invalid("--plan does not work with --undo, which stops no pod", field="plan")
    prepare = partial(_prepare, name, options, move_volumes=move_volumes, may_ask=not yes)
    confirmed = None
    if plan:
        confirm_drain(cluster, name, confirmed := cluster.run(prepare), yes=yes)

    async def work(session: Session) -> None:
        kinds = await session.kinds()
        (nodes, _), (pods,) = parse_one_target(kinds, [f"node/{name}"]), kinds.named("pods")
        path = nodes.resource.path("", name)
        evicted: list[str] = []
        moves = confirmed or []
        if not undo and confirmed is None:
            moves = await prepare(session)
        patch = {"spec": {"unschedulable": None if undo else True}}
        await session.api.call("PATCH", path, patch, media_type=STRATEGIC_MERGE_PATCH)
        if output == "table":
            print_line(f"node/{name} accepts " + ("pods again" if undo else "no new pods"))
        if not undo:
            await _move_volumes(session, moves, output)
            timeout_s = cluster.timeout_s(_TIMEOUT_S)
            # The scheduler could bind more pods until the patch.
            on_node = await _list_pods_on_node(session, pods, name)
            to_evict = plan_drain(on_node, options, is_cordoned=True)
            waits = await _evict_pods(session, pods, to_evict, grace_period, timeout_s)
            async for ref in wait_for_conditions(session, waits, "gone", timeout_s):
                evicted.append(f"{ref.namespace}/{ref.name}")
                if output == "table":
                    print_line(f"pod {evicted[-1]} evicted")
        if output in ("json", "yaml"):
            print_object({"node": name, "accepts_pods": undo, "evicted": evicted}, output)
        elif output == "name":
            print_line(f"node/{name}")
        elif not undo:
            print_line(f"node/{name} is drained; `decube drain {name} --undo` lets pods return")

    cluster.run(work)


async def _prepare(
    node: str, options: DrainOptions, session: Session, *, move_volumes: bool | None, may_ask: bool
) -> list["Move"]:
    """Check a drain, and return its moves of volumes. A rejection leaves the node as it was."""
    kinds = await session.kinds()
    (nodes, _), (pods,) = parse_one_target(kinds, [f"node/{node}"]), kinds.named("pods")
    await session.api.call("GET", nodes.resource.path("", node))
    to_evict = plan_drain(await _list_pods_on_node(session, pods, node), options)
    return await _plan_volume_moves(session, to_evict, is_requested=move_volumes, may_ask=may_ask)


async def _plan_volume_moves(
    session: Session, pods: list["Pod"], *, is_requested: bool | None, may_ask: bool
) -> list["Move"]:
    """Return the moves of the pods' local volumes, if the user wants them."""
    from decube.backups.types import MoveRequest
    from decube.cli.orchestrator.operations import moves
    from decube.cli.orchestrator.volume_inventory import read_inventory

    used = {
        f"{pod['metadata']['namespace']}/{volume['persistentVolumeClaim']['claimName']}"
        for pod in pods
        for volume in pod["spec"].get("volumes") or ()
        if "persistentVolumeClaim" in volume
    }
    if is_requested is False or not used:
        return []
    try:
        local = {v.record.claim for v in await read_inventory(session.api) if v.is_bound}
    except Denied:
        if is_requested:
            raise
        return []
    if not (claims := sorted(used & local)):
        return []
    if is_requested is None:
        names = join_abbreviated(claims, _NAMES_MAX)
        report(f"pods with these local volumes cannot start on another node: {names}")
        if not (may_ask and is_interactive()):
            report("--move-volumes moves the volumes too")
            return []
        if not ask("Move the volumes to other nodes?"):
            return []
    keys = [(claim.split("/")[0], claim.split("/")[1]) for claim in claims]
    return await moves.plan_moves(session, keys, MoveRequest(volume=""))


async def _move_volumes(session: Session, plans: list["Move"], output: str) -> None:
    from decube.cli.orchestrator.operations import moves

    results = await moves.run_moves(session, plans)
    if output == "table":
        moves.print_moves(results, output)
    moves.require_success(results)


async def drain_completely(session: Session, node: str, timeout_s: float) -> None:
    """Cordon a node, and evict all pods except those of DaemonSets. Raises `DecubeError`."""
    kinds = await session.kinds()
    (nodes,), (pods,) = kinds.named("nodes"), kinds.named("pods")
    patch = {"spec": {"unschedulable": True}}
    path = nodes.resource.path("", node)
    await session.api.call("PATCH", path, patch, media_type=STRATEGIC_MERGE_PATCH)
    options = DrainOptions(ignore_daemonsets=True, delete_emptydir_data=True, force=True)
    to_evict = plan_drain(await _list_pods_on_node(session, pods, node), options)
    waits = await _evict_pods(session, pods, to_evict, -1, timeout_s)
    async for ref in wait_for_conditions(session, waits, "gone", timeout_s):
        report(f"pod {ref.namespace}/{ref.name} evicted")


async def _list_pods_on_node(session: Session, kind: "ApiResource", node: str) -> list["Pod"]:
    pods, _ = await session.api.list(kind.resource, {"fieldSelector": f"spec.nodeName={node}"})
    return cast("list[Pod]", pods)


async def _evict_pods(
    session: Session,
    kind: "ApiResource",
    pods: list["Pod"],
    grace_period: int,
    timeout_s: float,
) -> list[WaitCondition]:
    """Evict pods, each as soon as its budget allows it. Return the conditions of their deletion."""
    from decube.client.kubernetes.reconnection import Reconnector

    reconnector = Reconnector(session.api, report)
    pending = {
        ObjectRef(kind, pod["metadata"]["namespace"], pod["metadata"]["name"]): pod["metadata"][
            "uid"
        ]
        for pod in pods
    }
    waits = [WaitCondition(ref, deletion_condition(uid)) for ref, uid in pending.items()]
    failures: list[str] = []
    try:
        async with asyncio.timeout(timeout_s):
            for attempt in itertools.count():
                # The uid makes an eviction safe to repeat.
                async with reconnector.attempt(is_first=not attempt):
                    for ref, uid in list(pending.items()):
                        try:
                            failure = await _evict_pod(session, reconnector, ref, uid, grace_period)
                            failures.append(failure)
                            del pending[ref]
                        except Exhausted as error:
                            if not attempt:
                                report(f"pod {ref.namespace}/{ref.name} must wait: {error.message}")
                if failure := next(filter(None, failures), ""):
                    raise Internal(failure, hint="the node stays cordoned; --undo reverts that")
                if not pending:
                    break
                await asyncio.sleep(_RETRY_S)
    except TimeoutError as error:
        hint = "`decube get pdb -A` shows the disruption budgets; --timeout waits longer"
        if outage := reconnector.current_outage:
            hint = f"the server is unavailable: {outage.message}"
        raise Unavailable(
            f"{count_of(len(pending), 'pod')} could not be evicted in {timeout_s:g} s",
            hint=hint,
        ) from error
    return waits


async def _evict_pod(
    session: Session, reconnector: "Reconnector", ref: ObjectRef, uid: str, grace_period: int
) -> str:
    """Evict a pod, unless it is gone or replaced. Raises `Exhausted` if it must wait.

    Returns "", or why a ready server cannot evict it, such as two budgets for one pod.
    """
    grace = {} if grace_period < 0 else {"gracePeriodSeconds": grace_period}
    eviction = {
        "apiVersion": "policy/v1",
        "kind": "Eviction",
        "metadata": {"name": ref.name, "namespace": ref.namespace},
        "deleteOptions": {**grace, "preconditions": {"uid": uid}},
    }
    path = ref.kind.resource.path(ref.namespace, ref.name, "eviction")
    try:
        with suppress(NotFound, Conflict):
            await session.api.call("POST", path, eviction)
    except Internal as error:
        if not await reconnector.is_from_ready_server(error):
            raise
        return f"pod {ref.namespace}/{ref.name} cannot be evicted: {error.message}"
    return ""


def plan_drain(
    pods: Sequence["Pod"], options: DrainOptions, *, is_cordoned: bool = False
) -> list["Pod"]:
    """Return the pods to evict. Raises `Invalid` if some need an option that was not given."""
    from decube.kube.metadata import annotations_of, controller_of, name_of
    from decube.kube.pods import MIRROR_ANNOTATION, has_no_containers, is_terminal

    evicted, blocked = [], dict[str, list[str]]()
    for pod in pods:
        if has_no_containers(pod) or MIRROR_ANNOTATION in annotations_of(pod):
            continue
        if not is_terminal(pod):
            controller = controller_of(pod)
            if controller and controller["kind"] == "DaemonSet":
                if not options.ignore_daemonsets:
                    blocked.setdefault("--ignore-daemonsets", []).append(name_of(pod))
                continue
            if not controller and not options.force:
                blocked.setdefault("--force", []).append(name_of(pod))
            has_data = any("emptyDir" in volume for volume in pod["spec"].get("volumes") or ())
            if has_data and not options.delete_emptydir_data:
                blocked.setdefault("--delete-emptydir-data", []).append(name_of(pod))
        evicted.append(pod)
    if blocked:
        reasons = [
            f"{option} for {join_abbreviated(names, _NAMES_MAX)}"
            for option, names in blocked.items()
        ]
        state = "accepts no new pods, but is not drained" if is_cordoned else "was not changed"
        raise Invalid(
            f"the node {state}: it needs {' and '.join(reasons)}",
            hint="`decube drain --help` says what these options do",
        )
    return evicted
