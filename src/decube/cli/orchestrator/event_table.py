"""Events as the server shows them, sorted by time."""

from collections.abc import Sequence
from typing import TYPE_CHECKING, Any, TypeAlias

from decube.cli.table import print_table

if TYPE_CHECKING:
    from decube.client.kubernetes.client import KubernetesClient
    from decube.client.kubernetes.resource import Object
    from decube.client.kubernetes.tables import ObjectTable

EventTable: TypeAlias = "ObjectTable"


def events_of(kind: str, name: str) -> dict[str, str]:
    """Return the query for the events of an object."""
    return {"fieldSelector": f"involvedObject.kind={kind},involvedObject.name={name}"}


async def read_events(api: "KubernetesClient", namespace: str, query: dict[str, str]) -> EventTable:
    """Return the events of a namespace or of all, the newest last."""
    from decube.client.kubernetes.resource import Resource
    from decube.client.kubernetes.tables import read_table

    path = Resource("v1", "events").path(namespace)
    table = await read_table(api, path, {**query, "includeObject": "Object"})
    return table._replace(rows=sorted(table.rows, key=lambda row: _time_of(row.item)))


def objects_of(table: EventTable) -> list["Object"]:
    """Return the events without what only the server needs."""
    for row in table.rows:
        row.item["metadata"].pop("managedFields", None)
    return [row.item for row in table.rows]


def print_events(
    table: EventTable, *, left_out: Sequence[str] = (), with_namespace: bool = False
) -> None:
    """Print events; messages are never shortened."""
    shown = [
        (place, name.upper())
        for place, (name, priority) in enumerate(zip(table.columns, table.priorities, strict=True))
        if not priority and name.upper() not in left_out
    ]
    rows = [
        [row.item["metadata"].get("namespace", "")] * with_namespace
        + [str(row.cells[place]) for place, _ in shown]
        for row in table.rows
    ]
    print_table(["NAMESPACE"] * with_namespace + [name for _, name in shown], rows)


def _time_of(event: dict[str, Any]) -> str:
    """Return when an event happened last. The texts sort like times."""
    series = event.get("series") or {}
    times = (
        series.get("lastObservedTime"),
        event.get("lastTimestamp"),
        event.get("eventTime"),
        event["metadata"]["creationTimestamp"],
    )
    return str(next(filter(None, times)))
