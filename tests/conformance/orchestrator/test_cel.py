"""Generated CEL rules get the errors, estimates, results and costs of a real kube-apiserver."""

from __future__ import annotations

import json
import re
from typing import TYPE_CHECKING, Any

import pytest
from tests.support.effort import tries
from tests.support.orchestrator.api_servers import RealApiServer, Request
from tests.support.orchestrator.cel_generator import FIELDS, CelGenerator

from decube.kube.cel.kubernetes.environment import CALL_COST_MAX
from decube.kube.cel.kubernetes.schema_types import CelSchemaNode
from decube.kube.cel.kubernetes.schema_values import to_cel_value
from decube.registry.custom.rules.compiler import (
    InvalidRuleExpression,
    RuleCompiler,
    compile_expression,
)
from decube.registry.custom.rules.definitions import find_cel_rule_errors
from decube.registry.custom.rules.validator import CelRuleValidator
from decube.registry.custom.schema.structural import StructuralSchema

if TYPE_CHECKING:
    from collections.abc import Iterable

pytestmark = pytest.mark.effort
CRDS = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions"
SEEDS = range(tries(quick=1, slow=20))
MANY = list(range(997))
PADDING = {
    "many": {"type": "array", "maxItems": len(MANY), "items": {"type": "integer"}},
    "pad": {"type": "string", "maxLength": 100_000},
}
SPEC = {"type": "object", "properties": FIELDS | PADDING}
Json = dict[str, Any]
# Where 1.37 shows a scalar value or nothing, 1.34 shows the name of its type.
SHOWN_VALUE = re.compile(
    r'(?<=value): (?:\{"Rule".*?\}(?=: )|"(?:\\.|[^"\\])*"(?=: |$)|(?:-?[\d.]+|true|false)(?=: |$))'
)
# The 1.34 that we compare with estimates these as 1.
NEWER_ESTIMATES = re.compile(r"isIP|isCIDR|isQuantity|isSemver|cidr\(|quantity\(|semver\(")


def with_rules(*rules: Json) -> Json:
    return {**SPEC, "x-kubernetes-validations": list(rules)}


def object_of(properties: Json) -> Json:
    return {"type": "object", "properties": properties}


def new_crd(name: str, schema: Json) -> Json:
    version = {"name": "v1", "served": True, "storage": True, "schema": {"openAPIV3Schema": schema}}
    return {
        "apiVersion": "apiextensions.k8s.io/v1",
        "kind": "CustomResourceDefinition",
        "metadata": {"name": f"{name}s.cel.example"},
        "spec": {
            "group": "cel.example",
            "scope": "Cluster",
            "names": {"plural": f"{name}s", "kind": name.title()},
            "versions": [version],
        },
    }


def normalize(errors: Iterable[tuple[str, str]]) -> set[str]:
    """Remove what differs between runs: the names of types, and which of equal costs are named."""
    return {
        re.sub(r"(?<=selfType)\d+", "", f"{field}: {SHOWN_VALUE.sub('', message, count=1)}")
        for field, message in errors
        if "contributed to" not in message
    }


def causes_of(response: Json) -> set[str]:
    causes = response.get("details", {}).get("causes", ())
    assert causes or response["kind"] != "Status", response
    return normalize((cause["field"], cause["message"]) for cause in causes)


def differences(real: set[str], ours: set[str]) -> list[str]:
    return sorted(
        [*(f"{text} (real)" for text in real - ours), *(f"{text} (ours)" for text in ours - real)]
    )


def estimate(rule: Json, field: str = "rule") -> int | None:
    """Return the estimated cost of an expression for `SPEC`, or None if it does not compile."""
    schema = CelSchemaNode(SPEC)
    try:
        return compile_expression(rule, field, schema)[0].estimate_cost(schema.estimate_field_size)
    except InvalidRuleExpression:
        return None


def is_cheap(rule: Json, field: str = "rule") -> bool:
    return (cost := estimate(rule, field)) is not None and cost < 500_000


class InstalledKind:
    """A CRD on the real server, and our validator for its schema."""

    def __init__(self, real: RealApiServer, name: str, schema: Json) -> None:
        self._real, self._compiler = real, RuleCompiler(StructuralSchema(schema))
        self._path, self._name = f"/apis/cel.example/v1/{name}s", name
        created = real.send(Request("POST", CRDS, new_crd(name, schema)))
        assert created.status == 201, created.item
        assert any(real.exchange(Request("GET", self._path)).status == 200 for _ in range(5000))

    def replace_schema(self, schema: Json, stored: Json) -> None:
        """Give the kind rules, of which one rejects the stored object without its fields."""
        self._compiler, patch = RuleCompiler(StructuralSchema(schema)), new_crd(self._name, schema)
        request = Request(
            "PATCH", f"{CRDS}/{self._name}s.cel.example", patch, "application/merge-patch+json"
        )
        assert (response := self._real.send(request)).status == 200, response.item
        assert any(self.write({"spec": {}}, stored)["kind"] == "Status" for _ in range(5000))

    def write(self, fields: Json, old: Json | None = None, query: str = "?dryRun=All") -> Json:
        metadata = {"name": "one"} if old is None else old["metadata"]
        item = {
            "apiVersion": "cel.example/v1",
            "kind": self._name.title(),
            "metadata": metadata,
            **fields,
        }
        method, path = ("POST", self._path) if old is None else ("PUT", f"{self._path}/one")
        return self._real.send(Request(method, path + query, item)).item

    def compare(self, fields: Json, old: Json | None = None) -> list[str]:
        validator = CelRuleValidator(self._compiler)
        validator.validate_object(fields, old)
        ours = normalize((error.field, error.message) for error in validator.errors)
        found = differences(causes_of(self.write(fields, old)), ours)
        return [*found, json.dumps(fields)[:1500]] if found else []


@pytest.mark.parametrize("seed", SEEDS)
def test_definitions_get_the_same_errors_and_estimates(real: RealApiServer, seed: int) -> None:
    """Each rule is in a list just so long that the error shows its estimated cost with 7 digits."""
    generator, properties = CelGenerator(seed), {}
    for index in range(40):
        rule = {"rule": generator.expression("bool", 1 + index % 4)}
        if not NEWER_ESTIMATES.search(rule["rule"]):
            count = 10_000_000 // (estimate(rule) or 1) + 1
            properties[f"p{index}"] = {
                "type": "array",
                "maxItems": count,
                "items": with_rules(rule),
            }
    schema = object_of(properties)
    request = Request("POST", f"{CRDS}?dryRun=All", new_crd("dry", schema))
    errors = find_cel_rule_errors(StructuralSchema(schema), "spec.validation.openAPIV3Schema")
    ours = normalize((error.field, error.message) for error in errors)
    found = differences(causes_of(real.send(request).item), ours)
    rules = {name: field["items"]["x-kubernetes-validations"] for name, field in properties.items()}
    shown = [f"{name}: {rule}" for name, rule in rules.items() if f"[{name}]" in str(found)]
    assert not found, "\n".join(found + shown)


@pytest.mark.parametrize("seed", SEEDS)
def test_objects_get_the_same_results(real: RealApiServer, seed: int) -> None:
    """Conditions show as errors, and strings as the messages of rules that are always false."""
    generator = CelGenerator(seed)
    rules = [{"rule": generator.expression("bool", 1 + index % 3)} for index in range(60)]
    messages = [
        {
            "rule": f"{index} < 0",
            "messageExpression": f"'m{index}: ' + {generator.expression('string', 1 + index % 3)}",
        }
        for index in range(60)
    ]
    usable = [
        *filter(is_cheap, rules),
        *(rule for rule in messages if is_cheap(rule, "messageExpression")),
    ]
    kind = InstalledKind(real, f"result{seed}", object_of({"spec": with_rules(*usable)}))
    found = [line for _ in range(5) for line in kind.compare({"spec": generator.spec()})]
    shown = [
        str(rule)
        for rule in messages
        if re.search(rf"(: m|rule: ){rule['rule'].split()[0]}(: | <)", str(found))
    ]
    assert not found, "\n".join(found + shown)


@pytest.mark.parametrize("seed", SEEDS)
def test_evaluations_have_the_same_cost(real: RealApiServer, seed: int) -> None:
    """Each rule is padded to exactly the cost limit, and then to one more."""
    generator, schema = CelGenerator(seed), CelSchemaNode(SPEC)
    spec, rules, costs = {**generator.spec(), "many": MANY}, {}, {}
    padding = "sets.intersects(self.many, self.many) && self.pad.trim().size() > 0"
    for index in range(12):
        condition = generator.expression("bool", 1 + index % 3)
        rule = {"rule": f"({condition} ? true : true) && {padding}"}
        if is_cheap({"rule": condition}) and "||" not in condition and "&&" not in condition:
            value = to_cel_value({**spec, "pad": "a"}, schema)
            outcome = compile_expression(rule, "rule", schema)[1].evaluate(
                {"self": value}, CALL_COST_MAX
            )
            if outcome.error is None:
                rules[f"p{index}"], costs[f"p{index}"] = with_rules(rule), outcome.cost - 1
    kind = InstalledKind(real, f"cost{seed}", object_of(rules))
    found = [
        line[:600]
        for name, cost in costs.items()
        for excess in (0, 1)
        for line in kind.compare(
            {name: {**spec, "pad": "a" * (10 * (CALL_COST_MAX - cost + excess) - 5)}}
        )
    ]
    assert not found, "\n".join(found)


@pytest.mark.parametrize("seed", SEEDS)
def test_updates_ratchet_and_see_old_values_alike(real: RealApiServer, seed: int) -> None:
    """The object is stored under a schema without rules, which then gets them."""
    generator, name = CelGenerator(seed), f"update{seed}"
    kind = InstalledKind(real, name, object_of({"spec": SPEC}))
    old = kind.write({"spec": generator.spec()}, query="")
    never = {"rule": "false", "reason": "FieldValueDuplicate"}
    unchanged = {"rule": "self == oldSelf", "reason": "FieldValueForbidden"}
    known = {"rule": "oldSelf.hasValue()", "optionalOldSelf": True, "messageExpression": "'new'"}
    fields = json.loads(json.dumps(FIELDS))
    for field in [
        *fields.values(),
        fields["ports"]["items"],
        fields["labels"]["additionalProperties"],
    ]:
        field["x-kubernetes-validations"] = [never, unchanged, known]
    fields["words"]["items"]["x-kubernetes-validations"] = [never]
    located = {"rule": "false", "fieldPath": ".labels['a.b']", "message": " by path "}
    schema = object_of({"spec": {**with_rules(located), "properties": fields}})
    kind.replace_schema(schema, old)
    for _ in range(5):
        changes = dict(list(generator.spec().items())[seed % 3 :: 3])
        reordered = {
            field: old["spec"][field][::-1] for field in ("left", "ports") if field in old["spec"]
        }
        assert not (
            found := kind.compare({"spec": {**old["spec"], **reordered, **changes}}, old)
        ), "\n".join(found)
