"""The order of a plan's steps, and what stops it."""

from __future__ import annotations

from datetime import UTC, datetime
from typing import Any

import msgspec
import pytest

from decube.daemon.recovery.planning import RowCollector, plan_recovery
from decube.kit.errors import Conflict, Invalid
from decube.machine_updates import progress
from decube.machine_updates.types import (
    Action,
    Machine,
    Plan,
    PlanRequest,
    ReleaseFile,
    Report,
    Result,
    Work,
)
from decube.model.recovery import Rollback
from decube.model.reserved_keys import MACHINE_PLAN_KEY

MACHINES = (
    *(Machine(name=name, is_node=True, version="0.4.0") for name in ("a", "b")),
    Machine(name="executor", version="0.4.0"),
    *(Machine(name=name, is_server=True, is_node=True) for name in ("s1", "s2", "s3")),
)
FILE = ReleaseFile(
    release_id="2", architecture="x", sha256="0" * 64, size_bytes=1, checksums=b"", signature=b""
)


def started(action: Action = "upgrade", previous: Plan | None = None, **fields: Any) -> Plan:  # noqa: ANN401
    work = Work(action=action, files=(FILE,) if action == "upgrade" else ())
    request = PlanRequest(work=work, **{"batch_size": 2, **fields})
    return progress.start(progress.create_plan(request, MACHINES, previous, action), 0)


def orders(plan: Plan) -> str:
    """Return the current orders, like `apply a b`."""
    given = {entry.name: progress.assignment_of(plan, entry.name).order for entry in MACHINES}
    steps = sorted({order.step for order in given.values() if order})
    return " ".join((*steps, *(name for name, order in given.items() if order)))


def respond(plan: Plan, name: str, result: Result | None = "succeeded", now_s: int = 0) -> Plan:
    report = Report(order_id=plan.order_id, result=result)
    return progress.advance(progress.record(plan, name, report, now_s), now_s)


def run(plan: Plan, until: str = "") -> tuple[Plan, list[str]]:
    """Let all orders succeed, and return them."""
    history = []
    while (current := orders(plan)) and current != until:
        history.append(current)
        for name in [machine.name for machine in plan.machines if machine.is_busy]:
            plan = respond(plan, name)
    return plan, history


def changes(plan: Plan) -> list[str]:
    return [step.removeprefix("apply ") for step in run(plan)[1] if step.startswith("apply")]


def test_servers_go_first_and_alone_and_each_step_is_checked() -> None:
    plan, history = run(started())
    assert history == [
        "prepare a b executor s1 s2 s3",
        *("apply s1", "check s1 s2 s3", "apply s2", "check s1 s2 s3", "apply s3", "check s1 s2 s3"),
        *("apply a b", "check a b s1 s2 s3", "apply executor", "check executor s1 s2 s3"),
    ]
    assert plan.state == "succeeded"


def test_a_server_that_was_listed_as_a_node_still_goes_alone() -> None:
    plan = started()
    report = Report(order_id=plan.order_id, result="succeeded", is_server=True)
    assert changes(progress.record(plan, "a", report, 0)) == ["a", "s1", "s2", "s3", "b executor"]


def test_the_machine_of_the_command_reboots_last() -> None:
    assert changes(started("reboot", last="s1")) == ["a b", "executor", "s2", "s3", "s1"]
    assert changes(started("reboot", names=("s2", "s1"))) == ["s1", "s2"]


def test_a_dry_run_and_machines_that_have_the_release_change_nothing() -> None:
    assert changes(started(dry_run=True)) == []
    assert changes(respond(started(), "s2", "unchanged")) == ["s1", "s3", "a b", "executor"]


def test_all_problems_of_the_preparation_are_named_at_once() -> None:
    plan = respond(respond(started(skip=("s2", "s3")), "a", "failed"), "s1")
    plan = respond(plan, "b", None, 40)
    assert progress.advance(plan, 46).state == "running"
    plan = respond(plan, "b", now_s=50)
    assert (plan.state, plan.reason) == ("stopped", "a, executor cannot take part")
    assert "`sudo decube upgrade --trust-key KEY`" in plan.machines[2].message


@pytest.mark.parametrize(
    ("step", "reason"), [("apply s2", "s2 failed"), ("check s1 s2 s3", "s2 became unhealthy")]
)
def test_the_first_failure_stops_the_plan_until_it_is_resumed(step: str, reason: str) -> None:
    plan = respond(run(started(), until=step)[0], "s2", "failed")
    assert (plan.state, plan.reason, orders(plan)) == ("stopped", reason, "")
    resumed = progress.resume(plan, ("a",), "again", 0)
    assert orders(resumed) == "check prepare b executor s1 s2 s3"
    assert changes(resumed) == ["s2", "s3", "b executor"]


def test_silence_never_lets_the_next_machine_go() -> None:
    plan = respond(run(started("reboot"), until="apply s1")[0], "s1", None, 100)
    assert progress.advance(plan, 440).state == "running"
    plan = progress.advance(plan, 450)
    assert plan.state == "stopped"
    late = respond(plan, "s1", now_s=900)
    assert (late.state, orders(late)) == ("stopped", "")
    assert changes(progress.resume(late, (), "again", 900)) == ["s2", "s3"]


def test_repeated_and_earlier_reports_change_nothing() -> None:
    plan = respond(run(started(), until="apply s2")[0], "s2", None)
    assert respond(plan, "s2", None, 5) == respond(plan, "s3") == plan
    earlier = Report(order_id=f"{plan.attempt}.1", result="succeeded")
    assert progress.record(plan, "s2", earlier, 0) == plan


def test_a_rollback_goes_backwards_also_after_other_plans() -> None:
    with pytest.raises(Invalid, match="none can be rolled back"):
        started("rollback", run(started(dry_run=True))[0])
    rollback = started("rollback", run(started("reboot", run(started())[0]))[0])
    assert rollback.latest_release_ids == ("2",)
    assert run(rollback)[1][1:] == [
        "apply a b",
        "apply executor",
        "apply s1",
        "apply s2",
        "apply s3",
    ]


def test_a_broken_server_is_rolled_back_before_the_working_ones() -> None:
    """The first server waited for a quorum that only the rollback of the broken one restores."""
    plan = started("rollback", run(started())[0])
    report = Report(order_id=plan.order_id, result="succeeded", is_broken=True)
    assert changes(progress.record(plan, "s2", report, 0)) == ["a b", "executor", "s2", "s1", "s3"]


def test_a_retired_machine_leaves_the_plan_and_lets_no_other_go_ahead() -> None:
    plan = run(started(), until="apply s2")[0]
    assert changes(progress.remove_machine(plan, "a")) == ["s2", "s3", "b executor"]
    stopped = progress.advance(progress.remove_machine(plan, "s2"), 0)
    assert (stopped.state, stopped.reason) == ("stopped", "s2 was retired during its step")
    assert changes(progress.resume(stopped, (), "again", 0)) == ["s3", "a b", "executor"]


def test_one_plan_runs_at_a_time() -> None:
    with pytest.raises(Conflict, match="decube upgrade --all --status"):
        started("reboot", started())
    cancelled = progress.cancel(started(), "ann")
    assert (orders(cancelled), started("reboot", cancelled).state) == ("", "running")
    with pytest.raises(Conflict, match="this one is cancelled"):
        progress.resume(cancelled, (), "again", 0)


def test_unknown_machines_are_named_before_anything_starts() -> None:
    with pytest.raises(Invalid, match="has no machine s4"):
        started("reboot", names=("s4",))


def test_the_only_node_is_not_drained() -> None:
    request = PlanRequest(work=Work(action="reboot"))
    assert not progress.create_plan(request, MACHINES[2:4], None, "id").work.drain
    assert started("reboot", names=("a",)).work.drain


def test_a_restored_plan_gives_no_orders_and_repeats_no_id() -> None:
    running, rows = run(started("reboot"), until="apply s1")[0], RowCollector()
    rows.put(MACHINE_PLAN_KEY, msgspec.json.encode(running))
    recovery = plan_recovery(Rollback(restored=rows.rows, now=datetime(2027, 1, 1, tzinfo=UTC)))
    restored = msgspec.json.decode(recovery.writes[MACHINE_PLAN_KEY] or b"", type=Plan)
    assert (restored.state, orders(progress.advance(restored, 0))) == ("stopped", "")
    assert progress.resume(restored, (), "again", 0).order_id != run(running)[0].order_id
