"""Reads objects as a `Table`, whose columns the server chooses, as `kubectl get` does."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final, NamedTuple

from decube.client.kubernetes.errors import error_from_response
from decube.client.routes import KUBERNETES_MOUNT

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from decube.client.kubernetes.client import KubernetesClient
    from decube.client.kubernetes.resource import Object
    from decube.client.rest import RestClient

TABLE: Final = "application/json;as=Table;v=v1;g=meta.k8s.io,application/json"
NODES: Final = "/api/v1/nodes"
WHOLE_OBJECTS: Final = {"includeObject": "Object"}
_PAGE_SIZE: Final = 500


class Row(NamedTuple):
    """A `TableRow`: the cells, and the object, which usually has only its metadata."""

    cells: list[Any]
    item: Object


class ObjectTable(NamedTuple):
    """A `Table` of objects of one kind. Columns with a priority above 0 are for `-o wide`."""

    columns: list[str]
    priorities: list[int]
    rows: list[Row]
    version: str = ""


async def read_table(api: KubernetesClient, path: str, query: Mapping[str, str]) -> ObjectTable:
    """Return all pages of a list, or one object, as a table."""
    return _join_pages([page async for page in api.pages(path, query, TABLE)])


def read_mounted_table(client: RestClient, path: str, query: Mapping[str, str]) -> ObjectTable:
    """Like `read_table`, but through the REST port, which needs no event loop."""
    client = client.with_headers({"Accept": TABLE})
    client.decode_error = error_from_response
    pages: list[Object] = []
    parameters = {**query, "limit": str(_PAGE_SIZE)}
    while True:
        pages.append(client.call("GET", KUBERNETES_MOUNT + path, query=parameters))
        if not (token := pages[-1]["metadata"].get("continue")):
            return _join_pages(pages)
        parameters["continue"] = token


def _join_pages(pages: Sequence[Object]) -> ObjectTable:
    definitions = pages[0]["columnDefinitions"]
    return ObjectTable(
        [column["name"] for column in definitions],
        [column.get("priority", 0) for column in definitions],
        [row for page in pages for row in rows_of(page)],
        pages[-1]["metadata"].get("resourceVersion", ""),
    )


def add_degraded_conditions(table: ObjectTable) -> None:
    """Name the degraded conditions in the column `Status` of a table of whole Nodes."""
    for row in table.rows:
        column = table.columns.index("Status")
        row.cells[column] = ",".join([row.cells[column], *_degraded_conditions_of(row.item)])


def _degraded_conditions_of(node: Object) -> list[str]:
    """Return the types of a Node's true conditions such as `NetworkDegraded`."""
    return [
        condition["type"]
        for condition in node.get("status", {}).get("conditions") or ()
        if condition["type"].endswith("Degraded") and condition.get("status") == "True"
    ]


def rows_of(page: Object) -> list[Row]:
    """Return the rows of a `Table`."""
    return [Row(row["cells"], row["object"]) for row in page.get("rows") or ()]
