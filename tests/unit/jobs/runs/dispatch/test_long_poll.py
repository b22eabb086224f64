"""Which of the idle executors are woken for new runs."""

from __future__ import annotations

from decube.jobs.runs.dispatch.long_poll import LongPoll, LongPolls


def _woken(runs: int, *, is_short: bool) -> list[str]:
    """Return the sessions that are woken for a number of runs."""
    waiters = LongPolls()
    idle = [LongPoll({}, name, free=4) for name in "abc"]
    for waiter in idle:
        waiters.join(waiter)
        waiters.mark_idle(waiter)
    for _ in range(runs):
        waiters.wake((), is_short=is_short)
    return [waiter.session for waiter in idle if waiter.woken.is_set()]


def test_each_run_wakes_another_executor() -> None:
    assert _woken(2, is_short=False) == ["a", "b"]


def test_quick_runs_share_an_executor_that_has_room() -> None:
    """Each of many idle executors got one run, and its requests cost more than the run."""
    assert _woken(4, is_short=True) == ["a"]
    assert _woken(5, is_short=True) == ["a", "b"]
