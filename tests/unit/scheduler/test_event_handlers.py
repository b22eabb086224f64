"""Watch events confirm the pods that the scheduler has assumed on their nodes."""

from __future__ import annotations

import msgspec
import pytest

from decube.kit.clock import ManualClock
from decube.kube.kinds import PODS
from decube.reconcile.supervisor import ControllerStatus
from decube.scheduler.algorithm import PodBinding
from decube.scheduler.cache.cache import AssignedPod, SchedulerCache
from decube.scheduler.event_handlers import SchedulerEventHandler
from decube.scheduler.queue import SchedulingQueue
from decube.store.types import KeyValue, Revision

KEY = ("default", "a")
CREATED = "2026-01-01T00:00:00Z"


def stored_pod(version: int, app: str, node: str = "") -> KeyValue:
    """Return a version of the pod, written at ten times that number as its revision."""
    metadata = {"uid": "1", "labels": {"app": app}, "creationTimestamp": CREATED}
    pod = {"metadata": metadata, "spec": {"containers": [{"image": "web"}], "nodeName": node}}
    return KeyValue(
        key=PODS.key(*KEY),
        value=msgspec.json.encode(pod),
        create_revision=Revision(10),
        mod_revision=Revision(10 * version),
        version=version,
    )


@pytest.mark.parametrize(
    ("writes", "app"),
    [
        ([stored_pod(2, "web", "node")], "web"),
        ([stored_pod(2, "db"), stored_pod(3, "db", "node")], "db"),
    ],
    ids=["only bound", "relabeled before its binding"],
)
def test_a_bound_pod_is_cached_as_it_is_stored(writes: list[KeyValue], app: str) -> None:
    cache, queue = SchedulerCache(), SchedulingQueue(ManualClock())
    handler = SchedulerEventHandler(cache, queue, ControllerStatus())
    handler.handle_watch_event(PODS, PODS.key(*KEY), stored_pod(1, "web"))
    (pod,) = queue.pop(1)
    cache.add_pod(KEY, AssignedPod(pod.info, "node", pod.uid))
    handler.mark_pod_assumed(PodBinding(pod, "node"))
    handler.finish_binding(pod, writes[-1].mod_revision)
    for row in writes:
        handler.handle_watch_event(PODS, row.key, row)
        assert not queue
    bound = cache.pods[KEY]
    assert (bound.node, bound.start_time, bound.info.labels) == ("node", CREATED, {"app": app})


@pytest.mark.parametrize("reason", ["PreemptionByScheduler", "EvictionByEvictionAPI"])
def test_a_terminating_pod_is_preempted_if_its_condition_says_so(reason: str) -> None:
    cache, row = SchedulerCache(), stored_pod(1, "web", "node")
    pod = msgspec.json.decode(row.value)
    pod["metadata"]["deletionTimestamp"] = CREATED
    pod["status"] = {"conditions": [{"type": "DisruptionTarget", "reason": reason}]}
    handler = SchedulerEventHandler(cache, SchedulingQueue(ManualClock()), ControllerStatus())
    handler.handle_watch_event(
        PODS, row.key, msgspec.structs.replace(row, value=msgspec.json.encode(pod))
    )
    assert cache.pods[KEY].is_preempted is (reason == "PreemptionByScheduler")
