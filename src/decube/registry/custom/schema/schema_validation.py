"""Validates the `openAPIV3Schema` of a CRD: it must be structural, and use supported keywords.

A structural schema specifies the type of every value outside the logical junctors `allOf`, `anyOf`,
`oneOf` and `not`. So pruning and defaulting never need to evaluate those.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from decube.kit.documents.limits import TooLarge, shorten_for_message
from decube.kube.field_errors import FieldErrorList
from decube.kube.schema.decoder import UnknownFieldCollector
from decube.kube.schema.values import JsonUnmarshalError
from decube.kube.validation.string_formats import compile_schema_pattern
from decube.registry.custom.schema.cel_rules import validate_cel_rule_definitions
from decube.registry.custom.schema.object_validation import (
    SchemaValidator,
    validate_embedded_resources,
)
from decube.registry.custom.schema.structural import (
    IMPLICIT_FIELDS,
    StructuralSchema,
    prune_and_default,
)

if TYPE_CHECKING:
    from collections.abc import Iterator

    from decube.kube.metadata import Object

_TYPES: Final = frozenset({"string", "number", "integer", "boolean", "array", "object"})
_UNSUPPORTED: Final = (
    "id", "additionalItems", "patternProperties", "definitions", "dependencies", "$ref"
)  # fmt: skip
_LEVEL_PHRASES: Final = {
    "root": "at the root",
    "item": "for specified array items",
    "field": "for specified object fields",
    "metadata": "for specified object fields",  # within the metadata of an embedded resource
}
_DEPTH_MAX: Final = 100
_JUNCTORS: Final = ("allOf", "anyOf", "oneOf")
_INT_OR_STRING: Final = [{"type": "integer"}, {"type": "string"}]
_FORBIDDEN_IN_JUNCTORS: Final = {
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
_LIST_TYPE: Final = "x-kubernetes-list-type"
_LIST_MAP_KEYS: Final = "x-kubernetes-list-map-keys"


def validate_schema(schema: Object, path: str, errors: FieldErrorList) -> None:
    """Validate the `openAPIV3Schema` of one CRD version."""
    schema_errors = FieldErrorList()
    if schema.get("nullable"):
        schema_errors.forbidden(f"{path}.nullable", "nullable cannot be true at the root")
    _validate_schema_node(schema, path, "root", schema_errors)
    errors += sorted(schema_errors, key=str)


def _validate_schema_node(
    schema: Object, path: str, level: str, errors: FieldErrorList, depth: int = 0
) -> None:
    if depth > _DEPTH_MAX:
        errors.forbidden(path, f"a schema can have at most {_DEPTH_MAX} levels")
        return
    path = shorten_for_message(path)
    _validate_keywords_and_cel_rules(schema, path, errors)
    _validate_schema_type(schema, path, level, errors)
    _validate_map_schema(schema, path, level, errors)
    _validate_list_type(schema, path, errors)
    _validate_pattern_and_combinators(schema, path, errors)
    if level == "root":
        for child_path, child in _combinator_subschemas(schema, path):
            _validate_structural_completeness(child, schema, child_path, path, errors)
    is_embedded = schema.get("x-kubernetes-embedded-resource")
    if level == "root" or is_embedded:
        _validate_kind_and_metadata_schemas(schema, path, level, errors)
    if is_embedded:
        _validate_embedded_resource_schema(schema, path, errors)
    if "default" in schema:
        _validate_default_value(schema, path, level, errors)
    for child_path, child, child_level in _child_schemas_with_paths(schema, path):
        is_metadata = child_path == f"{path}.properties[metadata]"
        if level == "metadata" or (is_metadata and is_embedded and level != "root"):
            _validate_schema_node(child, child_path, "metadata", errors, depth + 1)
        elif not (is_metadata and level == "root"):
            _validate_schema_node(child, child_path, child_level, errors, depth + 1)


def _child_schemas_with_paths(schema: Object, path: str) -> Iterator[tuple[str, Object, str]]:
    for name, child in schema.get("properties", {}).items():
        yield f"{path}.properties[{name}]", child, "field"
    if isinstance(schema.get("items"), dict):
        yield f"{path}.items", schema["items"], "item"
    if isinstance(schema.get("additionalProperties"), dict):
        yield f"{path}.additionalProperties", schema["additionalProperties"], "field"


def _validate_keywords_and_cel_rules(schema: Object, path: str, errors: FieldErrorList) -> None:
    """Reject unsupported keywords and formats, and malformed CEL rules, in a CRD's schema."""
    for name in _UNSUPPORTED:
        if schema.get(name):
            errors.forbidden(f"{path}.{name}", f"{name} is not supported")
    if schema.get("uniqueItems"):
        detail = "uniqueItems cannot be set to true since the runtime complexity becomes quadratic"
        errors.forbidden(f"{path}.uniqueItems", detail)
    validate_cel_rule_definitions(schema, path, errors)


def _validate_schema_type(schema: Object, path: str, level: str, errors: FieldErrorList) -> None:
    schema_type, field = schema.get("type", ""), f"{path}.type"
    is_int_or_string = schema.get("x-kubernetes-int-or-string")
    preserves_unknown = schema.get("x-kubernetes-preserve-unknown-fields")
    if schema_type and schema_type not in _TYPES:
        errors.unsupported(field, schema_type, _TYPES)
    if preserves_unknown is False:
        name = f"{path}.x-kubernetes-preserve-unknown-fields"
        errors.invalid(name, preserves_unknown, "must be true or undefined")
    if preserves_unknown and is_int_or_string:
        detail = "must be false if x-kubernetes-int-or-string is true"
        errors.invalid(f"{path}.x-kubernetes-preserve-unknown-fields", preserves_unknown, detail)
    if schema.get("x-kubernetes-embedded-resource") and schema_type != "object":
        detail = "must be object if x-kubernetes-embedded-resource is true"
        if schema_type:
            errors.invalid(field, schema_type, detail)
        else:
            errors.required(field, detail)
    elif not schema_type and not is_int_or_string and not preserves_unknown:
        errors.required(field, f"must not be empty {_LEVEL_PHRASES[level]}")
    if level == "root" and schema_type not in ("", "object"):
        errors.invalid(field, schema_type, "must be object at the root")
    if schema_type == "array" and not schema.get("items"):
        errors.required(f"{path}.items", "must be specified")


def _validate_embedded_resource_schema(schema: Object, path: str, errors: FieldErrorList) -> None:
    keyword = "x-kubernetes-embedded-resource"
    if schema.get("x-kubernetes-int-or-string"):
        detail = "must be false if x-kubernetes-int-or-string is true"
        errors.invalid(f"{path}.{keyword}", value=True, detail=detail)
    if "additionalProperties" in schema:
        errors.forbidden(f"{path}.additionalProperties", f"must not be used if {keyword} is set")
    if not schema.get("properties") and not schema.get("x-kubernetes-preserve-unknown-fields"):
        detail = f"{keyword} is true without x-kubernetes-preserve-unknown-fields"
        errors.required(f"{path}.properties", f"must not be empty if {detail}")


def _validate_map_schema(schema: Object, path: str, level: str, errors: FieldErrorList) -> None:
    field, additional = f"{path}.additionalProperties", schema.get("additionalProperties")
    if additional is not None and level == "root":
        errors.forbidden(field, "must not be used at the root")
    if additional not in (None, True) and schema.get("properties"):
        errors.forbidden(field, "additionalProperties and properties are mutual exclusive")
    map_type = schema.get("x-kubernetes-map-type")
    if map_type is None:
        return
    schema_type, detail = schema.get("type"), "must be object if x-kubernetes-map-type is specified"
    if not schema_type:
        errors.required(f"{path}.type", detail)
    elif schema_type != "object":
        errors.invalid(f"{path}.type", schema_type, detail)
    if map_type not in ("atomic", "granular"):
        errors.unsupported(f"{path}.x-kubernetes-map-type", map_type, ["atomic", "granular"])


def _validate_kind_and_metadata_schemas(
    schema: Object, path: str, level: str, errors: FieldErrorList
) -> None:
    """Validate what a schema specifies for `apiVersion`, `kind` and `metadata`."""
    fields = schema.get("properties", {})
    for name in ("kind", "apiVersion"):
        if name in fields and fields[name].get("type") != "string":
            schema_type = fields[name].get("type", "")
            errors.invalid(f"{path}.properties[{name}].type", schema_type, "must be string")
    metadata, field = fields.get("metadata"), f"{path}.properties[metadata]"
    if metadata is not None and metadata.get("type") != "object":
        errors.invalid(f"{field}.type", metadata.get("type", ""), "must be object")
    if metadata is not None and level == "root":
        other_keywords = metadata.keys() - {"type", "properties", "description"}
        if other_keywords or metadata.get("properties", {}).keys() - {"name", "generateName"}:
            detail = (
                "must not specify anything other than name and generateName, but metadata is "
                "implicitly specified"
            )
            errors.forbidden(field, detail)
    if level == "root":
        for name in IMPLICIT_FIELDS:
            if "default" in fields.get(name, {}):
                detail = f"must not be set in top-level {name}"
                errors.forbidden(f"{path}.properties[{name}].default", detail)


def _validate_default_value(schema: Object, path: str, level: str, errors: FieldErrorList) -> None:
    """Validate that a `default` has no unknown fields and satisfies its own schema."""
    value: Any = schema["default"]
    field, unknown = f"{path}.default", UnknownFieldCollector()
    if level == "root":
        errors.forbidden(field, "must not be set at the root")
        return
    if value is None:
        return
    structural = StructuralSchema(schema, is_in_metadata=level == "metadata")
    try:
        pruned = prune_and_default(value, structural, unknown)
    except TooLarge as error:
        errors.forbidden(field, str(error))
        return
    except JsonUnmarshalError as error:
        errors.invalid(field, value, f"must result in valid metadata: {error}")
        return
    if unknown.dotted_paths:
        errors.invalid(field, value, "must not have unknown fields")
    validate_embedded_resources(pruned, structural, field, errors)
    SchemaValidator(errors, field).validate(value, schema)


def _validate_pattern_and_combinators(schema: Object, path: str, errors: FieldErrorList) -> None:
    """Validate `items`, `pattern`, `allOf`, `anyOf`, `oneOf` and `not`, also within these."""
    if isinstance(schema.get("items"), list):
        errors.forbidden(f"{path}.items", "items must be a schema object and not an array")
    if pattern := schema.get("pattern"):
        try:
            compile_schema_pattern(pattern)
        except ValueError as error:
            detail = f"must be a valid regular expression, but isn't: {error}"
            errors.invalid(f"{path}.pattern", pattern, detail)
    for child_path, child in _combinator_subschemas(schema, path):
        _validate_combinator_subschema(child, child_path, errors)


def _combinator_subschemas(schema: Object, path: str) -> Iterator[tuple[str, Object]]:
    for name in _JUNCTORS:
        if name == "anyOf" and schema.get(name) == _INT_OR_STRING:
            continue
        for index, child in enumerate(schema.get(name, ())):
            is_int_or_string = (
                index == 0 and name == "allOf" and child.get("anyOf") == _INT_OR_STRING
            )
            yield f"{path}.{name}[{index}]", {**child, "anyOf": []} if is_int_or_string else child
    if "not" in schema:
        yield f"{path}.not", schema["not"]


def _validate_combinator_subschema(schema: Object, path: str, errors: FieldErrorList) -> None:
    path = shorten_for_message(path)
    for name, detail in _FORBIDDEN_IN_JUNCTORS.items():
        if schema.get(name):
            errors.forbidden(f"{path}.{name}", detail)
    if "metadata" in schema.get("properties", {}):
        errors.forbidden(
            f"{path}.properties[metadata]", "must not be specified in a nested context"
        )
    for child_path, child, _ in _child_schemas_with_paths(schema, path):
        _validate_combinator_subschema(child, child_path, errors)
    _validate_pattern_and_combinators(schema, path, errors)


def _validate_structural_completeness(
    schema: Object, structural: object, path: str, structural_path: str, errors: FieldErrorList
) -> None:
    """Require that fields in `allOf`, `anyOf`, `oneOf` or `not` are also declared outside them."""
    path, structural_path = shorten_for_message(path), shorten_for_message(structural_path)
    if not isinstance(structural, dict):
        errors.required(structural_path, f"because it is defined in {path}")
        return
    for name, child in schema.get("properties", {}).items():
        step, declared = f".properties[{name}]", structural.get("properties", {}).get(name)
        _validate_structural_completeness(
            child, declared, path + step, structural_path + step, errors
        )
    if isinstance(child := schema.get("items"), dict):
        step, declared = ".items", structural.get("items")
        _validate_structural_completeness(
            child, declared, path + step, structural_path + step, errors
        )
    for child_path, child in _combinator_subschemas(schema, path):
        _validate_structural_completeness(child, structural, child_path, structural_path, errors)


def _validate_list_type(schema: Object, path: str, errors: FieldErrorList) -> None:
    """Validate `x-kubernetes-list-type` and `x-kubernetes-list-map-keys`."""
    list_type, keys = schema.get(_LIST_TYPE), schema.get(_LIST_MAP_KEYS)
    if keys and list_type != "map":
        detail = f"must be map if {_LIST_MAP_KEYS} is non-empty"
        if list_type is None:
            errors.required(f"{path}.{_LIST_TYPE}", detail)
        else:
            errors.invalid(f"{path}.{_LIST_TYPE}", list_type, detail)
    if list_type is None:
        return
    _validate_list_type_is_on_array(schema.get("type"), path, errors)
    items = schema.get("items")
    if list_type not in ("atomic", "set", "map"):
        errors.unsupported(f"{path}.{_LIST_TYPE}", list_type, ["atomic", "set", "map"])
    if list_type == "atomic" or not isinstance(items, dict):
        return
    if items.get("nullable"):
        detail = f"cannot be nullable when {_LIST_TYPE} is {list_type}"
        errors.forbidden(f"{path}.items.nullable", detail)
    if list_type == "map":
        _validate_list_map_keys(keys or [], items, path, errors)
    elif list_type == "set":
        _validate_set_items_are_atomic(items, path, errors)


def _validate_list_type_is_on_array(
    schema_type: str | None, path: str, errors: FieldErrorList
) -> None:
    detail = f"must be array if {_LIST_TYPE} is specified"
    if not schema_type:
        errors.required(f"{path}.type", detail)
    elif schema_type != "array":
        errors.invalid(f"{path}.type", schema_type, detail)


def _validate_set_items_are_atomic(items: Object, path: str, errors: FieldErrorList) -> None:
    item_type, detail = items.get("type"), f"must be atomic as item of a list with {_LIST_TYPE}=set"
    if item_type == "array" and items.get(_LIST_TYPE, "atomic") != "atomic":
        errors.invalid(f"{path}.items.{_LIST_TYPE}", items[_LIST_TYPE], detail)
    if item_type == "object" and items.get("x-kubernetes-map-type") != "atomic":
        errors.invalid(f"{path}.items.x-kubernetes-map-type", items.get(_LIST_TYPE), detail)


def _validate_list_map_keys(
    keys: list[str], items: Object, path: str, errors: FieldErrorList
) -> None:
    field = f"{path}.{_LIST_MAP_KEYS}"
    if not keys:
        errors.required(field, f"must not be empty if {_LIST_TYPE} is map")
    if items.get("type") != "object":
        detail = f"must be object if parent array's {_LIST_TYPE} is map"
        errors.invalid(f"{path}.items.type", items.get("type", ""), detail)
        return
    fields, required = items.get("properties", {}), set(items.get("required", ()))
    for name in keys:
        key_path, child = f"{path}.items.properties[{name}]", fields.get(name)
        if child is None:
            errors.invalid(field, keys, "entries must all be names of item properties")
            continue
        if child.get("type") in ("array", "object"):
            detail = f"must be a scalar type if parent array's {_LIST_TYPE} is map"
            errors.invalid(f"{key_path}.type", items["type"], detail)
        if name not in required and child.get("default") is None:
            detail = (
                f"this property is in {_LIST_MAP_KEYS}, so it must have a default or be a required"
            )
            errors.required(f"{key_path}.default", f"{detail} property")
        if child.get("nullable"):
            detail = f"this property is in {_LIST_MAP_KEYS}, so it cannot be nullable"
            errors.forbidden(f"{key_path}.nullable", detail)
    if len(set(keys)) < len(keys):
        errors.invalid(field, keys, "must not contain duplicate entries")
