"""Normalizes a JSON object as a round trip through Kubernetes' Go structs would.

Empty fields are omitted or always present according to `omitempty`, quantities and timestamps get
their canonical form, and unknown fields are dropped and reported.
"""

from __future__ import annotations

from functools import cache
from typing import TYPE_CHECKING, Any, Final

from decube.kit.documents.limits import shorten_for_message
from decube.parts.orchestrator.model.schema.types import json_fields_of_struct
from decube.parts.orchestrator.model.schema.values import (
    SCALAR_NORMALIZERS,
    ZERO_VALUES,
    JsonUnmarshalError,
    raise_wrong_type,
)

if TYPE_CHECKING:
    from collections.abc import Callable

    Normalizer = Callable[[Any, "UnknownFieldCollector"], Any]

_UNKNOWN_MAX: Final = 100
_SCHEMA: Final = "apiextensions/v1.JSONSchemaProps"
_UNCHANGED_TYPES: Final[dict[str, type]] = {"string": str, "bool": bool}
"""Most fields have these types, whose values are already in their canonical form."""


class UnknownFieldCollector(list[list[str]]):
    """Collects the paths of the first 100 unknown fields of an object, innermost name first."""

    def append(self, parts: list[str]) -> None:
        """Add an unknown field, unless the limit is reached."""
        if len(self) < _UNKNOWN_MAX:
            super().append(parts)

    @property
    def dotted_paths(self) -> list[str]:
        """The dotted paths of the unknown fields, for messages."""
        return [
            shorten_for_message(
                ".".join(map(shorten_for_message, reversed(parts))).replace(".[", "[")
            )
            for parts in self
        ]

    def prefix_paths_with_parent(self, start: int, name: str) -> None:
        """Add the parent field `name` to the collected paths, from the one at index `start` on."""
        for parts in self[start:]:
            parts.append(name)


def normalize_json_as_go_struct(
    value: Any,  # noqa: ANN401 - any JSON
    struct: str,
    unknown: UnknownFieldCollector,
) -> dict[str, Any]:
    """Normalize JSON as a round trip through a Go API struct would. Raises `JsonUnmarshalError`."""
    result: dict[str, Any] = normalizer_for_type(struct)(value, unknown)
    return result


@cache
def normalizer_for_type(type_name: str) -> Normalizer:
    """Return the function that normalizes values of the named type."""
    type_name = type_name.removeprefix("message ")
    if type_name.startswith("[]"):
        return _list_normalizer(type_name[2:])
    if type_name.startswith("map "):
        return _map_normalizer(type_name[4:])
    if plain := SCALAR_NORMALIZERS.get(type_name):
        return lambda value, _: plain(value)
    return _UNION_NORMALIZERS.get(type_name) or _StructNormalizer(type_name).normalize


class _StructNormalizer:
    """Normalizes the JSON of one API struct. Set up on first use, as structs can be recursive."""

    def __init__(self, name: str) -> None:
        self._name = name
        self._normalizers: dict[str, tuple[Normalizer, bool, type | None]] = {}
        # The fields without `omitempty`, each with the factory of its zero value.
        self._zero_values: dict[str, Callable[[UnknownFieldCollector], Any]] = {}

    def _build_field_normalizers(self) -> None:
        normalizers, always = {}, {}
        for name, field in json_fields_of_struct(self._name).items():
            # Storage does not distinguish empty lists and maps from none.
            is_collection = field.type.startswith(("[]", "map ", "message "))
            keeps_empty = field.is_pointer or not (field.has_omitempty or is_collection)
            normalizers[name] = (
                normalizer_for_type(field.type),
                keeps_empty,
                _UNCHANGED_TYPES.get(field.type),
            )
            if not field.has_omitempty:
                always[name] = _zero_value_factory(field.type, is_pointer=field.is_pointer)
        # Assigned last, so that another thread never sees them half filled.
        self._zero_values = always
        self._normalizers = normalizers

    def normalize(self, value: Any, unknown: UnknownFieldCollector) -> dict[str, Any]:  # noqa: ANN401 - any JSON
        if type(value) is not dict:
            raise_wrong_type(value, self._name.rpartition(".")[2])
        if not self._normalizers:
            self._build_field_normalizers()
        result, normalizers = {}, self._normalizers
        for name, item in value.items():
            if name not in normalizers:
                unknown.append([name])
                continue
            normalizer, keeps_empty, unchanged_type = normalizers[name]
            if item is None:
                continue
            normalized = item
            if type(item) is not unchanged_type:
                unknown_count = len(unknown)
                try:
                    normalized = normalizer(item, unknown)
                except JsonUnmarshalError as error:
                    error.path.insert(0, name)
                    error.struct = error.struct or self._name.rpartition(".")[2]
                    raise
                if len(unknown) > unknown_count:
                    unknown.prefix_paths_with_parent(unknown_count, name)
            if normalized or keeps_empty:
                result[name] = normalized
        self._add_zero_valued_fields(result, unknown)
        return result

    def _add_zero_valued_fields(
        self, result: dict[str, Any], unknown: UnknownFieldCollector
    ) -> None:
        for name, zero_value in self._zero_values.items():
            if name not in result:
                result[name] = zero_value(unknown)


def _zero_value_factory(
    type_name: str, *, is_pointer: bool
) -> Callable[[UnknownFieldCollector], Any]:
    """Return a function that creates the zero value of a field."""
    is_struct = "/" in type_name and not type_name.startswith(("[]", "map ", "message "))
    if is_struct and not is_pointer:
        return lambda unknown: normalizer_for_type(type_name)({}, unknown)
    value = None if is_pointer else ZERO_VALUES.get(type_name)
    return lambda _: value


def _list_normalizer(type_name: str) -> Normalizer:
    normalize_item = normalizer_for_type(type_name)

    def normalize_list(value: Any, unknown: UnknownFieldCollector) -> list[Any]:  # noqa: ANN401 - any JSON
        if type(value) is not list:
            raise_wrong_type(value, f"[]{type_name}")
        result = []
        for index, item in enumerate(value):
            unknown_count = len(unknown)
            result.append(normalize_item({} if item is None else item, unknown))
            if len(unknown) > unknown_count:
                unknown.prefix_paths_with_parent(unknown_count, f"[{index}]")
        return result

    return normalize_list


def _map_normalizer(type_name: str) -> Normalizer:
    normalize_item, empty = (
        normalizer_for_type(type_name),
        _zero_value_factory(type_name, is_pointer=False),
    )

    def normalize_map(value: Any, unknown: UnknownFieldCollector) -> dict[str, Any]:  # noqa: ANN401 - any JSON
        if type(value) is not dict:
            raise_wrong_type(value, f"map[string]{type_name}")
        return {
            name: empty(unknown) if item is None else normalize_item(item, unknown)
            for name, item in value.items()
        }

    return normalize_map


def _normalize_json_schema_props(value: Any, unknown: UnknownFieldCollector) -> Any:  # noqa: ANN401 - any JSON
    return normalizer_for_type(_SCHEMA)(value, unknown)


_UNION_NORMALIZERS: Final[dict[str, Normalizer]] = {
    "schema-or-bool": lambda value, unknown: (
        value if type(value) is bool else _normalize_json_schema_props(value, unknown)
    ),
    "schema-or-array": lambda value, unknown: (
        [_normalize_json_schema_props(item, unknown) for item in value]
        if type(value) is list
        else _normalize_json_schema_props(value, unknown)
    ),
    "schema-or-strings": lambda value, unknown: (
        value if type(value) is list else _normalize_json_schema_props(value, unknown)
    ),
}
