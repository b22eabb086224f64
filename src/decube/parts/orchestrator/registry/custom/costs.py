"""What a schema adds to the work for each value of an object.

Alternatives, patterns and defaults multiply that work, so a small object can be expensive.
"""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING, Final

from decube.parts.orchestrator.registry.custom.patterns import program_size

if TYPE_CHECKING:
    from decube.parts.orchestrator.model.metadata import Object
    from decube.parts.orchestrator.registry.custom.schemas import Schema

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
