"""Workflows whose machines were chosen at the start."""

from __future__ import annotations

import pytest
from msgspec.structs import replace
from tests.support.jobs.workflows import PlannedRun, release, step, workflow

from decube.jobs.choices.machines import MachineChooser
from decube.jobs.types import MachineChoice, MachineRules, StepJob
from decube.kit.errors import Invalid


def release_on(choice: MachineChoice) -> PlannedRun:
    spec = replace(release(), choose_machines=MachineRules())
    run = PlannedRun(spec)
    chooser = MachineChooser("flow", spec, {}, run.executors)
    run.run = replace(run.run, spec=chooser.apply(replace(run.run.spec, machines=choice)))
    run.end("build")
    return run


def test_a_chosen_machine_that_disconnects_is_not_left_out() -> None:
    run = release_on(MachineChoice(names=("web2", "web4")))
    del run.executors["web4"]
    run.decide()
    run.end("deploy@web2")
    assert [entry.executor for entry in run.status("deploy").runs] == ["web2", "web4"]
    assert run.states["deploy"] == "RUNNING"


def test_a_selector_chooses_a_machine_that_is_down_but_a_name_does_not() -> None:
    spec = replace(release(), choose_machines=MachineRules())
    chooser = MachineChooser("flow", spec, {}, {"a": {"role": "web"}}, {"b": {"role": "web"}})
    assert chooser.choose(MachineChoice(selector="role=web")) == ["a", "b"]
    with pytest.raises(Invalid, match="machine 'b' is not connected"):
        chooser.choose(MachineChoice(names=("b",)))


def test_a_machine_that_joins_after_the_start_is_left_out() -> None:
    run = release_on(MachineChoice(selector="role=web"))
    run.executors["web6"] = {"role": "web"}
    run.decide()
    assert [entry.executor for entry in run.status("deploy").runs] == [f"web{n}" for n in "12345"]


@pytest.mark.parametrize(
    ("rules", "error"),
    [({"machines_max": 1}, "job inner allows at most 1"), ({"required": True}, "needs a choice")],
)
def test_a_workflow_cannot_bypass_the_rules_of_its_jobs(rules: object, error: str) -> None:
    jobs = {"inner": StepJob(workflow(step("each", fan_out={}), choose_machines=rules))}
    outer = workflow(step("call", job="inner"))
    with pytest.raises(Invalid, match=error):
        MachineChooser("outer", outer, jobs, {"a": {}, "b": {}}).choose(MachineChoice())
