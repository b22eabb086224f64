"""The logic of a plan, as pure functions from one state to the next.

    upload -> prepare (all) -> apply (a batch) -> check (the servers and that batch) -> succeeded
                                     ^                          |
                                     +--------------------------+

A server is always a batch of its own. A failure or a silent machine stops the plan, and only an
administrator resumes it: no timeout ever lets the next machine go ahead.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from msgspec.structs import replace

from decube.kit.errors import Conflict, Invalid
from decube.kit.text import join_abbreviated
from decube.machine_updates.types import MACHINES_MAX, Assignment, Order, Plan

if TYPE_CHECKING:
    from collections.abc import Collection, Sequence

    from decube.machine_updates.types import Machine, PlanRequest, Report, Step

RESPONSE_S_MAX: Final = 45
"""For the first report of a step. An idle updater polls every five seconds."""
HEARD_EVERY_S: Final = 15
"""Reports without news are stored only this often."""
_NAMES_MAX: Final = 10
_NO_UPDATER: Final = (
    "has no updater that responds: start the machine, or run "
    "`sudo decube upgrade --trust-key KEY` on it once"
)


def create_plan(
    request: PlanRequest, machines: Sequence[Machine], previous: Plan | None, plan_id: str
) -> Plan:
    """Return a plan that waits for its start. Raises `Invalid`, and `Conflict` if one runs."""
    if previous is not None and previous.state == "running" and previous.step != "upload":
        raise Conflict(
            f"the {previous.work.action} of {previous.created_by} is running: "
            f"`{previous.command} --status` shows it, and --cancel ends it"
        )
    work, latest = request.work, previous.latest_release_ids if previous else ()
    architectures = {file.architecture for file in work.files}
    if len(architectures) != len(work.files) or bool(work.files) != (work.action == "upgrade"):
        raise Invalid("an upgrade needs one file for each architecture, and other plans none")
    if work.action == "rollback" and not latest:
        raise Invalid("no `decube upgrade --all` has changed a machine, so none can be rolled back")
    if sum(machine.is_node for machine in machines) == 1:
        work = replace(work, drain=False)  # Its pods have nowhere to go.
    return Plan(
        id=plan_id,
        attempt=plan_id,
        work=work,
        machines=_select_machines(request, machines),
        batch_size=request.batch_size,
        dry_run=request.dry_run,
        latest_release_ids=latest,
    )


def _select_machines(request: PlanRequest, machines: Sequence[Machine]) -> tuple[Machine, ...]:
    _reject_unknown((*request.names, *request.skip), machines, "cluster")
    selected = [
        machine
        for machine in machines
        if machine.name not in request.skip and (not request.names or machine.name in request.names)
    ]
    if not 0 < len(selected) <= MACHINES_MAX:
        raise Invalid(f"a plan has from 1 to {MACHINES_MAX} machines, but not {len(selected)}")
    return tuple(sorted(selected, key=lambda machine: (machine.name == request.last, machine.name)))


def _reject_unknown(names: Collection[str], machines: Sequence[Machine], where: str) -> None:
    known = [machine.name for machine in machines]
    if unknown := sorted(set(names) - set(known)):
        raise Invalid(
            f"the {where} has no machine {join_abbreviated(unknown, _NAMES_MAX)}, "
            f"but {join_abbreviated(known, _NAMES_MAX)}"
        )


def start(plan: Plan, now_s: int) -> Plan:
    """Call all machines, once the files are there. It can be repeated."""
    if plan.state != "running" or plan.step != "upload":
        return plan
    return _call(plan, "prepare", plan.machines, now_s)


def resume(plan: Plan, skip: Collection[str], attempt: str, now_s: int) -> Plan:
    """Continue a stopped plan, after all machines were checked again. Raises `DecubeError`."""
    if plan.state == "running" and plan.step != "upload" and not skip:
        return plan
    if plan.state != "stopped" or plan.step == "upload":
        state = "not fully uploaded" if plan.step == "upload" else plan.state
        raise Conflict(f"only a stopped plan can be resumed, and this one is {state}")
    _reject_unknown(skip, plan.machines, "plan")
    machines = tuple(machine for machine in plan.machines if machine.name not in skip)
    resumed = replace(plan, state="running", reason="", attempt=attempt, machines=machines)
    return _call(resumed, "prepare", machines, now_s)


def cancel(plan: Plan, user: str) -> Plan:
    """Give no more orders. An upgrade or a reboot that a machine has begun goes on."""
    if plan.state not in ("running", "stopped"):
        return plan
    return replace(plan, state="cancelled", reason=f"{user} has cancelled it")


def remove_machine(plan: Plan, name: str) -> Plan:
    """Leave out a retired machine. If its step has no result yet, nothing may follow by itself."""
    retired = next((machine for machine in plan.machines if machine.name == name), None)
    if retired is None or plan.state not in ("running", "stopped"):
        return plan
    plan = replace(plan, machines=tuple(filter(retired.__ne__, plan.machines)))
    if plan.state == "running" and plan.step in ("apply", "check") and retired.activity != "idle":
        return replace(plan, state="stopped", reason=f"{name} was retired during its step")
    return plan


def assignment_of(plan: Plan | None, name: str) -> Assignment:
    """Return what a machine is to do now."""
    if plan is None or plan.state != "running":
        return Assignment()
    machine = next((machine for machine in plan.machines if machine.name == name), None)
    if machine is None or not machine.is_busy:
        return Assignment(is_running=machine is not None)
    order = Order(
        id=plan.order_id,
        step=plan.step if machine.outcome == "pending" else "check",
        work=plan.work,
        latest_release_ids=plan.latest_release_ids,
    )
    return Assignment(order=order, is_running=True)


def record(plan: Plan, name: str, report: Report, now_s: int) -> Plan:
    """Apply a machine's report. A late one is still recorded, but resumes nothing."""
    # A machine that still works on an earlier order is alive, but that result would not count.
    if report.order_id != plan.order_id and (report.result or not report.order_id):
        return plan
    machines = tuple(
        _apply_report(machine, plan.step, report, now_s) if machine.name == name else machine
        for machine in plan.machines
    )
    return replace(plan, machines=machines)


def _apply_report(machine: Machine, step: Step, report: Report, now_s: int) -> Machine:
    if machine.activity == "idle" or (machine.activity == "failed" and report.result is None):
        return machine
    reported = replace(
        machine,
        # A server that was down when the plan was made was listed only as a node.
        is_server=machine.is_server or report.is_server,
        is_broken=report.is_broken if step == "prepare" else machine.is_broken,
        version=report.version or machine.version,
        message=report.message,
    )
    if report.result is None:
        reported = replace(reported, activity="working")
        is_news = reported != machine or now_s - machine.heard_s >= HEARD_EVERY_S
        return replace(reported, heard_s=now_s) if is_news else machine
    if report.result == "failed":
        return replace(reported, activity="failed")
    if machine.outcome == "pending" and report.result == "unchanged":
        return replace(reported, activity="idle", outcome="unchanged")
    return replace(
        reported, activity="idle", outcome="done" if step == "apply" else machine.outcome
    )


def advance(plan: Plan, now_s: int) -> Plan:
    """Stop the plan, or begin its next step, if it is time for that."""
    if plan.state != "running" or plan.step == "upload":
        return plan
    plan = replace(plan, machines=tuple(_expire(plan, machine, now_s) for machine in plan.machines))
    is_busy = any(machine.is_busy for machine in plan.machines)
    failed = [machine.name for machine in plan.machines if machine.activity == "failed"]
    # Nothing changes while machines prepare, so the operator gets all their problems at once.
    if failed and not (is_busy and plan.step == "prepare"):
        what = {"prepare": "cannot take part", "apply": "failed", "check": "became unhealthy"}
        reason = f"{join_abbreviated(failed, _NAMES_MAX)} {what[plan.step]}"
        return replace(plan, state="cancelled" if plan.dry_run else "stopped", reason=reason)
    return plan if is_busy else _begin_next_step(plan, now_s)


def _expire(plan: Plan, machine: Machine, now_s: int) -> Machine:
    is_first_call = machine.activity == "called" and plan.step == "prepare"
    limit_s = RESPONSE_S_MAX + (0 if is_first_call else plan.work.timeout_s)
    if not machine.is_busy or now_s - machine.heard_s <= limit_s:
        return machine
    last = f", since it said: {machine.message}" if machine.message else ""
    message = _NO_UPDATER if is_first_call else f"has been silent for {limit_s:g} s{last}"
    return replace(machine, activity="failed", message=message)


def _begin_next_step(plan: Plan, now_s: int) -> Plan:
    # A rollback must also work in a cluster that the release has broken.
    if plan.step == "apply" and plan.work.action != "rollback":
        checked = [
            machine for machine in plan.machines if machine.is_server or machine.name in plan.batch
        ]
        return _call(plan, "check", checked, now_s)
    batches = remaining_batches(plan)
    if plan.dry_run or not batches:
        return replace(plan, state="succeeded")
    release_ids = tuple(file.release_id for file in plan.work.files) or plan.latest_release_ids
    batch = tuple(machine.name for machine in batches[0])
    plan = replace(plan, latest_release_ids=release_ids, batch=batch)
    return _call(plan, "apply", batches[0], now_s)


def remaining_batches(plan: Plan) -> list[list[Machine]]:
    """Return the machines that are not done. Servers are the first to get a newer release."""
    pending = [machine for machine in plan.machines if machine.outcome == "pending"]
    if plan.work.action == "upgrade":
        pending.sort(key=lambda machine: not machine.is_server)
    elif plan.work.action == "rollback":
        # The quorum cannot spare a working server while another one is broken.
        pending.sort(key=lambda machine: (machine.is_server, not machine.is_broken))
    batches: list[list[Machine]] = []
    for machine in pending:
        has_room = batches and len(batches[-1]) < plan.batch_size and not batches[-1][0].is_server
        if has_room and not machine.is_server:
            batches[-1].append(machine)
        else:
            batches.append([machine])
    return batches


def _call(plan: Plan, step: Step, called: Sequence[Machine], now_s: int) -> Plan:
    names = {machine.name for machine in called}
    machines = tuple(
        replace(machine, activity="called", message="", heard_s=now_s)
        if machine.name in names
        else machine
        for machine in plan.machines
    )
    return replace(plan, step=step, sequence=plan.sequence + 1, machines=machines)
