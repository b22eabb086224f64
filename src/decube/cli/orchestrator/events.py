"""`decube events`: lists events, the newest last."""

from collections.abc import Sequence
from typing import TYPE_CHECKING, Annotated, Any, Literal

from cyclopts import App, Parameter

from decube.cli.kubernetes.options import AllNamespaces, Cluster, Session, parse_one_target
from decube.cli.options import Output
from decube.cli.terminal.errors import report
from decube.cli.terminal.output import print_line, print_list
from decube.cli.terminal.table import print_table

if TYPE_CHECKING:
    from decube.client.kubernetes.client import KubernetesClient
    from decube.client.kubernetes.resource import Object
    from decube.client.kubernetes.tables import ObjectTable

app = App(name="events", version_flags=[])


@app.default
def events(
    *,
    about: Annotated[
        str, Parameter(name="--for", help="Only events of this object: pod/web.")
    ] = "",
    kind: Annotated[
        Literal["Normal", "Warning"] | None, Parameter(name="--type", help="Only this type.")
    ] = None,
    all_namespaces: AllNamespaces = False,
    cluster: Cluster = Cluster(),
    output: Output = "table",
) -> None:
    """Show the events of the last hour, the newest last.

    For example:

        decube events
        decube events --for deploy/web
        decube events -A --type Warning
    """

    async def work(session: Session) -> None:
        fields: dict[str, str] = {"type": kind} if kind else {}
        namespace = "" if all_namespaces else session.namespace
        if about:
            involved, name = parse_one_target(await session.kinds(), [about])
            fields |= involved_object_fields(involved.name, name)
            namespace = namespace and session.namespace_of(involved)
        table = await read_events(session.api, namespace, fields)
        if output in ("json", "yaml"):
            items = events_from_table(table)
            print_list("events", items, output)
        elif output == "name":
            for row in table.rows:
                print_line(f"event/{row.item['metadata']['name']}")
        elif table.rows:
            print_events(table, with_namespace=all_namespaces)
        else:
            report("there are no events" + (f" in the namespace {namespace}" if namespace else ""))

    cluster.run(work)


def involved_object_fields(kind: str, name: str) -> dict[str, str]:
    """Return the fields that select the events of an object."""
    return {"involvedObject.kind": kind, "involvedObject.name": name}


async def read_events(api: KubernetesClient, namespace: str, fields: dict[str, str]) -> ObjectTable:
    """List the events of a namespace, or of all for "", the newest last."""
    from decube.client.kubernetes.resource import Resource, field_query
    from decube.client.kubernetes.tables import read_table

    path = Resource("v1", "events").path(namespace)
    table = await read_table(api, path, {**field_query(fields), "includeObject": "Object"})
    return table._replace(rows=sorted(table.rows, key=lambda row: _last_seen_timestamp(row.item)))


def events_from_table(table: ObjectTable) -> list[Object]:
    """Return the Event objects of a table, without `managedFields`."""
    for row in table.rows:
        row.item["metadata"].pop("managedFields", None)
    return [row.item for row in table.rows]


def print_events(
    table: ObjectTable, *, omitted: Sequence[str] = (), with_namespace: bool = False
) -> None:
    """Print events; messages are never shortened."""
    shown = [
        (index, name.upper())
        for index, (name, priority) in enumerate(zip(table.columns, table.priorities, strict=True))
        if not priority and name.upper() not in omitted
    ]
    rows = [
        [row.item["metadata"].get("namespace", "")] * with_namespace
        + [str(row.cells[index]) for index, _ in shown]
        for row in table.rows
    ]
    print_table(["NAMESPACE"] * with_namespace + [name for _, name in shown], rows)


def _last_seen_timestamp(event: dict[str, Any]) -> str:
    """Return the timestamp of an event's last occurrence, which sorts chronologically."""
    series = event.get("series") or {}
    timestamps = (
        series.get("lastObservedTime"),
        event.get("lastTimestamp"),
        event.get("eventTime"),
        event["metadata"]["creationTimestamp"],
    )
    return str(next(filter(None, timestamps)))
