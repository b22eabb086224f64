"""What an approval shows and asks for, and when a restart asks again."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

import pytest
from tests.support.jobs.workflows import PlannedRun, step, workflow

from decube.jobs.definitions.step_warnings import message_warnings
from decube.jobs.notifications.events import awaited_approval
from decube.jobs.runs.history import RunQuery
from decube.jobs.workflows.views import step_views_of
from decube.kit.errors import Conflict, Invalid

if TYPE_CHECKING:
    from decube.jobs.types import JobSpec
    from decube.jobs.workflows.views import ApprovalView

ASKED = [
    {"name": "percent", "type": "integer", "required": True},
    {"name": "mode", "choices": ["fast", "safe"], "default": "safe"},
]


def rollout(**approval: object) -> JobSpec:
    taken = [{"step": "approve", "value": "percent"}, {"step": "approve", "value": "mode"}]
    is_all = [{"step": "approve", "value": "percent", "equals": "100"}]
    return workflow(
        step("build", outputs=["SUM", "NOTES"]),
        step("approve", "build", approval={"groups": ["release"], "parameters": ASKED, **approval}),
        step("deploy", "approve", inputs=taken),
        step("announce", "deploy", conditions=is_all),
        env_vars={"args": [{"name": "version"}, {"name": "note"}, {"name": "key", "secret": True}]},
    )


def built(spec: JobSpec, **arguments: Any) -> PlannedRun:  # noqa: ANN401 - texts
    flow = PlannedRun(spec, **arguments)
    flow.end("build", outputs={"SUM": "abc", "NOTES": "${version}", "UNDECLARED": "x"})
    return flow


def approval_of(flow: PlannedRun) -> ApprovalView:
    return next(view.approval for view in step_views_of(flow.run, {}) if view.approval)


def test_an_approval_shows_the_parameters_the_outputs_and_its_message() -> None:
    spec = rollout(message="${version} ${note} ${build.NOTES} ${key} ${deploy.X} $version")
    flow = built(spec, version="1.10")
    view = approval_of(flow)
    assert view.message == "1.10 (not set) ${version} ${key} ${deploy.X} $version"
    assert (view.arguments, view.has_all_outputs) == ({"version": "1.10"}, True)
    assert {output.name: output.value for output in view.outputs} == {
        "SUM": "abc",
        "NOTES": "${version}",
    }
    announced = awaited_approval(flow.run, "approve")
    assert announced is not None
    assert announced.approval.message == view.message
    assert [warning.split()[6] for warning in message_warnings(spec)] == ["${key}", "${deploy.X}"]


def test_outputs_that_are_only_shown_never_fail_a_step() -> None:
    names = [f"V{number}" for number in range(100)]
    loop = step("each", for_each={"items": ["a", "b", "c"]}, outputs=names)
    flow = PlannedRun(workflow(loop, step("approve", "each", approval={"groups": ["release"]})))
    flow.end(*flow.active, outputs=dict.fromkeys(names, "x" * 310))
    view = approval_of(flow)
    assert (flow.states["each"], view.has_all_outputs) == ("SUCCEEDED", False)
    assert {output.key for output in view.outputs} == {"a", "b"}


def test_later_steps_take_and_test_the_values() -> None:
    flow = built(rollout())
    assert RunQuery(state="AWAITING_APPROVAL").matches(flow.run)
    flow.decide(percent="0100")
    assert not RunQuery(state="AWAITING_APPROVAL").matches(flow.run)
    assert flow.children["deploy"].spec.arguments == {"percent": "0100", "mode": "safe"}
    flow.decide(percent="0100")
    with pytest.raises(Conflict, match="other values"):
        flow.decide(percent="1")
    flow.end("deploy")
    assert flow.active == ["announce"]


@pytest.mark.parametrize(
    ("decision", "message"),
    [
        ({}, "parameter percent is required"),
        ({"percent": "ten"}, "must be an integer"),
        ({"percent": "1", "mode": "wild"}, "must be one of fast, safe"),
        ({"percent": "1", "version": "2"}, "step approve asks for percent, mode"),
        ({"percent": "1", "is_approved": False}, "a rejection takes no values"),
    ],
)
def test_invalid_values_decide_nothing(decision: dict[str, Any], message: str) -> None:
    flow = built(rollout())
    with pytest.raises(Invalid, match=message):
        flow.decide(**decision)
    flow.decide(is_approved=False)
    assert flow.states["deploy"] == "SKIPPED"


def test_an_approval_that_is_requested_again_keeps_its_values() -> None:
    spec = rollout(valid_seconds=10)
    flow = built(spec)
    flow.decide(percent="100")
    flow.end("deploy")
    flow.end("announce", exit_code=1)
    flow.settle(11)
    retry = PlannedRun(spec, retry_of=flow)
    with pytest.raises(Conflict, match="other values"):
        retry.decide(percent="5")
    retry.decide()
    assert retry.active == ["announce"]


@pytest.mark.parametrize(
    ("from_step", "changed", "expected"),
    [
        ("announce", {}, {"announce": "RUNNING"}),
        ("deploy", {}, {"deploy": "RUNNING", "announce": "WAITING"}),
        ("approve", {}, {"approve": "AWAITING_APPROVAL", "deploy": "WAITING"}),
        ("deploy", {"message": "new"}, {"approve": "AWAITING_APPROVAL", "deploy": "WAITING"}),
        ("build", {}, {"build": "RUNNING", "approve": "WAITING"}),
    ],
)
def test_a_restart_asks_again_where_the_subject_has_changed(
    from_step: str, changed: dict[str, str], expected: dict[str, str]
) -> None:
    flow = built(rollout())
    flow.decide(percent="100")
    flow.end("deploy", "announce")
    restart = PlannedRun(rollout(**changed), retry_of=flow, from_step=from_step)
    repeated = [(name, state) for name, state in restart.states.items() if state != "SUCCEEDED"]
    assert dict(repeated[:2]) == expected
    assert bool(approval_of(restart).values) == (restart.states["approve"] == "SUCCEEDED")


def test_a_restart_names_the_steps_that_exist() -> None:
    with pytest.raises(Invalid, match="no step 'deplyo'"):
        PlannedRun(rollout(), retry_of=built(rollout()), from_step="deplyo")
