"""Checks what schemas say about lists whose items can be told apart."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from decube.parts.orchestrator.model.field_errors import FieldErrors
    from decube.parts.orchestrator.model.metadata import Object

_TYPE: Final = "x-kubernetes-list-type"
_KEYS: Final = "x-kubernetes-list-map-keys"


def check_list_type(schema: Object, path: str, causes: FieldErrors) -> None:
    """Check the type and the keys of a list."""
    relation, keys = schema.get(_TYPE), schema.get(_KEYS)
    if keys and relation != "map":
        text = f"must be map if {_KEYS} is non-empty"
        if relation is None:
            causes.required(f"{path}.{_TYPE}", text)
        else:
            causes.invalid(f"{path}.{_TYPE}", relation, text)
    if relation is None:
        return
    _check_kind(schema.get("type"), path, causes)
    items = schema.get("items")
    if relation not in ("atomic", "set", "map"):
        causes.unsupported(f"{path}.{_TYPE}", relation, ["atomic", "set", "map"])
    if relation == "atomic" or not isinstance(items, dict):
        return
    if items.get("nullable"):
        text = f"cannot be nullable when {_TYPE} is {relation}"
        causes.forbidden(f"{path}.items.nullable", text)
    if relation == "map":
        _check_keys(keys or [], items, path, causes)
    elif relation == "set":
        _check_set(items, path, causes)


def _check_kind(kind: str | None, path: str, causes: FieldErrors) -> None:
    text = f"must be array if {_TYPE} is specified"
    if not kind:
        causes.required(f"{path}.type", text)
    elif kind != "array":
        causes.invalid(f"{path}.type", kind, text)


def _check_set(items: Object, path: str, causes: FieldErrors) -> None:
    kind, text = items.get("type"), f"must be atomic as item of a list with {_TYPE}=set"
    if kind == "array" and items.get(_TYPE, "atomic") != "atomic":
        causes.invalid(f"{path}.items.{_TYPE}", items[_TYPE], text)
    if kind == "object" and items.get("x-kubernetes-map-type") != "atomic":
        causes.invalid(f"{path}.items.x-kubernetes-map-type", items.get(_TYPE), text)


def _check_keys(keys: list[str], items: Object, path: str, causes: FieldErrors) -> None:
    field = f"{path}.{_KEYS}"
    if not keys:
        causes.required(field, f"must not be empty if {_TYPE} is map")
    if items.get("type") != "object":
        text = f"must be object if parent array's {_TYPE} is map"
        causes.invalid(f"{path}.items.type", items.get("type", ""), text)
        return
    fields, required = items.get("properties", {}), set(items.get("required", ()))
    for name in keys:
        place, inner = f"{path}.items.properties[{name}]", fields.get(name)
        if inner is None:
            causes.invalid(field, keys, "entries must all be names of item properties")
            continue
        if inner.get("type") in ("array", "object"):
            text = f"must be a scalar type if parent array's {_TYPE} is map"
            causes.invalid(f"{place}.type", items["type"], text)
        if name not in required and inner.get("default") is None:
            text = f"this property is in {_KEYS}, so it must have a default or be a required"
            causes.required(f"{place}.default", f"{text} property")
        if inner.get("nullable"):
            text = f"this property is in {_KEYS}, so it cannot be nullable"
            causes.forbidden(f"{place}.nullable", text)
    if len(set(keys)) < len(keys):
        causes.invalid(field, keys, "must not contain duplicate entries")
