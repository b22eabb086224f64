"""`decube history`: prints the timeline of an object or a namespace, and reverts an object."""

from functools import partial
from typing import TYPE_CHECKING, Annotated, Final, Literal, NamedTuple, cast
from urllib.parse import urlencode

from cyclopts import App, Parameter

from decube.cli.kubernetes.options import Cluster, Session, parse_one_target
from decube.cli.options import OUTPUT
from decube.cli.orchestrator.history_output import print_changes, print_entry, print_extent
from decube.cli.terminal.confirmation import Yes, confirm
from decube.cli.terminal.output import print_line, print_object
from decube.kit.errors import Invalid, NotFound

if TYPE_CHECKING:
    from decube.client.kubernetes.resource import Object

app = App(name="history", version_flags=[])
_PREFIX: Final = "/decube/v1/history"
_FIELD_MANAGER: Final = "decube-revert"
_PAGES_MAX: Final = 1000


class _Subject(NamedTuple):
    """An object as the user knows it, and the path of its history."""

    reference: str
    path: str


@app.default
def history(
    *resource: Annotated[str, Parameter(help="TYPE/NAME or TYPE NAME; by default the namespace.")],
    limit: Annotated[int, Parameter(help="The number of entries.")] = 20,
    status: Annotated[bool, Parameter(negative=(), help="Also show changes of status.")] = False,
    dependents: Annotated[
        bool,
        Parameter(negative=(), help="In a namespace, also show what controllers derive, as pods."),
    ] = False,
    revert: Annotated[int | None, Parameter(help="Revert the object to this revision.")] = None,
    dry_run: Annotated[
        bool, Parameter(negative=(), help="With --revert: only show the difference.")
    ] = False,
    yes: Yes = False,
    cluster: Cluster = Cluster(),
    output: Annotated[Literal["table", "json", "yaml"], OUTPUT] = "table",
) -> None:
    """Show what changed in an object or a namespace, and revert it.

    Each entry has the changed fields, the field manager and the time, the newest first.
    Values of Secrets stay hidden. The store keeps its history for one to two hours,
    unless the server has another `etcd.auto_compaction_retention`.

    For example:

        decube history deploy/web
        decube history -n shop
        decube history node/worker-1 --status
        decube history configmap/settings --revert 4711
    """
    if limit < 1:
        raise Invalid("--limit must be at least 1", field="limit")
    if revert is not None:
        if not resource:
            raise Invalid("name the object to revert, like deploy/web", field="revert")
        _revert(cluster, resource, revert, output, dry_run=dry_run, yes=yes)
        return
    if dry_run:
        raise Invalid("--dry-run needs --revert", field="dry-run")
    query = {name: "true" for name, on in (("status", status), ("dependents", dependents)) if on}
    timeline = cluster.run(partial(_read_timeline, resource, query, limit))
    if output != "table":
        print_object(timeline, output)
        return
    for entry in timeline["items"]:
        print_entry(entry)
    print_extent(timeline)


async def _resolve(arguments: tuple[str, ...], session: Session) -> _Subject:
    kind, name = parse_one_target(await session.kinds(), arguments or ("ns", session.namespace))
    path = kind.resource.path(session.namespace_of(kind), name)
    return _Subject(kind.reference(name), _PREFIX + path)


async def _read_timeline(
    arguments: tuple[str, ...], query: dict[str, str], limit: int, session: Session
) -> Object:
    """Read pages until there are enough entries: a page of status updates has none."""
    subject = await _resolve(arguments, session)
    items: list[Object] = []
    page: Object = {}
    for _ in range(_PAGES_MAX):
        position = {"limit": limit - len(items), "continue": page.get("continue", "")}
        page = await session.api.call("GET", f"{subject.path}?{urlencode(query | position)}")
        items += page["items"]
        if len(items) >= limit or "continue" not in page:
            break
    if not items and "continue" not in page and "forbiddenResources" not in page:
        raise NotFound(
            f"{subject.reference} is not in the retained history",
            hint="check the name and -n; etcd.auto_compaction_retention limits the history",
        )
    return {**page, "items": items}


def _revert(
    cluster: Cluster,
    arguments: tuple[str, ...],
    revision: int,
    output: str,
    *,
    dry_run: bool,
    yes: bool,
) -> None:
    """Show the difference from a dry run, and write it unless the object changes meanwhile."""
    subject = cluster.run(partial(_resolve, arguments))

    def send(body: Object, **query: str) -> Object:
        path = f"{subject.path}?{urlencode({'fieldManager': _FIELD_MANAGER, **query})}"
        return cast("Object", cluster.run(lambda session: session.api.call("POST", path, body)))

    result = send({"revision": revision}, dryRun="All")
    if output == "table":
        print_changes(result)
    if result["changes"] and not dry_run:
        action = "recreate {} from" if result["isCreated"] else "revert {} to"
        confirm(f"{action.format(subject.reference)} revision {revision}", yes=yes)
        result = send({"revision": revision, "resourceVersion": result["resourceVersion"]})
    if output != "table":
        print_object(result, output)
    elif result["changes"]:
        outcome = "recreated from" if result["isCreated"] else "reverted to"
        print_line(f"{subject.reference} {outcome} revision {revision}{' (dry run)' * dry_run}")
    else:
        print_line(f"{subject.reference} is already as in revision {revision}")
