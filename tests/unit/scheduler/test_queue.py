"""Pending pods are ordered, and tried again when it makes sense."""

from __future__ import annotations

from dataclasses import replace

import msgspec
import pytest

from decube.kit.clock import ManualClock
from decube.scheduler.pod_info import PodInfoCache
from decube.scheduler.queue import QueuedPod, SchedulingQueue
from decube.scheduler.structs import Pod
from decube.store.types import KeyValue, Revision

ROW = KeyValue(key=b"", value=b"", create_revision=Revision(1), mod_revision=Revision(1), version=1)
POD_INFOS = PodInfoCache()


def queued(name: str, priority: int = 0, created: str = "") -> QueuedPod:
    pod = msgspec.convert({"spec": {"priority": priority, "containers": [{}]}}, Pod)
    return QueuedPod(("", name), name, POD_INFOS.get_or_create(pod), ROW, created)


@pytest.fixture
def clock() -> ManualClock:
    return ManualClock()


@pytest.fixture
def queue(clock: ManualClock) -> SchedulingQueue:
    return SchedulingQueue(clock)


def names(pods: list[QueuedPod]) -> str:
    return "".join(pod.key[1] for pod in pods)


def test_high_priority_and_old_pods_come_first(queue: SchedulingQueue) -> None:
    for pod in (queued("a", 0, "2"), queued("b", 0, "1"), queued("c", 5, "3")):
        queue.add(pod)
    queue.remove(("", "a"))
    assert names(queue.pop(1)) == "c"
    assert names(queue.pop(9)) == "b"


async def test_an_unschedulable_pod_waits_for_a_change(
    queue: SchedulingQueue, clock: ManualClock
) -> None:
    pod = queued("a")
    queue.add(pod)
    queue.pop(1)
    queue.add_unschedulable(pod)
    queue.add(queued("a"))  # a new version with the same constraints
    await clock.advance(60)
    assert queue.pop(9) == []
    queue.requeue_unschedulable()
    assert names(queue.pop(9)) == "a"


async def test_each_attempt_waits_longer(queue: SchedulingQueue, clock: ManualClock) -> None:
    pod = queued("a")
    queue.add(pod)
    for backoff_s in (1, 2, 4, 8, 10, 10):
        assert names(queue.pop(9)) == "a"
        queue.requeue_with_backoff(pod)
        assert queue.pop(9) == []
        assert queue.seconds_until_next_attempt() == backoff_s
        await clock.advance(backoff_s)


async def test_an_unschedulable_pod_is_tried_again_after_five_minutes(
    queue: SchedulingQueue, clock: ManualClock
) -> None:
    pod = queued("a")
    queue.add(pod)
    queue.pop(1)
    queue.add_unschedulable(pod)
    assert queue.seconds_until_next_attempt() == 300
    await clock.advance(300)
    assert names(queue.pop(1)) == "a"


def test_a_pod_can_fail_thousands_of_times(queue: SchedulingQueue) -> None:
    """The backoff overflowed at attempt 1,025, after three hours in a busy cluster."""
    pod = queued("a")
    pod.attempts = 5000
    queue.add(pod)
    queue.pop(1)
    queue.requeue_with_backoff(pod)
    assert queue.seconds_until_next_attempt() == 10


def test_an_idle_scheduler_retries_early_and_by_priority(queue: SchedulingQueue) -> None:
    for pod, is_early in ((queued("a"), True), (queued("b", 5), True), (queued("c"), False)):
        queue.add(pod)
        queue.pop(1)
        queue.add_unschedulable(pod, may_retry_early=is_early)
    assert queue.pop(9) == [], "nothing has changed"
    queue.requeue_unschedulable()
    assert queue.seconds_until_next_attempt() == 0
    queue.add(queued("d"))
    assert [names(queue.pop(9)) for _ in range(3)] == ["d", "ba", ""]


async def test_early_retries_that_keep_failing_become_rare(
    queue: SchedulingQueue, clock: ManualClock
) -> None:
    queue.add(queued("a"))
    queue.add_unschedulable(*queue.pop(1), may_retry_early=True)
    queue.requeue_unschedulable()
    started_s = clock.monotonic_s()
    for _ in range(30):
        for pod in queue.pop(1):
            queue.add_unschedulable(pod, may_retry_early=True)
        queue.requeue_unschedulable()
        assert queue.pop(1) == []
        await clock.advance(queue.seconds_until_next_attempt())
    assert 10 < clock.monotonic_s() - started_s < 30

    queue.add(queued("b"))
    for pod in queue.pop(9):
        queue.add_unschedulable(pod, may_retry_early=True)
    queue.requeue_unschedulable()
    assert queue.seconds_until_next_attempt() < 0.01, "a new pod does not inherit the pause"


async def test_a_slow_round_of_early_retries_is_followed_by_a_longer_pause(
    queue: SchedulingQueue, clock: ManualClock
) -> None:
    queue.add(queued("a"))
    for _ in range(2):
        (pod,) = queue.pop(1)
        await clock.advance(0.05)
        queue.add_unschedulable(pod, may_retry_early=True)
        queue.requeue_unschedulable()
    assert queue.pop(1) == []
    assert queue.seconds_until_next_attempt() > 0.2


def test_only_a_higher_priority_overtakes_a_gang(queue: SchedulingQueue) -> None:
    member = queued("g", 5)
    member.info = replace(member.info, pod_group_name="gang")
    for pod in (member, queued("a", 5), queued("b", 6)):
        queue.add(pod)
        queue.add_unschedulable(*queue.pop(1), may_retry_early=True)
    queue.requeue_unschedulable()
    assert names(queue.pop(9)) == "b"
