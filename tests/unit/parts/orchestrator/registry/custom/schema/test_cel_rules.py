"""Rules in CEL decide about custom objects, and cannot stop the server."""

from __future__ import annotations

import subprocess
import sys
from subprocess import PIPE
from typing import Any

import msgspec
import pytest

from decube.parts.orchestrator.model.errors import StatusError
from decube.parts.orchestrator.model.field_errors import FieldErrors
from decube.parts.orchestrator.registry.cel.evaluator import CelEvaluator
from decube.parts.orchestrator.registry.custom.schema.cel_rules import compile_rules, validate_rules
from decube.parts.orchestrator.registry.custom.schema.structural import StructuralSchema

TEXT = {"type": "string"}
FIELDS = {
    "name": TEXT,
    "end-time": {"type": "string", "format": "date-time"},
    "start": {"type": "string", "format": "date-time"},
    "items": {"type": "array", "items": TEXT},
}


@pytest.fixture(scope="module")
def process() -> CelEvaluator:
    return CelEvaluator()


async def faults(
    process: CelEvaluator,
    rule: str,
    spec: dict[str, Any],
    old: dict[str, Any] | None = None,
    **options: Any,  # noqa: ANN401 - any JSON
) -> list[str]:
    """Return why a rule refuses a spec."""
    rules = [{"rule": rule, **options}]
    schema = {"type": "object", "properties": FIELDS, "x-kubernetes-validations": rules}
    causes, before = FieldErrors(), None if old is None else {"metadata": {}, "spec": old}
    root = StructuralSchema({"type": "object", "properties": {"spec": schema}})
    await validate_rules(process, {"metadata": {}, "spec": spec}, before, root, causes)
    return [str(cause) for cause in causes]


async def test_a_false_rule_refuses_with_its_message(process: CelEvaluator) -> None:
    rule = "self.items.exists(x, x == self.name)"
    spec = {"name": "a", "items": ["b"]}
    assert await faults(process, rule, {**spec, "name": "b"}) == []
    assert await faults(process, rule, spec) == [f"spec: Invalid value: failed rule: {rule}"]
    assert await faults(process, rule, spec, message="no") == ["spec: Invalid value: no"]
    found = await faults(process, rule, spec, messageExpression="'no ' + self.name")
    assert found == ["spec: Invalid value: no a"]


@pytest.fixture
def ended() -> subprocess.Popen[bytes]:
    """Return a process that has ended by itself."""
    process = subprocess.Popen([sys.executable, "-c", ""], stdin=PIPE, stdout=PIPE)
    process.wait()
    return process


async def test_a_process_that_has_ended_is_replaced(ended: subprocess.Popen[bytes]) -> None:
    """The first request after a pause could fail: "the server could not serve the request"."""
    process = CelEvaluator()
    process._process = ended
    assert await faults(process, "self.name == 'a'", {"name": "a"}) == []


async def test_rules_compare_with_the_old_value(process: CelEvaluator) -> None:
    rule = "self.name == oldSelf.name"
    assert await faults(process, rule, {"name": "a"}) == []
    assert await faults(process, rule, {"name": "a"}, {"name": "b"}) != []
    rule = "oldSelf.hasValue() || self.name != 'oldSelf'"
    assert await faults(process, rule, {"name": "oldSelf"}, optionalOldSelf=True) != []
    assert await faults(process, rule, {"name": "oldSelf"}, {}, optionalOldSelf=True) == []


async def test_moments_are_compared_as_such(process: CelEvaluator) -> None:
    rule = "self.end__dash__time > self.start"
    spec = {"start": "2026-01-01T01:00:00+02:00", "end-time": "2026-01-01T00:00:00Z"}
    assert await faults(process, rule, spec) == []


async def test_an_expensive_rule_is_refused(process: CelEvaluator) -> None:
    """CEL only limits iterations, which take minutes with long texts."""
    rule = "self.items.all(x, !self.name.matches('(a|b)*c'))"
    with pytest.raises(StatusError, match="too much time or memory"):
        await faults(process, rule, {"name": "a" * 1_000_000, "items": ["a"] * 5000})
    assert await faults(process, "self.name == 'a'", {"name": "a"}) == []


async def test_wrong_rules_are_refused_with_the_definition(process: CelEvaluator) -> None:
    rules = [{"rule": "self.a +"}, {"rule": "nothing(self)"}, {"rule": "self.a == 1"}]
    schema = {"type": "object", "x-kubernetes-validations": rules}
    item = {"spec": {"versions": [{"schema": {"openAPIV3Schema": schema}}]}}
    causes = FieldErrors()
    await compile_rules(process, msgspec.json.decode(msgspec.json.encode(item)), causes)
    root = "spec.versions[0].schema.openAPIV3Schema.x-kubernetes-validations"
    assert [cause.field for cause in causes] == [f"{root}[0].rule", f"{root}[1].rule"]
