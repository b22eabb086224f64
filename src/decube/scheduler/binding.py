"""Persists scheduling decisions: binds pods and PVCs, reports failures, deletes preempted pods."""

from __future__ import annotations

from typing import TYPE_CHECKING

import structlog

from decube.kit.errors import DecubeError
from decube.kit.tasks import for_each_concurrently
from decube.kube.conditions import (
    disruption_target_condition,
    pod_condition_with_timestamps,
    with_condition,
    with_observed_generation,
)
from decube.kube.errors import StatusError
from decube.kube.events import EventRecorder, InvolvedObject, PendingEvent
from decube.kube.kinds import PERSISTENT_VOLUME_CLAIMS, PERSISTENT_VOLUMES, PODS
from decube.kube.metadata import ObjectKey, uid_of, with_annotations
from decube.kube.pods import DEFAULT_SCHEDULER
from decube.kube.volumes import BOUND_BY_CONTROLLER, SELECTED_NODE, new_claim_ref
from decube.model.timestamps import rfc3339
from decube.registry.batches import BATCH_SIZE_MAX, BatchUpdateItem
from decube.registry.binding import pod_binding_conflict_reason, with_node_assigned
from decube.registry.options import DeleteOptions, WriteOptions
from decube.scheduler.preemption import PREEMPTION_REASON

if TYPE_CHECKING:
    from collections.abc import Sequence

    from decube.kit.clock import Clock
    from decube.kube.api import (
        PersistentVolume,
        PersistentVolumeClaim,
        Pod,
        PodCondition,
        PodStatus,
    )
    from decube.registry.service import Registry
    from decube.scheduler.algorithm import PodAwaitingVolumeBinding, PodBinding, SchedulingFailure
    from decube.scheduler.queue import QueuedPod

_log = structlog.get_logger("decube.scheduler")


class Binder:
    """Writes pod bindings, volume bindings and scheduling failures to the API objects.

    If a write fails, the error is logged and not raised.
    """

    def __init__(self, registry: Registry, clock: Clock, recorder: EventRecorder) -> None:
        self._registry = registry
        self._clock = clock
        self._recorder = recorder

    async def bind_pods(self, bindings: Sequence[PodBinding], *, atomic: bool = False) -> list[int]:
        """Bind pods to nodes. Return each pod's new `resourceVersion`, 0 if its binding failed."""
        now = rfc3339(self._clock.now())
        together = atomic and len(bindings) <= BATCH_SIZE_MAX  # The limit of one transaction.
        labels_for = self._registry.pod_topology_labels_for_node
        try:
            updates = [
                _new_pod_binding_update(binding, await labels_for(binding.node), now)
                for binding in bindings
            ]
            revisions = await self._registry.update_many(PODS, updates, atomic=together)
        except (StatusError, DecubeError) as error:
            _log.warning("failed to bind pods", count=len(bindings), error=str(error))
            return [0] * len(bindings)
        for (pod, node), revision in zip(bindings, revisions, strict=True):
            if revision:
                message = f"Successfully assigned {'/'.join(pod.key)} to {node}"
                involved = _pod_event_reference(pod.key, pod.uid)
                self._recorder.record(PendingEvent(involved, "Scheduled", message, "Binding"))
        return revisions

    async def bind_pod_volumes(self, delayed: Sequence[PodAwaitingVolumeBinding]) -> set[QueuedPod]:
        """Start binding or provisioning claims, like `BindPodVolumes`. Return the pods to retry."""
        to_retry = set()

        async def bind(binding: PodAwaitingVolumeBinding) -> None:
            pod, node, claims, _ = binding
            for claim, volume in claims:
                claim_key = pod.key[0], claim
                try:
                    if volume:
                        await self._prebind_volume(volume, claim_key)
                    else:
                        await self._set_selected_node_on_claim(claim_key, node)
                except (StatusError, DecubeError) as error:
                    _log.warning(
                        "failed to bind a claim", claim=claim, volume=volume, error=str(error)
                    )
                    to_retry.add(pod)

        # Pods that share a claim have assumed the same volume or node, so any order is right.
        await for_each_concurrently(delayed, bind)
        return to_retry

    async def handle_scheduling_failures(
        self, failures: Sequence[SchedulingFailure]
    ) -> set[QueuedPod]:
        """Record why pods are unschedulable, and delete their victims. Return the pods to retry."""
        now = rfc3339(self._clock.now())
        to_retry: set[QueuedPod] = set()
        for failure in failures:
            pod, message = failure.pod, failure.message
            involved = _pod_event_reference(pod.key, pod.uid)
            self._recorder.record(
                PendingEvent(involved, "FailedScheduling", message, "Scheduling", "Warning")
            )
        changed = [failure for failure in failures if failure.message != failure.pod.message]
        updates = [_new_unschedulable_status_update(failure, now) for failure in changed]

        async def preempt(failure: SchedulingFailure) -> None:
            for key, victim in failure.victims:
                if not await self._delete_preemption_victim(failure, key, victim.uid):
                    to_retry.add(failure.pod)

        try:
            revisions = await self._registry.update_many(PODS, updates)
            for failure, revision in zip(changed, revisions, strict=True):
                if revision:  # Otherwise the pod's next failure writes its status again.
                    failure.pod.message = failure.message
            preemptions = (failure for failure in failures if failure.victims)
            await for_each_concurrently(preemptions, preempt)
        except (StatusError, DecubeError) as error:
            _log.warning("failed to update the status of unschedulable pods", error=str(error))
            return {failure.pod for failure in failures}
        return to_retry

    async def _set_selected_node_on_claim(self, claim_key: ObjectKey, node: str) -> None:
        """Annotate a claim with the selected node, for its provisioner."""

        def annotate(claim: PersistentVolumeClaim) -> PersistentVolumeClaim:
            return with_annotations(claim, {SELECTED_NODE: node})

        await self._registry.update(PERSISTENT_VOLUME_CLAIMS, claim_key, annotate, WriteOptions())

    async def _prebind_volume(self, name: str, claim_key: ObjectKey) -> None:
        """Set a free PersistentVolume's `claimRef`. The volume controller completes the binding."""
        reference = new_claim_ref(await self._registry.get(PERSISTENT_VOLUME_CLAIMS, *claim_key))

        def prebind(volume: PersistentVolume) -> PersistentVolume:
            if volume["spec"].get("claimRef"):
                return volume
            volume = with_annotations(volume, {BOUND_BY_CONTROLLER: "yes"})
            return {**volume, "spec": {**volume["spec"], "claimRef": reference}}

        await self._registry.update(PERSISTENT_VOLUMES, ("", name), prebind, WriteOptions())

    async def _delete_preemption_victim(
        self, failure: SchedulingFailure, key: ObjectKey, uid: str
    ) -> bool:
        """Give a pod the `DisruptionTarget` condition and delete it. Return False if rejected."""
        now = rfc3339(self._clock.now())
        message = f"{DEFAULT_SCHEDULER}: preempting to accommodate a higher priority pod"
        condition = disruption_target_condition(PREEMPTION_REASON, message)

        def add_disruption_condition(pod: Pod) -> Pod:
            if uid_of(pod) != uid:  # It was recreated, so the deletion fails.
                return pod
            return {**pod, "status": _status_with_condition(pod, condition, now)}

        try:
            options = WriteOptions(manager="kube-scheduler", subresource="status")
            await self._registry.update(PODS, key, add_disruption_condition, options)
            await self._registry.delete(PODS, *key, DeleteOptions(preconditions={"uid": uid}))
        except StatusError as error:
            _log.info("failed to preempt a pod", pod="/".join(key), error=error.message)
            return False
        message = f"Preempted by pod {failure.pod.uid} on node {failure.nominated_node}"
        self._recorder.record(
            PendingEvent(_pod_event_reference(key, uid), "Preempted", message, "Preempting")
        )
        return True


def _new_pod_binding_update(
    binding: PodBinding, labels: dict[str, str], now: str
) -> BatchUpdateItem:
    """Return the storage update that sets a pod's `nodeName`, unless the binding conflicts."""

    def bind(pod: Pod) -> Pod | None:
        return (
            None
            if pod_binding_conflict_reason(pod, binding.pod.uid)
            else with_node_assigned(pod, binding.node, now, labels)
        )

    return BatchUpdateItem(binding.pod.row, bind)


def _new_unschedulable_status_update(failure: SchedulingFailure, now: str) -> BatchUpdateItem:
    """Return the update that sets a pod's `PodScheduled` condition and `nominatedNodeName`."""
    condition: PodCondition = {
        "type": "PodScheduled",
        "status": "False",
        "reason": "Unschedulable",
        "message": failure.message,
    }

    def update_status(pod: Pod) -> Pod | None:
        if pod_binding_conflict_reason(pod, failure.pod.uid):
            return None
        status = _status_with_condition(pod, condition, now)
        if failure.nominated_node:
            status["nominatedNodeName"] = failure.nominated_node
        else:
            status.pop("nominatedNodeName", None)
        if status == pod.get("status"):
            failure.pod.message = failure.message  # A former leader has written it.
            return None
        return {**pod, "status": status}

    return BatchUpdateItem(failure.pod.row, update_status)


def _status_with_condition(pod: Pod, condition: PodCondition, now: str) -> PodStatus:
    """Return a copy of a pod's status with a condition added or replaced."""
    status = pod.get("status", {})
    condition = pod_condition_with_timestamps(with_observed_generation(condition, pod), now)
    return {**status, "conditions": with_condition(status.get("conditions"), condition)}


def _pod_event_reference(key: ObjectKey, uid: str) -> InvolvedObject:
    return InvolvedObject("v1", "Pod", *key, uid)
