"""The time limit of a whole workflow, and what the steps that clean up are told."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

import pytest
from tests.support.jobs.workflows import PlannedRun, step, workflow

from decube.kit.errors import Conflict

if TYPE_CHECKING:
    from decube.jobs.types import JobSpec


def limited(*steps: dict[str, Any]) -> JobSpec:
    return workflow(*steps, workflow_timeout_seconds=60)


def stopped(flow: PlannedRun) -> list[str]:
    ids = flow.plan.cancellations
    return [name for name, child in flow.children.items() if child.metadata.name in ids]


def test_steps_are_stopped_and_those_that_clean_up_know_which() -> None:
    spec = limited(
        step("deploy", for_each={"items": ["a", "b", "c"], "parallel_max": 1}),
        step("announce", "deploy"),
        step("undo", "deploy", when="failure", for_each={"items_of": "deploy"}, undoes=[]),
        step("verify", "undo", undoes=[]),
        step("clean", when="always", undoes=[]),
    )
    flow = PlannedRun(spec)
    flow.end("deploy@a")
    assert flow.plan.requeue_after_s == 60
    flow.settle(60)
    assert stopped(flow) == flow.active == ["deploy@b"]
    flow.end("deploy@b", state="CANCELLED", exit_code=None)
    flow.settle(600)
    assert (flow.active, stopped(flow)) == (["undo@a", "undo@b"], [])
    flow.end(*flow.active, "verify")
    assert flow.children["clean"].spec.arguments == {
        "FAILED_STEP": "deploy",
        "FAILED_STEP_STATE": "TIMED_OUT",
        "FAILED_STEP_REASON": "the workflow reached its time limit",
    }
    flow.end("clean")
    assert flow.run.status.state == "TIMED_OUT"
    assert flow.run.status.reason == "step deploy timed out: the workflow reached its time limit"
    assert PlannedRun(spec, retry_of=flow).active == ["deploy@b"]


def test_a_step_that_may_fail_does_not_hide_the_limit() -> None:
    spec = limited(
        step("warm", allow_failure=True),
        step("deploy", "warm"),
        step("undo", "deploy", when="failure"),
    )
    flow = PlannedRun(spec)
    flow.settle(60)
    flow.end("warm", state="CANCELLED", exit_code=None)
    assert (flow.run.status.state, list(flow.children)) == ("TIMED_OUT", ["warm"])
    assert PlannedRun(spec, retry_of=flow).active == ["warm"]


@pytest.mark.parametrize(("later", "state"), [((), "SUCCEEDED"), ((step("b", "a"),), "TIMED_OUT")])
def test_a_step_that_succeeds_before_it_is_stopped_counts(
    later: tuple[dict[str, Any], ...], state: str
) -> None:
    flow = PlannedRun(limited(step("a"), *later))
    flow.settle(60)
    flow.end("a")
    assert (flow.states["a"], flow.run.status.state) == ("SUCCEEDED", state)


def test_the_wait_for_an_approval_counts_and_starts_no_rollback() -> None:
    approval = step("approve", approval={"groups": ["release"]})
    flow = PlannedRun(limited(approval, step("deploy", "approve"), step("undo", when="failure")))
    flow.now = flow.now.replace(minute=1)
    with pytest.raises(Conflict, match="time limit"):
        flow.decide()
    flow.settle()
    assert (flow.run.status.state, flow.children) == ("TIMED_OUT", {})


def test_a_nested_workflow_gets_the_deadline_and_rolls_back_by_itself() -> None:
    inner = workflow(step("deploy"), step("undo", when="failure"))
    outer = PlannedRun(limited(step("release", job="inner")), jobs={"inner": inner})
    nested = PlannedRun(inner)
    nested.run, nested.children = outer.children["release"], {}
    nested.settle()
    for flow in (outer, nested):
        flow.settle(60)
    assert (stopped(outer), stopped(nested)) == ([], ["deploy"])
    nested.end("deploy", state="CANCELLED", exit_code=None)
    nested.end("undo")
    outer.end_nested("release", nested)
    assert outer.run.status.state == "TIMED_OUT"


@pytest.mark.parametrize(("exit_code", "failed"), [(0, "lint"), (3, "build")])
def test_a_clean_up_is_told_the_failure_that_matters(exit_code: int, failed: str) -> None:
    steps = (step("lint", allow_failure=True), step("build"), step("clean", when="always"))
    flow = PlannedRun(workflow(*steps))
    flow.end("lint", exit_code=1)
    flow.end("build", exit_code=exit_code)
    assert flow.children["clean"].spec.arguments["FAILED_STEP"] == failed
    assert not flow.children["build"].spec.arguments
