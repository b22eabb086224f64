"""What a workflow starts next, and how it ends."""

from __future__ import annotations

import json
import random  # noqa: TID251 - seeded
from typing import Any

import pytest
from msgspec.structs import replace
from tests.support.jobs.workflows import ANN, BOB, PlannedRun, release, step, workflow

from decube.access.users import OWNER, User
from decube.jobs.definitions.steps import task_of_step
from decube.jobs.runs.states import awaits_decision, mark_in_doubt
from decube.jobs.types import JobSpec, StepJob, StoredFile
from decube.jobs.workflows.approvals import Decision, decide
from decube.jobs.workflows.plan import Snapshot, plan_weight
from decube.kit.errors import Conflict, Denied, Invalid
from decube.kit.offload import LARGE


def deploying(**fan_out: object) -> PlannedRun:
    flow = PlannedRun(release(**fan_out))
    flow.end("build")
    flow.decide()
    return flow


def test_steps_start_when_all_their_needs_have_ended() -> None:
    flow = PlannedRun(workflow(step("d", "b", "c"), step("a"), step("b", "a"), step("c", "a")))
    for active in (["a"], ["b", "c"], ["c"], ["d"]):
        assert flow.active == active
        flow.end(active[0])
    assert (flow.run.status.state, flow.run.status.exit_code) == ("SUCCEEDED", 0)


def test_a_failure_skips_later_steps_and_runs_those_for_failures() -> None:
    flow = PlannedRun(
        workflow(
            step("build"),
            step("deploy", "build"),
            step("rollback", "deploy", when="failure"),
            step("announce", "rollback"),
            step("alarm", when="failure"),
            step("clean", when="always"),
        )
    )
    flow.end("build", exit_code=3)
    assert flow.active == ["alarm", "clean"]
    flow.end("alarm", "clean")
    status = flow.run.status
    assert (status.state, status.exit_code) == ("FAILED", 3)
    assert status.reason == "step build failed: exit code 3"
    assert {flow.states[name] for name in ("deploy", "rollback", "announce")} == {"SKIPPED"}


@pytest.mark.parametrize(
    ("condition", "runs"),
    [
        ({"parameter": "env", "equals": "prod"}, True),
        ({"parameter": "env", "not_equals": "prod"}, False),
        ({"step": "check", "value": "CHANGED", "equals": "yes"}, True),
        ({"step": "check", "value": "UNSET", "not_equals": ""}, False),
        ({"step": "check", "exit_codes": [2]}, True),
        ({"step": "check", "states": ["SUCCEEDED"]}, False),
    ],
)
def test_a_false_condition_skips_only_its_step(condition: dict[str, Any], *, runs: bool) -> None:
    steps = (
        step("check", allow_failure=True),
        step("migrate", "check", conditions=[condition]),
        step("deploy", "migrate"),
    )
    flow = PlannedRun(workflow(*steps, env_vars={"args": [{"name": "env"}]}), env="prod")
    flow.end("check", exit_code=2, outputs={"CHANGED": "yes"})
    flow.end(*(["migrate"] if runs else []), "deploy")
    assert flow.run.status.state == "SUCCEEDED"


def test_a_fan_out_stops_at_its_threshold_and_rolls_back_where_it_ran() -> None:
    flow = deploying()
    assert flow.active == ["deploy@web1", "deploy@web2"]
    flow.end("deploy@web1")
    flow.end("deploy@web2", exit_code=1)
    assert flow.active == ["deploy@web3"]
    flow.end("deploy@web3")
    assert [entry.state for entry in flow.status("deploy").runs[3:]] == ["SKIPPED"] * 2
    assert flow.status("deploy").reason == "1 of 5 machines failed (web2: exit code 1)"
    assert flow.active == ["rollback@web1", "rollback@web2", "rollback@web3"]
    flow.end(*flow.active)
    assert flow.run.status.state == "FAILED"


@pytest.mark.parametrize(("failures", "state"), [(0, "SUCCEEDED"), (4, "SUCCEEDED"), (5, "FAILED")])
def test_tolerated_failures_need_one_success(failures: int, state: str) -> None:
    flow = deploying(failures_max=9)
    for number in range(1, 6):
        flow.end(f"deploy@web{number}", exit_code=int(number <= failures))
    assert flow.states["deploy"] == state


def test_a_fan_out_fails_with_too_few_machines() -> None:
    flow = deploying(machines_min=6)
    flow.settle(59)
    assert flow.run.status.reason == "step deploy lacks machines: machines_min is 6, but 5 match"
    flow.settle(1)
    assert flow.run.status.reason == "step deploy failed: machines_min is 6, but 5 match"
    flow = PlannedRun(workflow(step("a", requires={"role": "mail"}, fan_out={"wait_seconds": 0})))
    assert flow.run.status.reason.endswith("failed: no connected executor has the labels role=mail")


def test_a_fan_out_waits_for_machines_that_reconnect() -> None:
    flow = PlannedRun(release(machines_min=5))
    flow.end("build")
    connected, flow.executors = flow.executors, {}
    flow.decide()
    assert (flow.states["deploy"], flow.states["rollback"]) == ("WAITING", "WAITING")
    assert flow.plan.requeue_after_s
    flow.executors = connected
    flow.settle(10)
    assert flow.active == ["deploy@web1", "deploy@web2"]
    assert flow.run.status.reason == flow.status("deploy").reason == ""


def test_a_machine_is_given_up_only_if_it_stays_away() -> None:
    flow = deploying(wait_seconds=10)
    child = flow.children["deploy@web1"].metadata.name
    for reason, after_s in (("away", 0), ("", 9), ("away", 9), ("away", 9)):
        flow.unservable[child] = reason
        flow.settle(after_s)
        assert not flow.plan.expirations
    flow.settle(1)
    assert flow.plan.expirations == {child: "away (waited 10 seconds)"}


def test_values_and_files_reach_the_steps_that_take_them() -> None:
    def file(name: str) -> StoredFile:
        return StoredFile(name, "ab", 1)

    old = {"step": "deploy", "value": "OLD"}
    built = [{"step": "build", "value": "V", "name": "version"}, {"step": "build", "file": "dist"}]
    flow = PlannedRun(
        workflow(
            step("build"),
            step("deploy", "build", requires={"role": "db"}, fan_out={}, inputs=built),
            step("undo", "deploy", fan_out={"machines_of": "deploy"}, inputs=[old]),
            step("report", "deploy", inputs=[old, {"step": "deploy", "file": "*.log"}]),
            step("needy", "build", inputs=[{"step": "build", "value": "NONE"}]),
        )
    )
    flow.end("build", outputs={"V": "$(id)", "X": "1"}, files=(file("dist/app"), file("other")))
    deploy = flow.children["deploy@db"].spec
    assert (deploy.arguments, deploy.features) == ({"version": "$(id)"}, ("files",))
    assert [(taken.path, taken.run) for taken in deploy.inputs] == [
        ("dist/app", flow.children["build"].metadata.name)
    ]
    assert flow.status("build").runs[0].outputs == {"V": "$(id)"}
    assert "produced no value NONE" in flow.status("needy").reason
    flow.end("deploy@db", outputs={"OLD": "1"}, files=(file("a.log"),))
    assert flow.children["undo@db"].spec.arguments == {"OLD": "1"}
    report = flow.children["report"].spec
    assert json.loads(report.arguments["OLD"]) == {"db": "1"}
    assert [taken.path for taken in report.inputs] == ["db/a.log"]


def test_the_owner_learns_how_to_approve_without_other_users() -> None:
    """Without access control nobody could decide, and the error only offered to cancel."""
    flow = PlannedRun(release())
    flow.end("build")
    flow.run = replace(flow.run, spec=replace(flow.run.spec, user=OWNER.name))
    with pytest.raises(Denied) as denied:
        flow.decide(OWNER)
    assert "allow_requester: true" in denied.value.details["hint"]


def test_only_another_member_of_the_group_decides_once() -> None:
    flow = PlannedRun(release())
    with pytest.raises(Conflict, match="have not ended yet"):
        flow.decide()
    flow.end("build")
    assert flow.run.status.reason == "step approve awaits approval by a member of release"
    for user, message in ((ANN, "did not request"), (OWNER, "only members of release")):
        with pytest.raises(Denied, match=message):
            flow.decide(user)
    flow.decide(is_approved=False)
    flow.decide(is_approved=False)
    with pytest.raises(Conflict, match="rejected by bob"):
        flow.decide()
    assert (flow.run.status.state, list(flow.children)) == ("FAILED", ["build"])


def test_a_decided_approval_is_not_awaited_until_the_leader_notices() -> None:
    """`jobs run --wait` printed "it waits: step approve awaits approval" after the approval."""
    flow = PlannedRun(release())
    flow.end("build")
    assert not decide(flow.run, Decision("approve", BOB, is_approved=True), flow.now).status.reason


def test_an_approval_times_out_also_before_the_leader_notices() -> None:
    flow = PlannedRun(release())
    flow.end("build")
    flow.settle(45)
    assert flow.plan.requeue_after_s == 15
    unnoticed = flow.run
    flow.settle(15)
    assert (flow.states["approve"], flow.run.status.state) == ("TIMED_OUT", "FAILED")
    with pytest.raises(Conflict, match="timed out"):
        decide(unnoticed, Decision("approve", BOB, is_approved=True), flow.now)


def test_cancelling_stops_all_steps_then_cleans_up_and_only_force_stops_that() -> None:
    flow = PlannedRun(
        workflow(
            step("a", requires={"role": "web"}, fan_out={"parallel_max": 1}),
            step("approve", approval={"groups": ["release"]}),
            step("b", "a"),
            step("alarm", "a", when="failure"),
            step("clean", "b", when="always"),
        )
    )
    assert flow.cancel() == flow.active == ["a@web1"]
    flow.end("a@web1", state="CANCELLED", exit_code=None)
    assert (flow.active, flow.plan.cancellations) == (["clean"], ())
    assert flow.cancel() == [], "a client's retry"
    assert flow.cancel(is_forced=True) == ["clean"]
    flow.end("clean", state="CANCELLED", exit_code=None)
    assert {flow.run.status.state, *flow.states.values()} == {"CANCELLED"}


def test_a_workflow_in_doubt_records_results_but_starts_nothing() -> None:
    flow = deploying()
    flow.run = mark_in_doubt(flow.run, "restore")
    flow.end("deploy@web1", "deploy@web2")
    assert flow.active == []
    assert awaits_decision(flow.run)
    assert "went back in time" in flow.run.status.reason
    flow.cancel()
    assert flow.run.status.state == "CANCELLED"


def test_a_workflow_whose_steps_the_store_lost_can_only_be_cancelled() -> None:
    flow = deploying()
    flow.run = replace(flow.run, spec=replace(flow.run.spec, steps=()))
    with pytest.raises(Invalid, match="missing or damaged"):
        flow.settle()
    flow.end(*flow.cancel(), state="CANCELLED")
    assert flow.run.status.state == "CANCELLED"


def test_a_child_that_is_gone_is_lost_and_not_started_again() -> None:
    flow = PlannedRun(workflow(step("a")))
    flow.ended[flow.children["a"].metadata.name] = None
    flow.settle()
    assert (flow.states["a"], flow.run.status.state) == ("LOST", "FAILED")


def test_a_retry_keeps_the_machines_that_succeeded_unless_they_were_rolled_back() -> None:
    spec = release()
    for steps, active in ((spec.steps, ["web1", "web2"]), (spec.steps[:3], ["web2", "web4"])):
        first = PlannedRun(replace(spec, steps=steps))
        first.end("build")
        first.decide()
        first.end("deploy@web1")
        first.end("deploy@web2", exit_code=1)
        while first.active:
            first.end(*first.active)
        second = PlannedRun(replace(spec, steps=steps), retry_of=first)
        assert second.active == [f"deploy@{machine}" for machine in active]
        assert second.status("approve").reused_from == first.run.metadata.name


def test_a_retry_repeats_a_successful_step_that_was_rolled_back() -> None:
    """The retry succeeded with the old version on all machines."""
    spec = workflow(
        step("build"),
        step("deploy", "build", requires={"role": "db"}, fan_out={}),
        step("verify", "deploy"),
        step("rollback", "verify", when="failure", fan_out={"machines_of": "deploy"}),
    )
    first = PlannedRun(spec)
    first.end("build", "deploy@db")
    first.end("verify", exit_code=1)
    first.end("rollback@db")
    assert PlannedRun(spec, retry_of=first).active == ["deploy@db"]


def test_a_retry_keeps_the_rollback_of_a_tolerated_failure() -> None:
    spec = workflow(
        step("canary", requires={"role": "db"}, fan_out={}, allow_failure=True),
        step("rollback", "canary", when="failure", fan_out={"machines_of": "canary"}),
        step("report", "rollback"),
    )
    first = PlannedRun(spec)
    first.end("canary@db", exit_code=1)
    first.end("rollback@db")
    first.end("report", exit_code=1)
    assert PlannedRun(spec, retry_of=first).active == ["report"]


@pytest.mark.parametrize(
    ("later", "machines"),
    [
        ({}, ["spare"]),
        ({"when": "always"}, ["db", "spare"]),
        ({"when": "failure", "fan_out": {"machines_of": "deploy"}}, ["db", "spare"]),
    ],
)
def test_a_retry_waits_for_a_failed_machine_that_is_disconnected(
    later: dict[str, Any], machines: list[str]
) -> None:
    """The retry succeeded without that machine."""
    deploy = step("deploy", "build", requires={"role": "db"}, fan_out={})
    spec = workflow(step("build"), deploy, step("later", "deploy", **later))
    first = PlannedRun(spec)
    first.executors["spare"] = first.executors["db"]
    first.end("build", "deploy@db")
    first.end("deploy@spare", exit_code=1)
    first.end(*first.active)
    assert PlannedRun(spec, retry_of=first).active == [f"deploy@{name}" for name in machines]


def test_a_disconnected_machine_of_the_earlier_run_does_not_count_for_the_minimum() -> None:
    spec = release(machines_min=6)
    first = PlannedRun(spec)
    first.executors["web6"] = first.executors["web1"]
    first.end("build")
    first.decide()
    while first.active:
        first.end(*first.active, exit_code=1)
    second = PlannedRun(spec, retry_of=first)
    assert not second.active
    second.settle(60)
    assert (second.states["deploy"], second.status("deploy").runs[0].state) == ("FAILED", "SKIPPED")


def test_a_step_that_names_a_job_has_the_labels_of_its_workflow() -> None:
    """A workflow for staging ran such a step on all machines."""
    spec = workflow(
        step("a", job="a", requires={"c": "step"}), requires=dict.fromkeys("abc", "own")
    )
    jobs = {"a": StepJob(JobSpec(requires={"b": "job"}), {})}
    assert task_of_step(spec.steps[0], spec, jobs).requires == {"a": "own", "b": "job", "c": "step"}


def test_named_inputs_can_have_the_same_file_name() -> None:
    inputs = [{"step": name, "file": "report", "name": name.upper()} for name in "ab"]
    flow = PlannedRun(workflow(step("a"), step("b"), step("merge", "a", "b", inputs=inputs)))
    flow.end("a", "b", files=(StoredFile("report", "ab", 1),))
    assert [file.path for file in flow.children["merge"].spec.inputs] == ["A/report", "B/report"]


def test_a_retry_repeats_changed_steps_and_asks_for_approval_of_a_changed_workflow() -> None:
    first, spec = deploying(), release()
    first.cancel()
    first.end(*first.active, state="CANCELLED")
    second = PlannedRun(release(failures_max=1), retry_of=first)
    assert (second.states["build"], second.states["approve"]) == ("SUCCEEDED", "AWAITING_APPROVAL")
    second.run = replace(second.run, spec=replace(second.run.spec, user="carol"))
    with pytest.raises(Denied):
        second.decide(ANN)
    rebuilt = replace(spec, steps=(replace(spec.steps[0], command=("make",)), *spec.steps[1:]))
    assert PlannedRun(rebuilt, retry_of=first).active == ["build"]


@pytest.mark.parametrize("seed", range(20))
def test_random_graphs_end_and_no_step_overlaps_an_ancestor(seed: int) -> None:
    dice = random.Random(seed)  # noqa: S311 - repeatable
    steps = [step("s0")]
    for index in range(1, 12):
        needs = dice.sample([other["name"] for other in steps], min(index, dice.randint(1, 3)))
        when = dice.choice(["success", "success", "failure", "always"])
        fan_out = dice.choice([None, None, {"parallel_max": dice.randint(0, 3)}])
        steps.append(step(f"s{index}", *needs, when=when, fan_out=fan_out))
    flow = PlannedRun(workflow(*steps))
    while flow.active:
        for declared in flow.run.spec.steps:
            if flow.states[declared.name] != "WAITING":
                assert all(flow.status(need).finished_at for need in declared.needs)
        flow.end(dice.choice(flow.active), exit_code=int(dice.random() < 0.1))
        if dice.random() < 0.03:
            flow.cancel(is_forced=dice.random() < 0.5)
    assert flow.run.status.finished_at


@pytest.mark.parametrize(("user", "state"), [(ANN, "SUCCEEDED"), (BOB, "AWAITING_APPROVAL")])
def test_an_approver_who_cancels_withdraws_the_approval(user: User, state: str) -> None:
    first = deploying()
    first.cancel(user)
    first.end(*first.active, state="CANCELLED")
    assert PlannedRun(release(), retry_of=first).states["approve"] == state


def test_a_plan_with_many_files_and_inputs_is_left_to_a_thread() -> None:
    """Matching them took seconds on the event loop."""
    inputs = [{"step": "a", "file": f"r/{number}"} for number in range(100)]
    flow = PlannedRun(workflow(step("a", results=["r"]), step("b", "a", inputs=inputs)))
    assert plan_weight(flow.run, Snapshot({}, {}, {}, flow.now)) < LARGE
    flow.end("a", files=tuple(StoredFile(f"r/{number}", "ab", 1) for number in range(100)))
    assert plan_weight(flow.run, Snapshot({}, {}, {}, flow.now)) >= LARGE


@pytest.mark.parametrize(("steps", "state"), [(4, "RUNNING"), (5, "FAILED")])
def test_too_many_runs_fail_the_first_fan_out(
    steps: int, state: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Machines were left stopped, because only the steps after that exceeded the limit."""
    monkeypatch.setattr("decube.jobs.workflows.machines.STEP_RUNS_MAX", 20)
    first = step("s0", fan_out={}, requires={"role": "web"})
    later = (step(f"s{n}", "s0", fan_out={"machines_of": "s0"}) for n in range(1, steps))
    undo = step("undo", "s0", when="failure", fan_out={"machines_of": "s0"})
    flow = PlannedRun(workflow(first, *later, undo, step("check", "undo", fan_out={})))
    assert flow.states["s0"] == state
    assert bool(flow.active) == (state == "RUNNING")
