"""Normalizes a JSON object as a round trip through Kubernetes' Go structs would.

Empty fields are omitted or always present according to `omitempty`, quantities and timestamps get
their canonical form, and unknown fields are dropped and reported. This module describes the types
to the Rust core, which walks the object.
"""

from __future__ import annotations

from functools import cache, partial
from typing import TYPE_CHECKING, Any, Final

from decube._native import Normalizer, is_same_json
from decube.kit.documents.limits import shorten_for_message
from decube.kube.schema.types import json_fields_of_struct
from decube.kube.schema.values import SCALAR_NORMALIZERS, ZERO_VALUES, raise_wrong_type

if TYPE_CHECKING:
    from collections.abc import Callable

_UNKNOWN_MAX: Final = 100
_SCHEMA: Final = "apiextensions/v1.JSONSchemaProps"
_UNCHANGED_TYPES: Final[dict[str, type]] = {"string": str, "bool": bool}
"""Most fields have these types, whose values are already in their canonical form."""


class UnknownFieldCollector(list[list[str]]):
    """Collects the paths of the first 100 unknown fields found while decoding an object.

    Each path is stored in reverse: `spec.foo` is `["foo", "spec"]`.
    """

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
        """Prefix the unknown-field paths in `self[start:]` with their parent field `name`."""
        for parts in self[start:]:
            parts.append(name)


def normalize_json_as_go_struct(
    value: Any,  # noqa: ANN401 - any JSON
    struct: str,
    unknown: UnknownFieldCollector,
) -> dict[str, Any]:
    """Normalize JSON as a round trip through a Go API struct would. Raises `JsonUnmarshalError`."""
    result: dict[str, Any] = _normalizer_for_type(struct).normalize(value, unknown)
    return result


def unchanged_top_level_fields(sent: dict[str, Any], stored: dict[str, Any]) -> dict[str, Any]:
    """Return the top-level map fields, such as `spec`, that are equal in `sent` and `stored`.

    An update can skip normalizing these fields, because stored objects are already normalized.
    """
    return {
        name: value
        for name, value in sent.items()
        if isinstance(value, dict) and is_same_json(value, stored.get(name))
    }


@cache
def _normalizer_for_type(type_name: str) -> Normalizer:
    type_name = type_name.removeprefix("message ")
    if type_name.startswith("[]"):
        reject = partial(raise_wrong_type, expected=type_name)
        return Normalizer.for_list(_normalizer_for_type(type_name[2:]), reject)
    if type_name.startswith("map "):
        reject = partial(raise_wrong_type, expected=f"map[string]{type_name[4:]}")
        return Normalizer.for_map(_normalizer_for_type(type_name[4:]), reject)
    if normalize := SCALAR_NORMALIZERS.get(type_name):
        canonical = _UNCHANGED_TYPES.get(type_name)
        return Normalizer.for_scalar(normalize, canonical, ZERO_VALUES.get(type_name))
    if type_name in _UNION_NORMALIZERS:
        return Normalizer.for_union(_UNION_NORMALIZERS[type_name])
    name = type_name.rpartition(".")[2]
    reject = partial(raise_wrong_type, expected=name)
    return Normalizer.for_struct(name, partial(_field_normalizers, type_name), reject)


def _field_normalizers(
    struct: str,
) -> tuple[dict[str, tuple[Normalizer, bool]], list[tuple[str, Normalizer | None]]]:
    """Return the functions that normalize the JSON values of a Go struct's fields, by field name.

    The second result lists the fields without `omitempty`, which are always serialized.
    """
    fields, always_present = {}, []
    for name, field in json_fields_of_struct(struct).items():
        normalizer = _normalizer_for_type(field.type)
        # Storage does not distinguish empty lists and maps from none.
        is_collection = field.type.startswith(("[]", "map ", "message "))
        fields[name] = normalizer, field.is_pointer or not (field.has_omitempty or is_collection)
        if not field.has_omitempty:
            always_present.append((name, None if field.is_pointer else normalizer))
    return fields, always_present


def _normalize_json_schema_props(value: Any, unknown: UnknownFieldCollector) -> Any:  # noqa: ANN401 - any JSON
    return normalize_json_as_go_struct(value, _SCHEMA, unknown)


_UNION_NORMALIZERS: Final[dict[str, Callable[[Any, UnknownFieldCollector], Any]]] = {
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
