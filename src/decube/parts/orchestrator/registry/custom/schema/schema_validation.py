"""Checks the schemas of definitions: they must be structural, and contain only what is supported.

A schema is structural if it names the type of each value outside of `allOf`, `anyOf`, `oneOf` and
`not`. So unknown fields can be left out, and defaults set, without looking at alternatives.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from decube.kit.document_limits import TooLarge, abridged
from decube.parts.orchestrator.model.field_errors import FieldErrors
from decube.parts.orchestrator.model.schema.decoder import UnknownFields
from decube.parts.orchestrator.model.schema.values import WrongType
from decube.parts.orchestrator.registry.custom.schema.cel_rules import RULES, check_rule_fields
from decube.parts.orchestrator.registry.custom.schema.object_validation import Checker
from decube.parts.orchestrator.registry.custom.schema.string_formats import (
    REFUSED,
    matcher,
    plain_name,
)
from decube.parts.orchestrator.registry.custom.schema.structural import IDENTITY, Schema, read_value

if TYPE_CHECKING:
    from collections.abc import Iterator

    from decube.parts.orchestrator.model.metadata import Object

_TYPES: Final = frozenset({"string", "number", "integer", "boolean", "array", "object"})
_UNSUPPORTED: Final = (
    "id", "additionalItems", "patternProperties", "definitions", "dependencies", "$ref"
)  # fmt: skip
_WHERE: Final = {
    "root": "at the root",
    "item": "for specified array items",
    "field": "for specified object fields",
}
_DEPTH_MAX: Final = 100


def check_schema(schema: Object, path: str, causes: FieldErrors) -> None:
    """Check the schema of a version."""
    found = FieldErrors()
    if schema.get("nullable"):
        found.forbidden(f"{path}.nullable", "nullable cannot be true at the root")
    _check(schema, path, "root", found)
    causes += sorted(found, key=str)


def _check(schema: Object, path: str, level: str, causes: FieldErrors, depth: int = 0) -> None:
    if depth > _DEPTH_MAX:
        causes.forbidden(path, f"a schema can have at most {_DEPTH_MAX} levels")
        return
    path = abridged(path)
    _check_support(schema, path, causes)
    _check_type(schema, path, level, causes)
    _check_map(schema, path, level, causes)
    check_list_type(schema, path, causes)
    check_alternatives(schema, schema, path, path, causes)
    if level == "root" or schema.get("x-kubernetes-embedded-resource"):
        _check_identity(schema, path, level, causes)
    if "default" in schema:
        _check_default(schema, path, level, causes)
    for place, inner, kind in _parts(schema, path):
        if not (level == "root" and place == f"{path}.properties[metadata]"):
            _check(inner, place, kind, causes, depth + 1)


def _parts(schema: Object, path: str) -> Iterator[tuple[str, Object, str]]:
    for name, inner in schema.get("properties", {}).items():
        yield f"{path}.properties[{name}]", inner, "field"
    if isinstance(schema.get("items"), dict):
        yield f"{path}.items", schema["items"], "item"
    if isinstance(schema.get("additionalProperties"), dict):
        yield f"{path}.additionalProperties", schema["additionalProperties"], "field"


def _check_support(schema: Object, path: str, causes: FieldErrors) -> None:
    """Refuse what Kubernetes or this server does not support."""
    for name in _UNSUPPORTED:
        if schema.get(name):
            causes.forbidden(f"{path}.{name}", f"{name} is not supported")
    if schema.get("uniqueItems"):
        text = "uniqueItems cannot be set to true since the runtime complexity becomes quadratic"
        causes.forbidden(f"{path}.uniqueItems", text)
    if isinstance(schema.get("items"), list):
        causes.forbidden(f"{path}.items", "items must be a schema object and not an array")
    check_rule_fields(schema.get(RULES, []), path, causes)
    name = schema.get("format", "")
    if plain_name(name) in REFUSED:
        causes.forbidden(f"{path}.format", f"this server does not support the format {name}")


def _check_type(schema: Object, path: str, level: str, causes: FieldErrors) -> None:
    kind, field = schema.get("type", ""), f"{path}.type"
    is_either = schema.get("x-kubernetes-int-or-string")
    keeps = schema.get("x-kubernetes-preserve-unknown-fields")
    if kind and kind not in _TYPES:
        causes.unsupported(field, kind, _TYPES)
    if keeps is False:
        name = f"{path}.x-kubernetes-preserve-unknown-fields"
        causes.invalid(name, keeps, "must be true or undefined")
    if keeps and is_either:
        text = "must be false if x-kubernetes-int-or-string is true"
        causes.invalid(f"{path}.x-kubernetes-preserve-unknown-fields", keeps, text)
    if schema.get("x-kubernetes-embedded-resource") and kind != "object":
        text = "must be object if x-kubernetes-embedded-resource is true"
        if kind:
            causes.invalid(field, kind, text)
        else:
            causes.required(field, text)
    elif not kind and not is_either and not keeps:
        causes.required(field, f"must not be empty {_WHERE[level]}")
    if level == "root" and kind not in ("", "object"):
        causes.invalid(field, kind, "must be object at the root")
    if kind == "array" and not schema.get("items"):
        causes.required(f"{path}.items", "must be specified")


def _check_map(schema: Object, path: str, level: str, causes: FieldErrors) -> None:
    field, extra = f"{path}.additionalProperties", schema.get("additionalProperties")
    if extra is not None and level == "root":
        causes.forbidden(field, "must not be used at the root")
    if extra not in (None, True) and schema.get("properties"):
        causes.forbidden(field, "additionalProperties and properties are mutual exclusive")
    relation = schema.get("x-kubernetes-map-type")
    if relation is None:
        return
    kind, text = schema.get("type"), "must be object if x-kubernetes-map-type is specified"
    if not kind:
        causes.required(f"{path}.type", text)
    elif kind != "object":
        causes.invalid(f"{path}.type", kind, text)
    if relation not in ("atomic", "granular"):
        causes.unsupported(f"{path}.x-kubernetes-map-type", relation, ["atomic", "granular"])


def _check_identity(schema: Object, path: str, level: str, causes: FieldErrors) -> None:
    """Check what a schema says about fields that all objects have."""
    fields = schema.get("properties", {})
    for name in ("kind", "apiVersion"):
        if name in fields and fields[name].get("type") != "string":
            kind = fields[name].get("type", "")
            causes.invalid(f"{path}.properties[{name}].type", kind, "must be string")
    metadata, field = fields.get("metadata"), f"{path}.properties[metadata]"
    if metadata is not None and metadata.get("type") != "object":
        causes.invalid(f"{field}.type", metadata.get("type", ""), "must be object")
    if metadata is not None and level == "root":
        others = metadata.keys() - {"type", "properties", "description"}
        if others or metadata.get("properties", {}).keys() - {"name", "generateName"}:
            text = (
                "must not specify anything other than name and generateName, but metadata is "
                "implicitly specified"
            )
            causes.forbidden(field, text)
    if level == "root":
        for name in IDENTITY:
            if "default" in fields.get(name, {}):
                text = f"must not be set in top-level {name}"
                causes.forbidden(f"{path}.properties[{name}].default", text)


def _check_default(schema: Object, path: str, level: str, causes: FieldErrors) -> None:
    """Check that a default is valid by its own schema."""
    value: Any = schema["default"]
    field, unknown = f"{path}.default", UnknownFields()
    if level == "root":
        causes.forbidden(field, "must not be set at the root")
        return
    if value is None:
        return
    try:
        read_value(value, Schema(schema), unknown)
    except TooLarge as error:
        causes.forbidden(field, str(error))
        return
    except WrongType as error:
        causes.invalid(field, value, f"must result in valid metadata: {error}")
        return
    if unknown.paths:
        causes.invalid(field, value, "must not have unknown fields")
    Checker(causes, field).check(value, schema)


# MERGED Checks `allOf`, `anyOf`, `oneOf` and `not` of schemas, which can only restrict values.

_LISTS: Final = ("allOf", "anyOf", "oneOf")
_INT_OR_STRING: Final = [{"type": "integer"}, {"type": "string"}]
_FORBIDDEN: Final = {
    "type": "must be empty to be structural",
    "additionalProperties": "must be undefined to be structural",
    "default": "must be undefined to be structural",
    "title": "must be empty to be structural",
    "description": "must be empty to be structural",
    "nullable": "must be false to be structural",
    "x-kubernetes-preserve-unknown-fields": "must be false to be structural",
    "x-kubernetes-embedded-resource": "must be false to be structural",
    "x-kubernetes-int-or-string": "must be false to be structural",
    "x-kubernetes-list-map-keys": "must be empty to be structural",
    "x-kubernetes-list-type": "must be undefined to be structural",
    "x-kubernetes-map-type": "must be undefined to be structural",
    "x-kubernetes-validations": "must be empty to be structural",
}


def check_alternatives(
    schema: Object, described: Object, path: str, described_at: str, causes: FieldErrors
) -> None:
    """Check the alternatives of a schema. `described` has the types of the same value."""
    if pattern := schema.get("pattern"):
        try:
            matcher(pattern)
        except ValueError as error:
            text = f"must be a valid regular expression, but isn't: {error}"
            causes.invalid(f"{path}.pattern", pattern, text)
    for place, inner in _alternatives(schema, path):
        _check_nested(inner, described, place, described_at, causes)


def _alternatives(schema: Object, path: str) -> Iterator[tuple[str, Object]]:
    for name in _LISTS:
        if name == "anyOf" and schema.get(name) == _INT_OR_STRING:
            continue
        for place, inner in enumerate(schema.get(name, ())):
            is_either = place == 0 and name == "allOf" and inner.get("anyOf") == _INT_OR_STRING
            yield f"{path}.{name}[{place}]", {**inner, "anyOf": []} if is_either else inner
    if "not" in schema:
        yield f"{path}.not", schema["not"]


def _check_nested(
    schema: Object, described: Object, path: str, described_at: str, causes: FieldErrors
) -> None:
    path, described_at = abridged(path), abridged(described_at)
    for name, text in _FORBIDDEN.items():
        if schema.get(name):
            causes.forbidden(f"{path}.{name}", text)
    if isinstance(schema.get("items"), dict):
        inner, place = described.get("items"), f"{described_at}.items"
        if isinstance(inner, dict):
            _check_nested(schema["items"], inner, f"{path}.items", place, causes)
        else:
            causes.required(place, f"because it is defined in {path}.items")
    for name, one in schema.get("properties", {}).items():
        field, place = f"{path}.properties[{name}]", f"{described_at}.properties[{name}]"
        if name == "metadata":
            causes.forbidden(field, "must not be specified in a nested context")
        inner = described.get("properties", {}).get(name)
        if inner is None:
            causes.required(place, f"because it is defined in {field}")
        else:
            _check_nested(one, inner, field, place, causes)
    check_alternatives(schema, described, path, described_at, causes)


# MERGED Checks what schemas say about lists whose items can be told apart.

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
