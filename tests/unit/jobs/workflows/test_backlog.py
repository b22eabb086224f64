"""Room under a limit wakes one waiting workflow at a time, instead of all."""

from __future__ import annotations

from decube.jobs.workflows.backlog import WorkflowBacklog

JOB, LABEL = ("job/a", 1), ("label/b", 1)


def test_each_workflow_that_leaves_wakes_the_next_by_priority_and_age() -> None:
    woken: list[str] = []
    backlog = WorkflowBacklog(woken.append)
    runs = [("1", 0), ("2", 0), ("3", 9)]
    assert [backlog.add(*run, [JOB]) for run in runs] == [True, False, True]
    backlog.wake_heads({"job/a"})
    assert woken == ["3"]
    for run_id in "312":
        backlog.remove(run_id)
    backlog.wake_heads({"job/a"})
    assert woken == ["3", "1", "2"]


def test_a_head_that_another_limit_blocks_does_not_hold_up_its_queue() -> None:
    woken: list[str] = []
    backlog = WorkflowBacklog(woken.append)
    backlog.add("1", 0, [LABEL])
    backlog.add("2", 0, [LABEL])
    backlog.add("1", 0, [JOB, LABEL])
    assert woken == []
    backlog.add("1", 0, [JOB])
    assert woken == ["2"]


def test_the_head_of_another_queue_does_not_overtake_a_successor() -> None:
    woken: list[str] = []
    backlog = WorkflowBacklog(woken.append)
    for run in (("1", 9, [LABEL]), ("2", 9, [LABEL]), ("3", 0, [JOB])):
        backlog.add(*run)
    backlog.wake_heads({"job/a", "label/b"})
    backlog.add("1", 9, [("label/c", 1)])
    backlog.remove("2")
    assert woken == ["1", "2", "3"]


def test_a_new_workflow_gives_way_until_earlier_ones_have_had_their_turn() -> None:
    """It took a free slot while they were woken one after the other."""
    woken: list[str] = []
    backlog, larger = WorkflowBacklog(woken.append), {"label/b": 3}
    backlog.add("1", 0, [LABEL])
    backlog.wake_heads({"label/b"})
    assert not backlog.give_way("urgent", 9, larger)
    assert not backlog.give_way("unrelated", 0, dict([JOB]))
    assert backlog.give_way("2", 0, larger)
    assert set(woken) == {"1"}
    backlog.add("1", 0, [LABEL])
    assert woken[-1] == "2"
    assert not backlog.give_way("2", 0, larger)
