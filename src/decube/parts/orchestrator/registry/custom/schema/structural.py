"""The structural schema of a custom kind, and how objects are read with it.

Fields that the schema does not have are left out, and missing ones get their defaults. Checks of
values are separate, because an object that is already stored can break newer rules.
"""

from __future__ import annotations

from functools import cached_property
from typing import TYPE_CHECKING, Any, Final

import msgspec

from decube.kit.document_limits import EXPANSION_BYTES_MAX, TooLarge
from decube.parts.orchestrator.model.schema.decoder import UnknownFields, normalize
from decube.parts.orchestrator.model.schema.types import META
from decube.parts.orchestrator.registry.patches.managed.shapes import ANY, WHOLE, Shape, shape_of

if TYPE_CHECKING:
    from collections.abc import Iterator

    from decube.parts.orchestrator.model.metadata import Object

IDENTITY: Final = ("apiVersion", "kind", "metadata")
"""The fields of each object, which a schema does not describe."""
_DEFAULT_OVERHEAD_BYTES: Final = len('"":,')


class Schema:
    """A schema, from its `JSONSchemaProps` in a definition."""

    def __init__(self, source: Object) -> None:
        self.source = source
        self.default = source.get("default")
        self.is_nullable = bool(source.get("nullable"))
        self.keeps_unknown = bool(source.get("x-kubernetes-preserve-unknown-fields"))
        self.is_object = bool(source.get("x-kubernetes-embedded-resource"))
        """Whether the value is an object with a kind and metadata."""
        self.is_map = "additionalProperties" in source
        """Whether the value can have any field."""

    @cached_property
    def fields(self) -> dict[str, Schema]:
        """The schemas of the named fields."""
        return {name: Schema(one) for name, one in self.source.get("properties", {}).items()}

    @cached_property
    def entries(self) -> Schema | None:
        """The schema of the entries of a map."""
        found = self.source.get("additionalProperties")
        return Schema(found) if isinstance(found, dict) else None

    @cached_property
    def items(self) -> Schema | None:
        """The schema of the items of a list."""
        found = self.source.get("items")
        return Schema(found) if isinstance(found, dict) else None

    @property
    def parts(self) -> Iterator[Schema]:
        """The schemas of all fields, entries and items."""
        yield from self.fields.values()
        yield from (part for part in (self.entries, self.items) if part is not None)

    @cached_property
    def has_rules(self) -> bool:
        """Whether the value or a part of it has rules in CEL."""
        found = bool(self.source.get("x-kubernetes-validations"))
        return found or any(part.has_rules for part in self.parts)

    @cached_property
    def has_defaults(self) -> bool:
        """Whether the value or a part of it has a default."""
        return self.default is not None or any(part.has_defaults for part in self.parts)

    @cached_property
    def defaulted_fields(self) -> dict[str, Schema]:
        """The schemas of the fields that have a default."""
        return {name: inner for name, inner in self.fields.items() if inner.default is not None}

    @cached_property
    def default_json(self) -> bytes:
        """The default with the defaults of its parts. Raises `TooLarge` and `WrongType`."""
        if self.default is None:
            return b"null"
        return msgspec.json.encode(read_value(self.default, self, UnknownFields()))

    def of_field(self, name: str) -> Schema | None:
        """Return the schema of a field or entry."""
        return self.fields.get(name) or self.entries

    @cached_property
    def shape(self) -> Shape:
        """Which parts of the value can have managers of their own."""
        source = self.source
        if source.get("x-kubernetes-map-type") == "atomic":
            return WHOLE
        if source.get("type") == "array":
            return self._shape_of_list()
        if self.fields or self.is_object:
            known = {"apiVersion": WHOLE, "kind": WHOLE, "metadata": shape_of(META)}
            fields = {name: one.shape for name, one in self.fields.items()}
            if self.is_object:
                fields |= known
            return Shape(lambda: fields, items=ANY if self.keeps_unknown else None)
        if self.is_map:
            return Shape(items=self.entries.shape if self.entries else ANY)
        return ANY if self.keeps_unknown else WHOLE

    def _shape_of_list(self) -> Shape:
        relation = self.source.get("x-kubernetes-list-type", "atomic")
        if relation == "atomic" or self.items is None:
            return WHOLE
        names = sorted(self.source.get("x-kubernetes-list-map-keys", ()))
        fields = self.items.fields
        keys = {name: fields[name].default for name in names if name in fields}
        return Shape(items=self.items.shape, keys=keys if relation == "map" else {})


def read_object(value: Object, schema: Schema | None, unknown: UnknownFields) -> Object:
    """Return an object with its identity, without unknown fields, and with its defaults.

    Raises `WrongType` for wrong metadata, and `TooLarge`.
    """
    return _Reader(unknown).read_object(value, schema)


def read_value(value: Any, schema: Schema | None, unknown: UnknownFields) -> Any:  # noqa: ANN401
    """Return a value in the form in which it is stored. Raises `WrongType` and `TooLarge`."""
    return _Reader(unknown).read(value, schema)


class _Reader:
    """Reads one value. It limits the sum of the defaults, which each item of a list can get."""

    def __init__(self, unknown: UnknownFields) -> None:
        self._unknown = unknown
        self._default_bytes = 0

    def read_object(self, value: Object, schema: Schema | None) -> Object:
        found = {name: value[name] for name in IDENTITY if name in value}
        if "metadata" in found:
            known = len(self._unknown)
            found["metadata"] = normalize(found["metadata"], META, self._unknown)
            self._unknown.add_parent(known, "metadata")
        rest = {name: item for name, item in value.items() if name not in IDENTITY}
        return found | self._read_fields(rest, schema)

    def read(self, value: Any, schema: Schema | None) -> Any:  # noqa: ANN401 - any JSON
        if type(value) is dict:
            if schema is not None and schema.is_object:
                return self.read_object(value, schema)
            return self._read_fields(value, schema)
        return self._read_items(value, schema) if type(value) is list else value

    def _read_items(self, value: list[Any], schema: Schema | None) -> list[Any]:
        inner, unknown = schema and schema.items, self._unknown
        if schema is not None and schema.keeps_unknown and inner is None:
            return list(value)
        found = []
        for index, item in enumerate(value):
            if item is None and inner is not None and not inner.is_nullable:
                found.append(self._default(inner))
                continue
            known = len(unknown)
            found.append(self.read(item, inner))
            if len(unknown) > known:
                unknown.add_parent(known, f"[{index}]")
        return found

    def _read_fields(self, value: Object, schema: Schema | None) -> Object:
        found: Object = {}
        unknown = self._unknown
        for name, item in value.items():
            inner = schema and schema.of_field(name)
            if inner is None and (schema is None or not (schema.keeps_unknown or schema.is_map)):
                unknown.append([name])
            elif inner is None and schema is not None and schema.keeps_unknown:
                found[name] = item
            elif item is None and inner is not None and not inner.is_nullable:
                if inner.default is not None:
                    found[name] = self._default(inner)
            else:
                known = len(unknown)
                found[name] = self.read(item, inner)
                if len(unknown) > known:
                    unknown.add_parent(known, name)
        for name, inner in schema.defaulted_fields.items() if schema is not None else ():
            if name not in found:
                self._default_bytes += len(name)
                found[name] = self._default(inner)
        return found

    def _default(self, schema: Schema) -> Any:  # noqa: ANN401 - any JSON
        self._default_bytes += len(schema.default_json) + _DEFAULT_OVERHEAD_BYTES
        if self._default_bytes > EXPANSION_BYTES_MAX:
            raise TooLarge(f"its defaults have more than {EXPANSION_BYTES_MAX} bytes")
        return msgspec.json.decode(schema.default_json)
