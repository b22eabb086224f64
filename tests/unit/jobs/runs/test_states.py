"""The states of a run: every event in every state."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta
from typing import TYPE_CHECKING

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from decube.jobs.protocol import Report
from decube.jobs.runs.states import (
    StaleAttempt,
    apply_executor_lost,
    apply_executor_shutdown,
    apply_report,
    assign,
    cancel,
    is_finished,
    resume,
)
from decube.jobs.runs.types import ATTEMPTS_KEPT_MAX, Run, RunSpec
from decube.jobs.types import Retries, Task
from decube.model.metadata import ObjectMeta
from decube.model.names import Name

if TYPE_CHECKING:
    from decube.jobs.types import OnLost

NOW = datetime(2026, 1, 1, tzinfo=UTC)
ONCE = Retries()
ID = "1851234567890123456"


def a_run(on_lost: OnLost | None = "retry", retries: Retries = ONCE) -> Run:
    task = Task(command=("true",), on_lost=on_lost, retries=retries)
    return Run(ObjectMeta(name=Name(ID)), RunSpec(job="a", task=task))


def on(run: Run, session: str = "s1") -> Run:
    return assign(run, executor="e1", session=session, now=NOW)


def report(run: Run, state: str, session: str = "s1", code: int | None = None) -> Run:
    report = Report(run=ID, attempt=run.status.attempt, state=state, exit_code=code)  # type: ignore[arg-type]
    return apply_report(run, report, session, NOW)


def test_a_run_succeeds() -> None:
    run = report(report(on(a_run()), "RUNNING"), "SUCCEEDED", code=0)
    status = run.status
    assert (status.state, status.exit_code, status.attempt) == ("SUCCEEDED", 0, 1)
    assert is_finished(run)


def test_a_report_of_an_earlier_attempt_or_session_changes_nothing() -> None:
    first = report(on(a_run()), "RUNNING")
    second = on(apply_executor_lost(first, "s1", NOW, "gone"), "s2")
    old = Report(run=ID, attempt=1, state="SUCCEEDED", exit_code=0)
    with pytest.raises(StaleAttempt):
        apply_report(second, old, "s1", NOW)
    with pytest.raises(StaleAttempt):
        apply_report(second, old, "s2", NOW)
    with pytest.raises(StaleAttempt):
        report(second, "SUCCEEDED", session="s1")


def test_a_repeated_report_changes_nothing_and_another_result_is_stale() -> None:
    ended = report(on(a_run()), "FAILED", code=3)
    assert report(ended, "FAILED", code=3) is ended
    with pytest.raises(StaleAttempt):
        report(ended, "SUCCEEDED", code=0)


@pytest.mark.parametrize(
    ("sent", "kept"),
    [
        ("2025-12-31T23:59:59.500000Z", "2025-12-31T23:59:59.500000Z"),
        ("2026-01-01T00:30:00+01:00", "2025-12-31T23:30:00.000000Z"),
        ("2040-01-01T00:00:00.000000Z", "2026-01-01T00:00:00.000000Z"),
        ("2025-12-31T23:59:59", "2026-01-01T00:00:00.000000Z"),
        ("yesterday", "2026-01-01T00:00:00.000000Z"),
    ],
)
def test_the_clock_of_an_executor_can_be_wrong(sent: str, kept: str) -> None:
    """A run that seemed to end in the future was not removed from the history before."""
    ended = Report(run=ID, attempt=1, state="SUCCEEDED", finished_at=sent)
    assert apply_report(on(a_run()), ended, "s1", NOW).status.finished_at == kept


def test_a_run_that_waits_for_its_next_attempt_names_the_server_with_its_log() -> None:
    """Other servers showed an empty log until the next attempt began."""
    running = assign(a_run(), executor="e1", session="s1", now=NOW, server="node-1")
    waiting = apply_executor_lost(running, "s1", NOW, "gone")
    assert (waiting.status.state, waiting.status.server) == ("PENDING", "node-1")


def test_a_failure_is_retried_with_a_growing_delay() -> None:
    run = a_run(retries=Retries(max=2, delay_seconds=10, delay_seconds_max=15))
    delays = []
    for _ in range(2):
        run = report(on(run), "FAILED", code=1)
        assert run.status.state == "PENDING"
        delays.append(datetime.fromisoformat(run.status.not_before) - NOW)
    assert delays == [timedelta(seconds=10), timedelta(seconds=15)]
    run = report(on(run), "FAILED", code=1)
    assert (run.status.state, run.status.attempt) == ("FAILED", 3)
    assert [attempt.exit_code for attempt in run.status.attempts] == [1, 1]


@pytest.mark.parametrize(
    ("retries", "state"),
    [
        (ONCE, "LOST"),
        (Retries(max=1, exit_codes=(75,)), "LOST"),
        (Retries(max=1), "PENDING"),
        (Retries(lost_max=5), "PENDING"),
    ],
)
def test_by_default_only_a_job_with_retries_starts_twice(retries: Retries, state: str) -> None:
    """A payment was repeated when its executor was restarted."""
    running = report(on(a_run(None, retries)), "RUNNING")
    stopped = apply_executor_shutdown(running, "s1", NOW)
    for run in (apply_executor_lost(running, "s1", NOW, "gone"), report(running, "LOST"), stopped):
        assert run.status.state == state
        assert ("does not start twice" in run.status.reason) == (state == "LOST")


def test_a_run_that_never_reached_a_stopped_executor_is_not_lost() -> None:
    assert apply_executor_shutdown(on(a_run(None)), "s1", NOW).status.state == "PENDING"


def test_a_job_that_ends_its_executors_is_not_retried_forever() -> None:
    """It ended one executor after the other."""
    run = a_run(retries=Retries(lost_max=4, delay_seconds=10, delay_seconds_max=15))
    delays = []
    for number in range(1, 4):
        run = apply_executor_lost(on(run), "s1", NOW, "gone")
        assert (run.status.state, run.status.reason) == ("PENDING", f"gone ({number} of 4)")
        delays.append(run.status.not_before[17:19])
    assert delays == ["", "10", "15"]
    assert report(on(run), "LOST").status.not_before == ""
    run = apply_executor_lost(on(run), "s1", NOW, "gone")
    assert (run.status.state, run.status.attempt) == ("LOST", 4)
    assert is_finished(run)


def test_only_the_named_exit_codes_are_retried() -> None:
    run = on(a_run(retries=Retries(max=5, exit_codes=(75,))))
    assert report(run, "FAILED", code=1).status.state == "FAILED"
    assert report(run, "FAILED", code=75).status.state == "PENDING"


@pytest.mark.parametrize(
    ("policy", "state"), [("retry", "PENDING"), ("fail", "LOST"), ("keep", "LOST")]
)
def test_the_job_decides_what_follows_a_lost_executor(policy: OnLost, state: str) -> None:
    run = apply_executor_lost(report(on(a_run(policy)), "RUNNING"), "s1", NOW, "gone")
    assert run.status.state == state
    assert is_finished(run) == (policy == "fail")


@pytest.mark.parametrize(
    ("policy", "state"), [("retry", "PENDING"), ("fail", "LOST"), ("keep", "LOST")]
)
def test_the_job_decides_what_follows_a_stopped_executor(policy: OnLost, state: str) -> None:
    """The runs said that their executor was lost."""
    run = report(report(on(a_run(policy)), "RUNNING"), "LOST")
    assert (run.status.state, run.status.reason) == (state, "executor e1 was stopped")
    assert is_finished(run) == (policy != "retry")
    if policy == "retry":
        with pytest.raises(StaleAttempt):
            report(run, "LOST")
    else:
        assert report(run, "LOST") is run


def test_a_kept_run_goes_on_when_its_executor_returns() -> None:
    run = apply_executor_lost(report(on(a_run("keep")), "RUNNING"), "s1", NOW, "gone")
    back = resume(run, "s2")
    assert back.status.state == "RUNNING"
    assert report(back, "SUCCEEDED", session="s2", code=0).status.attempt == 1


def test_a_cancelled_run_is_never_started_again() -> None:
    waiting = cancel(a_run(), "ada", NOW)
    assert waiting.status.state == "CANCELLED"
    running = cancel(report(on(a_run()), "RUNNING"), "ada", NOW)
    assert running.status.state == "RUNNING"
    assert cancel(running, "bob", NOW) is running
    assert apply_executor_lost(running, "s1", NOW, "gone").status.state == "CANCELLED"
    assert report(running, "PENDING").status.state == "CANCELLED"
    assert report(running, "SUCCEEDED", code=0).status.state == "SUCCEEDED"


def test_an_administrator_ends_a_kept_run() -> None:
    run = apply_executor_lost(report(on(a_run("keep")), "RUNNING"), "s1", NOW, "gone")
    assert cancel(run, "ada", NOW).status.state == "CANCELLED"


@settings(max_examples=200, derandomize=True)
@given(
    st.lists(st.sampled_from(["assign", "run", "succeed", "fail", "lose", "cancel", "back"])),
    st.sampled_from(["retry", "fail", "keep"]),
)
def test_attempts_only_count_up_and_a_final_state_stays(events: list[str], policy: OnLost) -> None:
    run = a_run(policy, Retries(max=3))
    for number, event in enumerate(events):
        session = run.status.session
        steps = {
            "assign": lambda run, number=number: on(run, f"s{number}"),
            "run": lambda run, session=session: report(run, "RUNNING", session),
            "succeed": lambda run, session=session: report(run, "SUCCEEDED", session, 0),
            "fail": lambda run, session=session: report(run, "FAILED", session, 1),
            "lose": lambda run, session=session: apply_executor_lost(run, session, NOW, "gone"),
            "cancel": lambda run: cancel(run, "ada", NOW),
            "back": lambda run, session=session: resume(run, session),
        }
        try:
            after = steps[event](run)
        except StaleAttempt:
            continue
        assert after.status.attempt >= run.status.attempt
        assert len(after.status.attempts) <= ATTEMPTS_KEPT_MAX
        if is_finished(run):
            assert after is run
        run = after
