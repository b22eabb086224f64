"""`decube get`: lists or watches objects, as server-side tables or in full."""

from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING, Annotated

from cyclopts import App, Parameter

from decube.cli.kubernetes.options import (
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
from decube.cli.parsing.values import ALLOW_EMPTY
from decube.cli.terminal.errors import report, report_error
from decube.cli.terminal.output import print_line, print_object, print_stream_item
from decube.cli.terminal.table import Columns, StreamedTable, print_table
from decube.kit.errors import DecubeError, Invalid

if TYPE_CHECKING:
    from decube.client.kubernetes.discovery import ApiResource
    from decube.client.kubernetes.resource import Object
    from decube.client.kubernetes.tables import ObjectTable, Row

app = App(name="get", version_flags=[])
EventPrinter = Callable[[str, "Row"], None]


@app.default
def get(
    *resources: Targets,
    all_namespaces: AllNamespaces = False,
    selector: Selector = "",
    field_selector: Annotated[
        str, Parameter(help="By field: status.phase=Running."), ALLOW_EMPTY
    ] = "",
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
        from decube.client.kubernetes import tables

        query = {"labelSelector": selector} if selector else {}
        table = await tables.read_table(session.api, tables.NODES, query | tables.WHOLE_OBJECTS)
        tables.add_degraded_conditions(table)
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
        self._targets = targets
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

    async def tables(self) -> AsyncIterator[tuple[Target, ObjectTable]]:
        """Yield each target with a server-side table of its objects, reporting missing names."""
        from decube.client.kubernetes.tables import ObjectTable, read_table

        async def read(target: Target, name: str) -> ObjectTable:
            path = target.kind.resource.path(self.namespace(target), name)
            return await read_table(self.session.api, path, self.query)

        async for target, tables in self._read_targets(read):
            rows = [row for table in tables for row in table.rows]
            yield target, tables[-1]._replace(rows=rows) if tables else ObjectTable([], [], [])

    async def objects(self) -> AsyncIterator[tuple[Target, list[Object], str]]:
        """Yield each target with its full objects, and the `resourceVersion` of a list or ""."""

        async def read(target: Target, name: str) -> tuple[list[Object], str]:
            api, resource = self.session.api, target.kind.resource
            if target.names:
                return [await api.get(resource, self.namespace(target), name)], ""
            return await api.list(resource, self.query, self.namespace(target))

        async for target, lists in self._read_targets(read):
            version = lists[0][1] if lists else ""
            yield target, [obj for objects, _ in lists for obj in objects], version

    async def _read_targets[T](
        self, read: Callable[[Target, str], Awaitable[T]]
    ) -> AsyncIterator[tuple[Target, list[T]]]:
        """Read lists and names concurrently; yield the results and report failures in order."""
        from decube.kit.tasks import map_in_batches

        requests = [(target, name) for target in self._targets for name in target.names or [""]]
        calls = map_in_batches(requests, lambda request: read(*request))
        for target in self._targets:
            self.namespace(target)  # Its error ends the command, unlike that of a request.
            results = []
            for _ in target.names or [""]:
                _, call = await anext(calls)
                with self._reporting_failure(target):
                    results.append(call.result())
            yield target, results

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
    async for target, table in reader.tables():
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
    objects = [(target.kind, obj) async for target, found, _ in reader.objects() for obj in found]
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


def _table_columns(table: ObjectTable, layout: TableLayout) -> Columns:
    shown = [table.columns[index].upper() for index in _visible_columns(table, layout)]
    names = ["NAMESPACE"] * layout.all_namespaces + shown + ["LABELS"] * layout.labels
    required = len(names) if layout.is_wide or layout.labels else 1 + layout.all_namespaces
    return Columns(tuple(names), required)


def _format_row_cells(
    table: ObjectTable, row: Row, layout: TableLayout, kind: ApiResource | None = None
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


def print_objects(table: ObjectTable, layout: TableLayout, kind: ApiResource | None = None) -> None:
    """Print a server-side table."""
    rows = [_format_row_cells(table, row, layout, kind) for row in table.rows]
    print_table(_table_columns(table, layout), rows)


def _visible_columns(table: ObjectTable, layout: TableLayout) -> list[int]:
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
    """Print the objects of one kind, then each change once, until Ctrl-C."""
    from decube.client.kubernetes.list_watch import ListWatch
    from decube.client.kubernetes.reconnection import Reconnector
    from decube.client.kubernetes.resource import field_query
    from decube.client.kubernetes.tables import ObjectTable, Row

    if len(targets) != 1 or len(targets[0].names) > 1:
        raise Invalid("--watch follows one type or one object", field="watch")
    (target,) = targets
    is_table = output in ("table", "wide")
    if is_table:
        _, initial = await anext(reader.tables())
    else:
        _, objects, version = await anext(reader.objects())
        initial = ObjectTable([], [], [Row([], obj) for obj in objects], version)
    if reader.failures:
        return reader.failures[0]
    if is_table:
        show = _start_table(initial, layout)
    else:
        show = _start_objects(initial, target.kind, output)
    api, shown = reader.session.api, _ShownRows(initial.rows)
    query = field_query({"metadata.name": target.names[0]}) if target.names else reader.query
    selection = ListWatch(api, target.kind.resource, reader.namespace(target), query, is_table)
    # The server may have forgotten the last change of one object, so that watch starts from now.
    version = "" if target.names else initial.version
    async for event_type, rows in selection.events(Reconnector(api, report), version):
        for change in shown.update(event_type, rows):
            show(*change)
    return 0


class _ShownRows:
    """The last printed row of each object, which turns rows into events that are new."""

    def __init__(self, rows: list[Row]) -> None:
        self._rows = {_identity(row): row for row in rows}

    def update(self, event_type: str, rows: list[Row]) -> Iterator[tuple[str, Row]]:
        """Yield the events for versions that were not printed, and for objects that are gone."""
        if event_type == "LISTED":
            present = set(map(_identity, rows))
            gone = [row for key, row in self._rows.items() if key not in present]
            yield from self.update("DELETED", gone)
        for row in rows:
            previous = self._rows.pop(_identity(row), None)
            if event_type == "DELETED":
                yield event_type, row
                continue
            self._rows[_identity(row)] = row
            if previous is None:
                yield "ADDED", row
            elif previous.item["metadata"].get("resourceVersion") != row.item["metadata"].get(
                "resourceVersion"
            ):
                yield "MODIFIED", row


def _identity(row: Row) -> tuple[str, ...]:
    return tuple(row.item["metadata"].get(field, "") for field in ("namespace", "name", "uid"))


def _start_table(table: ObjectTable, layout: TableLayout) -> EventPrinter:
    """Print the initial table, and return a printer for watch events."""
    rows = [_format_row_cells(table, row, layout) for row in table.rows]
    streamed = StreamedTable(_table_columns(table, layout), rows)
    return lambda event_type, row: streamed.print_row(
        _format_row_cells(table, row, layout), "(deleted)" if event_type == "DELETED" else ""
    )


def _start_objects(table: ObjectTable, kind: ApiResource, output: str) -> EventPrinter:
    """Print the initial objects, and return a printer for watch events."""

    def show(event_type: str, row: Row) -> None:
        if output == "name":
            print_line(kind.reference(row.item["metadata"]["name"]))
        else:
            print_stream_item({"type": event_type, "object": row.item}, output)

    for row in table.rows:
        show("ADDED", row)
    return show
