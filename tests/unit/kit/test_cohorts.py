"""The tasks of a cohort take turns, and otherwise behave like any task."""

from __future__ import annotations

import asyncio
from contextvars import ContextVar
from typing import TYPE_CHECKING

import pytest
import uvloop

from decube.kit.cohorts import SIZE_MAX, form_cohort, next_stage

if TYPE_CHECKING:
    from collections.abc import Coroutine

NAME: ContextVar[str] = ContextVar("name")


async def work(name: str, steps: list[str]) -> None:
    NAME.set(name)
    task = asyncio.current_task()
    for stage in "123":
        assert asyncio.current_task() is task
        steps.append(NAME.get() + stage)
        await next_stage()


def start(*coroutines: Coroutine[None, None, None]) -> list[asyncio.Task[None]]:
    tasks = list(map(asyncio.create_task, coroutines))
    form_cohort(asyncio.get_running_loop())
    return tasks


@pytest.mark.parametrize("library", [asyncio, uvloop])
def test_tasks_take_turns_within_one_iteration_and_only_in_a_cohort(library: type) -> None:
    steps: list[str] = []

    async def main() -> None:
        tasks = start(work("a", steps), work("b", steps))
        await asyncio.sleep(0)
        assert all(task.done() for task in tasks)
        await asyncio.wait_for(asyncio.gather(work("c", steps), work("d", steps)), 5)

    library.run(main())
    assert " ".join(steps) == "a1 b1 a2 b2 a3 b3 c1 c2 c3 d1 d2 d3"


async def test_an_iteration_can_have_several_cohorts() -> None:
    steps: list[str] = []
    first = start(work("a", steps), work("b", steps))
    await asyncio.gather(*first, *start(work("c", steps), work("d", steps)))
    assert " ".join(steps) == "a1 b1 a2 b2 a3 b3 c1 d1 c2 d2 c3 d3"


async def test_a_task_fails_or_is_cancelled_alone() -> None:
    steps: list[str] = []

    async def cancel_the_first_and_fail() -> None:
        await next_stage()
        tasks[0].cancel()
        raise KeyError

    tasks = start(work("a", steps), cancel_the_first_and_fail(), work("c", steps))
    results = await asyncio.gather(*tasks, return_exceptions=True)
    assert [*map(type, results)] == [asyncio.CancelledError, KeyError, type(None)]
    assert " ".join(steps) == "a1 c1 a2 c2 c3"


async def test_tasks_beyond_the_limit_run_straight_through() -> None:
    steps: list[str] = []
    await asyncio.gather(*start(*(work(name, steps) for name in "a" * SIZE_MAX + "b")))
    assert steps[SIZE_MAX:][:4] == ["b1", "b2", "b3", "a2"]


def test_an_exit_in_one_task_does_not_strand_the_others() -> None:
    tasks: list[asyncio.Task[None]] = []

    async def leave() -> None:
        await next_stage()
        raise SystemExit

    async def main() -> None:
        tasks.extend(start(leave(), work("b", [])))
        await asyncio.wait(tasks)

    with pytest.raises(SystemExit):
        asyncio.run(main())
    assert isinstance(tasks[0].exception(), SystemExit)
    assert tasks[1].cancelled()


def test_the_cohort_of_a_closed_loop_does_not_affect_the_next_loop() -> None:
    closed, steps = asyncio.new_event_loop(), []
    form_cohort(closed)
    closed.close()
    asyncio.run(work("a", steps))
    assert steps == ["a1", "a2", "a3"]
