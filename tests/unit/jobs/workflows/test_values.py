"""Values pass unchanged between parameters, outputs and conditions, or a step fails."""

from __future__ import annotations

from typing import Any

import pytest
from msgspec.structs import replace
from tests.support.jobs.workflows import PlannedRun, step, workflow


@pytest.mark.parametrize(
    ("kind", "value", "is_one"),
    [
        ("integer", "01", True),
        ("integer", "+1", True),
        ("integer", "10", False),
        ("number", "1.0", True),
        ("number", "10e-1", True),
        ("number", "1.0000000000000000000000000000000001", False),
        ("string", "01", False),
    ],
)
def test_conditions_compare_numbers_by_value(kind: str, value: str, *, is_one: bool) -> None:
    """`day=01`, as `date +%d` prints it, skipped the step for the day 1."""
    steps = (
        step("one", conditions=[{"parameter": "day", "equals": "1"}]),
        step("other", conditions=[{"parameter": "day", "not_equals": "1"}]),
    )
    spec = workflow(*steps, env_vars={"args": [{"name": "day", "type": kind}]})
    flow = PlannedRun(spec, day=value)
    assert flow.active == ["one" if is_one else "other"]
    assert flow.children[flow.active[0]].spec.arguments == {"day": value}


@pytest.mark.parametrize(
    "use",
    [
        {"inputs": [{"step": "dump", "value": "FILE"}]},
        {"conditions": [{"step": "dump", "value": "FILE", "not_equals": "x"}]},
        {"for_each": {"step": "dump", "value": "FILE"}},
    ],
)
@pytest.mark.parametrize(
    ("secrets", "masked", "is_passed"),
    [
        (("PASSWORD",), ("FILE",), False),
        (("PASSWORD",), ("UNUSED",), True),
        (("PASSWORD",), None, False),  # an older executor
        ((), None, True),
    ],
)
def test_a_masked_output_is_not_handed_on(
    use: dict[str, Any],
    secrets: tuple[str, ...],
    masked: tuple[str, ...] | None,
    *,
    is_passed: bool,
) -> None:
    """A backup of the database with the name of its password was uploaded as `***.gz`."""
    flow = PlannedRun(workflow(step("dump", outputs=["FILE"]), step("upload", "dump", **use)))
    dump = flow.children["dump"]
    flow.children["dump"] = replace(dump, spec=replace(dump.spec, secret_names=secrets))
    flow.end("dump", outputs={"FILE": "***.gz", "UNUSED": "***"}, masked_outputs=masked)
    assert bool(flow.active) == is_passed
    assert ("its output FILE contains a secret" in flow.run.status.reason) != is_passed
