"""Plans how runs, schedules and notifications are repaired after a rollback of the store.

A rollback is a restore from a snapshot, or the promotion of a standby that lagged behind.

| an unfinished run in the restored data | becomes |
|---|---|
| has finished in the later data | that finished run |
| is unfinished in the store that an in-place restore replaces | that run |
| anything else | *in doubt*: it is never dispatched again; see `runs/dispatch/rollback.py` |

A workflow in doubt starts no further step.

All sessions are deleted, so that each executor registers again and lists its runs. Planning does no
I/O and is idempotent: partly repaired rows yield the same result.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

import msgspec
from msgspec.structs import replace

from decube.jobs.runs.dispatch.sessions import EXECUTORS
from decube.jobs.runs.index import index_entries
from decube.jobs.runs.outbox import OUTBOX_PREFIX, parse_outbox_key
from decube.jobs.runs.revisions import REVISIONS_PREFIX, revision_key
from decube.jobs.runs.states import DISPATCHED_STATES, is_finished, mark_in_doubt, mark_restored
from decube.jobs.runs.storage import FINISHED_RUNS, RUNS, SLOTS_PREFIX, idempotency_key
from decube.jobs.runs.types import Run
from decube.jobs.schedules.types import SCHEDULES, Schedule, due_time
from decube.jobs.scripts import SCRIPTS_PREFIX, scripts_key
from decube.jobs.triggers.recovery import TRIGGER_PREFIXES, plan_triggers
from decube.kit.documents.unknown_fields import keep_unknown_fields
from decube.kit.errors import DecubeError
from decube.model.recovery import Outcome, RecoveryPlan, Rollback, key_suffix, rows_with_prefix
from decube.model.timestamps import rfc3339
from decube.objects.kind import ROOT

if TYPE_CHECKING:
    from collections.abc import Iterable
    from datetime import datetime


_RUNS: Final = RUNS.root.encode()
_FINISHED: Final = FINISHED_RUNS.root.encode()
_SCHEDULES: Final = SCHEDULES.root.encode()
_EXECUTORS: Final = EXECUTORS.root.encode()
_OUTBOX: Final = OUTBOX_PREFIX.encode()
_REGISTRATIONS: Final = f"{ROOT}octavius-executors/".encode()
PREFIXES: Final = (
    *(_RUNS, SLOTS_PREFIX, REVISIONS_PREFIX, SCRIPTS_PREFIX),
    *(_SCHEDULES, _EXECUTORS, _OUTBOX, _REGISTRATIONS),
    *TRIGGER_PREFIXES,
)
"""The key prefixes that the plan reads, in addition to the `result_keys` of the later data."""


def result_keys(rows: Iterable[bytes]) -> frozenset[bytes]:
    """Map the store key of each unfinished run to the key it moves to when it finishes."""
    return frozenset(_finished_run_key(key) for key in rows if key.startswith(_RUNS))


def plan_jobs(rollback: Rollback, plan: RecoveryPlan) -> None:
    """Add the repairs of runs, schedules, notifications and executors to a recovery plan."""
    unfinished = _plan_run_repairs(rollback, plan)
    _plan_slots(rollback, unfinished, plan)
    for key, value in rows_with_prefix(_SCHEDULES, rollback.restored).items():
        _plan_schedule_repair(rollback, key, value, plan)
    plan_triggers(rollback, plan)
    _plan_notification_cleanup(rollback, plan)
    plan.writes |= dict.fromkeys(rows_with_prefix(_EXECUTORS, rollback.restored))
    if rollback.is_complete:
        plan.writes |= dict.fromkeys(rows_with_prefix(_REGISTRATIONS, rollback.restored))
        plan.writes |= rows_with_prefix(_REGISTRATIONS, rollback.later)


def _plan_run_repairs(rollback: Rollback, plan: RecoveryPlan) -> list[Run]:
    """Plan the repair of unfinished runs, and return the runs that stay unfinished."""
    later, unfinished = rollback.later or {}, []
    keys = rows_with_prefix(_RUNS, rollback.restored).keys()
    for key in sorted(
        keys | rows_with_prefix(_RUNS, later).keys() if rollback.is_complete else keys
    ):
        value = later.get(_finished_run_key(key)) if key not in later else None
        if value is not None and (run := _try_decode_json(value, Run)) is not None:
            plan.writes |= {key: None, _finished_run_key(key): value}
            _plan_references(rollback, run, plan)
            _report(plan, run, "finished", f"has ended as {run.status.state} since the snapshot")
            continue
        value = later.get(key) or rollback.restored.get(key, b"")
        if (run := _try_decode_json(value, Run)) is None:
            continue  # no server starts an unreadable run
        # A step stays with its workflow, which would otherwise take it for lost.
        if key not in keys and run.status.state not in DISPATCHED_STATES and not run.spec.parent:
            _report(plan, run, "removed", "was queued after the snapshot and has not started")
            continue
        is_known = rollback.is_complete and key in later
        changed = mark_restored(run) if is_known else mark_in_doubt(run, rollback.cause)
        plan.writes[key] = _encode_keeping_unknown_fields(value, run, changed)
        if key not in keys:
            plan.writes[_finished_run_key(key)] = None
            _plan_references(rollback, run, plan)
            if run.spec.idempotency_key:
                plan.writes[idempotency_key(run.spec)] = run.metadata.name.encode()
        unfinished.append(changed)
        _report_unfinished_run(plan, changed)
    return unfinished


def _plan_references(rollback: Rollback, run: Run, plan: RecoveryPlan) -> None:
    """Plan the index entries, job revision and scripts of a run that comes from the later data."""
    plan.writes |= dict.fromkeys(index_entries(run, is_finished=is_finished(run)), b"")
    keys = [revision_key(run.spec.revision)]
    if (origin := run.spec.origin) and origin.scripts:
        keys.append(scripts_key(run.spec.job, origin.scripts.sha256))
    for key in keys:
        if key not in rollback.restored and (value := (rollback.later or {}).get(key)):
            plan.writes[key] = value


def _report_unfinished_run(plan: RecoveryPlan, run: Run) -> None:
    status = run.status
    if run.spec.is_workflow and status.state != "PENDING":
        if status.is_in_doubt:
            _report(plan, run, "in_doubt", "starts no further step; it waits for a decision")
        else:
            _report(plan, run, "continues", "continues with its steps")
    elif not status.is_in_doubt:
        where = f"on executor {status.executor}" if status.state in DISPATCHED_STATES else "to wait"
        _report(plan, run, "continues", f"continues {where}")
    elif status.state == "PENDING":
        _report(plan, run, "in_doubt", "may have run since; it waits for a decision")
    else:
        fate = "waits for a decision" if run.spec.task.on_lost == "keep" else "ends as LOST"
        _report(plan, run, "in_doubt", f"{fate} unless executor {status.executor} knows it")


def _report(plan: RecoveryPlan, run: Run, outcome: Outcome, message: str) -> None:
    plan.report("run", run.metadata.name, outcome, f"job {run.spec.job}: {message}")


def _plan_slots(rollback: Rollback, unfinished: Iterable[Run], plan: RecoveryPlan) -> None:
    """Plan to rebuild the keys that enforce concurrency limits, from the unfinished runs."""
    plan.writes |= dict.fromkeys(rows_with_prefix(SLOTS_PREFIX, rollback.restored))
    for run in unfinished:
        for slot in run.status.slots:
            plan.writes[SLOTS_PREFIX + slot.encode()] = run.metadata.name.encode()


def _plan_schedule_repair(rollback: Rollback, key: bytes, value: bytes, plan: RecoveryPlan) -> None:
    """Keep a schedule from launching again for a time that may already have had its run."""
    schedule = _try_decode_json(value, Schedule)
    if schedule is None:
        return
    later = _try_decode_json((rollback.later or {}).get(key, b""), Schedule)
    changed = restored = _with_later_pause(rollback, schedule, later, plan)
    if later is not None and later.status.decided_until > schedule.status.decided_until:
        changed = replace(changed, status=later.status)
    is_known = rollback.is_complete and later is not None and later.spec == schedule.spec
    if not is_known and (due := _format_due_launch_time(changed, rollback.now)):
        reason = f"it may have run before the {rollback.cause}"
        status = replace(
            changed.status, decided_until=due, last_time=due, last_run="", last_reason=reason
        )
        changed = replace(changed, status=status)
        message = f"job {schedule.spec.job}: no run starts for {due} or earlier, {reason}"
        plan.report("schedule", schedule.metadata.name, "skipped", message)
    elif changed is not restored:
        message = f"job {schedule.spec.job}: times up to {changed.status.decided_until} are done"
        plan.report("schedule", schedule.metadata.name, "continues", message)
    if changed is not schedule:
        plan.writes[key] = _encode_keeping_unknown_fields(value, schedule, changed)


def _with_later_pause(
    rollback: Rollback, schedule: Schedule, later: Schedule | None, plan: RecoveryPlan
) -> Schedule:
    """Keep a later pause: the job may be what the restore undoes. Report what starts or stops."""
    name, spec = schedule.metadata.name, schedule.spec
    if later is not None and later.spec.paused != spec.paused:
        message = f"job {spec.job}: it is paused until `decube jobs schedule resume {name}`"
        plan.report("schedule", name, "skipped", message)
        return replace(schedule, spec=replace(spec, paused=True))
    if later is None and rollback.is_complete and not spec.paused:
        plan.report("schedule", name, "continues", f"job {spec.job}: it comes back, and is active")
    return schedule


def _format_due_launch_time(schedule: Schedule, now: datetime) -> str:
    try:
        due = due_time(schedule, now)
    except ValueError, TypeError, DecubeError:
        return ""  # the timer cannot start it either
    return "" if due is None else rfc3339(due.astimezone(now.tzinfo))


def _plan_notification_cleanup(rollback: Rollback, plan: RecoveryPlan) -> None:
    """Plan to drop probably sent notifications after a restore; a failover keeps them.

    Those of a loss stay: they wait on purpose, and the sender drops them if the loss is over.
    """
    if rollback.cause == "promotion":
        return
    newest = rollback.restored if rollback.later is None else rollback.later
    unsent = {
        key: value
        for key, value in rows_with_prefix(_OUTBOX, newest).items()
        if rollback.is_complete or _announces_loss(key)
    }
    plan.writes |= unsent
    for key in rows_with_prefix(_OUTBOX, rollback.restored).keys() - unsent.keys():
        plan.writes[key] = None
        if not rollback.is_complete:
            message = "may have been sent since, and is not sent again"
            plan.report("notification", key_suffix(key, _OUTBOX), "skipped", message)


def _announces_loss(key: bytes) -> bool:
    try:
        return parse_outbox_key(key).is_loss
    except ValueError:
        return False  # The sender cannot read it either.


def _finished_run_key(key: bytes) -> bytes:
    return _FINISHED + key.removeprefix(_RUNS)


def _try_decode_json[T](value: bytes, kind: type[T]) -> T | None:
    try:
        return msgspec.json.decode(value, type=kind)
    except msgspec.DecodeError:
        return None


def _encode_keeping_unknown_fields[T](value: bytes, old: T, new: T) -> bytes:
    """Encode a changed object, preserving the fields that only a newer release knows."""
    old_json, new_json = (
        msgspec.json.decode(msgspec.json.encode(version)) for version in (old, new)
    )
    return msgspec.json.encode(keep_unknown_fields(msgspec.json.decode(value), old_json, new_json))
