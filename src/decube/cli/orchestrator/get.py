"""`decube get`: objects as tables of the server, or complete."""

from dataclasses import replace
from typing import TYPE_CHECKING, Annotated, Any

from cyclopts import App, Parameter

from decube.cli.failures import report, report_error
from decube.cli.orchestrator.cluster import (
    AllNamespaces,
    Cluster,
    Selector,
    Session,
    WideOutput,
)
from decube.cli.orchestrator.object_tables import Look, print_objects
from decube.cli.orchestrator.targets import Target, Targets, parse_targets
from decube.cli.output import print_line, print_object
from decube.kit.errors import DecubeError, Invalid

if TYPE_CHECKING:
    from decube.client.kubernetes.tables import ObjectTable

app = App(name="get", version_flags=[])


@app.default
def get(
    *resources: Targets,
    all_namespaces: AllNamespaces = False,
    selector: Selector = "",
    field_selector: Annotated[str, Parameter(help="By field: status.phase=Running.")] = "",
    show_labels: Annotated[bool, Parameter(negative=(), help="Add a column with labels.")] = False,
    watch: Annotated[
        bool, Parameter(name=["--watch", "-w"], negative=(), help="Print changes until Ctrl-C.")
    ] = False,
    cluster: Cluster = Cluster(),
    output: WideOutput = "table",
) -> int:
    """Show objects of the orchestrator.

    Types have the names of Kubernetes: pods, po or pod; deployments or deploy.
    `all` is the usual types of a namespace.

    For example:

        decube get pods
        decube -n team get deploy,svc -o wide
        decube get deploy/web -o yaml
        decube get pods -A -l app=web --watch
    """
    query = {"labelSelector": selector, "fieldSelector": field_selector}
    query = {name: text for name, text in query.items() if text}
    look = Look(all_namespaces=all_namespaces, labels=show_labels, is_wide=output == "wide")

    async def work(session: Session) -> int:
        targets = parse_targets(await session.kinds(), resources)
        if query and any(target.names for target in targets):
            raise Invalid("give either names or a selector", field="selector")
        reading = Reading(session, query, all_namespaces=all_namespaces)
        if watch:
            from decube.cli.orchestrator.watching import follow

            return await follow(reading, targets, look, output)
        if output in ("table", "wide"):
            return await _print_tables(reading, targets, look)
        return await _print_complete(reading, targets, output)

    return cluster.run(work)


class Reading:
    """Reads the chosen objects."""

    def __init__(self, session: Session, query: dict[str, str], *, all_namespaces: bool) -> None:
        self.session = session
        self.query = query
        self.all_namespaces = all_namespaces
        self.failures: list[int] = []

    def namespace(self, target: Target) -> str:
        """Return the namespace of a target, "" for all or none."""
        if not target.kind.is_namespaced:
            return ""
        if self.all_namespaces:
            if target.names:
                raise Invalid("objects of all namespaces cannot be chosen by name")
            return ""
        return self.session.namespace

    async def table(self, target: Target) -> "ObjectTable":
        """Return objects as a table; names that do not exist are reported."""
        from decube.client.kubernetes.tables import ObjectTable, read_table

        place, resource = self.namespace(target), target.kind.resource
        if not target.names:
            return await read_table(self.session.api, resource.path(place), self.query)
        found = ObjectTable([], [], [])
        for name in target.names:
            try:
                one = await read_table(self.session.api, resource.path(place, name), {})
            except DecubeError as error:
                self.failures.append(report_error(error))
                continue
            found = one._replace(rows=found.rows + one.rows)
        return found

    async def objects(self, target: Target) -> list[dict[str, Any]]:
        """Return complete objects; names that do not exist are reported."""
        return (await self.objects_and_version(target))[0]

    async def objects_and_version(self, target: Target) -> tuple[list[dict[str, Any]], str]:
        """Return complete objects, and the version after which changes follow."""
        place, kind, api = self.namespace(target), target.kind, self.session.api
        head = {"apiVersion": kind.resource.api_version, "kind": kind.name}
        if not target.names:
            items, version = await api.list(kind.resource, self.query, place)
            return [{**head, **item} for item in items], version
        found: list[dict[str, Any]] = []
        for name in target.names:
            try:
                found.append(await api.call("GET", kind.resource.path(place, name)))
            except DecubeError as error:
                self.failures.append(report_error(error))
        return found, found[-1]["metadata"]["resourceVersion"] if found else ""


async def _print_tables(reading: Reading, targets: list[Target], look: Look) -> int:
    printed = 0
    for target in targets:
        table = await reading.table(target)
        if not table.rows:
            continue
        if printed:
            print_line("")
        spread = look.all_namespaces and target.kind.is_namespaced
        kind = target.kind if len(targets) > 1 else None
        print_objects(table, replace(look, all_namespaces=spread), kind)
        printed += len(table.rows)
    if not printed and not reading.failures:
        is_one = len(targets) == 1
        what = targets[0].kind.plural if is_one else "objects of these types"
        place = reading.namespace(targets[0])
        report(
            f"there are no {what}" + (f" in the namespace {place}" if place else ""),
            "-A shows all namespaces" if place else None,
        )
    return reading.failures[0] if reading.failures else 0


async def _print_complete(reading: Reading, targets: list[Target], output: str) -> int:
    found = [(target.kind, item) for target in targets for item in await reading.objects(target)]
    for _, item in found:
        # Only server-side apply needs them, and they are longer than the rest.
        item["metadata"].pop("managedFields", None)
    if output == "name":
        for kind, item in found:
            print_line(kind.reference(item["metadata"]["name"]))
    elif len(targets) == 1 and len(targets[0].names) == 1:
        for _, item in found:
            print_object(item, output)
    else:
        items = [item for _, item in found]
        print_object({"apiVersion": "v1", "kind": "List", "items": items}, output)
    return reading.failures[0] if reading.failures else 0
