"""The columns that a CustomResourceDefinition names."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from decube.parts.orchestrator.apiserver.tables.columns import AGE, NAME, Column, since
from decube.parts.orchestrator.model.field_errors import shown
from decube.parts.orchestrator.registry.custom.json_path import find_values

if TYPE_CHECKING:
    from collections.abc import Sequence
    from datetime import datetime

    from decube.parts.orchestrator.apiserver.tables.columns import Cell
    from decube.parts.orchestrator.model.custom_types import CustomType, PrinterColumn
    from decube.parts.orchestrator.model.metadata import Object

_TYPES: Final = {"integer": int, "number": float, "boolean": bool}


def columns_of(custom: CustomType) -> Sequence[Column]:
    """Return the columns of a kind: name and age if it does not say others."""
    if not custom.columns:
        return (NAME, AGE)
    return (NAME, *(_column(one) for one in custom.columns))


def _column(column: PrinterColumn) -> Column:
    text = f"Custom resource definition column (in JSONPath format): {column.json_path}"
    return Column(
        column.name,
        _cell(column),
        column.type,
        is_wide=column.priority > 0,
        format=column.format,
        description=column.description or text,
    )


def _cell(column: PrinterColumn) -> Cell:
    def cell(item: Object, now: datetime) -> Any:  # noqa: ANN401 - as the column wants it
        found = find_values(item, column.json_path)
        return _shown(found[0], column.type, now) if found else None

    return cell


def _shown(value: Any, kind: str, now: datetime) -> Any:  # noqa: ANN401 - any JSON
    """Return a value as its column shows it, None if it has another type."""
    if kind == "string":
        return value if isinstance(value, str) else shown(value)
    if kind == "date":
        try:
            return since(value, now) if isinstance(value, str) else None
        except (ValueError, TypeError):
            return "<invalid>"
    wanted = _TYPES[kind]
    if wanted is bool or isinstance(value, bool):
        return value if wanted is type(value) else None
    return wanted(value) if isinstance(value, (int, float)) else None
