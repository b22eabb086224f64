"""The states of a run, and what each event changes. Pure functions.

    PENDING -> ASSIGNED -> RUNNING -> SUCCEEDED, FAILED, CANCELLED or TIMED_OUT
       ^          |           |
       +----------+-----------+  retried, handed back, or its executor was lost

After a rollback of the store, a run *in doubt* takes no way back to ASSIGNED: see `in_doubt`.

A function that returns the run it got changes nothing. `Stale` refuses a report about another
attempt: somebody else decides about the run now.
"""

from __future__ import annotations

from datetime import UTC, datetime, timedelta
from typing import TYPE_CHECKING, Final

from msgspec.structs import replace

from decube.kit.errors import Conflict
from decube.model.timestamps import rfc3339_micro
from decube.parts.jobs.runs.types import ATTEMPTS_KEPT_MAX, Attempt, Run, RunStatus

if TYPE_CHECKING:
    from decube.parts.jobs.protocol import Report
    from decube.parts.jobs.runs.types import State

HELD: Final = frozenset({"ASSIGNED", "RUNNING", "LOST"})
"""States of a run that an executor has, or may still have."""
_REPORTED: Final = frozenset({"SUCCEEDED", "FAILED", "TIMED_OUT"})
"""Final states that only the executor's own report causes."""
_FAILURES: Final = frozenset({"FAILED", "TIMED_OUT"})
_DECIDE: Final = "decide with `decube jobs retry` or `decube jobs cancel`"


class Stale(Conflict):
    """The report is about an attempt that is over."""


def is_finished(run: Run) -> bool:
    """Return whether the run has its final state."""
    return bool(run.status.finished_at)


def assigned(  # noqa: PLR0913 - the facts of one start
    run: Run,
    *,
    executor: str,
    session: str,
    now: datetime,
    slots: tuple[str, ...] = (),
    server: str = "",
) -> Run:
    """Give a waiting run to an executor. Raises `Stale` if it does not wait any more.

    `server` is the one that the executor uses, which has the log.
    """
    status = run.status
    if status.state != "PENDING":
        raise Stale(f"run {run.metadata.name} is {status.state}")
    if status.is_in_doubt:
        raise Stale(f"run {run.metadata.name} waits for a decision")
    return _with(
        run,
        RunStatus(
            state="ASSIGNED",
            attempt=status.attempt + 1,
            executor=executor,
            session=session,
            assigned_at=rfc3339_micro(now),
            failures=status.failures,
            losses=status.losses,
            attempts=status.attempts,
            slots=slots,
            server=server,
        ),
    )


def reported(run: Run, report: Report, session: str, now: datetime, server: str = "") -> Run:
    """Apply an executor's report. A repeated one changes nothing. Raises `Stale`."""
    status = run.status
    is_repeated = status.state in _REPORTED and report.state == status.state
    if report.attempt != status.attempt or (session != status.session and not is_repeated):
        raise Stale(f"attempt {report.attempt} of run {run.metadata.name} is over")
    if report.state == status.state:
        return run
    if is_finished(run) or status.state not in HELD:
        raise Stale(f"run {run.metadata.name} is {status.state}")
    if server and server != status.server:
        run = _with(run, replace(status, server=server))
        status = run.status
    started_at = _moment(report.started_at, now) or status.started_at
    if report.state == "RUNNING":
        return _with(run, replace(status, state="RUNNING", started_at=started_at))
    if report.state == "PENDING":
        return _again(run, _attempt(run, "LOST", now, reason="it was handed back"), now)
    if report.state == "LOST":
        return _stopped(run, now)
    ended = Attempt(
        number=status.attempt,
        state=report.state,
        executor=status.executor,
        started_at=started_at,
        finished_at=_moment(report.finished_at, now) or rfc3339_micro(now),
        exit_code=report.exit_code,
        reason=report.reason,
    )
    if _is_retried(run, ended):
        return _again(run, ended, now, is_failure=True)
    return _ended(run, ended)


def delayed(run: Run, reason: str, until: datetime) -> Run:
    """Let a waiting run wait longer, because something is missing."""
    status = run.status
    if status.state != "PENDING" or status.is_in_doubt:
        return run
    not_before = rfc3339_micro(until)
    return _with(run, replace(status, reason=reason, not_before=not_before, is_blocked=True))


def unblocked(run: Run) -> Run:
    """Let a run try again at once that waited for something."""
    status = run.status
    if status.state != "PENDING" or not status.is_blocked:
        return run
    return _with(run, replace(status, reason="", not_before="", is_blocked=False))


def impossible(run: Run, reason: str, now: datetime) -> Run:
    """End a waiting run that can never start."""
    if run.status.state != "PENDING":
        return run
    return _ended(run, _attempt(run, "FAILED", now, reason=reason))


def lost(run: Run, session: str, now: datetime, reason: str) -> Run:
    """Apply the job's policy after an executor's session was lost."""
    if not _is_held(run, session):
        return run
    # An assigned run may have started: the report can be lost with the executor.
    status, policy = run.status, run.spec.task.on_lost
    if status.is_in_doubt:
        reason = "its result is unknown: the store went back in time, and no executor knows it"
    if policy == "keep":
        return _with(run, replace(status, state="LOST", reason=reason))
    if status.cancelled_by or status.is_in_doubt or policy == "fail":
        return _over(run, _attempt(run, "LOST", now, reason=reason))
    losses, most = status.losses + 1, run.spec.task.retries.lost_max
    if most:
        reason = f"{reason} ({losses} of {most})"
    ended = _attempt(run, "LOST", now, reason=reason)
    return _ended(run, ended) if losses == most else _again(run, ended, now, is_loss=True)


def left(run: Run, session: str, now: datetime) -> Run:
    """Apply the job's policy to a run that an executor still had when it was stopped in order."""
    if not _is_held(run, session):
        return run
    if run.spec.task.on_lost == "keep":
        reason = _stop_reason(run.status.executor)
        return _with(run, replace(run.status, state="LOST", reason=reason))
    return _stopped(run, now)


def _is_held(run: Run, session: str) -> bool:
    return run.status.state in ("ASSIGNED", "RUNNING") and run.status.session == session


def _stopped(run: Run, now: datetime) -> Run:
    """Apply the job's policy after its executor has stopped it, because the executor stops."""
    ended = _attempt(run, "LOST", now, reason=_stop_reason(run.status.executor))
    return _again(run, ended, now) if run.spec.task.on_lost == "retry" else _over(run, ended)


def _stop_reason(executor: str) -> str:
    return f"executor {executor} was stopped"


def returned(run: Run, session: str) -> Run:
    """Continue a run whose executor is back and still has it. Raises `Stale`.

    If the executor had reported the end, it can still have a part of the log.
    """
    status = run.status
    if status.state in _REPORTED:
        return run
    if is_finished(run) or status.state not in HELD:
        raise Stale(f"run {run.metadata.name} is {status.state}")
    state = "RUNNING" if status.state == "LOST" else status.state
    return _with(run, replace(status, state=state, session=session, reason="", is_restored=False))


def restored(run: Run) -> Run:
    """Let a run wait for its executor, whose session a rollback of the store has ended."""
    return _with(run, replace(run.status, is_restored=run.status.state in HELD))


def in_doubt(run: Run, cause: str) -> Run:
    """Mark a run that may have started or ended in the time that a rollback has lost."""
    status = restored(run).status
    if status.state == "PENDING":
        reason = f"it may have run before the {cause}: {_DECIDE}"
        status = replace(status, reason=reason, not_before="", is_blocked=False)
    return _with(run, replace(status, is_in_doubt=True))


def awaits_decision(run: Run) -> bool:
    """Return whether a run is in doubt, and only a user or a returning executor changes that."""
    status = run.status
    return status.is_in_doubt and status.state in ("PENDING", "LOST") and not is_finished(run)


def can_be_adopted(run: Run, attempt: int) -> bool:
    """Return whether a run is in doubt, and an attempt is not known to be over."""
    status = run.status
    first = status.attempt + (status.state == "PENDING")
    return status.is_in_doubt and not is_finished(run) and attempt >= first


def adopted(  # noqa: PLR0913 - the facts of one start
    run: Run,
    *,
    attempt: int,
    executor: str,
    session: str,
    server: str,
    now: datetime,
    slots: tuple[str, ...],
) -> Run:
    """Continue a run in doubt with the attempt that an executor has."""
    if not can_be_adopted(run, attempt):
        return run
    status = _at_attempt(run, attempt, executor).status
    moment = rfc3339_micro(now)
    return _with(
        run,
        replace(
            status,
            state="RUNNING",
            session=session,
            server=server,
            assigned_at=status.assigned_at or moment,
            started_at=status.started_at or moment,
            slots=slots,
        ),
    )


def recalled(run: Run, *, report: Report, executor: str, now: datetime, is_notified: bool) -> Run:
    """Give a run in doubt the result that an executor remembers.

    If that leads to a retry, the run stays in doubt: the retry may have run elsewhere.
    """
    if report.state not in _REPORTED or not can_be_adopted(run, report.attempt):
        return run
    run = _at_attempt(run, report.attempt, executor)
    run = _with(run, replace(run.status, state="RUNNING", is_notified=is_notified))
    run = reported(run, report, run.status.session, now)
    return run if is_finished(run) else in_doubt(run, "store went back in time")


def _at_attempt(run: Run, attempt: int, executor: str) -> Run:
    """Return a run without doubt, at an attempt of an executor."""
    status = run.status
    if attempt != status.attempt:
        status = replace(status, attempt=attempt, assigned_at="", started_at="")
    return _with(
        run, replace(status, executor=executor, reason="", is_restored=False, is_in_doubt=False)
    )


def superseded(run: Run, user: str, now: datetime) -> Run:
    """End a run in doubt that a user starts again. Raises `Conflict` if it is decided."""
    if not awaits_decision(run):
        raise Conflict(f"run {run.metadata.name} does not wait for a decision any more")
    reason = f"its result is unknown, and {user} has started it again"
    return _ended(run, _attempt(run, "LOST", now, reason=reason))


def cancelled(run: Run, user: str, now: datetime) -> Run:
    """Cancel a run: at once if no executor has it, else its executor stops it first."""
    status = run.status
    if is_finished(run) or (status.cancelled_by and status.state != "LOST"):
        return run
    run = _with(run, replace(status, cancelled_by=user))
    if status.state in ("ASSIGNED", "RUNNING"):
        return run
    return _ended(run, _attempt(run, "CANCELLED", now, reason=f"cancelled by {user}"))


def _attempt(run: Run, state: State, now: datetime, *, reason: str) -> Attempt:
    """Return the end of the current attempt."""
    status = run.status
    return Attempt(
        number=status.attempt,
        state=state,
        executor=status.executor,
        started_at=status.started_at,
        finished_at=rfc3339_micro(now),
        reason=reason,
    )


def _moment(text: str, now: datetime) -> str:
    """Return a time of an executor, whose clock can be wrong; "" if it is none.

    One in the future would keep the run in the history until then.
    """
    try:
        return rfc3339_micro(min(datetime.fromisoformat(text), now).astimezone(UTC))
    except (ValueError, TypeError, OverflowError):
        return ""


def _is_retried(run: Run, ended: Attempt) -> bool:
    retries = run.spec.task.retries
    if ended.state not in _FAILURES or run.status.cancelled_by:
        return False
    if retries.exit_codes and ended.exit_code not in retries.exit_codes:
        return False
    return run.status.failures < retries.max


def _again(
    run: Run, ended: Attempt, now: datetime, *, is_failure: bool = False, is_loss: bool = False
) -> Run:
    """Queue a run for its next attempt. A cancelled one ends.

    There is a delay after each failure, and after each lost executor but the first one.
    """
    status, retries = run.status, run.spec.task.retries
    if status.cancelled_by:
        return _over(run, ended)
    not_before = ""
    if is_failure or (is_loss and status.losses):
        doublings = status.failures if is_failure else status.losses - 1
        doubled = retries.delay_seconds << min(doublings, 32)
        delay = timedelta(seconds=min(doubled, retries.delay_seconds_max))
        not_before = rfc3339_micro(now + delay)
    return _with(
        run,
        RunStatus(
            attempt=status.attempt,
            reason=ended.reason,
            failures=status.failures + is_failure,
            losses=status.losses + is_loss,
            not_before=not_before,
            attempts=_kept(status, ended),
            server=status.server,  # it has the log until the next attempt
        ),
    )


def _over(run: Run, ended: Attempt) -> Run:
    """End a run that has no result; one that a user cancelled is CANCELLED."""
    return _ended(run, replace(ended, state="CANCELLED") if run.status.cancelled_by else ended)


def _ended(run: Run, ended: Attempt) -> Run:
    """End a run with the result of its last attempt."""
    status = run.status
    return _with(
        run,
        replace(
            status,
            state=ended.state,
            started_at=ended.started_at,
            finished_at=ended.finished_at,
            exit_code=ended.exit_code,
            reason=ended.reason,
            not_before="",
            slots=(),
        ),
    )


def _kept(status: RunStatus, ended: Attempt) -> tuple[Attempt, ...]:
    """Keep the first attempt and the latest ones."""
    attempts = (*status.attempts, ended)
    return attempts if len(attempts) <= ATTEMPTS_KEPT_MAX else (attempts[0], *attempts[2:])


def _with(run: Run, status: RunStatus) -> Run:
    return replace(run, status=status)
