"""`decube delete`: deletes objects, and waits until they are gone."""

from collections.abc import Sequence
from typing import TYPE_CHECKING, Annotated, Any, Final, Literal, NamedTuple

from cyclopts import App, Parameter

from decube.cli.confirmation import Yes, confirm
from decube.cli.failures import report, report_error
from decube.cli.options import Output
from decube.cli.orchestrator.cluster import Selector, Session, WaitingCluster
from decube.cli.orchestrator.manifests import Files, Recursive, read_objects, with_kinds
from decube.cli.orchestrator.targets import Target, Targets, parse_targets
from decube.cli.orchestrator.waiting import Awaited, each_met
from decube.cli.output import print_line, print_object
from decube.kit.errors import DecubeError, Invalid, NotFound

if TYPE_CHECKING:
    from decube.client.kubernetes.discovery import ApiResource

app = App(name="delete", version_flags=[])
_LIMIT_S: Final = 600.0


class Doomed(NamedTuple):
    """An object to delete."""

    kind: "ApiResource"
    namespace: str
    name: str

    @property
    def reference(self) -> str:
        """The object as people type it."""
        return self.kind.reference(self.name)


@app.default
def delete(
    *resources: Targets,
    file: Files = (),
    recursive: Recursive = False,
    selector: Selector = "",
    every: Annotated[
        bool, Parameter(name="--all", negative=(), help="All objects of the type.")
    ] = False,
    grace_period: Annotated[
        int | None, Parameter(help="Seconds that pods get to end; by default, what they ask for.")
    ] = None,
    cascade: Annotated[
        Literal["background", "foreground", "orphan"],
        Parameter(help="When dependents, like pods of a deployment, are deleted; orphan: never."),
    ] = "background",
    wait: Annotated[bool, Parameter(help="Wait until the objects are gone.")] = True,
    ignore_not_found: Annotated[
        bool, Parameter(negative=(), help="Succeed if an object does not exist.")
    ] = False,
    yes: Yes = False,
    cluster: WaitingCluster = WaitingCluster(),
    output: Output = "table",
) -> int:
    """Delete objects, and wait until they are gone, for at most 10 minutes.

    For example:

        decube delete pod web-1 web-2
        decube delete deploy/web svc/web --no-wait
        decube delete -f manifests/
        decube delete pods -l app=web --yes
    """
    _check(resources, is_many=bool(selector) or every, has_files=bool(file))
    objects = read_objects(file, recursive=recursive) if file else []
    if selector or every:
        which = f" with the labels {selector}" if selector else ""
        confirm(f"delete all {resources[0]}{which}", yes=yes)
    options: dict[str, Any] = {"propagationPolicy": cascade.capitalize()}
    if grace_period is not None:
        options["gracePeriodSeconds"] = grace_period

    async def work(session: Session) -> int:
        kinds = await session.kinds()
        doomed = [
            Doomed(one.kind, one.namespace, one.name)
            for one in with_kinds(kinds, objects, cluster.namespace, session.namespace)
        ]
        if resources:
            doomed += await _chosen(session, parse_targets(kinds, resources), selector)
        deleted, errors = await _delete_each(session, doomed, options, output)
        if ignore_not_found:
            errors = [error for error in errors if not isinstance(error, NotFound)]
        codes = [report_error(error) for error in errors]
        if wait:
            await _wait(session, deleted, cluster.limit_s(_LIMIT_S))
        return codes[0] if codes else 0

    return cluster.run(work)


async def _chosen(session: Session, targets: Sequence[Target], selector: str) -> list[Doomed]:
    """Return the objects of targets; without names, they are read from the server."""
    doomed = []
    for kind, typed in targets:
        place, names = session.namespace if kind.is_namespaced else "", typed
        if not names:
            query = {"labelSelector": selector} if selector else {}
            found, _ = await session.api.list(kind.resource, query, place)
            names = [one["metadata"]["name"] for one in found]
        doomed += [Doomed(kind, place, name) for name in names]
    return doomed


async def _delete_each(
    session: Session, doomed: Sequence[Doomed], options: dict[str, Any], output: str
) -> tuple[list[tuple[Doomed, str]], list[DecubeError]]:
    """Delete objects; return those that existed with their ids, and the errors of the others."""
    deleted, errors = [], []
    for one in doomed:
        path = one.kind.resource.path(one.namespace, one.name)
        try:
            answer = await session.api.call("DELETE", path, options)
        except DecubeError as error:
            errors.append(error)
            continue
        deleted.append((one, _uid(answer)))
        if output in ("table", "name"):
            print_line(one.reference + " deleted" * (output == "table"))
    if output in ("json", "yaml"):
        print_object({"deleted": [one.reference for one, _ in deleted]}, output)
    elif not doomed:
        report("there is nothing to delete")
    return deleted, errors


def _check(resources: Sequence[str], *, is_many: bool, has_files: bool) -> None:
    if has_files and (resources or is_many):
        raise Invalid("give either --file or resources", field="file")
    if has_files or not resources:
        if not has_files:
            raise Invalid("name what to delete, like pod/web, or give --file")
        return
    has_names = len(resources) > 1 or "/" in resources[0]
    if is_many and has_names:
        raise Invalid("give either names, or --selector or --all")
    if not is_many and not has_names:
        raise Invalid(
            f"name at least one of the {resources[0]}", hint="--all deletes all of the namespace"
        )


def _uid(answer: dict[str, Any]) -> str:
    """Return the id in the answer to a deletion: a `Status`, or the object that still exists."""
    found = answer.get("details") if answer.get("kind") == "Status" else answer.get("metadata")
    return str((found or {}).get("uid", ""))


async def _wait(session: Session, deleted: Sequence[tuple[Doomed, str]], limit_s: float) -> None:
    waits = []
    for one, uid in deleted:

        def is_gone(item: dict[str, Any] | None, uid: str = uid) -> bool:
            return item is None or item["metadata"]["uid"] != uid

        waits.append(Awaited(one.kind, one.namespace, one.name, is_gone))
    async for _ in each_met(session, waits, "gone", limit_s):
        pass
