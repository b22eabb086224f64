"""`decube get`: lists or watches objects, as server-side tables or in full."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING, Annotated, Any, Final

from decube.cli.orchestrator.options import (
    AllNamespaces,
    Cluster,
    Selector,
    Session,
    Target,
    Targets,
    WideOutput,
    parse_targets,
)
from decube.cli.other_meanings import add_pointer, join_hints, pointer_for_resource
from decube.cli.parsing.declarations import App, Parameter
from decube.cli.terminal.errors import report, report_error
from decube.cli.terminal.output import as_json, as_yaml, print_line, print_object
from decube.cli.terminal.table import Columns, escape_controls, print_table
from decube.kit.errors import Compacted, DecubeError, Invalid, Unavailable

if TYPE_CHECKING:
    from decube.client.kubernetes.discovery import ApiResource
    from decube.client.kubernetes.tables import ObjectTable, Row

app = App(name="get")
_GAP: Final = "  "
EventPrinter = Callable[[str, dict[str, Any]], None]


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
    """Show objects of the orchestrator, like `kubectl get`.

    Types have the names of Kubernetes: pods, po or pod; deployments or deploy.
    `all` stands for the common namespaced types.

    `get jobs` and `get leases` show Kubernetes' objects of these names. For
    DeCube's own, use `decube jobs list` and `decube leases list`.

    For example:

        decube get pods
        decube -n team get deploy,svc -o wide
        decube get deploy/web -o yaml
        decube get pods -A -l app=web --watch
    """
    query = {"labelSelector": selector, "fieldSelector": field_selector}
    query = {name: value for name, value in query.items() if value}
    layout = TableLayout(
        all_namespaces=all_namespaces, labels=show_labels, is_wide=output == "wide"
    )

    async def work(session: Session) -> int:
        targets = parse_targets(await session.kinds(), resources)
        reader = TargetReader(session, targets, query, all_namespaces=all_namespaces)
        if watch:
            return await _watch_and_print_objects(reader, targets, layout, output)
        if output in ("table", "wide"):
            return await _print_tables(reader, targets, layout)
        return await _print_full_objects(reader, targets, output)

    return cluster.run(work)


def list_nodes(
    *, selector: Selector = "", cluster: Cluster = Cluster(), output: WideOutput = "table"
) -> int:
    """List the nodes and their state, like `decube get nodes`.

    `decube top nodes` shows their load, and `decube describe node NAME` why one
    is not ready.

    For example:

        decube nodes list
        decube nodes list -l zone=a -o wide
    """
    if output not in ("table", "wide"):
        return get("nodes", selector=selector, cluster=cluster, output=output)

    async def work(session: Session) -> int:
        from decube.client.kubernetes.tables import read_node_table

        query = {"labelSelector": selector} if selector else {}
        table = await read_node_table(session.api, query)
        if table.rows:
            print_objects(table, TableLayout(is_wide=output == "wide"))
        else:
            report("there are no nodes", pointer_for_resource("nodes"))
        return 0

    return cluster.run(work)


class TargetReader:
    """Gets or lists the requested resources, and collects the exit codes of failed requests."""

    def __init__(
        self,
        session: Session,
        targets: list[Target],
        query: dict[str, str],
        *,
        all_namespaces: bool,
    ) -> None:
        if query and any(target.names for target in targets):
            raise Invalid("give either names or a selector", field="selector")
        self._is_one_list = len(targets) == 1 and not targets[0].names
        self.session = session
        self.query = query
        self.all_namespaces = all_namespaces
        self.failures: list[int] = []

    def namespace(self, target: Target) -> str:
        """Return the namespace to query; "" for all namespaces or a cluster-scoped resource."""
        namespace = self.session.namespace_of(target.kind)
        if namespace and self.all_namespaces and target.names:
            raise Invalid("objects of all namespaces cannot be chosen by name")
        return "" if self.all_namespaces else namespace

    async def table(self, target: Target) -> "ObjectTable":
        """Return a target's objects as a server-side table, reporting missing names."""
        from decube.client.kubernetes.tables import ObjectTable, read_table

        namespace, resource = self.namespace(target), target.kind.resource
        table = ObjectTable([], [], [])
        for name in target.names or [""]:
            with self._reporting_failure(target):
                read = await read_table(
                    self.session.api, resource.path(namespace, name), self.query
                )
                table = read._replace(rows=table.rows + read.rows)
        return table

    async def objects(self, target: Target) -> list[dict[str, Any]]:
        """Return a target's full objects, reporting missing names."""
        return (await self.objects_and_version(target))[0]

    async def objects_and_version(self, target: Target) -> tuple[list[dict[str, Any]], str]:
        """Return full objects, and the `resourceVersion` from which to watch."""
        namespace, kind, api = self.namespace(target), target.kind, self.session.api
        if not target.names:
            with self._reporting_failure(target):
                return await api.list(kind.resource, self.query, namespace)
        objects: list[dict[str, Any]] = []
        for name in target.names:
            with self._reporting_failure(target):
                objects.append(await api.get(kind.resource, namespace, name))
        return objects, objects[-1]["metadata"]["resourceVersion"] if objects else ""

    @contextmanager
    def _reporting_failure(self, target: Target) -> Iterator[None]:
        try:
            yield
        except DecubeError as error:
            if self._is_one_list:
                raise  # The output would look like an empty list.
            pointer = pointer_for_resource(target.kind.plural)
            self.failures.append(report_error(add_pointer(error, pointer)))


@dataclass(frozen=True, kw_only=True)
class TableLayout:
    """The optional columns of a table."""

    all_namespaces: bool = False
    labels: bool = False
    is_wide: bool = False


async def _print_tables(reader: TargetReader, targets: list[Target], layout: TableLayout) -> int:
    printed = 0
    for target in targets:
        table = await reader.table(target)
        if not table.rows:
            continue
        if printed:
            print_line("")
        with_namespace = layout.all_namespaces and target.kind.is_namespaced
        kind = target.kind if len(targets) > 1 else None
        print_objects(table, replace(layout, all_namespaces=with_namespace), kind)
        printed += len(table.rows)
    if not printed and not reader.failures:
        is_one = len(targets) == 1
        plural = targets[0].kind.plural if is_one else "objects of these types"
        namespace = reader.namespace(targets[0])
        report(
            f"there are no {plural}" + (f" in the namespace {namespace}" if namespace else ""),
            join_hints(namespace and "-A shows all namespaces", pointer_for_resource(plural)),
        )
    return reader.failures[0] if reader.failures else 0


async def _print_full_objects(reader: TargetReader, targets: list[Target], output: str) -> int:
    objects = [(target.kind, obj) for target in targets for obj in await reader.objects(target)]
    for _, obj in objects:
        # Only server-side apply needs them, and they are longer than the rest.
        obj["metadata"].pop("managedFields", None)
    if output == "name":
        for kind, obj in objects:
            print_line(kind.reference(obj["metadata"]["name"]))
    elif len(targets) == 1 and len(targets[0].names) == 1:
        for _, obj in objects:
            print_object(obj, output)
    else:
        items = [obj for _, obj in objects]
        print_object({"apiVersion": "v1", "kind": "List", "items": items}, output)
    return reader.failures[0] if reader.failures else 0


def _table_header(table: "ObjectTable", layout: TableLayout) -> list[str]:
    shown = [table.columns[index].upper() for index in _visible_columns(table, layout)]
    return ["NAMESPACE"] * layout.all_namespaces + shown + ["LABELS"] * layout.labels


def _format_row_cells(
    table: "ObjectTable", row: "Row", layout: TableLayout, kind: "ApiResource | None" = None
) -> list[str]:
    """Format a row. With `kind`, the name is prefixed by it, for output with several kinds."""
    shown = [_format_cell(row.cells[index]) for index in _visible_columns(table, layout)]
    if kind is not None and table.columns[0].lower() == "name":
        shown[0] = kind.reference(shown[0])
    metadata = row.item["metadata"]
    labels = ",".join(f"{key}={text}" for key, text in (metadata.get("labels") or {}).items())
    return (
        [metadata.get("namespace", "")] * layout.all_namespaces
        + shown
        + [labels or "<none>"] * layout.labels
    )


def print_objects(
    table: "ObjectTable", layout: TableLayout, kind: "ApiResource | None" = None
) -> None:
    """Print a server-side table."""
    names = _table_header(table, layout)
    required = len(names) if layout.is_wide or layout.labels else 1 + layout.all_namespaces
    rows = [_format_row_cells(table, row, layout, kind) for row in table.rows]
    print_table(Columns(tuple(names), required), rows)


def _visible_columns(table: "ObjectTable", layout: TableLayout) -> list[int]:
    return [
        index for index, priority in enumerate(table.priorities) if layout.is_wide or not priority
    ]


def _format_cell(cell: object) -> str:
    if cell is None:
        return "<none>"
    return str(cell).lower() if isinstance(cell, bool) else str(cell)


async def _watch_and_print_objects(
    reader: TargetReader, targets: list[Target], layout: TableLayout, output: str
) -> int:
    """Print the objects of one kind, then each change, until Ctrl-C."""
    from decube.client.kubernetes.resource import field_query
    from decube.client.kubernetes.tables import TABLE

    if len(targets) != 1 or len(targets[0].names) > 1:
        raise Invalid("--watch follows one type or one object", field="watch")
    (target,) = targets
    is_table = output in ("table", "wide")
    show, version = await (_print_initial_table if is_table else _print_initial_objects)(
        reader, target, layout, output
    )
    query = field_query({"metadata.name": target.names[0]}) if target.names else reader.query
    # The server may have forgotten the last change of one object, so that watch starts from now.
    shown_version, version = (version, "") if target.names else ("", version)
    accept = TABLE if is_table else "application/json"
    namespace, api = reader.namespace(target), reader.session.api
    while not reader.failures:
        try:
            async with api.until_failover():
                async for events in api.watch(
                    target.kind.resource, query, version, namespace, accept
                ):
                    for event_type, obj in events:
                        if obj["metadata"]["resourceVersion"] == shown_version:
                            continue
                        version = obj["metadata"]["resourceVersion"]
                        if event_type != "BOOKMARK":
                            show(event_type, obj)
        except Compacted as error:
            raise Unavailable(
                "the history since the last change is gone", hint="run the command again"
            ) from error
    return reader.failures[0]


async def _print_initial_table(
    reader: TargetReader, target: Target, layout: TableLayout, _output: str
) -> tuple[EventPrinter, str]:
    """Print the initial table; return a printer for watch events, and the `resourceVersion`."""
    from decube.client.kubernetes.tables import rows_of

    table = await reader.table(target)
    print_objects(table, layout)
    rows = [_format_row_cells(table, row, layout) for row in table.rows]
    widths = [max(map(len, column)) for column in zip(*rows, strict=True)]

    def show(event_type: str, changed: dict[str, Any]) -> None:
        for row in rows_of(changed):
            texts = [escape_controls(cell) for cell in _format_row_cells(table, row, layout)]
            current = widths or [0] * len(texts)
            widths[:] = [max(width, len(text)) for width, text in zip(current, texts, strict=True)]
            line = _GAP.join(text.ljust(width) for text, width in zip(texts, widths, strict=True))
            print_line(line.rstrip() + (f"{_GAP}(deleted)" if event_type == "DELETED" else ""))

    return show, table.version


async def _print_initial_objects(
    reader: TargetReader, target: Target, _layout: TableLayout, output: str
) -> tuple[EventPrinter, str]:
    """Print the initial objects; return a printer for watch events, and the `resourceVersion`."""

    def show(event_type: str, obj: dict[str, Any]) -> None:
        if output == "name":
            print_line(target.kind.reference(obj["metadata"]["name"]))
        elif output == "json":
            print_line(as_json({"type": event_type, "object": obj}))
        else:
            print_line("---\n" + as_yaml({"type": event_type, "object": obj}).rstrip())

    items, version = await reader.objects_and_version(target)
    for obj in items:
        show("ADDED", obj)
    return show, version
