"""Estimates the work of reading and validating an object, for `kit.offload`."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

import msgspec

from decube.kit.offload import LARGE, offload, weigh
from decube.parts.orchestrator.registry.custom.compiled_schema import compiled_schema

if TYPE_CHECKING:
    from decube.parts.orchestrator.model.kinds import ResourceKind
    from decube.parts.orchestrator.model.metadata import Object

_DEFINITIONS: Final = "customresourcedefinitions"
_encode = msgspec.json.Encoder().encode


async def weight_of(kind: ResourceKind, item: Object | bytes) -> int:
    """Return the weight of an object, or of its JSON."""
    weight = weigh(item if isinstance(item, bytes) else _encode(item))
    if (custom := kind.custom) is None:
        # Even a small definition can have patterns that are slow to compile.
        return weight + LARGE if kind.resource == _DEFINITIONS else weight
    schema = compiled_schema(custom)
    if not schema.is_prepared:
        await offload(LARGE + len(custom.schema_json) // 100, schema.prepare)
    return weight * schema.cost
