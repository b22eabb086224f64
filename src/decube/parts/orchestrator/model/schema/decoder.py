"""Reads the JSON of an object as Kubernetes does, and returns what Kubernetes would answer.

Go reads an object into a struct and writes that: empty fields are omitted or always there, and
quantities and times have one form. Unknown fields are reported and left out.
"""

from __future__ import annotations

from functools import cache
from typing import TYPE_CHECKING, Any, Final

from decube.kit.document_limits import abridged
from decube.parts.orchestrator.model.schema.types import fields_of
from decube.parts.orchestrator.model.schema.values import EMPTY, PLAIN, WrongType, refuse

if TYPE_CHECKING:
    from collections.abc import Callable

    Reader = Callable[[Any, "Unknown"], Any]

_UNKNOWN_MAX: Final = 100
_SCHEMA: Final = "apiextensions/v1.JSONSchemaProps"


class Unknown(list[list[str]]):
    """The fields that a type does not have, each as its path from the end to the start.

    As in Kubernetes, only the first 100 are kept.
    """

    def append(self, parts: list[str]) -> None:
        """Add a field."""
        if len(self) < _UNKNOWN_MAX:
            super().append(parts)

    @property
    def paths(self) -> list[str]:
        """The paths as they are shown."""
        return [
            abridged(".".join(map(abridged, reversed(parts))).replace(".[", "[")) for parts in self
        ]

    def add_parent(self, after: int, name: str) -> None:
        """Extend the paths that were added after the first ones."""
        for parts in self[after:]:
            parts.append(name)


def read(value: Any, struct: str, unknown: Unknown) -> dict[str, Any]:  # noqa: ANN401 - any JSON
    """Return an object of this type. Raises `WrongType`."""
    found: dict[str, Any] = reader_of(struct)(value, unknown)
    return found


@cache
def reader_of(kind: str) -> Reader:
    """Return the function that reads values of a type."""
    kind = kind.removeprefix("message ")
    if kind.startswith("[]"):
        return _list_reader(kind[2:])
    if kind.startswith("map "):
        return _map_reader(kind[4:])
    if plain := PLAIN.get(kind):
        return lambda value, _: plain(value)
    return _EITHER.get(kind) or _Struct(kind).read


class _Struct:
    """Reads the objects of a struct. The first use prepares it: a type can contain itself."""

    def __init__(self, name: str) -> None:
        self._name = name
        self._readers: dict[str, tuple[Reader, bool]] = {}
        # Fields that are never omitted, with what makes their empty value.
        self._always: dict[str, Callable[[Unknown], Any]] = {}

    def _prepare(self) -> None:
        readers, always = {}, {}
        for name, field in fields_of(self._name).items():
            # Storage does not distinguish empty lists and maps from none.
            is_collection = field.type.startswith(("[]", "map ", "message "))
            keeps_empty = field.is_pointer or not (field.is_omitted or is_collection)
            readers[name] = (reader_of(field.type), keeps_empty)
            if not field.is_omitted:
                always[name] = _empty(field.type, is_pointer=field.is_pointer)
        # Another thread must find them complete.
        self._always = always
        self._readers = readers

    def read(self, value: Any, unknown: Unknown) -> dict[str, Any]:  # noqa: ANN401 - any JSON
        if type(value) is not dict:
            refuse(value, self._name.rpartition(".")[2])
        if not self._readers:
            self._prepare()
        found, readers = {}, self._readers
        for name, item in value.items():
            if name not in readers:
                unknown.append([name])
            elif item is not None:
                reader, keeps_empty = readers[name]
                known = len(unknown)
                try:
                    read_item = reader(item, unknown)
                except WrongType as error:
                    error.path.insert(0, name)
                    error.struct = error.struct or self._name.rpartition(".")[2]
                    raise
                if len(unknown) > known:
                    unknown.add_parent(known, name)
                if read_item or keeps_empty:
                    found[name] = read_item
        self._add_missing(found, unknown)
        return found

    def _add_missing(self, found: dict[str, Any], unknown: Unknown) -> None:
        for name, make in self._always.items():
            if name not in found:
                found[name] = make(unknown)


def _empty(kind: str, *, is_pointer: bool) -> Callable[[Unknown], Any]:
    """Return the function that makes the value of a field without one."""
    is_struct = "/" in kind and not kind.startswith(("[]", "map ", "message "))
    if is_struct and not is_pointer:
        return lambda unknown: reader_of(kind)({}, unknown)
    value = None if is_pointer else EMPTY.get(kind)
    return lambda _: value


def _list_reader(kind: str) -> Reader:
    read_item = reader_of(kind)

    def read_list(value: Any, unknown: Unknown) -> list[Any]:  # noqa: ANN401 - any JSON
        if type(value) is not list:
            refuse(value, f"[]{kind}")
        found = []
        for place, item in enumerate(value):
            known = len(unknown)
            found.append(read_item({} if item is None else item, unknown))
            if len(unknown) > known:
                unknown.add_parent(known, f"[{place}]")
        return found

    return read_list


def _map_reader(kind: str) -> Reader:
    read_item, empty = reader_of(kind), _empty(kind, is_pointer=False)

    def read_map(value: Any, unknown: Unknown) -> dict[str, Any]:  # noqa: ANN401 - any JSON
        if type(value) is not dict:
            refuse(value, f"map[string]{kind}")
        return {
            name: empty(unknown) if item is None else read_item(item, unknown)
            for name, item in value.items()
        }

    return read_map


def _schema(value: Any, unknown: Unknown) -> Any:  # noqa: ANN401 - any JSON
    return reader_of(_SCHEMA)(value, unknown)


_EITHER: Final[dict[str, Reader]] = {
    "schema-or-bool": lambda value, unknown: (
        value if type(value) is bool else _schema(value, unknown)
    ),
    "schema-or-array": lambda value, unknown: (
        [_schema(item, unknown) for item in value]
        if type(value) is list
        else _schema(value, unknown)
    ),
    "schema-or-strings": lambda value, unknown: (
        value if type(value) is list else _schema(value, unknown)
    ),
}
