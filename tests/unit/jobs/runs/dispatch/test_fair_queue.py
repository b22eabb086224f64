"""The order in which waiting runs are taken."""

from __future__ import annotations

from random import Random  # noqa: TID251 - with a seed

from decube.jobs.runs.dispatch.fair_queue import FairQueue, QueuePosition, RunConstraints

NO_NEEDS = RunConstraints()


def queue_position(
    user: str = "ada", priority: int = 50, needs: RunConstraints = NO_NEEDS
) -> QueuePosition:
    return QueuePosition(needs, priority, user)


def taken(runs: FairQueue, number: int = 100, **labels: str) -> list[str]:
    return [run_id for run_id, _ in runs.take(labels, number, lambda _: True)]


def test_higher_priorities_come_first_and_then_the_older_run() -> None:
    runs = FairQueue()
    for run_id, priority in (("1", 50), ("2", 90), ("3", 50), ("4", 10)):
        runs.add(run_id, queue_position(priority=priority))
    assert taken(runs) == ["2", "1", "3", "4"]
    assert len(runs) == 0


def test_users_take_turns() -> None:
    """A user with thousands of runs made others wait for all of them."""
    runs = FairQueue()
    for number in range(1000):
        runs.add(f"a{number}", queue_position("ada"))
    assert len(taken(runs, 500)) == 500
    runs.add("b1", queue_position("bob"))
    runs.add("b2", queue_position("bob"))
    assert set(taken(runs, 4)) == {"a500", "a501", "b1", "b2"}


def test_an_executor_gets_only_runs_whose_labels_it_has() -> None:
    runs = FairQueue()
    runs.add("1", queue_position(needs=RunConstraints((("gpu", "yes"),))))
    runs.add("2", queue_position())
    assert taken(runs) == ["2"]
    assert taken(runs, gpu="no") == []
    assert taken(runs, gpu="yes", zone="a") == ["1"]


def test_a_full_limit_delays_no_others() -> None:
    runs = FairQueue()
    limited = RunConstraints(limits=(("job/a", 1),))
    for number in range(10):
        runs.add(f"a{number}", queue_position(needs=limited, priority=90))
    runs.add("b", queue_position())
    found = list(runs.take({}, 5, lambda needs: not needs.limits))
    assert [run_id for run_id, _ in found] == ["b"]


def test_a_run_that_waits_again_is_the_first_of_its_user() -> None:
    runs = FairQueue()
    runs.add("2", queue_position())
    runs.add("1", queue_position(), is_first=True)
    assert taken(runs) == ["1", "2"]


def test_the_older_run_of_a_user_comes_first_whatever_its_constraints() -> None:
    """A job with a backlog starved the same user's jobs that had other labels or limits."""
    runs = FairQueue()
    runs.add("1", queue_position())
    runs.add("2", queue_position(needs=RunConstraints(limits=(("job/a", 1),))))
    runs.add("3", queue_position())
    assert taken(runs) == ["1", "2", "3"]


def test_removed_runs_are_not_taken_and_all_others_once() -> None:
    generator = Random(1)  # noqa: S311 - not for secrets
    runs = FairQueue()
    expected = set()
    for number in range(2000):
        user, priority = generator.choice("abcdef"), generator.choice((10, 50))
        runs.add(str(number), queue_position(user, priority))
        expected.add(str(number))
        if generator.random() < 0.3:
            removed = str(generator.randrange(number + 1))
            assert (runs.remove(removed) is not None) == (removed in expected)
            expected.discard(removed)
        if generator.random() < 0.1:
            for run_id in taken(runs, 3):
                expected.remove(run_id)
    assert set(taken(runs, 5000)) == expected
