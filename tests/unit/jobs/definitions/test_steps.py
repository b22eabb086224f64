"""The rules of published workflows."""

from __future__ import annotations

from typing import Any

import msgspec
import pytest
from tests.support.cost import calls_on_loop
from tests.support.jobs.workflows import step, workflow

from decube.jobs.definitions.step_jobs import read_step_jobs
from decube.jobs.definitions.step_validation import validate_steps
from decube.jobs.definitions.steps import in_execution_order, task_of_step
from decube.jobs.types import Job, JobSpec
from decube.kit.errors import Invalid, NotFound
from decube.model.metadata import ObjectMeta
from decube.model.names import Name

PARAMETERS = {"args": [{"name": "env"}, {"name": "key", "secret": True}]}
JOBS = {
    "count": {"command": ["a"], "env_vars": {"args": [{"name": "n", "type": "integer"}]}},
    "greet": {"command": ["a"], "env_vars": {"args": [{"name": "name", "required": True}]}},
    "print": {"command": ["a"], "env_vars": {"args": [{"name": "key"}]}},
    "login": {"command": ["a"], "env_vars": {"secrets": [{"name": "key"}]}},
    "inner": {"steps": [step("a")]},
    "build": {"steps": [step("b", results=["app"])]},
    "gated": {
        "steps": [step("a", approval={"groups": ["release"]})],
        "env_vars": {"args": [{"name": "ITEM"}]},
    },
    "back": {"steps": [step("a", job="flow")]},
}
APPROVAL = {"groups": ["release"]}
LOOP = {"items": ["x"]}
ASKED = "steps.b.approval.parameters"


async def get(name: str) -> Job:
    if name not in JOBS:
        raise NotFound(name)
    return Job(ObjectMeta(name=Name(name)), msgspec.convert(JOBS[name], JobSpec))


async def publish(spec: JobSpec) -> None:
    validate_steps(spec)
    await read_step_jobs("flow", spec, get)


@pytest.mark.parametrize(
    ("second", "field", "message"),
    [
        (step("a"), "steps", "has a twice"),
        (step("b c"), "steps", "not the name of a step"),
        (step("b", "b"), "steps", "cycle: b needs b"),
        (step("b", "x"), "steps.b.needs", "not a step"),
        ({"name": "b"}, "steps.b", "exactly one"),
        (step("b", job="count", command=["x"]), "steps.b", "exactly one"),
        (step("b", timeout_seconds=-1), "steps.b.timeout_seconds", "negative"),
        (step("b", approval={}), "steps.b.approval.groups", "1 to 100"),
        (step("b", approval=APPROVAL, fan_out={}), "steps.b.fan_out", "an approval has no"),
        (step("b", fan_out={"parallel_max": -1}), "steps.b.fan_out.parallel_max", "between"),
        (step("b", fan_out={"machines_of": "a"}), "steps.b.fan_out.machines_of", "to needs"),
        (step("b", inputs=[{"step": "a", "value": "V"}]), "steps.b.inputs", "to needs"),
        (step("b", "a", inputs=[{"step": "a", "value": "W"}]), "steps.b.inputs", "its outputs"),
        (step("b", "a", inputs=[{"step": "a", "file": "x"}]), "steps.b.inputs", "its results"),
        (step("b", "a", inputs=[{"step": "a", "file": "../x"}]), "steps.b.inputs", "relative"),
        (step("b", inputs=[{"parameter": "key", "name": "k"}]), "steps.b.inputs", "reveal"),
        (step("b", inputs=[{"parameter": "env", "name": "PATH"}]), "steps.b.inputs", "PATH"),
        (step("b", arguments={"key": "x"}), "steps.b.arguments", "name of a secret"),
        (step("b", "a", conditions=[{"step": "a"}]), "steps.b.conditions", "a condition has"),
        (step("b", "a", conditions=[{"step": "a", "states": ["OK"]}]), "steps.b.conditions", "OK"),
        (
            step("b", "a", conditions=[{"step": "a", "exit_codes": [1]}]),
            "steps.b.conditions",
            "nev",
        ),
        (step("b", job="nothing"), "steps.b.job", "does not exist"),
        (step("b", job="back"), "steps.b.steps.a.job", "flow runs back runs flow"),
        (step("b", job="inner", fan_out={}), "steps.b.fan_out", "names a workflow"),
        (step("b", job="greet"), "steps.b.arguments", "is required"),
        (step("b", job="count", arguments={"m": "1"}), "steps.b.arguments", "no parameter m"),
        (step("b", job="count", arguments={"n": "x"}), "steps.b.arguments", "an integer"),
        (step("b", job="print"), "steps.b.arguments", "gets a secret parameter"),
        (step("b", job="login"), "steps.b.job", "would replace a secret"),
        (step("b", for_each={}), "steps.b.for_each", "exactly one of items"),
        (step("b", for_each=LOOP, fan_out={}), "steps.b.fan_out", "with for_each has no"),
        (step("b", for_each=LOOP, approval=APPROVAL), "steps.b.for_each", "an approval has no"),
        (step("b", for_each={"items": ["x", "x"]}), "steps.b", "twice"),
        (step("b", for_each={"parameter": "key"}), "steps.b.for_each", "reveal"),
        (step("b", for_each={"parameter": "env", "name": "PATH"}), "steps.b.for_each.name", "code"),
        (step("b", for_each=LOOP | {"name": "key"}), "steps.b.for_each.name", "of a secret"),
        (step("b", for_each={"step": "a", "value": "V"}), "steps.b.for_each", "to needs"),
        (step("b", "a", for_each={"step": "a", "value": "W"}), "steps.b.for_each", "its outputs"),
        (step("b", "a", for_each={"items_of": "a"}), "steps.b.for_each", "no loop"),
        (step("b", job="count", for_each=LOOP), "steps.b.for_each", "no parameter ITEM"),
        (step("b", job="count", for_each=LOOP | {"name": "n"}), "steps.b.for_each", "an integer"),
        (step("b", job="gated", for_each=LOOP), "steps.b.for_each", "ask before the loop"),
        *(
            (step("b", approval=APPROVAL | {"parameters": [parameter]}), ASKED, message)
            for parameter, message in (
                ({"name": "n", "secret": True}, "cannot be a secret"),
                ({"name": "PATH"}, "choose the code"),
                ({"name": "n", "type": "integer", "default": "x"}, "parameters.n.default must"),
            )
        ),
    ],
)
async def test_an_invalid_step_is_named(second: dict[str, Any], field: str, message: str) -> None:
    with pytest.raises(Invalid, match=message) as rejected:
        await publish(workflow(step("a", outputs=["V"]), second, env_vars=PARAMETERS))
    assert rejected.value.field == field


async def test_a_step_on_kubernetes_takes_values_but_no_files() -> None:
    """Its run waited forever for an executor."""
    build = step("a", outputs=["V"], results=["app"])
    pod = step("b", "a", requires={"runtime": "kubernetes"})
    upload = {"args": [{"name": "data", "type": "file"}]}
    await publish(workflow(build, pod | {"inputs": [{"step": "a", "value": "V"}]}))
    await publish(workflow(build, pod | {"arguments": {"data": ""}}, env_vars=upload))
    for spec, subject in (
        (workflow(build, requires={"runtime": "kubernetes"}), "step a: the result"),
        (workflow(build, pod | {"inputs": [{"step": "a", "file": "app"}]}), "step b: the input"),
        (workflow(step("a", job="build"), requires=pod["requires"]), "step b: the result"),
        (workflow(build, pod, env_vars=upload), "step b: the file parameter data"),
    ):
        with pytest.raises(Invalid, match=f"{subject} .*on the runtime kubernetes"):
            await publish(spec)


@pytest.mark.parametrize("test", ["equals", "not_equals"])
@pytest.mark.parametrize(
    ("parameter", "valid", "invalid", "message"),
    [
        ({"type": "boolean"}, "true", "True", "in lower case: write true"),
        ({"type": "boolean"}, "", "yes", "must be true or false"),
        ({"choices": ["production"]}, "production", "prod", "must be one of production"),
    ],
)
def test_a_condition_compares_only_with_a_possible_value(
    test: str, parameter: dict[str, Any], valid: str, invalid: str, message: str
) -> None:
    """With `not_equals: True`, a step ran in spite of its parameter `dry_run`."""

    def validate(value: str) -> None:
        guarded = step("a", conditions=[{"parameter": "p", test: value}])
        validate_steps(workflow(guarded, env_vars={"args": [{"name": "p", **parameter}]}))

    validate(valid)
    with pytest.raises(Invalid, match=message):
        validate(invalid)


def test_a_cycle_is_spelled_out() -> None:
    with pytest.raises(Invalid, match="a needs b needs c needs a"):
        validate_steps(workflow(step("a", "b"), step("b", "c"), step("c", "a")))


def test_a_final_step_needs_all_regular_steps_except_its_own_successors() -> None:
    steps = (step("clean", when="always"), step("a"), step("b"), step("tell", "clean"))
    ordered = in_execution_order(workflow(*steps).steps)
    assert [(each.name, each.needs) for each in ordered] == [
        *(("a", ()), ("b", ())),
        *(("clean", ("a", "b")), ("tell", ("clean",))),
    ]


def test_a_step_overrides_the_defaults_of_its_workflow() -> None:
    own = step("a", requires={"zone": "b"}, timeout_seconds=0)
    spec = workflow(own, image_name="tools", requires={"os": "linux", "zone": "a"}, cpus=2)
    task = task_of_step(spec.steps[0], spec, {})
    assert (task.image_name, task.command, task.timeout_seconds, task.cpus) == (
        "tools",
        ("a",),
        0,
        2,
    )
    assert task.requires == {"os": "linux", "zone": "b"}


async def test_a_large_workflow_is_validated_outside_the_event_loop() -> None:
    """Each input was compared with each result there, whenever a run was queued."""
    inputs = [{"step": "a", "file": f"r19/{number}"} for number in range(100)]
    producer = step("a", results=[f"r{number}/*" for number in range(20)])
    spec = workflow(producer, *(step(name, "a", inputs=inputs) for name in "bcde"))
    assert await calls_on_loop(lambda: read_step_jobs("flow", spec, get)) < 2000
