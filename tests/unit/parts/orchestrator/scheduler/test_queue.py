"""Waiting pods are ordered, and tried again when it makes sense."""

from __future__ import annotations

import msgspec
import pytest

from decube.kit.clock import ManualClock
from decube.parts.orchestrator.scheduler.pod_info import Demands
from decube.parts.orchestrator.scheduler.queue import Queue, Waiting
from decube.parts.orchestrator.scheduler.structs import Pod
from decube.store.types import KeyValue, Revision

ROW = KeyValue(key=b"", value=b"", create_revision=Revision(1), mod_revision=Revision(1), version=1)
DEMANDS = Demands()


def waiting(name: str, priority: int = 0, created: str = "") -> Waiting:
    pod = msgspec.convert({"spec": {"priority": priority, "containers": [{}]}}, Pod)
    return Waiting(("", name), name, DEMANDS.of(pod), ROW, created)


@pytest.fixture
def clock() -> ManualClock:
    return ManualClock()


@pytest.fixture
def queue(clock: ManualClock) -> Queue:
    return Queue(clock)


def names(pods: list[Waiting]) -> str:
    return "".join(pod.place[1] for pod in pods)


def test_important_and_old_pods_come_first(queue: Queue) -> None:
    for pod in (waiting("a", 0, "2"), waiting("b", 0, "1"), waiting("c", 5, "3")):
        queue.add(pod)
    queue.remove(("", "a"))
    assert names(queue.take(1)) == "c"
    assert names(queue.take(9)) == "b"


async def test_a_parked_pod_waits_for_a_change(queue: Queue, clock: ManualClock) -> None:
    pod = waiting("a")
    queue.add(pod)
    queue.take(1)
    queue.park(pod)
    queue.add(waiting("a"))  # a new version with the same demand
    await clock.advance(60)
    assert queue.take(9) == []
    queue.wake()
    assert names(queue.take(9)) == "a"


async def test_each_attempt_waits_longer(queue: Queue, clock: ManualClock) -> None:
    pod = waiting("a")
    queue.add(pod)
    for backoff_s in (1, 2, 4, 8, 10, 10):
        assert names(queue.take(9)) == "a"
        queue.retry(pod)
        assert queue.take(9) == []
        assert queue.next_s() == backoff_s
        await clock.advance(backoff_s)


async def test_a_parked_pod_is_tried_again_after_five_minutes(
    queue: Queue, clock: ManualClock
) -> None:
    pod = waiting("a")
    queue.add(pod)
    queue.take(1)
    queue.park(pod)
    assert queue.next_s() == 300
    await clock.advance(300)
    assert names(queue.take(1)) == "a"
