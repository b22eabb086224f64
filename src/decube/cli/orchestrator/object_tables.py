"""Prints the tables of the server."""

from dataclasses import dataclass
from typing import TYPE_CHECKING

from decube.cli.table import Columns, print_table

if TYPE_CHECKING:
    from decube.client.kubernetes.discovery import ApiResource
    from decube.client.kubernetes.tables import ObjectTable, Row


@dataclass(frozen=True, kw_only=True)
class Look:
    """The columns that a table gets in addition."""

    all_namespaces: bool = False
    labels: bool = False
    is_wide: bool = False


def heads(table: "ObjectTable", look: Look) -> list[str]:
    """Return the names of the columns."""
    shown = [table.columns[place].upper() for place in _places(table, look)]
    return ["NAMESPACE"] * look.all_namespaces + shown + ["LABELS"] * look.labels


def cells(
    table: "ObjectTable", row: "Row", look: Look, kind: "ApiResource | None" = None
) -> list[str]:
    """Return a row as text. With a kind, names have it, because other kinds follow."""
    shown = [_text(row.cells[place]) for place in _places(table, look)]
    if kind is not None:
        shown[0] = kind.reference(shown[0])
    metadata = row.item["metadata"]
    labels = ",".join(f"{key}={text}" for key, text in (metadata.get("labels") or {}).items())
    return (
        [metadata.get("namespace", "")] * look.all_namespaces
        + shown
        + [labels or "<none>"] * look.labels
    )


def print_objects(table: "ObjectTable", look: Look, kind: "ApiResource | None" = None) -> None:
    """Print a table."""
    names = heads(table, look)
    required = len(names) if look.is_wide or look.labels else 1 + look.all_namespaces
    rows = [cells(table, row, look, kind) for row in table.rows]
    print_table(Columns(tuple(names), required), rows)


def _places(table: "ObjectTable", look: Look) -> list[int]:
    return [place for place, level in enumerate(table.priorities) if look.is_wide or not level]


def _text(cell: object) -> str:
    if cell is None:
        return "<none>"
    return str(cell).lower() if isinstance(cell, bool) else str(cell)
