"""A schema cannot multiply the work for an object without a limit."""

from __future__ import annotations

from typing import Any

import msgspec
import pytest

from decube.kit.documents.limits import TooLarge
from decube.kit.offload import LARGE
from decube.kube.errors import StatusError
from decube.kube.field_errors import FieldErrorList
from decube.kube.schema.decoder import UnknownFieldCollector
from decube.registry.custom.compiled_schema import CompiledSchema, estimate_schema_validation_cost
from decube.registry.custom.schema.object_validation import SchemaValidator
from decube.registry.custom.schema.structural import StructuralSchema, prune_and_default


def list_of(items: dict[str, Any], **fields: object) -> dict[str, Any]:
    return {"type": "array", "items": items, **fields}


def test_a_schema_knows_that_it_is_compiled() -> None:
    """Otherwise each request for a custom resource waits for another thread."""
    schema = CompiledSchema(msgspec.Raw(b'{"type": "object"}'))
    assert not schema.are_structural_and_ssa_schemas_built
    schema.build_structural_and_ssa_schemas()
    assert schema.are_structural_and_ssa_schemas_built


def test_defaults_cannot_expand_without_a_limit() -> None:
    """Each `{}` of a list got a copy, and a default can be such a list."""
    schema: dict[str, Any] = {"type": "string", "default": "x" * 1000}
    for _ in range(6):
        schema = list_of({"type": "object", "properties": {"a": schema}}, default=[{}] * 10)
    with pytest.raises(TooLarge, match="its defaults"):
        prune_and_default([{}], StructuralSchema(schema), UnknownFieldCollector())


def test_a_slow_pattern_is_not_tried_on_a_long_string() -> None:
    with pytest.raises(StatusError, match="steps"):
        SchemaValidator(FieldErrorList()).validate(
            "a" * 1_000_000, {"type": "string", "pattern": "a.{900}c"}
        )


def test_errors_are_limited() -> None:
    errors = FieldErrorList()
    SchemaValidator(errors).validate(
        ["a"] * 5000, list_of({"enum": [f"b{n}" for n in range(1000)]})
    )
    assert len(str(errors)) < 300_000
    assert errors.to_list()[-1].message == "Too many: further errors are omitted"


@pytest.mark.parametrize(
    "expensive",
    [
        {"anyOf": [{"minimum": number} for number in range(5000)]},
        {"not": {"properties": {"a": {"pattern": "a.{900}c"}}}},
        {"properties": {"a": {"default": "x" * 100_000}}},
    ],
    ids=["alternatives", "pattern", "default"],
)
def test_small_objects_of_an_expensive_schema_leave_the_loop(expensive: dict[str, Any]) -> None:
    assert 10 * estimate_schema_validation_cost(StructuralSchema(list_of(expensive))) > LARGE


def test_an_ordinary_schema_costs_nothing() -> None:
    either = {"anyOf": [{"type": "integer"}, {"type": "string"}], "default": 80}
    assert (
        estimate_schema_validation_cost(
            StructuralSchema({"properties": {"port": either, "mode": {"enum": ["a", "b"]}}})
        )
        == 1
    )
