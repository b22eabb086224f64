"""Converts objects to a `Table` or to `PartialObjectMetadata`, like upstream's `TableConvertor`.

Table rows omit `managedFields`: no client shows them, and kubectl would spend most of its time
decoding them.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

import msgspec

from decube.apiserver.tables.cluster import CLUSTER_COLUMNS
from decube.apiserver.tables.columns import AGE, NAME, Column, format_age
from decube.apiserver.tables.decoders import FULL_DECODER, partial_decoder_for_kind
from decube.apiserver.tables.extensions import EXTENSION_COLUMNS
from decube.apiserver.tables.network import NETWORK_AND_STORAGE_COLUMNS
from decube.apiserver.tables.pods import POD_COLUMNS
from decube.apiserver.tables.workloads import AUTOSCALER_COLUMNS, WORKLOAD_COLUMNS
from decube.kube.field_errors import format_value
from decube.registry.custom.json_path import evaluate_json_path
from decube.registry.patches.managed.field_sets import encode_json_like_go
from decube.registry.storage.rows import decode_stored_object, stored_object_to_response_json
from decube.registry.storage.versions import EVENTS_GROUP, is_autoscaling_v1_hpa

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Mapping, Sequence
    from datetime import datetime

    from decube.apiserver.tables.columns import Cell
    from decube.kube.custom_types import CustomResourceVersion, PrinterColumn
    from decube.kube.kinds import ResourceKind
    from decube.kube.metadata import Object
    from decube.store.types import KeyValue

_COLUMNS_BY_RESOURCE: Final[Mapping[str, Sequence[Column]]] = {
    "pods": POD_COLUMNS,
    **WORKLOAD_COLUMNS,
    **CLUSTER_COLUMNS,
    **NETWORK_AND_STORAGE_COLUMNS,
    **AUTOSCALER_COLUMNS,
    **EXTENSION_COLUMNS,
}
_PYTHON_TYPES: Final = {"integer": int, "number": float, "boolean": bool}


def stored_objects_to_table(
    kind: ResourceKind,
    rows: Iterable[KeyValue],
    include: str,
    now: datetime,
) -> dict[str, Any]:
    """Convert stored objects to a `Table`. `include` is the query parameter `includeObject`."""
    columns = (
        _custom_resource_columns(kind.custom)
        if kind.custom
        else _COLUMNS_BY_RESOURCE.get(kind.group_resource, (NAME, AGE))
    )
    table_rows = []
    for obj, printed in _decode_objects(kind, rows, is_complete=include == "Object"):
        table_row: dict[str, Any] = {"cells": _render_cells(columns, printed, now)}
        if include == "Object":
            table_row["object"] = obj
        elif include != "None":
            obj["metadata"].pop("managedFields", None)
            table_row["object"] = partial_object_metadata(obj)
        table_rows.append(table_row)
    return build_table_object(columns, table_rows)


def build_table_object(columns: Sequence[Column], rows: list[dict[str, Any]]) -> dict[str, Any]:
    """Return a `Table` with the given columns and rendered rows."""
    return {
        "kind": "Table",
        "apiVersion": "meta.k8s.io/v1",
        "metadata": {},
        "columnDefinitions": [column.to_table_column_definition() for column in columns],
        "rows": rows,
    }


def _decode_objects(
    kind: ResourceKind, rows: Iterable[KeyValue], *, is_complete: bool
) -> Iterator[tuple[Object, Object]]:
    """Yield each object in the requested version, and in the version that the columns read."""
    is_partial = kind.custom is None and not is_complete
    decoder = partial_decoder_for_kind(kind) if is_partial else FULL_DECODER
    # The columns of kinds with two versions read the stored one.
    is_converted = kind.group == EVENTS_GROUP or is_autoscaling_v1_hpa(kind)
    for row in rows:
        if kind.custom is not None:  # Usually this needs no defaulting.
            obj = decoder.decode(stored_object_to_response_json(kind, row.value, row.mod_revision))
        else:
            obj = decode_stored_object(kind, row.value, row.mod_revision, decoder)
        yield obj, decoder.decode(row.value) if is_converted else obj


def _render_cells(columns: Sequence[Column], obj: Object, now: datetime) -> list[object]:
    cells = []
    for column in columns:
        try:
            cells.append(column.cell(obj, now))
        except Exception:  # noqa: BLE001 - one malformed field must not fail the table
            cells.append("<invalid>")
    return cells


def partial_object_metadata(obj: Object) -> Object:
    """Return an object as `PartialObjectMetadata`."""
    return {
        "kind": "PartialObjectMetadata",
        "apiVersion": "meta.k8s.io/v1",
        "metadata": obj["metadata"],
    }


PARTIAL_OBJECT_METADATA_TEMPLATE: Final = msgspec.json.encode(
    partial_object_metadata({"metadata": msgspec.Raw(b"%b")})
)


def _custom_resource_columns(custom: CustomResourceVersion) -> Sequence[Column]:
    """Return the columns of a custom resource: its `additionalPrinterColumns`, or else the age."""
    if not custom.columns:
        return (NAME, AGE._replace(type="date"))
    return (NAME, *(_column_from_printer_column(column) for column in custom.columns))


def _column_from_printer_column(column: PrinterColumn) -> Column:
    description = f"Custom resource definition column (in JSONPath format): {column.json_path}"
    return Column(
        column.name,
        _json_path_cell_renderer(column),
        column.type,
        priority=column.priority,
        format=column.format,
        description=column.description or description,
    )


def _json_path_cell_renderer(column: PrinterColumn) -> Cell:
    def render_json_path_value(obj: Object, now: datetime) -> Any:  # noqa: ANN401 - as the column wants it
        values = evaluate_json_path(obj, column.json_path)
        return _convert_to_column_type(values[0], column.type, now) if values else None

    return render_json_path_value


def _convert_to_column_type(value: Any, column_type: str, now: datetime) -> Any:  # noqa: ANN401 - any JSON
    """Convert a value to its column's type, or return None if it has another type."""
    if column_type == "string":
        if isinstance(value, dict | list):
            return encode_json_like_go(value)
        return value if isinstance(value, str) else format_value(value)
    if column_type == "date":
        try:
            return format_age(value, now) if isinstance(value, str) else None
        except ValueError, TypeError:
            return "<invalid>"
    python_type = _PYTHON_TYPES[column_type]
    if python_type is bool or isinstance(value, bool):
        return value if python_type is type(value) else None
    return python_type(value) if isinstance(value, (int, float)) else None
