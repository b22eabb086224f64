"""`x-kubernetes-validations` are checked with their CRD, and validate its objects."""

from __future__ import annotations

from typing import Any

import msgspec
import pytest

from decube.access.users import OWNER
from decube.kube.custom_types import CustomResourceVersion
from decube.kube.errors import StatusError
from decube.kube.field_errors import FieldErrorList
from decube.kube.kinds import CUSTOM_RESOURCE_DEFINITIONS, ResourceKind
from decube.registry.admission.attributes import AdmissionAttributes
from decube.registry.cel_validation import validate_cel_and_raise_errors
from decube.registry.options import WriteOptions

Json = dict[str, Any]
TEXT = {"type": "string", "maxLength": 9}
SET = {"type": "array", "maxItems": 9, "items": TEXT, "x-kubernetes-list-type": "set"}
FIELDS = {
    "name": {**TEXT, "nullable": True},
    "namespace": TEXT,
    "wait-for": {"type": "string", "format": "duration"},
    "left": SET,
    "right": SET,
    "numbers": {"type": "array", "maxItems": 900, "items": {"type": "integer"}},
    "lines": {"type": "array", "items": {"type": "string"}},
}


def schema_with(rule: Json, **keywords: object) -> Json:
    spec = {"type": "object", "properties": FIELDS, "x-kubernetes-validations": [rule], **keywords}
    return {"type": "object", "properties": {"spec": spec}}


async def errors_and_warnings(
    kind: ResourceKind, new: Json, old: Json | None, errors: FieldErrorList | None = None
) -> tuple[list[str], list[str]]:
    options, errors = WriteOptions(user=OWNER), errors or FieldErrorList()
    attributes = AdmissionAttributes(
        kind=kind, operation="UPDATE", new=new, old=old, options=options
    )
    try:
        await validate_cel_and_raise_errors(attributes, errors)
    except StatusError:
        return [str(error) for error in errors], options.warnings
    return [], options.warnings


def kind_with(schema: Json) -> ResourceKind:
    custom = CustomResourceVersion("things.example.com", msgspec.Raw(msgspec.json.encode(schema)))
    return ResourceKind("example.com", "v1", "things", "Thing", True, (), custom=custom)  # noqa: FBT003


async def validate(rule: Json, spec: Json, old: Json | None = None) -> tuple[list[str], list[str]]:
    old_object = None if old is None else {"metadata": {}, "spec": old}
    return await errors_and_warnings(
        kind_with(schema_with(rule)), {"metadata": {}, "spec": spec}, old_object
    )


def crd_with(schema: Json, **version: object) -> Json:
    return {
        "metadata": {},
        "spec": {"versions": [{"schema": {"openAPIV3Schema": schema}, **version}]},
    }


@pytest.mark.parametrize(
    ("rule", "spec", "is_valid"),
    [
        ("!has(self.namespace)", {"namespace": "a"}, False),
        ("self.__namespace__ == 'a'", {"namespace": "a"}, True),
        ("!has(self.name) || self.name.size() > 0", {"name": None}, True),
        ("self.left == self.right", {"left": ["x", "y"], "right": ["y", "x"]}, True),
        ("self.wait__dash__for > duration('1h')", {"wait-for": "1d"}, True),
        (
            "self.numbers.all(a, self.numbers.exists_one(b, a == b))",
            {"numbers": [*range(101)]},
            True,
        ),
    ],
)
async def test_rules_see_the_types_of_the_schema(rule: str, spec: Json, *, is_valid: bool) -> None:
    """All of these had the opposite result, or failed, while values were plain maps."""
    expected = [] if is_valid else [f"spec: Invalid value: failed rule: {rule}"]
    assert await validate({"rule": rule}, spec) == (expected, [])


async def test_an_error_has_the_rules_message_reason_and_path() -> None:
    rule = {"rule": "false", "message": "no", "messageExpression": "'no ' + self.name"}
    assert (await validate(rule, {"name": "a"}))[0] == ["spec: Invalid value: no a"]
    rule |= {"reason": "FieldValueForbidden", "fieldPath": ".left"}
    assert (await validate(rule, {}))[0] == ["spec.left: Forbidden: no"]


async def test_only_rules_without_the_old_value_ratchet() -> None:
    rule, spec = {"rule": "self.name == 'a'", "message": "no"}, {"name": "b"}
    assert await validate(rule, spec, spec) == ([], ["spec: Invalid value: no"])
    assert await validate(rule, spec, {"name": "c"}) == (["spec: Invalid value: no"], [])
    rule["rule"] = "self.name > oldSelf.name"
    assert await validate(rule, spec) == ([], [])
    assert await validate(rule, spec, spec) == (["spec: Invalid value: no"], [])
    optional = {"rule": "oldSelf.hasValue()", "optionalOldSelf": True}
    assert (await validate(optional, spec))[0]
    assert await validate(optional, spec, {}) == ([], [])


async def test_an_evaluation_ends_at_the_cost_limit() -> None:
    rule = {"rule": "sets.equivalent(self.numbers, self.numbers)"}
    (error,), _ = await validate(rule, {"numbers": [*range(900)]})
    assert "no further validation rules will be run due to call cost exceeds limit" in error


async def test_rules_are_skipped_for_an_object_with_wrong_types() -> None:
    errors, item = FieldErrorList(), {"metadata": {}, "spec": {}}
    errors.required("spec.name")
    found, _ = await errors_and_warnings(
        kind_with(schema_with({"rule": "false"})), item, None, errors
    )
    assert found[1].startswith("<nil>: Invalid value: null: some validation rules were not checked")


async def test_a_failing_rule_does_not_keep_an_object_from_being_deleted() -> None:
    old = {"metadata": {"deletionTimestamp": "now", "finalizers": ["a.io/b"]}, "spec": {}}
    new, kind = {**old, "metadata": {}}, kind_with(schema_with({"rule": "self.name == 'a'"}))
    assert await errors_and_warnings(kind, new, old) == ([], [])
    assert (await errors_and_warnings(kind, {**new, "spec": {"left": []}}, old))[0]


@pytest.mark.parametrize(
    ("schema", "message"),
    [
        (schema_with({"rule": "self.nam == 'a'"}), "1:5: undefined field 'nam'"),
        (schema_with({"rule": "self.name"}), "cel expression must evaluate to a bool"),
        (schema_with({"rule": "true", "messageExpression": "1"}), "must evaluate to a string"),
        (schema_with({"rule": "true", "optionalOldSelf": True}), "if oldSelf is not used in rule"),
        (schema_with({"rule": "self.lines.all(s, s.contains('a'))"}), "factor of more than 100x"),
        (
            schema_with({"rule": "has(self.name)"}, default={}),
            "default: Invalid value: failed rule",
        ),
    ],
)
async def test_a_crd_with_a_wrong_rule_is_rejected(schema: Json, message: str) -> None:
    errors, _ = await errors_and_warnings(CUSTOM_RESOURCE_DEFINITIONS, crd_with(schema), None)
    assert message in errors[0]


async def test_a_rule_that_an_earlier_release_stored_still_runs_and_warns() -> None:
    rule = {"rule": "!has(self.nam) && self.name.reverse() == 'ba'"}
    errors, (warning,) = await validate(rule, {"name": "ab"})
    assert not errors
    assert "runs without type checks, correct it: compilation failed" in warning
    assert (await validate(rule, {"name": "other"}))[0]
    assert "rule compile error" in (await validate({"rule": "self.name.unknown()"}, {}))[0][0]
    old, new = crd_with(schema_with(rule)), crd_with(schema_with(rule), deprecated=True)
    errors, (warning,) = await errors_and_warnings(CUSTOM_RESOURCE_DEFINITIONS, new, old)
    assert not errors
    assert "undefined field 'nam'" in warning
