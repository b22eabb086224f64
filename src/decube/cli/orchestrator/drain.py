"""`decube drain`: moves all pods away from a node, for maintenance."""

import asyncio
from collections.abc import Callable
from typing import TYPE_CHECKING, Annotated, Final

from cyclopts import App, Parameter

from decube.cli.failures import report
from decube.cli.options import Output
from decube.cli.orchestrator.cluster import Session, WaitingCluster
from decube.cli.orchestrator.drain_plan import DrainRules, plan_drain
from decube.cli.orchestrator.waiting import Awaited, each_met
from decube.cli.output import print_line, print_object
from decube.kit.errors import Exhausted, NotFound, Unavailable

if TYPE_CHECKING:
    from decube.client.kubernetes.discovery import ApiResource
    from decube.client.kubernetes.resource import Object

app = App(name="drain", version_flags=[])
_LIMIT_S: Final = 600.0
_RETRY_S: Final = 5.0
_STRATEGIC: Final = "application/strategic-merge-patch+json"


@app.default
def drain(
    node: Annotated[str, Parameter(help="The name of the node.")],
    /,
    *,
    rules: DrainRules = DrainRules(),
    grace_period: Annotated[
        int | None, Parameter(help="Seconds that pods get to end; by default, what they ask for.")
    ] = None,
    undo: Annotated[bool, Parameter(negative=(), help="Let the node accept pods again.")] = False,
    cluster: WaitingCluster = WaitingCluster(),
    output: Output = "table",
) -> None:
    """Move all pods away from a node, and let it accept no new ones.

    Disruption budgets are respected: the command waits until a pod may end, for
    at most 10 minutes.

    For example:

        decube drain worker-1 --ignore-daemonsets
        decube drain worker-1 --undo
    """
    name = node.removeprefix("node/")

    async def work(session: Session) -> None:
        kinds = await session.kinds()
        (nodes,), (pods,) = kinds.named("nodes"), kinds.named("pods")
        path = nodes.resource.path("", name)
        await session.api.call("GET", path)
        moved: list[str] = []
        if not undo:
            # A refusal must leave the node as it was.
            query = {"fieldSelector": f"spec.nodeName={name}"}
            found = plan_drain((await session.api.list(pods.resource, query))[0], rules)
        change = {"spec": {"unschedulable": None if undo else True}}
        await session.api.call("PATCH", path, change, media_type=_STRATEGIC)
        if output == "table":
            print_line(f"node/{name} accepts " + ("pods again" if undo else "no new pods"))
        if not undo:
            limit_s = cluster.limit_s(_LIMIT_S)
            waits = await _evict_all(session, pods, found, grace_period, limit_s)
            async for one in each_met(session, waits, "gone", limit_s):
                moved.append(f"{one.namespace}/{one.name}")
                if output == "table":
                    print_line(f"pod {moved[-1]} evicted")
        if output in ("json", "yaml"):
            print_object({"node": name, "accepts_pods": undo, "evicted": moved}, output)
        elif output == "name":
            print_line(f"node/{name}")
        elif not undo:
            print_line(f"node/{name} is drained; `decube drain {name} --undo` lets pods return")

    cluster.run(work)


async def _evict_all(
    session: Session,
    kind: "ApiResource",
    pods: list["Object"],
    grace_period: int | None,
    limit_s: float,
) -> list[Awaited]:
    """Evict pods, and return what waits for their end."""
    waits = []
    try:
        async with asyncio.timeout(limit_s):
            for pod in pods:
                await _evict(session, kind, pod, grace_period)
                metadata = pod["metadata"]
                gone = _gone(metadata["uid"])
                waits.append(Awaited(kind, metadata["namespace"], metadata["name"], gone))
    except TimeoutError as error:
        raise Unavailable(
            f"{len(pods) - len(waits)} pods could not be evicted in {limit_s:g} s",
            hint="`decube get pdb -A` shows the disruption budgets; --timeout waits longer",
        ) from error
    return waits


async def _evict(
    session: Session, kind: "ApiResource", pod: "Object", grace_period: int | None
) -> None:
    """Evict a pod as soon as the disruption budgets allow it."""
    metadata = pod["metadata"]
    options = {} if grace_period is None else {"gracePeriodSeconds": grace_period}
    eviction = {
        "apiVersion": "policy/v1",
        "kind": "Eviction",
        "metadata": {"name": metadata["name"], "namespace": metadata["namespace"]},
        "deleteOptions": {**options, "preconditions": {"uid": metadata["uid"]}},
    }
    path = kind.resource.path(metadata["namespace"], metadata["name"], "eviction")
    is_reported = False
    while True:
        try:
            await session.api.call("POST", path, eviction)
        except NotFound:
            return
        except Exhausted as error:
            if not is_reported:
                report(f"pod {metadata['namespace']}/{metadata['name']} must wait: {error.message}")
            is_reported = True
            await asyncio.sleep(_RETRY_S)
        else:
            return


def _gone(uid: str) -> Callable[["Object | None"], bool]:
    return lambda item: item is None or item["metadata"]["uid"] != uid
