"""The state machine of a run: pure functions from a run and an event to the new run.

    PENDING -> ASSIGNED -> RUNNING -> SUCCEEDED, FAILED, CANCELLED or TIMED_OUT
       ^          |           |
       +----------+-----------+  retried, handed back, or its executor was lost

A transition that does not apply returns its argument. A report on an earlier attempt raises
`StaleAttempt`. After a rollback of the store, a run *in doubt* is never assigned again; see
`mark_in_doubt`.
"""

from __future__ import annotations

from datetime import UTC, datetime, timedelta
from functools import lru_cache
from typing import TYPE_CHECKING, Final

from msgspec.structs import replace

from decube.jobs.runs.types import ATTEMPTS_KEPT_MAX, Attempt, Run, RunStatus, State
from decube.kit.errors import Conflict
from decube.model.timestamps import rfc3339_micro

if TYPE_CHECKING:
    from decube.jobs.protocol import Report

DISPATCHED_STATES: Final = frozenset({"ASSIGNED", "RUNNING", "LOST"})
"""The states in which an executor has the run, or may still have it."""
_REPORTED_STATES: Final = frozenset({"SUCCEEDED", "FAILED", "TIMED_OUT"})
"""The terminal states that only the executor's own report causes."""
_FAILED_STATES: Final = frozenset({"FAILED", "TIMED_OUT"})
_DECISION_HINT: Final = "decide with `decube jobs retry` or `decube jobs cancel`"
_RECREATED_NOTE: Final = (
    "recreated after the store went back in time; if it was in a workflow, it is only one step"
)
_timestamp_of: Final = lru_cache(maxsize=1)(rfc3339_micro)
"""All runs of a batch change at the same time."""


class StaleAttempt(Conflict):
    """The update refers to an attempt that is no longer the run's current one."""


def is_finished(run: Run) -> bool:
    """Return whether a run is in a terminal state."""
    return bool(run.status.finished_at)


def is_dispatched(run: Run) -> bool:
    """Return whether an executor has a run, or may still have it."""
    return run.status.state in DISPATCHED_STATES and not is_finished(run)


def is_kept_as_lost(run: Run) -> bool:
    """Return whether a run is LOST, but still waits for its executor."""
    return run.status.state == "LOST" and not is_finished(run)


def assign(  # noqa: PLR0913 - the fields of one attempt
    run: Run,
    *,
    executor: str,
    session: str,
    now: datetime,
    slots: tuple[str, ...] = (),
    server: str = "",
) -> Run:
    """Assign a pending run to an executor, as a new attempt. Raises `StaleAttempt` otherwise.

    `server` is the server that the executor talks to, which will receive the log.
    """
    status = run.status
    if status.state != "PENDING":
        raise StaleAttempt(f"run {run.metadata.name} is {status.state}")
    if status.is_in_doubt:
        raise StaleAttempt(f"run {run.metadata.name} waits for a decision")
    return _with_status(
        run,
        RunStatus(
            state="ASSIGNED",
            attempt=status.attempt + 1,
            executor=executor,
            session=session,
            assigned_at=_timestamp_of(now),
            failures=status.failures,
            losses=status.losses,
            attempts=status.attempts,
            slots=slots,
            server=server,
        ),
    )


def apply_report(run: Run, report: Report, session: str, now: datetime, server: str = "") -> Run:
    """Apply an executor's status report to a run, idempotently. Raises `StaleAttempt`."""
    status = run.status
    is_repeated = status.state in _REPORTED_STATES and report.state == status.state
    if report.attempt != status.attempt or (session != status.session and not is_repeated):
        raise StaleAttempt(f"attempt {report.attempt} of run {run.metadata.name} is over")
    if report.state == status.state:
        return run
    if not is_dispatched(run):
        raise StaleAttempt(f"run {run.metadata.name} is {status.state}")
    if server and server != status.server:
        run = _with_status(run, replace(status, server=server))
        status = run.status
    started_at = _clamp_timestamp(report.started_at, now) or status.started_at
    if report.state == "RUNNING":
        return _with_status(run, replace(status, state="RUNNING", started_at=started_at, reason=""))
    if report.state == "PENDING":
        return _requeue_run(run, _close_attempt(run, "LOST", now, reason="it was handed back"), now)
    if report.state == "LOST":
        return _apply_stop_by_executor(run, now)
    last_attempt = Attempt(
        number=status.attempt,
        state=report.state,
        executor=status.executor,
        started_at=started_at,
        finished_at=_clamp_timestamp(report.finished_at, now) or _timestamp_of(now),
        exit_code=report.exit_code,
        reason=report.reason,
    )
    if _should_retry(run, last_attempt):
        return _requeue_run(run, last_attempt, now, is_failure=True)
    return _finish_run(run, last_attempt)


def block(run: Run, reason: str, until: datetime) -> Run:
    """Delay a pending run that lacks a prerequisite, such as a secret."""
    status = run.status
    if status.state != "PENDING" or status.is_in_doubt:
        return run
    not_before = rfc3339_micro(until)
    return _with_status(run, replace(status, reason=reason, not_before=not_before, is_blocked=True))


def unblock(run: Run) -> Run:
    """Make a blocked run eligible for dispatch at once."""
    status = run.status
    if status.state != "PENDING" or not status.is_blocked:
        return run
    return _with_status(run, replace(status, reason="", not_before="", is_blocked=False))


def explain_assignment(run: Run, attempt: int, reason: str) -> Run:
    """Record why an unconfirmed assignment cannot be resent; "" once it can."""
    status = run.status
    if status.state != "ASSIGNED" or status.attempt != attempt or status.reason == reason:
        return run
    return _with_status(run, replace(status, reason=reason))


def fail_pending(run: Run, reason: str, now: datetime) -> Run:
    """Fail a pending run that can never start."""
    if run.status.state != "PENDING":
        return run
    return _finish_run(run, _close_attempt(run, "FAILED", now, reason=reason))


def give_up_pending(run: Run, reason: str, now: datetime) -> Run:
    """End a pending run as LOST, because the only executor that may take it stays away."""
    if run.status.state != "PENDING":
        return run
    return _finish_run(run, _close_attempt(run, "LOST", now, reason=reason))


def apply_executor_lost(run: Run, session: str, now: datetime, reason: str) -> Run:
    """Apply the job's `on_lost` policy to a run whose executor's session has expired."""
    if not _is_active_in_session(run, session):
        return run
    # An assigned run may have started: the report can be lost with the executor.
    status, policy = run.status, run.spec.task.loss_policy
    if status.is_in_doubt:
        reason = "its result is unknown: the store went back in time, and no executor knows it"
    if policy == "keep":
        return _keep_as_lost(run, reason, now)
    if status.cancelled_by or status.is_in_doubt or policy == "fail":
        return _finish_as_lost(run, reason, now)
    losses, losses_max = status.losses + 1, run.spec.task.retries.losses_max
    if losses_max:
        reason = f"{reason} ({losses} of {losses_max})"
    last_attempt = _close_attempt(run, "LOST", now, reason=reason)
    return (
        _finish_run(run, last_attempt)
        if losses == losses_max
        else _requeue_run(run, last_attempt, now, is_loss=True)
    )


def apply_executor_shutdown(run: Run, session: str, now: datetime) -> Run:
    """Apply the job's `on_lost` policy to a run whose executor shut down gracefully."""
    if not _is_active_in_session(run, session):
        return run
    if run.spec.task.on_lost == "keep":
        return _keep_as_lost(run, _stop_reason(run.status.executor), now)
    # It has sent all its reports, so a run that is only assigned has never arrived there.
    is_untouched = run.status.state == "ASSIGNED" and not run.status.is_in_doubt
    return _apply_stop_by_executor(run, now, is_untouched=is_untouched)


def _finish_as_lost(run: Run, reason: str, now: datetime) -> Run:
    """Finish a run that may have done part of its work, and say why it is not repeated."""
    status = run.status
    if not (run.spec.task.on_lost or status.cancelled_by or status.is_in_doubt):
        reason += "; without `on_lost: retry`, a job does not start twice"
    return _finish_without_result(run, _close_attempt(run, "LOST", now, reason=reason))


def _keep_as_lost(run: Run, reason: str, now: datetime) -> Run:
    status = replace(run.status, state="LOST", reason=reason, lost_at=_timestamp_of(now))
    return _with_status(run, status)


def _is_active_in_session(run: Run, session: str) -> bool:
    return run.status.state in ("ASSIGNED", "RUNNING") and run.status.session == session


def _apply_stop_by_executor(run: Run, now: datetime, *, is_untouched: bool = False) -> Run:
    """Requeue or finish a run that its executor stopped while shutting down."""
    reason = _stop_reason(run.status.executor)
    if run.spec.task.loss_policy != "retry" and not is_untouched:
        return _finish_as_lost(run, reason, now)
    return _requeue_run(run, _close_attempt(run, "LOST", now, reason=reason), now)


def _stop_reason(executor: str) -> str:
    return f"executor {executor} was stopped"


def resume(run: Run, session: str) -> Run:
    """Move a run to the new session of its reconnected executor. Raises `StaleAttempt`.

    A run whose end was already reported is accepted unchanged: its log may still be uploading.
    """
    status = run.status
    if status.state in _REPORTED_STATES:
        return run
    if not is_dispatched(run):
        raise StaleAttempt(f"run {run.metadata.name} is {status.state}")
    state = "RUNNING" if status.state == "LOST" else status.state
    return _with_status(
        run, replace(status, state=state, session=session, reason="", is_restored=False)
    )


def mark_restored(run: Run) -> Run:
    """Mark a dispatched run as waiting for its executor to reconnect after a store rollback."""
    is_restored = run.status.state in DISPATCHED_STATES and not run.spec.is_workflow
    return _with_status(run, replace(run.status, is_restored=is_restored))


def mark_in_doubt(run: Run, cause: str) -> Run:
    """Mark a run's state as uncertain: a store rollback may have lost its start or its end."""
    status = mark_restored(run).status
    if status.state == "PENDING":
        reason = f"it may have run before the {cause}: {_DECISION_HINT}"
        status = replace(status, reason=reason, not_before="", is_blocked=False)
    return _with_status(run, replace(status, is_in_doubt=True))


def awaited_approvals(run: Run) -> list[str]:
    """Return the steps of a workflow on which somebody can decide now."""
    status = run.status
    if status.finished_at or status.cancelled_by or status.is_in_doubt:
        return []
    return [step.name for step in status.steps if step.state == "AWAITING_APPROVAL"]


def awaits_decision(run: Run) -> bool:
    """Return whether a run left uncertain by a store rollback awaits a user or its executor."""
    status = run.status
    is_idle = status.state in ("PENDING", "LOST") or run.spec.is_workflow
    return status.is_in_doubt and is_idle and not is_finished(run)


def can_be_adopted(run: Run, attempt: int) -> bool:
    """Return whether an attempt may be the current one of a run left uncertain by a rollback."""
    status = run.status
    first = status.attempt + (status.state == "PENDING")
    return status.is_in_doubt and not is_finished(run) and attempt >= first


def adopt(  # noqa: PLR0913 - the fields of one attempt
    run: Run,
    *,
    attempt: int,
    executor: str,
    session: str,
    server: str,
    now: datetime,
    slots: tuple[str, ...],
) -> Run:
    """Give a run left uncertain by a store rollback the attempt that an executor still runs."""
    if not can_be_adopted(run, attempt):
        return run
    status = _with_current_attempt(run, attempt, executor).status
    timestamp = _timestamp_of(now)
    return _with_status(
        run,
        replace(
            status,
            state="RUNNING",
            session=session,
            server=server,
            assigned_at=status.assigned_at or timestamp,
            started_at=status.started_at or timestamp,
            slots=slots,
        ),
    )


def replay_result(
    run: Run, *, report: Report, executor: str, now: datetime, is_notified: bool
) -> Run:
    """Apply the result that an executor remembers to a run left uncertain by a store rollback.

    If the result calls for a retry, the run stays in doubt: the retry may have run elsewhere.
    """
    if report.state not in _REPORTED_STATES or not can_be_adopted(run, report.attempt):
        return run
    run = _with_current_attempt(run, report.attempt, executor)
    run = _with_status(run, replace(run.status, state="RUNNING", is_notified=is_notified))
    run = apply_report(run, report, run.status.session, now)
    return run if is_finished(run) else mark_in_doubt(run, "store went back in time")


def _with_current_attempt(run: Run, attempt: int, executor: str) -> Run:
    """Clear a run's rollback flags, and set its current attempt and executor."""
    status = run.status
    if attempt != status.attempt:
        status = replace(status, attempt=attempt, assigned_at="", started_at="")
    return _with_status(
        run, replace(status, executor=executor, reason="", is_restored=False, is_in_doubt=False)
    )


def supersede(run: Run, user: str, now: datetime) -> Run:
    """Finish a run left uncertain by a rollback as LOST, for a user's retry. Raises `Conflict`."""
    if not awaits_decision(run):
        raise Conflict(f"run {run.metadata.name} does not wait for a decision any more")
    reason = f"its result is unknown, and {user} has started it again"
    return _finish_run(run, _close_attempt(run, "LOST", now, reason=reason))


def cancel(run: Run, user: str, now: datetime, *, is_forced: bool = False) -> Run:
    """Cancel a run: at once if it is not active, otherwise once its executor has stopped it.

    A workflow ends with its steps. If `is_forced`, those that clean up are cancelled too. Repeating
    a cancellation changes nothing, because clients retry requests.
    """
    if is_forced and run.spec.is_workflow and not (is_finished(run) or run.status.is_aborted):
        run = _with_status(run, replace(run.status, is_aborted=True))
    status = run.status
    if is_finished(run) or (status.cancelled_by and status.state != "LOST"):
        return run
    run = _with_status(run, replace(status, cancelled_by=user))
    if status.state in ("ASSIGNED", "RUNNING"):
        return run
    return _finish_run(run, _close_attempt(run, "CANCELLED", now, reason=f"cancelled by {user}"))


def _close_attempt(run: Run, state: State, now: datetime, *, reason: str) -> Attempt:
    """Return the record of the run's current attempt, ending now in `state`."""
    status = run.status
    return Attempt(
        number=status.attempt,
        state=state,
        executor=status.executor,
        started_at=status.started_at,
        finished_at=_timestamp_of(now),
        reason=reason,
    )


def _clamp_timestamp(timestamp: str, now: datetime) -> str:
    """Cap an executor's timestamp at `now`, since its clock may be wrong; "" if it is invalid.

    A finish time in the future would keep the run in the history until then.
    """
    if not timestamp:
        return ""
    try:
        return rfc3339_micro(min(datetime.fromisoformat(timestamp), now).astimezone(UTC))
    except ValueError, TypeError, OverflowError:
        return ""


def _should_retry(run: Run, last_attempt: Attempt) -> bool:
    retries = run.spec.task.retries
    if last_attempt.state not in _FAILED_STATES or run.status.cancelled_by:
        return False
    if retries.exit_codes and last_attempt.exit_code not in retries.exit_codes:
        return False
    return run.status.failures < retries.max


def _requeue_run(
    run: Run,
    last_attempt: Attempt,
    now: datetime,
    *,
    is_failure: bool = False,
    is_loss: bool = False,
) -> Run:
    """Requeue a run for its next attempt, or finish it if it was cancelled.

    Exponential backoff applies after each failure, and after each lost executor but the first.
    """
    status, retries = run.status, run.spec.task.retries
    if status.cancelled_by:
        return _finish_without_result(run, last_attempt)
    not_before = ""
    if is_failure or (is_loss and status.losses):
        doublings = status.failures if is_failure else status.losses - 1
        doubled = retries.delay_seconds << min(doublings, 32)
        delay = timedelta(seconds=min(doubled, retries.delay_seconds_max))
        not_before = rfc3339_micro(now + delay)
    return _with_status(
        run,
        RunStatus(
            attempt=status.attempt,
            reason=last_attempt.reason,
            failures=status.failures + is_failure,
            losses=status.losses + is_loss,
            not_before=not_before,
            attempts=_append_attempt(status, last_attempt),
            server=status.server,  # keeps the log until the next attempt
        ),
    )


def _finish_without_result(run: Run, last_attempt: Attempt) -> Run:
    """Finish a run whose attempt has no result, as CANCELLED if a user cancelled it."""
    return _finish_run(
        run, replace(last_attempt, state="CANCELLED") if run.status.cancelled_by else last_attempt
    )


def _finish_run(run: Run, last_attempt: Attempt) -> Run:
    """Finish a run with the result of its last attempt, and free its concurrency quota."""
    status, reason = run.status, last_attempt.reason
    if run.spec.is_recreated:
        reason = "; ".join(filter(None, (reason, _RECREATED_NOTE)))
    return _with_status(
        run,
        replace(
            status,
            state=last_attempt.state,
            started_at=last_attempt.started_at,
            finished_at=last_attempt.finished_at,
            exit_code=last_attempt.exit_code,
            reason=reason,
            not_before="",
            slots=(),
        ),
    )


def _append_attempt(status: RunStatus, last_attempt: Attempt) -> tuple[Attempt, ...]:
    """Append to the bounded attempt history, which keeps the first and the latest attempts."""
    attempts = (*status.attempts, last_attempt)
    return attempts if len(attempts) <= ATTEMPTS_KEPT_MAX else (attempts[0], *attempts[2:])


def _with_status(run: Run, status: RunStatus) -> Run:
    return replace(run, status=status)
