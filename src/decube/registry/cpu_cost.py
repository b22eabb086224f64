"""Estimates the CPU cost of decoding and validating an object, so that heavy work is offloaded."""

from __future__ import annotations

from typing import TYPE_CHECKING

import msgspec

from decube.kit.offload import LARGE, estimate_json_cost, offload
from decube.kube.kinds import CUSTOM_RESOURCE_DEFINITIONS, ResourceKind
from decube.registry.custom.compiled_schema import get_compiled_schema

if TYPE_CHECKING:
    from decube.kube.metadata import AnyObject


_encode = msgspec.json.Encoder().encode


async def estimate_validation_cpu_cost(
    kind: ResourceKind, item: AnyObject | bytes, weight: int | None = None
) -> int:
    """Estimate the CPU cost of decoding and validating an object, to offload heavy work.

    `weight` is the result of `estimate_json_cost` for the object, if the caller already has it.
    """
    if weight is None:
        weight = estimate_json_cost(item if isinstance(item, bytes) else _encode(item))
    if (custom := kind.custom) is None:
        # Even a small definition can have patterns that are slow to compile.
        return weight + LARGE if kind is CUSTOM_RESOURCE_DEFINITIONS else weight
    schema = get_compiled_schema(custom)
    if not schema.are_structural_and_ssa_schemas_built:
        await offload(
            LARGE + len(custom.schema_json) // 100, schema.build_structural_and_ssa_schemas
        )
    return weight * schema.validation_cpu_cost
