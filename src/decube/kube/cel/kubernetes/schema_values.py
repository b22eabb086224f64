"""Converts JSON to CEL's values by its schema, like `UnstructuredToVal`.

Strings with a `format` become timestamps, durations or bytes. Lists of the types `set` and `map`
are equal in any order. An object converts each field when it is first read, and a field that is
null counts as absent.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.kit.documents.go_base64 import decode_base64
from decube.kube.cel.kubernetes.schema_types import (
    CelSchemaNode,
    escape_field_name,
    unescape_field_name,
)
from decube.kube.cel.language import types
from decube.kube.cel.language.meter import charge_cpu_budget
from decube.kube.cel.language.values import (
    KEY_CLASSES,
    MISSING,
    Duration,
    EvaluationError,
    ListWithCustomOperators,
    MapWithCustomOperators,
    equals,
    find_map_value,
    format_value_for_error,
    list_contains,
)
from decube.kube.cel.libraries.times import parse_duration, parse_timestamp
from decube.kube.validation.durations import parse_strfmt_duration_ns

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Mapping

    from decube.kube.cel.language.values import Value
    from decube.kube.metadata import JsonValue, Object

_STEPS_PER_VALUE: Final = 10
_CLASSES: Final[Mapping[str, tuple[tuple[type, ...], str]]] = {
    "array": ((list,), "an array for the provided schema with type=array"),
    "object": ((dict,), "a map for the provided schema with type=object"),
    "string": ((str,), "string, got {}"),
    "number": ((int, float), "float, got {}"),
    "integer": ((int,), "int, got {}"),
    "boolean": ((bool,), "bool, got {}"),
}
_GO_TYPES: Final = {
    str: "string", int: "int64", float: "float64", bool: "bool", list: "[]interface {}",
    dict: "map[string]interface {}",
}  # fmt: skip


def to_cel_value(value: JsonValue, schema: CelSchemaNode, *, shows_unknown: bool = False) -> Value:
    """Convert a JSON value to a CEL value. Raises `EvaluationError` if it violates the schema.

    With `shows_unknown`, the fields that `x-kubernetes-preserve-unknown-fields` keeps are visible.
    """
    source = schema.source
    if value is None or source.get("type") not in _CLASSES or schema.type is types.DYN:
        return value
    classes, expected = _CLASSES[source["type"]]
    if type(value) not in classes:
        raise EvaluationError(f"invalid data, expected {expected.format(_GO_TYPES[type(value)])}")
    if type(value) is str:
        return (
            value
            if schema.type is types.STRING
            else _parse_string_by_schema_format(value, source["format"])
        )
    if schema.element is not None:
        return _to_cel_list_or_map(value, schema, schema.element, shows_unknown=shows_unknown)
    if type(value) is dict:
        return _SchemaTypedObjectValue(value, schema, shows_unknown=shows_unknown)
    return float(value) if schema.type is types.DOUBLE else value


def _to_cel_list_or_map(
    value: JsonValue, schema: CelSchemaNode, element: CelSchemaNode, *, shows_unknown: bool
) -> Value:
    charge_cpu_budget(_STEPS_PER_VALUE * len(value))
    if isinstance(value, dict):
        return {
            key: to_cel_value(item, element, shows_unknown=shows_unknown)
            for key, item in value.items()
        }
    items = [to_cel_value(item, element, shows_unknown=shows_unknown) for item in value]
    list_type = schema.source.get("x-kubernetes-list-type")
    if list_type == "map":
        return _ListTypeMapValue(items, schema.source.get("x-kubernetes-list-map-keys") or [])
    return _ListTypeSetValue(items) if list_type == "set" else items


def _parse_string_by_schema_format(text: str, format_name: str) -> Value:
    try:
        return _FORMAT_PARSERS[format_name](text)
    except (EvaluationError, ValueError) as error:
        problem = f"{format_name} formatted string {format_value_for_error(text)}: {error}"
        raise EvaluationError(f"Invalid {problem}") from None


def _parse_strfmt_duration(text: str) -> Duration:
    try:
        return parse_duration(text)
    except EvaluationError:
        if (nanoseconds := parse_strfmt_duration_ns(text)) is None:
            raise
        return Duration(nanoseconds)


def _decode_base64_bytes(text: str) -> bytes:
    charge_cpu_budget(len(text) // _STEPS_PER_VALUE)
    return decode_base64(text)


_FORMAT_PARSERS: Final[Mapping[str, Callable[[str], Value]]] = {
    "byte": _decode_base64_bytes,
    "date": lambda text: parse_timestamp(f"{text}T00:00:00Z"),
    "date-time": lambda text: parse_timestamp(text.upper()),
    "duration": _parse_strfmt_duration,
}


class _SchemaTypedObjectValue(MapWithCustomOperators):
    """A CEL value that wraps a JSON object and its schema, converting fields on first access."""

    __slots__ = ("_schema", "_shows_unknown", "json")

    def __init__(self, fields: Object, schema: CelSchemaNode, *, shows_unknown: bool) -> None:
        self.json = fields
        self._schema = schema
        self._shows_unknown = shows_unknown

    def __missing__(self, identifier: Value) -> Value:
        value = (
            self.field_value(unescape_field_name(identifier))
            if type(identifier) is str
            else MISSING
        )
        if value is MISSING:
            raise KeyError(identifier)
        self[identifier] = value
        return value

    def __len__(self) -> int:
        return len(self.json)

    def __iter__(self) -> Iterator[str]:
        charge_cpu_budget(_STEPS_PER_VALUE * len(self.json))
        for name, value in self.json.items():
            if name in self._schema.properties and value is not None:
                yield escape_field_name(name)
            elif self._exposes_unknown_fields and value is not None:
                yield name

    @property
    def _exposes_unknown_fields(self) -> bool:
        source = self._schema.source
        keeps_unknown = source.get("x-kubernetes-preserve-unknown-fields") or source.get(
            "additionalProperties"
        )
        return self._shows_unknown and bool(keeps_unknown)

    def field_value(self, name: str) -> Value:
        """Return the CEL value of a property by its unescaped name, or `MISSING` if absent."""
        value = self.json.get(name)
        if value is None:
            return MISSING
        if (schema := self._schema.find_property_schema(name)) is not None:
            return to_cel_value(value, schema, shows_unknown=self._shows_unknown)
        return value if self._exposes_unknown_fields else MISSING

    def equals(self, other: dict[Value, Value]) -> bool:
        """Compare two objects: fields in the schema as CEL values, and all others as raw JSON."""
        if not isinstance(other, _SchemaTypedObjectValue):
            return super().equals(other)
        charge_cpu_budget(_STEPS_PER_VALUE * len(self))
        return all(
            equals(self.field_value(name), other.field_value(name))
            if name in self._schema.properties
            else equals(value, other.json.get(name, MISSING))
            for name, value in self.json.items()
        )


class _ListTypeSetValue(ListWithCustomOperators):
    """A list with `x-kubernetes-list-type: set`. `+` is the union."""

    __slots__ = ()

    def equals(self, other: list[Value]) -> bool:
        """Return whether both lists have the same items, in any order."""
        if _are_all_items_hashable(self, other):
            return set(self) == set(other)
        return all(list_contains(other, item) for item in self)

    def concatenate(self, other: list[Value]) -> list[Value]:
        """Return the union: this list, followed by the items of the other list that it lacks."""
        if _are_all_items_hashable(self, other):
            return _ListTypeSetValue(dict.fromkeys([*self, *other]))
        union = _ListTypeSetValue(self)
        for item in other:
            if not list_contains(union, item):
                union.append(item)
        return union


def _are_all_items_hashable(*lists: list[Value]) -> bool:
    return all(type(item) in KEY_CLASSES for items in lists for item in items)


class _ListTypeMapValue(ListWithCustomOperators):
    """A CEL list with `x-kubernetes-list-type: map`, for which `+` merges items by key."""

    __slots__ = ("_keys",)

    def __init__(self, items: list[Value], keys: list[str]) -> None:
        super().__init__(items)
        self._keys = keys

    def _index_items_by_map_keys(self, items: list[Value]) -> dict[tuple[Value, ...], Value]:
        charge_cpu_budget(_STEPS_PER_VALUE * len(items) * len(self._keys))
        names = [escape_field_name(key) for key in self._keys]
        return {
            tuple(_get_list_map_key_value(item, name) for name in names): item for item in items
        }

    def equals(self, other: list[Value]) -> bool:
        """Return whether both lists have equal items, matched by `x-kubernetes-list-map-keys`."""
        own, others = self._index_items_by_map_keys(self), self._index_items_by_map_keys(other)
        return own.keys() == others.keys() and all(equals(own[key], others[key]) for key in own)

    def concatenate(self, other: list[Value]) -> list[Value]:
        """Merge two lists by `x-kubernetes-list-map-keys`. For equal keys, the other list wins."""
        return _ListTypeMapValue(
            list(self._index_items_by_map_keys([*self, *other]).values()), self._keys
        )


def _get_list_map_key_value(item: Value, name: str) -> Value:
    value = find_map_value(item, name) if isinstance(item, dict) else MISSING
    return MISSING if isinstance(value, (list, dict)) else value
