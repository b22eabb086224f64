"""`decube rollout`: follows and changes rollouts of deployments, daemon sets and stateful sets."""

from collections.abc import AsyncIterator, Callable, Sequence
from typing import TYPE_CHECKING, Annotated, Any, Final

from cyclopts import App, Parameter

from decube.cli.options import Output
from decube.cli.orchestrator.cluster import Cluster, Session, WaitingCluster
from decube.cli.orchestrator.revisions import chosen, read_revisions
from decube.cli.orchestrator.rollout_progress import progress_of
from decube.cli.orchestrator.targets import Targets, named_targets
from decube.cli.orchestrator.waiting import Awaited, each_met
from decube.cli.output import print_line, print_object
from decube.cli.table import print_table
from decube.kit.clock import SystemClock
from decube.kit.errors import Invalid, NotFound

if TYPE_CHECKING:
    from decube.client.kubernetes.discovery import ApiResource
    from decube.client.kubernetes.resource import Object

app = App(name="rollout", help="Follow, restart and undo rollouts.", version_flags=[])
_LIMIT_S: Final = 600.0
_KINDS: Final = ("Deployment", "DaemonSet", "StatefulSet")
_STRATEGIC: Final = "application/strategic-merge-patch+json"
_JSON_PATCH: Final = "application/json-patch+json"
_RESTARTED: Final = "kubectl.kubernetes.io/restartedAt"


@app.command
def status(
    *resources: Targets,
    cluster: WaitingCluster = WaitingCluster(),
    output: Output = "table",
) -> None:
    """Wait until rollouts are finished, by default for at most 10 minutes.

    For example:

        decube rollout status deploy/web
        decube rollout status deploy/web ds/agent --timeout 1m
    """

    async def work(session: Session) -> None:
        waits = [
            Awaited(
                kind, session.namespace, name, _finished(kind, name, is_shown=output == "table")
            )
            async for kind, name, _ in _objects(session, resources)
        ]
        done = []
        async for one in each_met(session, waits, "rolled out", cluster.limit_s(_LIMIT_S)):
            done.append(one.reference)
            if output == "name":
                print_line(one.reference)
        if output in ("json", "yaml"):
            print_object({"rolled_out": done, "count": len(done)}, output)

    cluster.run(work)


@app.command
def history(*resources: Targets, cluster: Cluster = Cluster(), output: Output = "table") -> None:
    """Show the revisions that `undo` can restore, the newest last.

    For example:

        decube rollout history deploy/web
    """

    async def work(session: Session) -> None:
        found = {}
        async for kind, name, item in _objects(session, resources):
            revisions = await read_revisions(session, item)
            found[kind.reference(name)] = [
                {"revision": one.number, "images": one.images, "change_cause": one.cause}
                for one in revisions
            ]
            if output == "name":
                print_line(kind.reference(name))
            elif output == "table":
                rows = [[str(one.number), one.images, one.cause or "<none>"] for one in revisions]
                print_line(kind.reference(name))
                print_table(("REVISION", "IMAGES", "CHANGE-CAUSE"), rows)
        if output in ("json", "yaml"):
            print_object(found, output)

    cluster.run(work)


@app.command
def undo(
    *resources: Targets,
    to_revision: Annotated[int, Parameter(help="A revision; 0 is the previous one.")] = 0,
    cluster: Cluster = Cluster(),
    output: Output = "table",
) -> None:
    """Go back to an earlier revision.

    For example:

        decube rollout undo deploy/web
        decube rollout undo deploy/web --to-revision 3
    """

    async def work(session: Session) -> None:
        async for kind, name, item in _objects(session, resources):
            revision = chosen(await read_revisions(session, item), to_revision)
            found = await _patched(session, kind, name, revision.patch)
            _print_done(kind, found, f"rolled back to revision {revision.number}", output)

    cluster.run(work)


@app.command
def restart(*resources: Targets, cluster: Cluster = Cluster(), output: Output = "table") -> None:
    """Replace all pods, a few at a time.

    For example:

        decube rollout restart deploy/web
    """
    notes = {_RESTARTED: SystemClock().now().isoformat(timespec="seconds")}
    _change(
        cluster, resources, {"template": {"metadata": {"annotations": notes}}}, "restarted", output
    )


@app.command
def pause(*resources: Targets, cluster: Cluster = Cluster(), output: Output = "table") -> None:
    """Stop the rollout of a deployment, until `resume`.

    For example:

        decube rollout pause deploy/web
    """
    _change(cluster, resources, {"paused": True}, "paused", output)


@app.command
def resume(*resources: Targets, cluster: Cluster = Cluster(), output: Output = "table") -> None:
    """Continue the rollout of a deployment.

    For example:

        decube rollout resume deploy/web
    """
    _change(cluster, resources, {"paused": None}, "resumed", output)


def _finished(
    kind: "ApiResource", name: str, *, is_shown: bool
) -> Callable[["Object | None"], bool]:
    """Return a check for the end of a rollout, which prints each new state."""
    last = ""

    def is_finished(item: "Object | None") -> bool:
        nonlocal last
        if item is None:
            raise NotFound(f"{kind.reference(name)} was deleted")
        finished, text = progress_of(kind.name, item)
        if is_shown and text != last:
            print_line(f"{kind.reference(name)}: {text}")
        last = text
        return finished

    return is_finished


def _change(
    cluster: Cluster, resources: Sequence[str], spec: dict[str, Any], done: str, output: str
) -> None:
    async def work(session: Session) -> None:
        async for kind, name, _ in _objects(session, resources):
            if "paused" in spec and kind.name != "Deployment":
                raise Invalid(f"{kind.reference(name)} cannot be {done}: only deployments can")
            found = await _patched(session, kind, name, {"spec": spec})
            _print_done(kind, found, done, output)

    cluster.run(work)


async def _patched(
    session: Session, kind: "ApiResource", name: str, patch: "Object | list[Object]"
) -> "Object":
    """Change an object with a JSON patch, which is a list, or a strategic merge patch."""
    path = kind.resource.path(session.namespace, name)
    media = _JSON_PATCH if isinstance(patch, list) else _STRATEGIC
    found: Object = await session.api.call("PATCH", path, patch, media_type=media)
    return found


def _print_done(kind: "ApiResource", item: "Object", done: str, output: str) -> None:
    if output in ("json", "yaml"):
        item["metadata"].pop("managedFields", None)
        print_object(item, output)
    else:
        print_line(kind.reference(item["metadata"]["name"]) + f" {done}" * (output == "table"))


async def _objects(
    session: Session, resources: Sequence[str]
) -> AsyncIterator[tuple["ApiResource", str, "Object"]]:
    """Yield the named objects, which must exist."""
    for kind, names in named_targets(await session.kinds(), resources):
        if kind.name not in _KINDS or kind.group != "apps":
            raise Invalid(
                f"{kind.plural} have no rollouts",
                hint="deployments, daemonsets and statefulsets have",
            )
        for name in names:
            yield (
                kind,
                name,
                await session.api.call("GET", kind.resource.path(session.namespace, name)),
            )
