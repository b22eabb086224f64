"""Validates custom resources against their OpenAPI schema, with Kubernetes' messages.

Validation ratchets: a value that an update leaves unchanged is not validated again, because the
schema may have become stricter since it was stored.
"""

from __future__ import annotations

import json
import math
from typing import TYPE_CHECKING, Any, Final

from decube.kit.documents.limits import shorten_for_message
from decube.kube.errors import StatusError
from decube.kube.field_errors import FieldError, FieldErrorList
from decube.kube.kinds import PODS
from decube.kube.schema.json_values import is_int64, json_equal
from decube.kube.validation import formats
from decube.kube.validation.metadata import validate_object_meta
from decube.kube.validation.string_formats import (
    FORMAT_CHECKS,
    compile_schema_pattern,
    compiled_regex_size,
    normalize_format_name,
)
from decube.registry.custom.schema.warnings import supported_schema_format

if TYPE_CHECKING:
    from collections.abc import Iterator

    from decube.kube.metadata import JsonValue, Object
    from decube.registry.custom.schema.structural import StructuralSchema

NO_OLD_VALUE: Final = object()
"""The `old` value of a field that did not exist before."""
_STEPS_MAX: Final = 2_000_000
"""The work limit. One step is validating one value against one schema, or the equivalent."""
_ENTRIES_PER_STEP: Final = 10
_BYTES_PER_STEP: Final = 500
_JSON_TYPES: Final = {
    str: "string",
    bool: "boolean",
    int: "integer",
    float: "number",
    list: "array",
}
_INT32: Final = 1 << 31
_FLOAT_MAX: Final = 3.4028235677973366e38
_EXPONENT_FORMAT_MIN: Final = 1e21


class SchemaValidator:
    """Validates values against a CRD's OpenAPI schema. `root` prefixes the paths in its errors."""

    def __init__(self, errors: FieldErrorList, root: str = "") -> None:
        self._errors = errors
        self._root = root
        self._steps = 0

    def validate(
        self, value: JsonValue, schema: Object, path: str = "", old: JsonValue = NO_OLD_VALUE
    ) -> None:
        """Add a field error for each schema violation in a value, unless it equals `old`."""
        if old is not NO_OLD_VALUE and json_equal(old, value):
            return
        path, enum = shorten_for_message(path), schema.get("enum") or ()
        self._charge_validation_cost(
            1 + (len(enum) + len(schema.get("required", ()))) // _ENTRIES_PER_STEP
        )
        if mismatch := _find_type_mismatch(value, schema):
            expected, actual = mismatch
            detail = f'{path} in body must be of type {expected}: "{actual}"'
            self._errors.wrong_type(self._field_path_for_error(path), actual, detail)
            if value is None:
                return
        if value is not None:
            self._validate_schema_combinators(value, schema, path)
        if isinstance(value, str):
            self._validate_string(value, schema, path)
        elif type(value) in (int, float):
            _validate_number(value, schema, path, self._field_path_for_error(path), self._errors)
        elif isinstance(value, list):
            self._validate_array(value, schema, path, old)
        # In Kubernetes, `null` matches no entry, not even `null`.
        if enum and (value is None or value not in enum):
            supported = (
                choice if isinstance(choice, str) else json.dumps(choice) for choice in enum
            )
            self._errors.unsupported(self._field_path_for_error(path), value, supported)
        if isinstance(value, dict):
            self._validate_object(value, schema, path, old)

    def _charge_validation_cost(self, steps: int) -> None:
        """Add to the work spent on validating this object. Raises `StatusError` over the limit."""
        self._steps += steps
        if self._steps > _STEPS_MAX:
            raise StatusError(
                "RequestEntityTooLarge",
                f"validating the object takes more than {_STEPS_MAX} steps: split it, or simplify "
                "the alternatives, enums and patterns of its schema",
            )

    def _field_path_for_error(self, path: str) -> str:
        if not self._root:
            return path.removeprefix(".") or "<nil>"
        return f"{self._root}.{path.removeprefix('.')}" if path else self._root

    def _validate_string(self, value: str, schema: Object, path: str) -> None:
        field, max_length = self._field_path_for_error(path), schema.get("maxLength")
        min_length, pattern = schema.get("minLength", 0), schema.get("pattern")
        self._charge_validation_cost(
            len(value) * (compiled_regex_size(pattern) if pattern else 1) // _BYTES_PER_STEP
        )
        if max_length is not None and len(value) > max_length:
            self._errors.too_long(field, max_length)
        elif len(value) < min_length:
            detail = f"{path} in body should be at least {min_length} chars long"
            self._errors.invalid(field, value, detail)
        elif pattern and compile_schema_pattern(pattern)(value) is None:
            self._errors.invalid(field, value, f"{path} in body should match '{pattern}'")
        format_name = schema.get("format", "")
        check = FORMAT_CHECKS.get(normalize_format_name(format_name))
        if check is not None and not check(value):
            detail = f'{path} in body must be of type {format_name}: "{value}"'
            self._errors.wrong_type(field, value, detail)

    def _validate_array(self, value: list[Any], schema: Object, path: str, old: JsonValue) -> None:
        items, size = schema.get("items"), len(value)
        if isinstance(items, dict):
            keys = schema.get("x-kubernetes-list-map-keys")
            old_by_key = _index_items_by_list_map_key(old, keys)
            for index, item in enumerate(value):
                old_item = (
                    old_by_key.get(_encode_list_map_key(item, keys), NO_OLD_VALUE)
                    if old_by_key
                    else NO_OLD_VALUE
                )
                self.validate(item, items, f"{path}[{index}]", old_item)
        min_items, max_items = schema.get("minItems", 0), schema.get("maxItems")
        is_out_of_range = size < min_items or (max_items is not None and size > max_items)
        if is_out_of_range and _is_reordered_map_list(value, old, schema):
            return
        if size < min_items:
            detail = f"{path} in body should have at least {min_items} items"
            self._errors.invalid(self._field_path_for_error(path), size, detail)
        if max_items is not None and size > max_items:
            self._errors.too_many(self._field_path_for_error(path), size, max_items)

    def _validate_object(self, value: Object, schema: Object, path: str, old: JsonValue) -> None:
        size, old_fields = len(value), old if isinstance(old, dict) else {}
        self._charge_validation_cost(size // _ENTRIES_PER_STEP)
        min_properties, max_properties = schema.get("minProperties", 0), schema.get("maxProperties")
        if size < min_properties:
            detail = f"{path} in body should have at least {min_properties} properties"
            self._errors.invalid(self._field_path_for_error(path), size, detail)
        if max_properties is not None and size > max_properties:
            self._errors.too_many(self._field_path_for_error(path), size, max_properties)
        fields, additional = schema.get("properties", {}), schema.get("additionalProperties")
        for name, item in value.items():
            child = fields.get(name, additional)
            if isinstance(child, dict):
                child_path = f"{path}.{name}" if path or name not in fields else name
                self.validate(item, child, child_path, old_fields.get(name, NO_OLD_VALUE))
            elif child is False:
                detail = f"{path}.{name} in body is a forbidden property"
                self._errors.invalid(self._field_path_for_error(path), name, detail)
        for name in schema.get("required", ()):
            if name not in value:
                self._charge_validation_cost(1)
                self._errors.required(self._field_path_for_error(f"{path}.{name}"))

    def _validate_schema_combinators(self, value: JsonValue, schema: Object, path: str) -> None:
        """Validate `anyOf`, `oneOf`, `allOf` and `not`."""
        if subschemas := schema.get("anyOf"):
            results = self._errors_per_subschema(value, subschemas, path)
            if all(results):
                self._add_combinator_error(f'"{path}" must validate at least one schema (anyOf)')
                self._errors += results[0]
        if subschemas := schema.get("oneOf"):
            results = self._errors_per_subschema(value, subschemas, path)
            valid_count = sum(not branch_errors for branch_errors in results)
            if valid_count != 1:
                detail = (
                    f"Found {valid_count} valid alternatives" if valid_count else "Found none valid"
                )
                self._add_combinator_error(
                    f'"{path}" must validate one and only one schema (oneOf). {detail}'
                )
                self._errors += [] if valid_count else results[0]
        if subschemas := schema.get("allOf"):
            results = self._errors_per_subschema(value, subschemas, path)
            if any(results):
                self._errors += [error for branch_errors in results for error in branch_errors]
                detail = ". None validated" if all(results) else ""
                self._add_combinator_error(
                    f'"{path}" must validate all the schemas (allOf){detail}'
                )
        if "not" in schema and not self._errors_per_subschema(value, [schema["not"]], path)[0]:
            self._add_combinator_error(f'"{path}" must not validate the schema (not)')

    def _errors_per_subschema(
        self, value: JsonValue, subschemas: list[Object], path: str
    ) -> list[list[FieldError]]:
        """Validate a value against each subschema, and return one list of errors for each."""
        results: list[list[FieldError]] = []
        outer_errors = self._errors
        for schema in subschemas:
            self._errors = FieldErrorList()
            self.validate(value, schema, path)
            results.append(self._errors)
        self._errors = outer_errors
        return results

    def _add_combinator_error(self, detail: str) -> None:
        self._errors.invalid(self._root or "<nil>", "", detail)


def _find_type_mismatch(value: JsonValue, schema: Object) -> tuple[str, str] | None:
    """Return the expected and the actual type if a value does not have its schema's `type`."""
    is_int_or_string = schema.get("x-kubernetes-int-or-string")
    expected = ("integer", "string") if is_int_or_string else (schema.get("type", ""),)
    if not expected[0] and not supported_schema_format(schema):
        return None
    if value is None:
        return None if not expected[0] or schema.get("nullable") else (",".join(expected), "null")
    actual = _JSON_TYPES.get(type(value), "object")
    if actual in ("integer", "number") and "integer" in expected:
        actual = "integer" if is_int64(value) else "number"
    if actual in expected or (actual == "integer" and "number" in expected):
        return None
    format_name = supported_schema_format(schema)
    is_number = "number" in expected or "integer" in expected
    if isinstance(value, (str, list)) or not format_name:
        return None if format_name and not is_number else (",".join(expected), actual)
    return format_name, {"integer": "int64", "number": "float64"}.get(actual, "")


def _encode_list_map_key(item: JsonValue, names: list[str] | None) -> str:
    keys = {name: item.get(name) for name in names or ()} if isinstance(item, dict) else {}
    return json.dumps(keys, sort_keys=True)


def _index_items_by_list_map_key(old: JsonValue, names: list[str] | None) -> dict[str, Any]:
    """Index the old items of a list by its `x-kubernetes-list-map-keys`."""
    if not names or not isinstance(old, list):
        return {}
    return {_encode_list_map_key(item, names): item for item in old}


def _is_reordered_map_list(items: list[Any], old: JsonValue, schema: Object) -> bool:
    keys = schema.get("x-kubernetes-list-map-keys")
    if not keys or not isinstance(old, list) or len(old) != len(items):
        return False
    return json_equal(*(_index_items_by_list_map_key(value, keys) for value in (items, old)))


def _validate_number(
    value: float, schema: Object, path: str, field: str, errors: FieldErrorList
) -> None:
    """Validate `minimum`, `maximum`, `multipleOf` and the range of the number's `format`."""
    format_name, number_type = schema.get("format"), schema.get("type")
    is_too_large = (
        number_type == "integer" and format_name == "int32" and not -_INT32 <= value < _INT32
    ) or (number_type == "number" and format_name == "float" and abs(value) > _FLOAT_MAX)
    if is_too_large:
        detail = f"Checked value must be of type {number_type} with format {format_name} in {path}"
        errors.invalid("<nil>", "", detail)
    factor, minimum, maximum = (
        schema.get(keyword) for keyword in ("multipleOf", "minimum", "maximum")
    )
    if factor and not _is_multiple_of(value, factor):
        errors.invalid(
            field, value, f"{path} in body should be a multiple of {_format_number(factor)}"
        )
    is_exclusive = schema.get("exclusiveMinimum", False)
    if minimum is not None and (value < minimum or (is_exclusive and value == minimum)):
        relation = "greater than" if is_exclusive else "greater than or equal to"
        errors.invalid(
            field, value, f"{path} in body should be {relation} {_format_number(minimum)}"
        )
    is_exclusive = schema.get("exclusiveMaximum", False)
    if maximum is not None and (value > maximum or (is_exclusive and value == maximum)):
        relation = "less than" if is_exclusive else "less than or equal to"
        errors.invalid(
            field, value, f"{path} in body should be {relation} {_format_number(maximum)}"
        )


def _is_multiple_of(value: float, factor: float) -> bool:
    """Return whether a number satisfies `multipleOf`, allowing for floating-point rounding."""
    if isinstance(value, int) and float(factor).is_integer():
        return value % int(factor) == 0
    quotient = value / factor
    return math.isfinite(quotient) and math.isclose(quotient, round(quotient), rel_tol=1e-9)


def _format_number(number: float) -> str:
    """Format a number as Go's `%v` does."""
    is_plain = float(number).is_integer() and abs(number) < _EXPONENT_FORMAT_MIN
    return str(int(number)) if is_plain else str(number)


def validate_list_item_uniqueness(
    value: JsonValue, schema: StructuralSchema | None, path: str, errors: FieldErrorList
) -> None:
    """Validate that `set` lists have unique items, and `map` lists unique keys."""
    if isinstance(value, list) and schema is not None:
        list_type = schema.source.get("x-kubernetes-list-type")
        if list_type in ("set", "map"):
            keys = schema.source.get("x-kubernetes-list-map-keys") if list_type == "map" else None
            for index, repeated in _duplicate_list_items(value, keys):
                errors.duplicate(f"{path}[{index}]", repeated)
    for child_path, child, child_schema in _child_values_with_schemas(value, schema, path):
        validate_list_item_uniqueness(child, child_schema, child_path, errors)


def _duplicate_list_items(items: list[Any], keys: list[str] | None) -> Iterator[tuple[int, Any]]:
    """Yield the index, and the value or keys, of duplicate items in a `set` or `map` list."""
    seen: dict[str, int] = {}
    for index, item in enumerate(items):
        identity = item
        if keys is not None:
            fields = item if isinstance(item, dict) else {}
            identity = {name: fields[name] for name in keys if name in fields}
        encoded = json.dumps(identity, sort_keys=True)
        seen[encoded] = seen.get(encoded, 0) + 1
        if seen[encoded] == 2:  # noqa: PLR2004 - the second one
            yield index, identity


def validate_embedded_resources(
    value: JsonValue, schema: StructuralSchema | None, path: str, errors: FieldErrorList
) -> None:
    """Validate `apiVersion`, `kind` and `metadata` of each `x-kubernetes-embedded-resource`."""
    if schema is not None and schema.is_embedded_resource and isinstance(value, dict):
        _validate_embedded_resource(value, path, errors)
    for child_path, child, child_schema in _child_values_with_schemas(value, schema, path):
        validate_embedded_resources(child, child_schema, child_path, errors)


def _validate_embedded_resource(item: Object, path: str, errors: FieldErrorList) -> None:
    for name in ("apiVersion", "kind"):
        field = f"{path}.{name}"
        if name not in item:
            errors.required(field)
        elif not isinstance(item[name], str):
            errors.invalid(field, item[name], "must be a string")
        elif not item[name]:
            errors.invalid(field, "", "must not be empty")
        elif name == "apiVersion" and item[name].count("/") > 1:
            errors.invalid(field, item[name], f"unexpected GroupVersion string: {item[name]}")
        elif name == "kind" and (problem := formats.dns_1035_label(item[name].lower())):
            detail = f"may have mixed case, but should otherwise match: {problem}"
            errors.invalid(field, item[name], detail)
    if metadata := item.get("metadata"):
        errors.add_nested(path, _embedded_metadata_errors(metadata))


def _embedded_metadata_errors(metadata: Object) -> FieldErrorList:
    """Validate metadata in which the name is optional, and any path segment."""
    errors = FieldErrorList()
    prefix, namespace = metadata.get("generateName", ""), metadata.get("namespace")
    if problem := formats.path_segment_error(f"{prefix}a"):
        errors.invalid("metadata.generateName", prefix, problem)
    if namespace and (problem := formats.dns_label_error(namespace)):
        errors.invalid("metadata.namespace", namespace, problem)
    # Like a pod, it may have a namespace.
    validate_object_meta(PODS, {"name": "a", **metadata}, formats.path_segment_error, errors)
    return errors


def _child_values_with_schemas(
    value: JsonValue, schema: StructuralSchema | None, path: str
) -> Iterator[tuple[str, Any, StructuralSchema]]:
    """Yield the path, value and schema of each child of a value that has a schema."""
    if schema is None:
        return
    path = shorten_for_message(path)
    if isinstance(value, list) and schema.items is not None:
        for index, child in enumerate(value):
            yield f"{path}[{index}]", child, schema.items
    elif isinstance(value, dict):
        for name, child in value.items():
            child_schema = schema.field_schema(name)
            if child_schema is not None:
                is_entry = name not in schema.property_schemas
                child_path = f"{path}[{name}]" if is_entry else f"{path}.{name}".removeprefix(".")
                yield child_path, child, child_schema
