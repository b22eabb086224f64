"""Columns: their names, and what they show of an object."""

from __future__ import annotations

import re
from datetime import datetime
from typing import TYPE_CHECKING, Any, Final, NamedTuple

import msgspec

from decube.kit.errors import Invalid
from decube.model.label_selector import LabelSelector

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

    from decube.parts.orchestrator.model.metadata import Object

    Cell = Callable[[Object, datetime], Any]

NONE: Final = "<none>"
_ONE_VALUE: Final = re.compile(r"([^ ,]+) in \(([^,)]*)\)")
_SHOWN_MAX: Final = 3
_CLOCKS_DIFFER_S: Final = 1
_MINUTE, _HOUR, _DAY, _YEAR = 60, 3600, 86400, 365 * 86400
# Below how many seconds, then the unit and that of the rest, if it is shown.
_AGES: Final = (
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


class Column(NamedTuple):
    """A column. Those with `is_wide` are only shown by `-o wide`."""

    name: str
    cell: Cell
    type: str = "string"
    is_wide: bool = False
    format: str = ""
    description: str = ""

    def definition(self) -> dict[str, Any]:
        """Return the column as clients get it."""
        return {
            "name": self.name,
            "type": self.type,
            "format": self.format or ("name" if self.name == "Name" else ""),
            "description": self.description,
            "priority": int(self.is_wide),
        }


def duration(seconds: float) -> str:
    """Return a duration as kubectl writes it: `41s`, `2m17s`, `3d4h`."""
    if seconds < 0:
        return "0s" if seconds >= -_CLOCKS_DIFFER_S else "<invalid>"
    _, size_s, unit, rest_s, rest_unit = next(form for form in _AGES if seconds < form[0])
    number, left_s = divmod(int(seconds), size_s)
    rest = left_s // rest_s if rest_s else 0
    return f"{number}{unit}{rest}{rest_unit}" if rest else f"{number}{unit}"


def since(moment: str | None, now: datetime) -> str:
    """Return the time since a moment."""
    if not moment:
        return "<unknown>"
    return duration((now - datetime.fromisoformat(moment)).total_seconds())


def at(path: str, default: Any = "") -> Cell:  # noqa: ANN401 - any value
    """Return the function that reads a field, such as `spec.type`."""
    names = path.split(".")

    def read(item: Any, _: datetime) -> Any:  # noqa: ANN401 - any JSON
        for name in names:
            item = item.get(name) if isinstance(item, dict) else None
        return default if item is None or item == "" else item

    return read


def number_of(path: str) -> Cell:
    """Return the function that counts the items of a field."""
    read = at(path, ())
    return lambda item, now: len(read(item, now))


def containers(path: str) -> tuple[Column, Column]:
    """Return the columns with the containers and images of a pod's spec."""
    read = at(f"{path}.containers", ())

    def joined(field: str) -> Cell:
        return lambda item, now: ",".join(one.get(field, "") for one in read(item, now))

    return (
        Column("Containers", joined("name"), is_wide=True),
        Column("Images", joined("image"), is_wide=True),
    )


def selector(path: str, *, name: str = "Selector", is_wide: bool = True) -> Column:
    """Return the column with a label selector."""
    read = at(path, {})

    def cell(item: Object, now: datetime) -> str:
        try:
            text = str(msgspec.convert(read(item, now), LabelSelector).selector())
        except (Invalid, msgspec.ValidationError):
            return "<error>"
        # One value reads better as `a=b`.
        return _ONE_VALUE.sub(r"\1=\2", text) or NONE

    return Column(name, cell, is_wide=is_wide)


def listed(texts: Iterable[str]) -> str:
    """Return the first texts, and how many more there are."""
    found = list(texts)
    shown = ",".join(found[:_SHOWN_MAX]) or NONE
    return f"{shown} + {len(found) - _SHOWN_MAX} more..." if len(found) > _SHOWN_MAX else shown


NAME: Final = Column("Name", at("metadata.name"))
AGE: Final = Column("Age", lambda item, now: since(item["metadata"].get("creationTimestamp"), now))
