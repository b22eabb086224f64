"""Caches what is derived from a CRD's schema for pruning, defaulting and server-side apply."""

from __future__ import annotations

from contextlib import suppress
from functools import cached_property
from typing import TYPE_CHECKING, Final
from weakref import WeakKeyDictionary

import msgspec

from decube.kit.documents.limits import TooLarge
from decube.kit.offload import HUGE
from decube.kube.schema.values import JsonUnmarshalError
from decube.kube.validation.string_formats import compiled_regex_size
from decube.registry.custom.schema.structural import (
    StructuralSchema,
    prune_and_default_object,
    with_defaults_of,
)
from decube.registry.patches.managed.typed_values import ServerSideApplyKindSchema

if TYPE_CHECKING:
    from decube.kube.custom_types import CustomResourceVersion
    from decube.kube.metadata import Object
    from decube.kube.schema.decoder import UnknownFieldCollector

# How many of each cost as much as decoding and validating one plain value.
_DEFAULT_BYTES_PER_VALUE: Final = 100
_REGEX_INSTRUCTIONS_PER_VALUE: Final = 30
_SUBSCHEMAS_PER_VALUE: Final = 4
_ENUM_ENTRIES_PER_VALUE: Final = 200
_compiled: WeakKeyDictionary[CustomResourceVersion, CompiledSchema] = WeakKeyDictionary()


def get_compiled_schema(custom: CustomResourceVersion) -> CompiledSchema:
    """Return the compiled schema of a custom resource, cached until its CRD changes."""
    return _compiled.get(custom) or _compiled.setdefault(custom, CompiledSchema(custom.schema_json))


class CompiledSchema:
    """A CRD's `openAPIV3Schema`, lazily parsed for pruning, defaulting and server-side apply."""

    def __init__(self, schema_json: msgspec.Raw) -> None:
        self._schema_json = schema_json
        self._by_stored_version: dict[CustomResourceVersion, StructuralSchema] = {}

    @cached_property
    def structural_schema(self) -> StructuralSchema:
        """The structural schema of the whole object."""
        return StructuralSchema(msgspec.json.decode(self._schema_json))

    def with_defaults_of_version(self, stored: CustomResourceVersion) -> StructuralSchema:
        """Return the structural schema with the defaults of another version of the CRD."""
        if stored not in self._by_stored_version:
            other = msgspec.json.decode(stored.schema_json)
            merged = with_defaults_of(self.structural_schema.source, other)
            self._by_stored_version[stored] = StructuralSchema(merged)
        return self._by_stored_version[stored]

    @cached_property
    def validation_cpu_cost(self) -> int:
        """A relative estimate of the CPU time to validate one value; 1 for a simple schema."""
        try:
            return estimate_schema_validation_cost(self.structural_schema)
        except TooLarge, JsonUnmarshalError:  # an object that needs this default is rejected
            return HUGE

    @cached_property
    def server_side_apply_schema(self) -> ServerSideApplyKindSchema:
        """The schema by which server-side apply merges this kind and tracks `managedFields`."""
        return ServerSideApplyKindSchema(
            self.structural_schema.merge_schema(is_root=True), {"metadata": {}}
        )

    @property
    def are_structural_and_ssa_schemas_built(self) -> bool:
        """Whether the structural and server-side apply schemas, which are slow to build, exist."""
        return "validation_cpu_cost" in vars(self)

    def build_structural_and_ssa_schemas(self) -> None:
        """Build the structural and server-side apply schemas and `pattern` regexes in advance."""
        _ = (
            self.structural_schema.has_cel_rules,
            self.structural_schema.has_defaults,
            self.server_side_apply_schema,
            self.validation_cpu_cost,
        )

    def prune_and_default(self, item: Object, unknown: UnknownFieldCollector) -> Object:
        """Return a pruned and defaulted copy of an object. Raises `JsonUnmarshalError`."""
        return prune_and_default_object({"metadata": {}, **item}, self.structural_schema, unknown)


def estimate_schema_validation_cost(schema: StructuralSchema) -> int:
    """Estimate the worst-case CPU cost of validating one value against a CRD's schema.

    The estimate counts `anyOf`, patterns and defaults, which make even small objects expensive.
    """
    default_bytes = sum(
        len(child.default_value_as_json) for child in schema.properties_with_defaults.values()
    )
    default_bytes += len(schema.default_value_as_json)
    own_cost = default_bytes / _DEFAULT_BYTES_PER_VALUE + _estimate_value_validations_cost(
        schema.source
    )
    return max(1 + int(own_cost), *map(estimate_schema_validation_cost, schema.child_schemas), 1)


def _estimate_value_validations_cost(schema: Object, *, is_subschema: bool = False) -> float:
    entry_count = len(schema.get("enum") or ()) + len(schema.get("required") or ())
    cost = entry_count / _ENUM_ENTRIES_PER_VALUE
    if pattern := schema.get("pattern"):
        with suppress(ValueError):
            cost += compiled_regex_size(pattern) / _REGEX_INSTRUCTIONS_PER_VALUE
    nested = [child for name in ("allOf", "anyOf", "oneOf") for child in schema.get(name) or ()]
    nested.append(schema.get("not"))
    if is_subschema:
        nested += [*schema.get("properties", {}).values(), schema.get("items")]
    return cost + sum(
        1 / _SUBSCHEMAS_PER_VALUE + _estimate_value_validations_cost(child, is_subschema=True)
        for child in nested
        if isinstance(child, dict)
    )
