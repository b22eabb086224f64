"""Answers with tables, and with metadata only.

The metadata in rows of tables has no managed fields: no client shows them, and kubectl would need
more time for them than for everything else.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

import msgspec

from decube.parts.orchestrator.apiserver.tables.autoscalers import AUTOSCALERS
from decube.parts.orchestrator.apiserver.tables.cluster import CLUSTER
from decube.parts.orchestrator.apiserver.tables.columns import AGE, NAME
from decube.parts.orchestrator.apiserver.tables.custom import columns_of
from decube.parts.orchestrator.apiserver.tables.extensions import EXTENSIONS
from decube.parts.orchestrator.apiserver.tables.network import NETWORK
from decube.parts.orchestrator.apiserver.tables.pods import PODS, SHOWN_OF_PODS
from decube.parts.orchestrator.apiserver.tables.workloads import WORKLOADS
from decube.parts.orchestrator.registry.storage.rows import decode
from decube.parts.orchestrator.registry.storage.versions import EVENTS_GROUP, event_to_core

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping, Sequence
    from datetime import datetime

    from decube.parts.orchestrator.apiserver.tables.columns import Column
    from decube.parts.orchestrator.model.kinds import ResourceKind
    from decube.parts.orchestrator.model.metadata import Object
    from decube.store.types import KeyValue

_TABLES: Final[Mapping[str, Sequence[Column]]] = {
    "pods": PODS,
    **WORKLOADS,
    **CLUSTER,
    **NETWORK,
    **AUTOSCALERS,
    **EXTENSIONS,
}
_COMPLETE: Final = msgspec.json.Decoder()


def table_json(
    kind: ResourceKind,
    rows: Iterable[KeyValue],
    include: str,
    now: datetime,
) -> dict[str, Any]:
    """Return a table as JSON. `include` is `Metadata`, `Object` or `None`."""
    columns = (
        columns_of(kind.custom) if kind.custom else _TABLES.get(kind.group_resource, (NAME, AGE))
    )
    return table_of(columns, [_row(kind, columns, row, now, include) for row in rows])


def table_of(columns: Sequence[Column], rows: list[dict[str, Any]]) -> dict[str, Any]:
    """Return a table with finished rows."""
    return {
        "kind": "Table",
        "apiVersion": "meta.k8s.io/v1",
        "metadata": {},
        "columnDefinitions": [column.definition() for column in columns],
        "rows": rows,
    }


def _row(
    kind: ResourceKind, columns: Sequence[Column], row: KeyValue, now: datetime, include: str
) -> dict[str, Any]:
    is_complete = include == "Object" or kind.group_resource != "pods"
    decoder = _COMPLETE if is_complete else SHOWN_OF_PODS
    item = decode(kind, row.value, row.mod_revision, decoder)
    shown = event_to_core(item) if kind.group == EVENTS_GROUP else item
    line: dict[str, Any] = {"cells": [_cell(column, shown, now) for column in columns]}
    if include == "Object":
        line["object"] = item
    elif include != "None":
        item["metadata"].pop("managedFields", None)
        line["object"] = partial(item)
    return line


def _cell(column: Column, item: Object, now: datetime) -> object:
    try:
        return column.cell(item, now)
    except Exception:  # noqa: BLE001 - one malformed field must not fail the table
        return "<invalid>"


def partial(item: Object) -> Object:
    """Return only the metadata of an object."""
    return {
        "kind": "PartialObjectMetadata",
        "apiVersion": "meta.k8s.io/v1",
        "metadata": item["metadata"],
    }
