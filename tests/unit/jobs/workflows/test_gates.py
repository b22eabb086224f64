"""Approvals fail closed: what runs after a rejection, a crashed check, an expiry and a retry."""

from __future__ import annotations

import random  # noqa: TID251 - seeded
from typing import Any

import pytest
from msgspec.structs import replace
from tests.support.jobs.workflows import PlannedRun, step, workflow

from decube.jobs.definitions.step_warnings import step_warnings
from decube.jobs.definitions.steps import ancestors_of
from decube.kit.errors import Invalid

DAY_S = 24 * 3600
DEPLOY = step("deploy", "approve")
ROLLBACK = step("rollback", when="failure")
RISKY = {"step": "check", "value": "RISKY", "equals": "yes"}


def approval(*needs: str, name: str = "approve", **fields: object) -> dict[str, Any]:
    return step(name, *needs, **{"approval": {"groups": ["release"]}, **fields})


def finish(flow: PlannedRun) -> list[str]:
    """Let all steps succeed, and return those that have run."""
    while flow.active:
        flow.end(flow.active[0])
    assert flow.run.status.finished_at
    return list(flow.children)


@pytest.mark.parametrize("outcome", ["approved", "rejected", "timed out"])
@pytest.mark.parametrize(
    "between",
    [
        {},
        {"when": "always"},
        {"when": "always", "conditions": [{"step": "approve", "states": ["SUCCEEDED"]}]},
        {"conditions": [{"step": "approve", "states": ["FAILED"]}]},
        {"conditions": [{"step": "approve", "states": ["SUCCEEDED", "TIMED_OUT"]}]},
        {"fan_out": {"machines_min": 0}, "requires": {"role": "none"}},
    ],
)
def test_no_step_in_between_replaces_an_approval(between: dict[str, Any], outcome: str) -> None:
    """With `allow_failure` or `when: always`, the deployment ran after a rejection."""
    steps = (approval(allow_failure=True), step("b", "approve", **between), step("deploy", "b"))
    flow = PlannedRun(workflow(*steps))
    if outcome == "timed out":
        flow.settle(DAY_S)
    else:
        flow.decide(is_approved=outcome == "approved")
    assert ("deploy" in finish(flow)) == (outcome == "approved")


def test_steps_that_handle_a_rejection_run() -> None:
    on_rejection = [{"step": "approve", "states": ["FAILED"]}]
    flow = PlannedRun(
        workflow(
            approval(allow_failure=True),
            DEPLOY,
            step("a", "approve", when="failure"),
            step("b", "approve", conditions=on_rejection),
            step("c", when="always"),
        )
    )
    flow.decide(is_approved=False)
    assert finish(flow) == ["a", "b", "c"]
    assert flow.status("deploy").reason == "approval approve was not given"


@pytest.mark.parametrize(("need", "exit_code"), [("a", 1), ("repair", 0)])
def test_an_approval_that_was_never_requested_is_not_given(need: str, exit_code: int) -> None:
    steps = (approval(need), step("b", "approve", when="always"), step("deploy", "b"))
    flow = PlannedRun(workflow(step("a"), step("repair", "a", when="failure", undoes=[]), *steps))
    flow.end("a", exit_code=exit_code)
    assert "deploy" not in finish(flow)


@pytest.mark.parametrize(
    "condition",
    [RISKY, {"step": "check", "exit_codes": [2]}, {"step": "check", "states": ["FAILED"]}],
)
@pytest.mark.parametrize("crash", [{"state": "TIMED_OUT", "exit_code": 137}, None])
def test_only_a_check_that_succeeded_can_skip_an_approval(
    condition: dict[str, Any], crash: dict[str, Any] | None
) -> None:
    check = step("check", allow_failure=True)
    flow = PlannedRun(workflow(check, approval("check", conditions=[condition]), DEPLOY))
    flow.end("check", **(crash or {"outputs": {"RISKY": "no"}}))
    assert flow.states["approve"] == ("AWAITING_APPROVAL" if crash else "SKIPPED")
    assert flow.active == ([] if crash else ["deploy"])


def test_a_crash_does_not_skip_an_approval_through_another_step() -> None:
    flow = PlannedRun(
        workflow(
            step("check", allow_failure=True),
            step("migrate", "check", conditions=[RISKY]),
            approval("migrate", conditions=[{"step": "migrate", "states": ["SUCCEEDED"]}]),
            DEPLOY,
        )
    )
    flow.end("check", exit_code=3)
    assert flow.states["approve"] == "AWAITING_APPROVAL"


def test_a_parameter_skips_an_approval_although_a_check_has_crashed() -> None:
    gate = approval("check", conditions=[RISKY, {"parameter": "env", "equals": "prod"}])
    parameters = {"args": [{"name": "env"}]}
    spec = workflow(step("check", allow_failure=True), gate, DEPLOY, env_vars=parameters)
    flow = PlannedRun(spec, env="test")
    flow.end("check", exit_code=3)
    assert flow.active == ["deploy"]


@pytest.mark.parametrize("is_approved", [True, False])
@pytest.mark.parametrize("inner_tolerates", [True, False])
def test_a_nested_approval_guards_the_outer_steps(
    *, is_approved: bool, inner_tolerates: bool
) -> None:
    spec = workflow(approval(allow_failure=inner_tolerates))
    steps = (step("approve", job="gate", allow_failure=True), DEPLOY, ROLLBACK)
    outer, inner = PlannedRun(workflow(*steps), jobs={"gate": spec}), PlannedRun(spec)
    inner.decide(is_approved=is_approved)
    outer.end_nested("approve", inner)
    assert finish(outer) == (["approve", "deploy"] if is_approved else ["approve"])


def test_a_step_names_the_approvers_of_an_earlier_nested_workflow() -> None:
    """The audit log named no approver for such a step."""
    gate, middle = workflow(approval()), workflow(step("approve", job="gate"))
    jobs = {"gate": gate, "middle": middle}
    runs = [PlannedRun(gate), PlannedRun(middle, jobs=jobs)]
    runs.append(PlannedRun(workflow(step("approve", job="middle"), DEPLOY), jobs=jobs))
    runs[0].decide()
    runs[1].end_nested("approve", runs[0])
    runs[2].end_nested("approve", runs[1])
    assert runs[2].children["deploy"].spec.approvers == ("bob",)


@pytest.mark.parametrize("is_approved", [True, False])
def test_a_nested_release_is_rolled_back_only_if_it_was_approved(*, is_approved: bool) -> None:
    spec = workflow(step("build"), approval("build"), DEPLOY)
    steps = (step("release", job="inner"), step("rollback", "release", when="failure"))
    outer, inner = PlannedRun(workflow(*steps), jobs={"inner": spec}), PlannedRun(spec)
    inner.end("build")
    inner.decide(is_approved=is_approved)
    inner.end(*inner.active, exit_code=1)
    outer.end_nested("release", inner)
    assert ("rollback" in finish(outer)) == is_approved


def test_an_approval_for_a_failure_that_did_not_happen_holds_nothing_up() -> None:
    repair = (step("b", "a", when="failure"), approval("b"), step("repair", "approve"))
    spec = workflow(step("a"), *repair)
    outer = PlannedRun(workflow(step("approve", job="inner"), DEPLOY), jobs={"inner": spec})
    finish(inner := PlannedRun(spec))
    outer.end_nested("approve", inner)
    assert outer.active == ["deploy"]


def test_a_crashed_check_fails_a_nested_approval() -> None:
    gate = step("approve", "check", job="gate", conditions=[RISKY])
    spec = workflow(step("check", allow_failure=True), gate, DEPLOY, ROLLBACK)
    flow = PlannedRun(spec, jobs={"gate": workflow(approval())})
    flow.end("check", exit_code=3)
    assert finish(flow) == ["check"]
    assert "cannot be evaluated" in flow.run.status.reason


@pytest.mark.parametrize("seed", range(40))
def test_in_random_graphs_nothing_waits_for_success_behind_a_rejection(seed: int) -> None:
    dice = random.Random(seed)  # noqa: S311 - repeatable
    steps = [step("s0")]
    for index in range(1, 12):
        needs = dice.sample([other["name"] for other in steps], min(index, dice.randint(1, 2)))
        when = dice.choice(["success", "success", "always", "always", "failure"])
        fields = {"approval": {"groups": ["release"]}} if dice.random() < 0.3 else {}
        steps.append(step(f"s{index}", *needs, when=when, allow_failure=True, **fields))
    flow, rejected = PlannedRun(workflow(*steps)), set()
    while not flow.run.status.finished_at:
        for name in [name for name, state in flow.states.items() if state == "AWAITING_APPROVAL"]:
            rejected |= {name} if dice.random() < 0.5 else set()
            flow.decide(name=name, is_approved=name not in rejected)
        flow.end(*flow.active[:1], exit_code=int(dice.random() < 0.2))
    ancestors = ancestors_of(flow.run.spec.steps)
    for child in flow.run.spec.steps:
        if child.when == "success" and child.name in flow.children:
            assert rejected.isdisjoint(ancestors[child.name])


@pytest.mark.parametrize("needs", [(), ("approve", "deploy"), ("check", "deploy")])
@pytest.mark.parametrize("is_approved", [True, False])
def test_a_rejection_starts_no_rollback(needs: tuple[str, ...], *, is_approved: bool) -> None:
    """It undid the previous release."""
    rollback = step("rollback", *needs, when="failure")
    check = step("check", allow_failure=True)
    flow = PlannedRun(workflow(check, approval("check"), DEPLOY, rollback))
    flow.end("check", exit_code=1)
    flow.decide(is_approved=is_approved)
    flow.end(*flow.active, exit_code=1)
    assert ("rollback" in finish(flow)) == is_approved


@pytest.mark.parametrize(
    "steps",
    [
        (step("canary"), approval("canary"), ROLLBACK),
        (step("canary"), approval("canary"), DEPLOY, step("rollback", "approve", when="failure")),
        (approval(name="first"), step("canary", "first"), approval("canary"), DEPLOY, ROLLBACK),
    ],
)
def test_a_rejection_rolls_back_what_was_deployed(steps: tuple[dict[str, Any], ...]) -> None:
    flow = PlannedRun(workflow(*steps))
    if "first" in flow.states:
        flow.decide(name="first")
    flow.end("canary")
    flow.decide(is_approved=False)
    assert finish(flow) == ["canary", "rollback"]


@pytest.mark.parametrize(
    ("undoes", "runs"), [([], True), (["reserve"], True), (["stage"], True), (["deploy"], False)]
)
@pytest.mark.parametrize("is_staging_approved", [True, False])
def test_after_a_rejection_a_step_runs_by_what_it_undoes(
    undoes: list[str], *, runs: bool, is_staging_approved: bool
) -> None:
    """An alarm stayed silent, and production was rolled back because staging was deployed."""
    first = [approval(name="first")] if is_staging_approved else []
    stage = step("stage", *(gate["name"] for gate in first))
    steps = (*first, step("reserve"), stage, approval("reserve", "stage"), DEPLOY)
    flow = PlannedRun(workflow(*steps, ROLLBACK | {"undoes": undoes}))
    if first:
        flow.decide(name="first")
    flow.end("reserve", "stage")
    flow.decide(is_approved=False)
    assert ("rollback" in finish(flow)) == runs


def test_an_approval_that_no_step_has_used_in_time_is_requested_again() -> None:
    flow = PlannedRun(workflow(approval(), step("slow"), step("deploy", "approve", "slow")))
    flow.decide()
    flow.settle(DAY_S)
    flow.end("slow")
    assert (flow.active, flow.states["approve"]) == ([], "AWAITING_APPROVAL")
    assert flow.run.status.reason.endswith("because it has expired")
    assert flow.status("approve").renewals == 1, "its notification gets another id"
    flow.decide()
    assert finish(flow) == ["slow", "deploy"]


@pytest.mark.parametrize("has_started", [True, False])
def test_a_queued_step_is_withdrawn_when_its_approval_expires(*, has_started: bool) -> None:
    flow = PlannedRun(workflow(approval(), DEPLOY, step("verify", "deploy"), ROLLBACK))
    flow.decide()
    assert flow.plan.requeue_after_s == DAY_S
    child = flow.children["deploy"].metadata.name
    flow.started |= {child} if has_started else set()
    flow.settle(DAY_S)
    assert (child in flow.plan.expirations) != has_started
    if not has_started:
        flow.end("deploy", state="LOST", attempt=0, exit_code=None)
        assert (flow.active, flow.states["approve"]) == ([], "AWAITING_APPROVAL")
        flow.decide()
    assert finish(flow) == ["deploy", "verify"]


@pytest.mark.parametrize("cause", ["none", "age", "age in an earlier release", "earlier retry"])
def test_a_retry_asks_again_without_repeating_approved_steps(cause: str) -> None:
    spec = workflow(approval(), step("migrate", "approve"), step("deploy", "migrate"))
    first = PlannedRun(spec)
    first.decide()
    first.end("migrate")
    first.end("deploy", exit_code=1)
    first.settle(DAY_S if cause.startswith("age") else DAY_S - 1)
    status = replace(first.run.status, is_retried=cause == "earlier retry")
    if cause == "age in an earlier release":
        status = replace(status, steps=tuple(replace(old, valid_until="") for old in status.steps))
    first.run = replace(first.run, status=status)
    second = PlannedRun(spec, retry_of=first)
    assert second.states["approve"] == ("SUCCEEDED" if cause == "none" else "AWAITING_APPROVAL")
    second.decide()
    assert finish(second) == ["deploy"]


def test_a_spent_approval_is_not_revived_by_cancelling_and_retrying() -> None:
    spec = workflow(approval(), step("slow", "approve", when="always"), step("deploy", "slow"))
    first = PlannedRun(spec)
    first.decide()
    first.end("slow", exit_code=1)
    first.run = replace(first.run, status=replace(first.run.status, is_retried=True))
    second = PlannedRun(spec, retry_of=first)
    second.cancel()
    second.end("slow", state="CANCELLED", exit_code=None)
    third = PlannedRun(spec, retry_of=second)
    third.end("slow")
    assert (third.active, third.states["approve"]) == ([], "AWAITING_APPROVAL")


def test_a_nested_approval_expires_too() -> None:
    jobs = {"gate": workflow(approval())}
    spec = workflow(step("approve", job="gate"), step("slow"), step("deploy", "approve", "slow"))
    first, inner = PlannedRun(spec, jobs=jobs), PlannedRun(jobs["gate"])
    inner.decide()
    first.end_nested("approve", inner)
    first.settle(DAY_S)
    assert finish(first) == ["approve", "slow"]
    assert "its approval has expired" in first.run.status.reason
    assert PlannedRun(spec, jobs=jobs, retry_of=first).active == ["approve"]


@pytest.mark.parametrize("cause", ["none", "age", "another command"])
def test_a_retry_repeats_a_nested_approval_that_does_not_cover_it(cause: str) -> None:
    jobs = {"gate": workflow(approval(), step("announce", "approve"))}
    gate = step("approve", job="gate")
    first, inner = PlannedRun(workflow(gate, DEPLOY), jobs=jobs), PlannedRun(jobs["gate"])
    inner.decide()
    finish(inner)
    first.end_nested("approve", inner)
    first.settle(DAY_S if cause == "age" else 0)
    assert not first.plan.expirations
    first.end("deploy", exit_code=1)
    deploy = DEPLOY | {"command": ["other"]} if cause == "another command" else DEPLOY
    second = PlannedRun(workflow(gate, deploy), jobs=jobs, retry_of=first)
    assert second.active == (["deploy"] if cause == "none" else ["approve"])


def test_a_retry_repeats_what_an_approved_rollback_has_undone() -> None:
    rollback = (approval(when="failure"), step("undo", "approve"))
    first = PlannedRun(spec := workflow(step("upload"), step("register", "upload"), *rollback))
    first.end("upload")
    first.end("register", exit_code=1)
    first.decide()
    first.end("undo")
    assert PlannedRun(spec, retry_of=first).active == ["upload"]


def test_an_approval_does_not_cover_another_build() -> None:
    spec = workflow(step("build"), approval(), step("deploy", "approve", "build"))
    first = PlannedRun(spec)
    first.decide()
    first.end("build", exit_code=1)
    assert PlannedRun(spec, retry_of=first).states["approve"] == "AWAITING_APPROVAL"


def test_an_approval_does_not_outlast_the_cancellation_of_its_step() -> None:
    first = PlannedRun(spec := workflow(approval(), DEPLOY))
    first.decide()
    first.end("deploy", state="CANCELLED", exit_code=None)
    assert PlannedRun(spec, retry_of=first).states["approve"] == "AWAITING_APPROVAL"


def test_a_retry_does_not_keep_a_tolerated_rejection() -> None:
    first = PlannedRun(spec := workflow(approval(allow_failure=True), DEPLOY, step("other")))
    first.decide(is_approved=False)
    first.end("other", exit_code=1)
    assert PlannedRun(spec, retry_of=first).states["approve"] == "AWAITING_APPROVAL"


@pytest.mark.parametrize(
    ("undo", "repeated"),
    [
        ({"when": "failure"}, "dump"),
        ({"when": "failure", "needs": ["register"]}, "dump"),
        ({"when": "always", "conditions": [{"step": "register", "states": ["FAILED"]}]}, "dump"),
        ({"when": "always", "conditions": [{"step": "register", "exit_codes": [1]}]}, "dump"),
        ({"when": "failure", "undoes": ["upload"]}, "upload"),
        ({"when": "always", "undoes": ["upload"]}, "upload"),
        ({"when": "failure", "undoes": []}, "register"),
        ({"when": "always"}, "register"),
    ],
)
def test_a_retry_repeats_what_a_rollback_has_undone(undo: dict[str, Any], repeated: str) -> None:
    """The retry registered a backup that the rollback had deleted."""
    steps = (step("dump"), step("upload", "dump"), step("register", "upload"), step("undo") | undo)
    first = PlannedRun(spec := workflow(*steps))
    first.end("dump", "upload")
    first.end("register", exit_code=1)
    first.end("undo")
    assert PlannedRun(spec, retry_of=first).active == [repeated]


@pytest.mark.parametrize(
    ("when", "undoes", "repeated"), [("failure", [], "deploy"), ("always", ["migrate"], "migrate")]
)
def test_undoes_can_be_added_after_the_run_has_failed(
    when: str, undoes: list[str], repeated: str
) -> None:
    """The runs of earlier releases have none, so their alarms made each retry start over."""
    steps = [step("build"), approval("build"), step("migrate", "approve")]
    steps.append(step("deploy", "migrate"))
    first = PlannedRun(workflow(*steps, step("last", when=when)))
    first.end("build")
    first.decide()
    first.end("migrate")
    first.end("deploy", exit_code=1)
    first.end("last")
    spec = workflow(*steps, step("last", when=when, undoes=undoes))
    assert PlannedRun(spec, retry_of=first).active == [repeated]


@pytest.mark.parametrize(("is_tolerated", "repeated"), [(False, "upload"), (True, "last")])
def test_a_rollback_can_follow_an_alarm(*, is_tolerated: bool, repeated: str) -> None:
    """After a tolerated failure, such steps continue the work instead."""
    register = step("register", "upload", allow_failure=is_tolerated)
    alarm = step("alarm", "register", when="failure", undoes=[])
    first = PlannedRun(spec := workflow(step("upload"), register, alarm, step("last", "alarm")))
    first.end("upload")
    first.end("register", exit_code=1)
    first.end("alarm")
    first.end("last", exit_code=int(is_tolerated))
    assert PlannedRun(spec, retry_of=first).active == [repeated]


def test_a_step_undoes_only_earlier_ones() -> None:
    with pytest.raises(Invalid, match="step b: undoes names 'a', which does not end before it"):
        PlannedRun(workflow(step("a"), step("b", undoes=["a"])))


@pytest.mark.parametrize(
    ("steps", "subjects"),
    [
        ((approval(), DEPLOY, ROLLBACK), []),
        ((approval(), step("a", "approve", when="always"), step("deploy", "a")), []),
        ((approval(), step("deploy")), ["approval approve"]),
        ((approval(), step("deploy", "approve", when="always")), ["approval approve"]),
        ((approval(), approval("approve", name="b")), ["approval approve", "approval b"]),
        ((step("build"), approval("build"), DEPLOY, ROLLBACK), ["step rollback"]),
        ((step("build"), approval("build"), DEPLOY, ROLLBACK | {"undoes": []}), []),
    ],
)
def test_warnings_name_the_step(steps: tuple[dict[str, Any], ...], subjects: list[str]) -> None:
    warnings = step_warnings(workflow(*steps).steps)
    assert [" ".join(warning.split()[:2]) for warning in warnings] == subjects
