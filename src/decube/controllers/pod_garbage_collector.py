"""The pod garbage collector: removes finished and stranded pods, like upstream's `podgc`.

The pods of deleted nodes and of nodes that are out of service are left to `node_lifecycle`.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, override

import msgspec

from decube.controllers.runtime.controller import ControllerContext, CustomQueueController
from decube.controllers.runtime.plan import DeleteStep, Step, plan_update, send_api_writes
from decube.controllers.runtime.snapshot import new_partial_object_decoder
from decube.kit.tasks import cooperative_batches
from decube.kube.conditions import with_condition, with_observed_generation
from decube.kube.kinds import PODS
from decube.kube.pods import TERMINAL_PHASES, is_terminal

if TYPE_CHECKING:
    from decube.controllers.runtime.snapshot import CachedObject
    from decube.kube.api import Pod, PodCondition, PodStatus
    from decube.reconcile.queue import WorkQueue

_PERIOD_S: Final = 20.0
_BATCH_SIZE: Final = 500
_DELETIONS_PER_PASS_MAX: Final = 1000


class _PartialPodMetadata(msgspec.Struct, frozen=True, rename="camel"):
    uid: str = ""
    creation_timestamp: str = ""
    deletion_timestamp: str = ""


class _PartialContainer(msgspec.Struct, frozen=True):
    pass


class _PartialPodSpec(msgspec.Struct, frozen=True):
    containers: tuple[_PartialContainer, ...] | None = ()


class _PartialPodStatus(msgspec.Struct, frozen=True):
    phase: str = ""
    reason: str = ""


class _PartialPod(msgspec.Struct, frozen=True):
    metadata: _PartialPodMetadata = _PartialPodMetadata()
    spec: _PartialPodSpec = _PartialPodSpec()
    status: _PartialPodStatus = _PartialPodStatus()


_DECODE: Final = new_partial_object_decoder(_PartialPod)


class PodGarbageCollectorController(CustomQueueController[str]):
    """Deletes the oldest terminal pods above a threshold, and fails pods that can never run."""

    name = "pod-garbage-collector-controller"
    workers = 1

    def __init__(self, terminal_pods_max: int) -> None:
        """With `terminal_pods_max` 0, all terminal pods are kept."""
        self._terminal_pods_max = terminal_pods_max
        self._scanned_changes = -1

    @override
    async def feed_work_queue(self, context: ControllerContext, queue: WorkQueue[str]) -> None:
        await context.watch_cache_of_kind(PODS).wait_until_loaded()
        queue.add("pods")

    @override
    async def reconcile(self, key: str, context: ControllerContext) -> float:
        cache, snapshot = context.watch_cache_of_kind(PODS), context.new_cache_snapshot()
        if (changes := cache.changes) == self._scanned_changes:
            return _PERIOD_S
        may_exceed = 0 < self._terminal_pods_max < len(cache)
        terminal: list[tuple[CachedObject[Pod], _PartialPod]] = []
        steps: list[Step] = []
        async for batch in cooperative_batches(snapshot.list_undecoded_objects(PODS), _BATCH_SIZE):
            for cached in batch:
                if cached.node_name and not may_exceed:
                    continue
                pod = cached.decode_selected_fields(_DECODE)
                if not pod.spec.containers:
                    continue  # A record of the flat API has its own retention.
                if pod.status.phase in TERMINAL_PHASES:
                    terminal += [] if pod.metadata.deletion_timestamp else [(cached, pod)]
                elif pod.metadata.deletion_timestamp and not cached.node_name:
                    # No kubelet will end it, and a Job keeps its finalizer on it until it ends.
                    steps.append(plan_marking_pod_failed(snapshot.decode_full_object(cached)))
        deletions = self._plan_oldest_terminal_pod_deletes(terminal) if may_exceed else []
        (await send_api_writes(context.registry, [*steps, *deletions])).raise_if_any_write_failed()
        self._scanned_changes = changes
        return 0.0 if len(deletions) == _DELETIONS_PER_PASS_MAX else _PERIOD_S

    def _plan_oldest_terminal_pod_deletes(
        self, terminal: list[tuple[CachedObject[Pod], _PartialPod]]
    ) -> list[Step]:
        """Plan deleting excess terminal pods, evicted then oldest first, like `gcTerminated`."""
        excess = min(len(terminal) - self._terminal_pods_max, _DELETIONS_PER_PASS_MAX)
        if excess <= 0:
            return []
        terminal.sort(
            key=lambda candidate: (
                candidate[1].status.reason != "Evicted",
                candidate[1].metadata.creation_timestamp,
                candidate[0].name,
            )
        )
        return [
            DeleteStep(PODS, *cached.key, pod.metadata.uid, grace_period_s=0)
            for cached, pod in terminal[:excess]
        ]


def plan_marking_pod_failed(pod: Pod, condition: PodCondition | None = None) -> Step:
    """Return an API write that sets a non-terminal pod's phase to Failed, and adds a condition."""

    def mutate(current: Pod) -> Pod:
        if is_terminal(current):
            return current
        status: PodStatus = {**current.get("status", {}), "phase": "Failed"}
        status["observedGeneration"] = pod["metadata"].get("generation", 0)
        if condition is not None:
            observed = with_observed_generation(condition, pod)
            status["conditions"] = with_condition(status.get("conditions"), observed)
        return {**current, "status": status}

    return plan_update(pod, mutate, "status")
