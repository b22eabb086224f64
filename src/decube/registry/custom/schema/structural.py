"""The structural schema of a custom resource, and the pruning and defaulting of its objects.

Validation is separate, because a stored object must stay readable when its schema gets stricter.
"""

from __future__ import annotations

from contextlib import suppress
from functools import cached_property
from typing import TYPE_CHECKING, Any, Final

import msgspec

from decube.kit.documents.limits import EXPANSION_BYTES_MAX, TooLarge
from decube.kube.schema.decoder import UnknownFieldCollector, normalize_json_as_go_struct
from decube.kube.schema.json_values import whole_float_as_int
from decube.kube.schema.types import META
from decube.kube.schema.values import JsonUnmarshalError
from decube.registry.patches.managed.shapes import (
    ATOMIC,
    SCHEMALESS,
    MergeSchema,
    merge_schema_of_type,
)

if TYPE_CHECKING:
    from collections.abc import Iterator

    from decube.kube.metadata import JsonValue, Object

IMPLICIT_FIELDS: Final = ("apiVersion", "kind", "metadata")
"""The fields that every object has, whatever its schema says."""
_DEFAULT_OVERHEAD_BYTES: Final = len('"":,')


class StructuralSchema:
    """A node of an `openAPIV3Schema`, like `structuralschema.Structural`."""

    def __init__(self, source: Object, *, is_in_metadata: bool = False) -> None:
        self.source = source
        self._is_in_metadata = is_in_metadata
        self.default = source.get("default")
        self.is_nullable = bool(source.get("nullable"))
        # The metadata of an embedded resource is pruned as an `ObjectMeta`, not by its schema.
        self.preserves_unknown = is_in_metadata or bool(
            source.get("x-kubernetes-preserve-unknown-fields")
        )
        self.is_embedded_resource = bool(source.get("x-kubernetes-embedded-resource"))

        self.is_map = "additionalProperties" in source

    @cached_property
    def property_schemas(self) -> dict[str, StructuralSchema]:
        """The schema of each field of an object, from the OpenAPI keyword `properties`."""
        metadata = "metadata" if self.is_embedded_resource else None
        return {
            name: StructuralSchema(child, is_in_metadata=self._is_in_metadata or name == metadata)
            for name, child in self.source.get("properties", {}).items()
        }

    @cached_property
    def additional_properties(self) -> StructuralSchema | None:
        """The schema in `additionalProperties`, for the values of a map."""
        source = self.source.get("additionalProperties")
        return StructuralSchema(source) if isinstance(source, dict) else None

    @cached_property
    def items(self) -> StructuralSchema | None:
        """The schema in `items`, for the elements of a list."""
        source = self.source.get("items")
        if not isinstance(source, dict):
            return None
        items = StructuralSchema(source, is_in_metadata=self._is_in_metadata)
        items.preserves_unknown |= self.preserves_unknown
        return items

    @property
    def child_schemas(self) -> Iterator[StructuralSchema]:
        """The nested schemas under `properties`, `additionalProperties` and `items`."""
        yield from self.property_schemas.values()
        yield from (
            child for child in (self.additional_properties, self.items) if child is not None
        )

    @cached_property
    def has_cel_rules(self) -> bool:
        """Whether this schema or a descendant has `x-kubernetes-validations`."""
        has_own = bool(self.source.get("x-kubernetes-validations"))
        return has_own or any(child.has_cel_rules for child in self.child_schemas)

    @cached_property
    def has_defaults(self) -> bool:
        """Whether this schema or a descendant has a `default`."""
        return self.default is not None or any(child.has_defaults for child in self.child_schemas)

    @cached_property
    def properties_with_defaults(self) -> dict[str, StructuralSchema]:
        """The `properties` that have a `default`."""
        return {
            name: child
            for name, child in self.property_schemas.items()
            if child.default is not None
        }

    @cached_property
    def default_value_as_json(self) -> bytes:
        """The `default` as JSON, with nested defaults. Raises `TooLarge`, `JsonUnmarshalError`."""
        if self.default is None:
            return b"null"
        return msgspec.json.encode(prune_and_default(self.default, self, UnknownFieldCollector()))

    def field_schema(self, name: str) -> StructuralSchema | None:
        """Return the schema of a property, falling back to `additionalProperties`."""
        return self.property_schemas.get(name) or self.additional_properties

    def merge_schema(self, *, is_root: bool = False, allows_unknown: bool = False) -> MergeSchema:
        """Return how server-side apply merges this value, like `schemaconv.ToSchemaFromOpenAPI`.

        `allows_unknown` says that an ancestor preserves unknown fields.
        """
        source, allows_unknown = self.source, allows_unknown or self.preserves_unknown
        rejects_null = not self.is_nullable and self.default is None
        if self.items is not None and source.get("x-kubernetes-list-type") in ("map", "set"):
            names = sorted(source.get("x-kubernetes-list-map-keys", ()))
            declared = self.items.property_schemas
            keys = {name: declared[name].default for name in names if name in declared}
            item_schema = self.items.merge_schema(allows_unknown=allows_unknown)
            return MergeSchema(items=item_schema, keys=keys, rejects_null=rejects_null)
        is_object = source.get("type", "object") == "object"
        if not is_root and (not is_object or source.get("x-kubernetes-map-type") == "atomic"):
            return ATOMIC
        fields = {
            name: child.merge_schema(allows_unknown=allows_unknown)
            for name, child in self.property_schemas.items()
        }
        if is_root or self.is_embedded_resource:
            fields |= {"apiVersion": ATOMIC, "kind": ATOMIC, "metadata": merge_schema_of_type(META)}
        items = SCHEMALESS if allows_unknown or self.is_map or not fields else None
        if self.additional_properties is not None:
            items = self.additional_properties.merge_schema(allows_unknown=allows_unknown)
        return MergeSchema(lambda: fields, items, rejects_null=rejects_null)


def with_defaults_of(schema: Object, other: Object) -> Object:
    """Return an `openAPIV3Schema` that has the defaults of another one instead of its own."""
    merged = {**schema, "default": other.get("default")}
    if fields := schema.get("properties"):
        others = other.get("properties", {})
        merged["properties"] = {
            name: with_defaults_of(child, others.get(name, {})) for name, child in fields.items()
        }
    for keyword in ("items", "additionalProperties"):
        if isinstance(child := schema.get(keyword), dict):
            source = other.get(keyword)
            merged[keyword] = with_defaults_of(child, source if isinstance(source, dict) else {})
    return merged


def prune_and_default_object(
    value: Object, schema: StructuralSchema | None, unknown: UnknownFieldCollector
) -> Object:
    """Return an object without unknown fields and with defaults, and decode its `metadata`.

    Adds pruned fields to `unknown`. Raises `JsonUnmarshalError` for bad metadata, and `TooLarge`.
    """
    return _PrunerAndDefaulter(unknown).prune_and_default_resource(value, schema)


def prune_and_default_stored_object(value: Object, schema: StructuralSchema) -> Object:
    """Prune and default a stored object, and drop malformed `metadata` fields. Raises `TooLarge`.

    A value can have such fields if it was stored before its schema made it an embedded resource.
    """
    return _StoredObjectPruner(UnknownFieldCollector()).prune_and_default_resource(value, schema)


def prune_and_default(
    value: JsonValue, schema: StructuralSchema | None, unknown: UnknownFieldCollector
) -> JsonValue:
    """Prune a `default` and apply those within it. Raises `JsonUnmarshalError`, `TooLarge`."""
    return _DefaultValuePruner(unknown).prune_and_default_value(value, schema)


class _PrunerAndDefaulter:
    """Prunes unknown fields from a custom resource and applies defaults, up to a size limit."""

    def __init__(self, unknown: UnknownFieldCollector) -> None:
        self._unknown = unknown
        self._default_bytes = 0

    def prune_and_default_resource(self, value: Object, schema: StructuralSchema | None) -> Object:
        implicit: Object = {name: value[name] for name in IMPLICIT_FIELDS if name in value}
        if "metadata" in implicit:
            unknown_count = len(self._unknown)
            implicit["metadata"] = self._decode_metadata(value["metadata"])
            self._unknown.prefix_paths_with_parent(unknown_count, "metadata")
        rest = {name: item for name, item in value.items() if name not in IMPLICIT_FIELDS}
        # These come first, and their defaults do not replace them.
        pruned = {**implicit, **self._prune_and_default_fields(rest, schema), **implicit}
        if schema is not None and schema.is_embedded_resource and "metadata" in pruned:
            child = schema.property_schemas.get("metadata")
            if child is not None and child.has_defaults:
                defaulted = self.prune_and_default_value(pruned["metadata"], child)
                pruned["metadata"] = _well_formed_metadata(defaulted)
        return pruned

    def _decode_metadata(self, metadata: JsonValue) -> Object:
        return _decode_metadata(metadata, self._unknown)

    def prune_and_default_value(
        self, value: JsonValue, schema: StructuralSchema | None
    ) -> JsonValue:
        if type(value) is dict:
            if schema is not None and schema.is_embedded_resource:
                return self.prune_and_default_resource(value, schema)
            return self._prune_and_default_fields(value, schema)
        if type(value) is float and schema is not None and schema.source.get("type") != "number":
            return whole_float_as_int(value)  # Go cannot decode 2.0 as an integer
        return self._prune_and_default_items(value, schema) if type(value) is list else value

    def _prune_and_default_items(
        self, value: list[Any], schema: StructuralSchema | None
    ) -> list[Any]:
        child, unknown = schema and schema.items, self._unknown
        if schema is not None and schema.preserves_unknown and child is None:
            return list(value)
        pruned = []
        for index, item in enumerate(value):
            if item is None and child is not None and not child.is_nullable:
                pruned.append(self._copy_default_value(child))
                continue
            unknown_count = len(unknown)
            pruned.append(self.prune_and_default_value(item, child))
            if len(unknown) > unknown_count:
                unknown.prefix_paths_with_parent(unknown_count, f"[{index}]")
        return pruned

    def _prune_and_default_fields(self, value: Object, schema: StructuralSchema | None) -> Object:
        pruned: Object = {}
        unknown = self._unknown
        for name, item in value.items():
            child = schema and schema.field_schema(name)
            if child is None and (
                schema is None or not (schema.preserves_unknown or schema.is_map)
            ):
                unknown.append([name])
            elif child is None and schema is not None and schema.preserves_unknown:
                pruned[name] = item
            elif item is None and child is not None and not child.is_nullable:
                if child.default is not None:
                    pruned[name] = self._copy_default_value(child)
            else:
                unknown_count = len(unknown)
                pruned[name] = self.prune_and_default_value(item, child)
                if len(unknown) > unknown_count:
                    unknown.prefix_paths_with_parent(unknown_count, name)
        for name, child in schema.properties_with_defaults.items() if schema is not None else ():
            if name not in pruned:
                self._default_bytes += len(name)
                pruned[name] = self._copy_default_value(child)
        return pruned

    def _copy_default_value(self, schema: StructuralSchema) -> JsonValue:
        self._default_bytes += len(schema.default_value_as_json) + _DEFAULT_OVERHEAD_BYTES
        if self._default_bytes > EXPANSION_BYTES_MAX:
            raise TooLarge(f"its defaults have more than {EXPANSION_BYTES_MAX} bytes")
        return msgspec.json.decode(schema.default_value_as_json)


class _DefaultValuePruner(_PrunerAndDefaulter):
    """Does not report unknown fields of `metadata`: a CRD may be meant for a newer release."""

    def _decode_metadata(self, metadata: JsonValue) -> Object:
        return _decode_metadata(metadata, UnknownFieldCollector())


class _StoredObjectPruner(_PrunerAndDefaulter):
    """Drops malformed fields of `metadata` instead of failing."""

    def _decode_metadata(self, metadata: JsonValue) -> Object:
        return _well_formed_metadata(metadata)


def _decode_metadata(metadata: JsonValue, unknown: UnknownFieldCollector) -> Object:
    return normalize_json_as_go_struct({} if metadata is None else metadata, META, unknown)


def _well_formed_metadata(metadata: JsonValue) -> Object:
    """Return the known and well-formed fields of `metadata`, like `DropMalformedFields`."""
    unknown = UnknownFieldCollector()
    with suppress(JsonUnmarshalError):
        return _decode_metadata(metadata, unknown)
    decoded: Object = {}
    for name, value in metadata.items() if isinstance(metadata, dict) else ():
        with suppress(JsonUnmarshalError):
            decoded |= _decode_metadata({name: value}, unknown)
    return decoded
