"""Plans the recovery of runs, schedules and notifications after a rollback. Pure.

| an unfinished run of the restored data | becomes |
|---|---|
| has finished in later data | that finished run |
| is unfinished in the store that a restore in place replaces | that run |
| anything else | *in doubt*: it never starts by itself, see `dispatch/reconciliation.py` |

All sessions end, so that each executor registers again and says which runs it has. A plan can be
computed again from partly corrected rows, with the same result.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, TypeVar

import msgspec
from msgspec.structs import replace

from decube.kit.errors import DecubeError
from decube.model.recovery import below, name_in
from decube.model.timestamps import rfc3339
from decube.objects.kind import ROOT
from decube.objects.unknown_fields import keep_unknown
from decube.parts.jobs.runs.dispatch.sessions import EXECUTORS
from decube.parts.jobs.runs.outbox import OUTBOX
from decube.parts.jobs.runs.states import HELD, in_doubt, restored
from decube.parts.jobs.runs.storage import FINISHED, RUNS, SLOTS, idempotency_key
from decube.parts.jobs.runs.types import Run
from decube.parts.jobs.schedules.types import SCHEDULES, Schedule, due_time

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping
    from datetime import datetime

    from decube.model.recovery import Outcome, RecoveryPlan, Rollback

T = TypeVar("T")
_RUNS: Final = RUNS.root.encode()
_FINISHED: Final = FINISHED.root.encode()
_SCHEDULES: Final = SCHEDULES.root.encode()
_EXECUTORS: Final = EXECUTORS.root.encode()
_OUTBOX: Final = OUTBOX.encode()
_REGISTRATIONS: Final = f"{ROOT}octavius-executors/".encode()
PREFIXES: Final = (_RUNS, SLOTS, _SCHEDULES, _EXECUTORS, _OUTBOX, _REGISTRATIONS)
"""What the plan reads, besides the `result_keys` of later data."""


def result_keys(rows: Iterable[bytes]) -> frozenset[bytes]:
    """Return the keys at which the unfinished runs among some rows are once they have finished."""
    return frozenset(_result_key(key) for key in rows if key.startswith(_RUNS))


def plan_jobs(rollback: Rollback, plan: RecoveryPlan) -> None:
    """Add the corrections of runs, schedules, notifications and executors to a plan."""
    unfinished = _plan_runs(rollback, plan)
    _plan_slots(rollback, unfinished, plan)
    for key, value in below(_SCHEDULES, rollback.restored).items():
        _plan_schedule(rollback, key, value, plan)
    _plan_notifications(rollback, plan)
    plan.writes |= dict.fromkeys(below(_EXECUTORS, rollback.restored))
    if rollback.is_complete:
        plan.writes |= dict.fromkeys(below(_REGISTRATIONS, rollback.restored))
        plan.writes |= below(_REGISTRATIONS, rollback.later)


def _plan_runs(rollback: Rollback, plan: RecoveryPlan) -> list[Run]:
    """Plan the runs, and return those that stay unfinished."""
    later, unfinished = rollback.later or {}, []
    keys = below(_RUNS, rollback.restored).keys()
    for key in sorted(keys | below(_RUNS, later).keys() if rollback.is_complete else keys):
        value = later.get(_result_key(key)) if key not in later else None
        if value is not None and (run := _decode(value, Run)) is not None:
            plan.writes |= {key: None, _result_key(key): value}
            _report(plan, run, "finished", f"has ended as {run.status.state} since the snapshot")
            continue
        value = later.get(key) or rollback.restored.get(key, b"")
        if (run := _decode(value, Run)) is None:
            continue  # no server starts an unreadable run
        if key not in keys and run.status.state not in HELD:
            _report(plan, run, "removed", "was queued after the snapshot and has not started")
            continue
        is_known = rollback.is_complete and key in later
        changed = restored(run) if is_known else in_doubt(run, rollback.cause)
        plan.writes[key] = _encode(value, run, changed)
        if key not in keys:
            plan.writes[_result_key(key)] = None
            if run.spec.idempotency_key:
                plan.writes[idempotency_key(run.spec)] = run.metadata.name.encode()
        unfinished.append(changed)
        _report_unfinished(plan, changed)
    return unfinished


def _report_unfinished(plan: RecoveryPlan, run: Run) -> None:
    status = run.status
    if not status.is_in_doubt:
        where = f"on executor {status.executor}" if status.state in HELD else "to wait"
        _report(plan, run, "continues", f"continues {where}")
    elif status.state == "PENDING":
        _report(plan, run, "in_doubt", "may have run since; it waits for a decision")
    else:
        fate = "waits for a decision" if run.spec.task.on_lost == "keep" else "ends as LOST"
        _report(plan, run, "in_doubt", f"{fate} unless executor {status.executor} knows it")


def _report(plan: RecoveryPlan, run: Run, outcome: Outcome, text: str) -> None:
    plan.report("run", run.metadata.name, outcome, f"job {run.spec.job}: {text}")


def _plan_slots(rollback: Rollback, unfinished: Iterable[Run], plan: RecoveryPlan) -> None:
    """Give the slots below limits to the runs that have them now."""
    plan.writes |= dict.fromkeys(below(SLOTS, rollback.restored))
    for run in unfinished:
        for slot in run.status.slots:
            plan.writes[SLOTS + slot.encode()] = run.metadata.name.encode()


def _plan_schedule(rollback: Rollback, key: bytes, value: bytes, plan: RecoveryPlan) -> None:
    """Keep a schedule from starting a run for a time that may have had one."""
    schedule = _decode(value, Schedule)
    if schedule is None:
        return
    later = _decode((rollback.later or {}).get(key, b""), Schedule)
    changed = schedule
    if later is not None and later.status.decided_until > schedule.status.decided_until:
        changed = replace(schedule, status=later.status)
    is_known = rollback.is_complete and later is not None and later.spec == schedule.spec
    if not is_known and (due := _due_time(changed, rollback.now)):
        reason = f"it may have run before the {rollback.cause}"
        status = replace(
            changed.status, decided_until=due, last_time=due, last_run="", last_reason=reason
        )
        changed = replace(changed, status=status)
        text = f"job {schedule.spec.job}: no run starts for {due} or earlier, {reason}"
        plan.report("schedule", schedule.metadata.name, "skipped", text)
    elif changed is not schedule:
        text = f"job {schedule.spec.job}: times up to {changed.status.decided_until} are done"
        plan.report("schedule", schedule.metadata.name, "continues", text)
    if changed is not schedule:
        plan.writes[key] = _encode(value, schedule, changed)


def _due_time(schedule: Schedule, now: datetime) -> str:
    try:
        due = due_time(schedule, now)
    except (ValueError, TypeError, DecubeError):
        return ""  # the timer cannot start it either
    return "" if due is None else rfc3339(due.astimezone(now.tzinfo))


def _plan_notifications(rollback: Rollback, plan: RecoveryPlan) -> None:
    """Drop notifications that were probably sent. After a promotion they stay: at least once."""
    if rollback.cause == "promotion":
        return
    unsent: Mapping[bytes, bytes] = below(_OUTBOX, rollback.later) if rollback.is_complete else {}
    plan.writes |= unsent
    for key in below(_OUTBOX, rollback.restored).keys() - unsent.keys():
        plan.writes[key] = None
        if not rollback.is_complete:
            text = "may have been sent since, and is not sent again"
            plan.report("notification", name_in(key, _OUTBOX), "skipped", text)


def _result_key(key: bytes) -> bytes:
    return _FINISHED + key.removeprefix(_RUNS)


def _decode(value: bytes, kind: type[T]) -> T | None:
    try:
        return msgspec.json.decode(value, type=kind)
    except (msgspec.DecodeError, UnicodeDecodeError):
        return None


def _encode(value: bytes, before: T, after: T) -> bytes:
    """Return the new value of a row, with the fields that only a newer version knows."""
    known, changed = (msgspec.json.decode(msgspec.json.encode(item)) for item in (before, after))
    return msgspec.json.encode(keep_unknown(msgspec.json.decode(value), known, changed))
