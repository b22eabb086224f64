"""The type of a custom kind: what its definition says about the objects of one version."""

from __future__ import annotations

import hashlib
from contextlib import suppress
from functools import cached_property
from typing import TYPE_CHECKING, Any, Final

import msgspec

from decube.kit.document_limits import TooLarge
from decube.kit.offload import HUGE
from decube.parts.orchestrator.model.schema.types import META
from decube.parts.orchestrator.model.schema.values import WrongType
from decube.parts.orchestrator.registry.custom.schema.string_formats import program_size
from decube.parts.orchestrator.registry.custom.schema.structural import Schema, read_object
from decube.parts.orchestrator.registry.patches.managed.shapes import WHOLE, Shape, shape_of
from decube.parts.orchestrator.registry.patches.managed.typed_values import ObjectType
from decube.parts.orchestrator.registry.strategies.custom_resources import CustomResourceStrategy

if TYPE_CHECKING:
    from decube.parts.orchestrator.model.metadata import Object
    from decube.parts.orchestrator.model.schema.reading import Unknown
    from decube.parts.orchestrator.registry.strategies.base import Strategy

_ALL: Final = b'{"x-kubernetes-preserve-unknown-fields":true}'


class Column(msgspec.Struct, frozen=True, rename="camel"):
    """A column that `kubectl get` shows."""

    name: str
    type: str
    json_path: str
    format: str = ""
    description: str = ""
    priority: int = 0


class Scale(msgspec.Struct, frozen=True, rename="camel"):
    """Where the numbers of the subresource `scale` are."""

    spec_replicas_path: str
    status_replicas_path: str
    label_selector_path: str = ""


class Conversion(msgspec.Struct, frozen=True):
    """The webhook that converts objects between versions, and the version that is stored."""

    stored: str
    webhook: dict[str, Any]


class CustomType(msgspec.Struct, frozen=True, eq=False, dict=True):
    """The type of one version. `definition` is the name of the object that defines it."""

    definition: str
    schema_text: msgspec.Raw = msgspec.Raw(_ALL)
    has_status: bool = False
    scale: Scale | None = None
    columns: tuple[Column, ...] = ()
    selectable: tuple[str, ...] = ()
    """The fields by which lists can select, such as `spec.color`."""
    is_terminating: bool = False
    conversion: Conversion | None = None
    """What converts objects; None if the versions differ only in their names."""
    warning: str = ""
    """What clients are warned of if the version is deprecated."""

    @cached_property
    def schema(self) -> Schema:
        """The schema. Most kinds of a large project are never used."""
        return Schema(msgspec.json.decode(self.schema_text))

    @cached_property
    def cost(self) -> int:
        """The factor by which the schema multiplies the work for an object."""
        try:
            return cost_of(self.schema)
        except (TooLarge, WrongType):  # an object that needs this default is rejected
            return HUGE

    @property
    def is_prepared(self) -> bool:
        """Whether `prepare` has been called."""
        return "cost" in vars(self)

    def prepare(self) -> None:
        """Compute all that walks the whole schema, and compile its patterns."""
        _ = self.schema.has_rules, self.schema.has_defaults, self.managed, self.cost

    @cached_property
    def digest(self) -> str:
        """What changes with the schema."""
        return hashlib.sha256(self.schema_text).hexdigest()

    @cached_property
    def rules(self) -> Strategy:
        """The rules of the objects."""
        return CustomResourceStrategy(self)

    @cached_property
    def managed(self) -> ObjectType:
        """Which fields can have managers."""
        known = {"apiVersion": WHOLE, "kind": WHOLE, "metadata": shape_of(META)}
        shape = self.schema.shape
        return ObjectType(Shape(lambda: {**shape.fields, **known}, shape.items), {"metadata": {}})

    def read(self, sent: Object, unknown: Unknown) -> Object:
        """Return an object in the form in which it is stored. Raises `WrongType`."""
        return read_object({"metadata": {}, **sent}, self.schema, unknown)


# MERGED What a schema adds to the work for each value of an object.
# MERGED
# MERGED Alternatives, patterns and defaults multiply that work, so a small object can be expensive.

# How many of each cost as much as a plain value.
_DEFAULT_BYTES: Final = 100
_INSTRUCTIONS: Final = 30
_ALTERNATIVES: Final = 4
_CHOICES: Final = 200


def cost_of(schema: Schema) -> int:
    """Return the factor for the most expensive value of a schema, 1 for a plain one."""
    defaults = sum(len(inner.default_json) for inner in schema.defaulted_fields.values())
    own = (defaults + len(schema.default_json)) / _DEFAULT_BYTES + _validation_cost(schema.source)
    return max(1 + int(own), *map(cost_of, schema.parts), 1)


def _validation_cost(source: Object, *, is_alternative: bool = False) -> float:
    cost = (len(source.get("enum") or ()) + len(source.get("required") or ())) / _CHOICES
    if pattern := source.get("pattern"):
        with suppress(ValueError):
            cost += program_size(pattern) / _INSTRUCTIONS
    nested = [inner for name in ("allOf", "anyOf", "oneOf") for inner in source.get(name) or ()]
    nested.append(source.get("not"))
    if is_alternative:
        nested += [*source.get("properties", {}).values(), source.get("items")]
    return cost + sum(
        1 / _ALTERNATIVES + _validation_cost(inner, is_alternative=True)
        for inner in nested
        if isinstance(inner, dict)
    )
