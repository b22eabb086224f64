"""Expressions are compiled with the types of custom kinds."""

from __future__ import annotations

import msgspec
import pytest

from decube.kube.custom_types import CustomResourceVersion
from decube.kube.kinds import PODS, ResourceKind
from decube.registry.admission.expressions.definitions import find_policy_type_check_errors
from decube.registry.custom.cel_types import cel_type_of_kind

TEXT = {"type": "string"}
SPEC = {
    "size": {"type": "integer"},
    "parts": {"type": "array", "items": {"type": "object", "properties": {"name": TEXT}}},
    "by_name": {"type": "object", "additionalProperties": {"type": "number"}},
    "odd": {"type": "object", "properties": {"a-b": TEXT}},
    "grid": {"type": "array", "items": {"type": "array", "items": TEXT}},
    "free": {"type": "object", "x-kubernetes-preserve-unknown-fields": True},
}
SCHEMA = {"type": "object", "properties": {"spec": {"type": "object", "properties": SPEC}}}


@pytest.mark.parametrize(
    ("expression", "error"),
    [
        ("object.spec.size > 1 && object.metadata.name != ''", ""),
        ("object.spec.parts.all(one, one.name != '')", ""),
        ("object.spec.by_name['a'] > 1.0 && object.spec.odd.a__dash__b == 'c'", ""),
        ("object.spec.grid[0][0] == 'a' && has(object.metadata.labels)", ""),
        ("object.spec.parts[0].size == 1", "undefined field 'size'"),
        ("object.spec.by_name['a'] == 'b'", "no matching overload"),
    ],
)
def test_an_expression_suits_the_schema(expression: str, error: str) -> None:
    custom = CustomResourceVersion("things.example.com", msgspec.Raw(msgspec.json.encode(SCHEMA)))
    kind = ResourceKind("example.com", "v1", "things", "Thing", True, (), custom=custom)  # noqa: FBT003
    policy = {"spec": {"validations": [{"expression": expression}]}}
    found = "".join(find_policy_type_check_errors(policy, cel_type_of_kind(kind), None).values())
    assert error in found
    assert bool(error) is bool(found)


def test_only_whole_objects_have_a_kind() -> None:
    """Every struct of a built-in kind had `kind` and `apiVersion`, so there was no warning."""
    rules = [{"expression": f"{path}.kind == 'a'"} for path in ("object", "object.spec")]
    errors = find_policy_type_check_errors(
        {"spec": {"validations": rules}}, cel_type_of_kind(PODS), None
    )
    assert list(errors) == ["spec.validations[1].expression"]
