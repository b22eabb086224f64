"""The definition of a table column, and cell functions that several kinds share."""

from __future__ import annotations

from bisect import bisect_right
from datetime import datetime
from itertools import islice
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from decube.kube.label_selectors import format_label_selector

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

    Cell = Callable[[Any, datetime], Any]
    """Renders one cell from an object of the column's kind, and the current time."""

NONE: Final = "<none>"
_SHOWN_MAX: Final = 3
_CLOCK_SKEW_S: Final = 1
_MINUTE, _HOUR, _DAY, _YEAR = 60, 3600, 86400, 365 * 86400
# The upper bound in seconds, then size and symbol of the major unit and of the minor one, if any.
_DURATION_FORMATS: Final = (
    (2 * _MINUTE, 1, "s", 0, ""),
    (10 * _MINUTE, _MINUTE, "m", 1, "s"),
    (3 * _HOUR, _MINUTE, "m", 0, ""),
    (8 * _HOUR, _HOUR, "h", _MINUTE, "m"),
    (2 * _DAY, _HOUR, "h", 0, ""),
    (8 * _DAY, _DAY, "d", _HOUR, "h"),
    (2 * _YEAR, _DAY, "d", 0, ""),
    (8 * _YEAR, _YEAR, "y", _DAY, "d"),
    (float("inf"), _YEAR, "y", 0, ""),
)
_UPPER_BOUNDS_S: Final = [bound_s for bound_s, *_ in _DURATION_FORMATS]


class Column(NamedTuple):
    """A table column. `cell` renders an object's value; `is_wide` columns need `-o wide`."""

    name: str
    cell: Cell
    type: str = "string"
    is_wide: bool = False
    format: str = ""
    description: str = ""
    priority: int = 0
    """That of a CRD's column; any above 0 makes it wide."""

    def to_table_column_definition(self) -> dict[str, Any]:
        """Return the `TableColumnDefinition`."""
        return {
            "name": self.name,
            "type": self.type,
            "format": self.format or ("name" if self.name == "Name" else ""),
            "description": self.description,
            "priority": self.priority or int(self.is_wide),
        }


def human_duration(seconds: float) -> str:
    """Format a duration like upstream's `HumanDuration`: `41s`, `2m17s`, `3d4h`."""
    if seconds < 0:
        return "0s" if seconds >= -_CLOCK_SKEW_S else "<invalid>"
    _, size_s, unit, rest_s, rest_unit = _DURATION_FORMATS[bisect_right(_UPPER_BOUNDS_S, seconds)]
    count, left_s = divmod(int(seconds), size_s)
    rest = left_s // rest_s if rest_s else 0
    return f"{count}{unit}{rest}{rest_unit}" if rest else f"{count}{unit}"


def format_age(timestamp: str | None, now: datetime) -> str:
    """Format the time that has passed since a timestamp."""
    if not timestamp:
        return "<unknown>"
    return human_duration((now - datetime.fromisoformat(timestamp)).total_seconds())


def field_cell_renderer(path: str, default: Any = "") -> Cell:  # noqa: ANN401 - any value
    """Return a cell function that reads the field at a dotted path, such as `spec.type`."""
    names = path.split(".")

    def read_field(value: Any, _: datetime) -> Any:  # noqa: ANN401 - any JSON
        for name in names:
            value = value.get(name) if isinstance(value, dict) else None
        return default if value is None or value == "" else value

    return read_field


def item_count_cell_renderer(path: str) -> Cell:
    """Return a cell function that counts the entries of the list or map at a dotted path."""
    read = field_cell_renderer(path, ())
    return lambda obj, now: len(read(obj, now))


def container_name_and_image_columns(path: str) -> tuple[Column, Column]:
    """Return the wide columns Containers and Images, for the pod spec at a dotted path."""
    read = field_cell_renderer(f"{path}.containers", ())

    def joined_container_field_renderer(field: str) -> Cell:
        return lambda obj, now: ",".join(container.get(field, "") for container in read(obj, now))

    return (
        Column("Containers", joined_container_field_renderer("name"), is_wide=True),
        Column("Images", joined_container_field_renderer("image"), is_wide=True),
    )


def selector_column(path: str, *, name: str = "Selector", is_wide: bool = True) -> Column:
    """Return a column that shows the label selector at a dotted path."""
    read = field_cell_renderer(path, {})
    return Column(
        name, lambda obj, now: format_label_selector(read(obj, now)) or NONE, is_wide=is_wide
    )


def format_truncated_list(values: Iterable[str], count: int) -> str:
    """Join the first three of `count` values, followed by `+ N more...` for the rest."""
    joined = ",".join(islice(values, _SHOWN_MAX)) or NONE
    return f"{joined} + {count - _SHOWN_MAX} more..." if count > _SHOWN_MAX else joined


NAME: Final = Column("Name", field_cell_renderer("metadata.name"))
AGE: Final = Column(
    "Age", lambda item, now: format_age(item["metadata"].get("creationTimestamp"), now)
)
CREATED_AT: Final = Column("Created At", field_cell_renderer("metadata.creationTimestamp"), "date")
"""What Kubernetes shows instead of the age for kinds without columns of their own."""
