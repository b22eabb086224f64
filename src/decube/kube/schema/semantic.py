"""Compares quantities by value, like `equality.Semantic`: `1Gi` equals `1073741824`.

Objects keep the notation that their client sent. The Go types say which strings are quantities, so
an environment variable `1Gi` differs from `1073741824`, and so does any field of a custom resource.
"""

from __future__ import annotations

from functools import cache
from typing import Any, Final, cast

from decube.kube.quantities import parse_quantity
from decube.kube.schema.types import go_struct_name_of_kind, json_fields_of_struct

POD_SPEC: Final = "core/v1.PodSpec"
POD_TEMPLATE: Final = "core/v1.PodTemplateSpec"
RESOURCE_REQUIREMENTS: Final = "core/v1.ResourceRequirements"


def semantic_equal(left: object, right: object, type_name: str) -> bool:
    """Return whether two values of a type in `types.json` are equal, like `Semantic.DeepEqual`."""
    return left == right or _in_notation_of(left, right, type_name) == right


def object_in_notation_of(item: dict[str, Any], other: dict[str, Any]) -> dict[str, Any]:
    """Return a built-in object with `other`'s text for each equal quantity outside its status.

    After that, `==` compares any part of the two semantically. Neither argument is changed.
    """
    fields = _fields_with_quantities(go_struct_name_of_kind(item["apiVersion"], item["kind"]))
    return item | {
        name: _in_notation_of(item[name], other.get(name), type_name)
        for name, type_name in fields.items()
        if name in item and name != "status"
    }


def _in_notation_of[T](value: T, other: object, type_name: str) -> T:
    """Visit only what differs. Values may be malformed, as in a ControllerRevision's `data`."""
    if value == other:
        return value
    result: Any = value
    if isinstance(value, str) and isinstance(other, str):
        result = other if type_name == "quantity" and _is_same_quantity(value, other) else value
    elif isinstance(value, list) and isinstance(other, list):
        item_type = type_name.removeprefix("[]")
        paired = [_in_notation_of(*pair, item_type) for pair in zip(value, other, strict=False)]
        result = paired + value[len(paired) :]
    elif isinstance(value, dict) and isinstance(other, dict):
        is_map = type_name.startswith("map ")
        types = (
            dict.fromkeys(value, type_name[4:]) if is_map else _fields_with_quantities(type_name)
        )
        result = value | {
            name: _in_notation_of(value[name], other.get(name), types[name])
            for name in value.keys() & types.keys()
        }
    return cast("T", result)


def _is_same_quantity(left: str, right: str) -> bool:
    try:
        return parse_quantity(left).nano == parse_quantity(right).nano
    except ValueError:
        return False


@cache
def _fields_with_quantities(type_name: str) -> dict[str, str]:
    """Return the types of a struct's fields that have a quantity at any depth, by field name."""
    fields = _field_types(type_name).items()
    return {name: field for name, field in fields if _has_quantity(field, set())}


def _has_quantity(type_name: str, visited: set[str]) -> bool:
    element = type_name.rpartition(" ")[2].lstrip("[]")
    if element in visited:  # The schema of a CRD contains itself.
        return False
    visited.add(element)
    nested = _field_types(element).values()
    return element == "quantity" or any(_has_quantity(field, visited) for field in nested)


def _field_types(type_name: str) -> dict[str, str]:
    try:
        return {name: field.type for name, field in json_fields_of_struct(type_name).items()}
    except KeyError:  # not a struct
        return {}
