"""Persists scheduling decisions: binds pods and PVCs, reports failures, deletes preempted pods."""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING, NamedTuple, cast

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
from decube.registry.batches import BATCH_SIZE_MAX, TRANSACTION_LIMIT_ERRORS, write_each
from decube.registry.binding import require_bindable_pod, with_node_assigned
from decube.registry.options import DeleteOptions, WriteOptions
from decube.scheduler.devices.writer import send_claim_writes
from decube.scheduler.preemption import PREEMPTION_REASON

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from decube.kit.clock import Clock
    from decube.kube.api import (
        PersistentVolume,
        PersistentVolumeClaim,
        Pod,
        PodCondition,
        PodStatus,
    )
    from decube.registry.batches import WriteError
    from decube.registry.service import Registry
    from decube.scheduler.algorithm import PodAwaitingVolumeBinding, PodBinding, SchedulingFailure
    from decube.scheduler.cache.device_cache import DeviceCache
    from decube.scheduler.queue import QueuedPod
    from decube.store.types import KeyValue

    _Outcomes = Sequence[int | WriteError]
    """For each pod its new `resourceVersion`, 0 if it was unchanged, or why its update failed."""

_log = structlog.get_logger("decube.scheduler")


class _PodUpdate(NamedTuple):
    """The version of a pod that the scheduler has seen, and the change to make."""

    row: KeyValue
    change: Callable[[Pod], Pod]


class Binder:
    """Writes pod bindings, volume bindings and scheduling failures to the API objects.

    If a write fails, the error is logged and not raised. All pending pods wait for these writes, so
    they are best effort: a pod or claim that keeps changing is tried again after a backoff.
    """

    def __init__(self, registry: Registry, clock: Clock, recorder: EventRecorder) -> None:
        self._registry = registry
        self._clock = clock
        self._recorder = recorder

    async def bind_pods(self, bindings: Sequence[PodBinding], *, atomic: bool = False) -> list[int]:
        """Bind pods to nodes. Return each pod's new `resourceVersion`, 0 if its binding failed."""
        now = rfc3339(self._clock.now())
        labels_for = self._registry.pod_topology_labels_for_node
        outcomes: _Outcomes
        try:
            updates = [
                _new_pod_binding_update(binding, await labels_for(binding.node), now)
                for binding in bindings
            ]
            outcomes = await (self._update_gang(updates) if atomic else self._update_each(updates))
        except (StatusError, DecubeError) as error:
            outcomes = [error] * len(bindings)
        _log_failed_updates("failed to bind pods", outcomes)
        revisions = [0 if isinstance(outcome, Exception) else outcome for outcome in outcomes]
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

    async def write_claims(self, devices: DeviceCache) -> None:
        """Store the allocations and reservations that the scheduler has decided on."""
        await send_claim_writes(self._registry, devices)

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

        outcomes = await self._update_each(updates)
        _log_failed_updates("failed to update the status of unschedulable pods", outcomes)
        for failure, outcome in zip(changed, outcomes, strict=True):
            if not isinstance(outcome, Exception):
                failure.pod.message = failure.message
                if outcome and failure.pod.may_be_bound:
                    # A binding that is still on its way now conflicts with this write.
                    failure.pod.may_be_bound = False
            elif not _is_stale_pod_error(outcome):
                to_retry.add(failure.pod)
        # A pod whose nomination is not stored must not cost others their place.
        preemptions = [
            failure for failure in failures if failure.victims and failure.pod not in to_retry
        ]
        try:
            await for_each_concurrently(preemptions, preempt)
        except DecubeError as error:
            _log.warning("failed to preempt pods", error=str(error))
            return {failure.pod for failure in failures}
        return to_retry

    async def _update_gang(self, updates: Sequence[_PodUpdate]) -> _Outcomes:
        """Update all pods or none, unless they exceed the limits of one transaction."""
        if len(updates) <= BATCH_SIZE_MAX:
            with suppress(*TRANSACTION_LIMIT_ERRORS):
                return await self._commit_updates(updates)
        return await self._update_each(updates)

    async def _update_each(self, updates: Sequence[_PodUpdate]) -> _Outcomes:
        async def update_alone(update: _PodUpdate) -> int:
            (revision,) = await self._commit_updates([update])
            return revision

        return await write_each(updates, update_alone)

    async def _commit_updates(self, updates: Sequence[_PodUpdate]) -> list[int]:
        """Update pods in one transaction. Admission, and so a webhook, does not see them."""
        registry, options = self._registry, WriteOptions(is_validated=True, is_best_effort=True)
        writes = [await registry.prepare_update(PODS, *update, options) for update in updates]
        return [committed.revision for committed in await registry.commit(writes)]

    async def _set_selected_node_on_claim(self, claim_key: ObjectKey, node: str) -> None:
        """Annotate a claim with the selected node, for its provisioner."""

        def annotate(claim: PersistentVolumeClaim) -> PersistentVolumeClaim:
            return with_annotations(claim, {SELECTED_NODE: node})

        options = WriteOptions(is_best_effort=True)
        await self._registry.update(PERSISTENT_VOLUME_CLAIMS, claim_key, annotate, options)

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
            options = WriteOptions(
                manager="kube-scheduler", subresource="status", is_best_effort=True
            )
            await self._registry.update(PODS, key, add_disruption_condition, options)
            deletion = DeleteOptions(preconditions={"uid": uid})
            await self._registry.delete(PODS, *key, deletion, WriteOptions(is_best_effort=True))
        except StatusError as error:
            _log.info("failed to preempt a pod", pod="/".join(key), error=error.message)
            return False
        message = f"Preempted by pod {failure.pod.uid} on node {failure.nominated_node}"
        self._recorder.record(
            PendingEvent(_pod_event_reference(key, uid), "Preempted", message, "Preempting")
        )
        return True


def _is_stale_pod_error(error: Exception) -> bool:
    """Return whether a pod was deleted or bound meanwhile, which its watch event will show."""
    return isinstance(error, StatusError) and error.reason in ("NotFound", "Conflict")


def _log_failed_updates(message: str, outcomes: _Outcomes) -> None:
    errors = (outcome for outcome in outcomes if isinstance(outcome, Exception))
    if unexpected := [error for error in errors if not _is_stale_pod_error(error)]:
        _log.warning(message, count=len(unexpected), error=str(unexpected[0]))


def _new_pod_binding_update(binding: PodBinding, labels: dict[str, str], now: str) -> _PodUpdate:
    """Return the update that sets a pod's `nodeName`, unless the binding conflicts."""

    def bind(pod: Pod) -> Pod:
        require_bindable_pod(pod, binding.pod.uid)
        if claim_status := binding.pod.extended_claim_status:
            status = {**pod.get("status", {}), "extendedResourceClaimStatus": claim_status}
            pod = {**pod, "status": cast("PodStatus", status)}
        return with_node_assigned(pod, binding.node, now, labels)

    return _PodUpdate(binding.pod.row, bind)


def _new_unschedulable_status_update(failure: SchedulingFailure, now: str) -> _PodUpdate:
    """Return the update that sets a pod's `PodScheduled` condition and `nominatedNodeName`."""
    condition: PodCondition = {
        "type": "PodScheduled",
        "status": "False",
        "reason": "Unschedulable",
        "message": failure.message,
    }

    def update_status(pod: Pod) -> Pod:
        require_bindable_pod(pod, failure.pod.uid)
        status = _status_with_condition(pod, condition, now)
        if failure.nominated_node:
            status["nominatedNodeName"] = failure.nominated_node
        else:
            status.pop("nominatedNodeName", None)
        # A former leader may have written the same.
        return pod if status == pod.get("status") else {**pod, "status": status}

    return _PodUpdate(failure.pod.row, update_status)


def _status_with_condition(pod: Pod, condition: PodCondition, now: str) -> PodStatus:
    """Return a copy of a pod's status with a condition added or replaced."""
    status = pod.get("status", {})
    condition = pod_condition_with_timestamps(with_observed_generation(condition, pod), now)
    return {**status, "conditions": with_condition(status.get("conditions"), condition)}


def _pod_event_reference(key: ObjectKey, uid: str) -> InvolvedObject:
    return InvolvedObject("v1", "Pod", *key, uid)
