"""Writes what the scheduler decided: nodes of pods, why others have none, and who has to leave."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

import structlog

from decube.kit.errors import DecubeError
from decube.model.timestamps import rfc3339
from decube.parts.orchestrator.events import EventRecord, InvolvedObject
from decube.parts.orchestrator.model.conditions import pod_condition, with_condition
from decube.parts.orchestrator.model.errors import StatusError
from decube.parts.orchestrator.model.kinds import PERSISTENT_VOLUME_CLAIMS, PERSISTENT_VOLUMES, PODS
from decube.parts.orchestrator.model.volumes import SELECTED_NODE
from decube.parts.orchestrator.registry.batches import BATCH_SIZE_MAX, BatchUpdate
from decube.parts.orchestrator.registry.binding import binding_conflict, bound_pod
from decube.parts.orchestrator.registry.options import DeleteOptions, WriteOptions
from decube.parts.orchestrator.scheduler.event_handlers import SCHEDULER

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from decube.kit.clock import Clock
    from decube.parts.orchestrator.events import EventRecorder
    from decube.parts.orchestrator.model.metadata import Object, ObjectKey
    from decube.parts.orchestrator.registry.service import Registry
    from decube.parts.orchestrator.scheduler.algorithm import Failure
    from decube.parts.orchestrator.scheduler.plugins.volume_binding import Provision
    from decube.parts.orchestrator.scheduler.queue import Waiting

_log = structlog.get_logger("decube.scheduler")


class Writer:
    """Writes decisions. An error of the store is logged: the pods are tried again later."""

    def __init__(self, resources: Registry, clock: Clock, events: EventRecorder) -> None:
        self._resources = resources
        self._clock = clock
        self._events = events

    async def bind(
        self, bindings: Sequence[tuple[Waiting, str]], *, together: bool = False
    ) -> list[int]:
        """Assign pods to nodes. Returns the revision of each write, 0 for those that failed."""
        now = rfc3339(self._clock.now())
        updates = [BatchUpdate(pod.row, _assignment(pod, node, now)) for pod, node in bindings]
        # A larger group needs several transactions.
        together = together and len(updates) <= BATCH_SIZE_MAX
        try:
            revisions = await self._resources.update_many(PODS, updates, atomic=together)
        except (StatusError, DecubeError) as error:
            _log.warning("pods could not be bound", number=len(updates), error=str(error))
            return [0] * len(updates)
        for (pod, node), revision in zip(bindings, revisions, strict=True):
            if revision:
                text = f"Successfully assigned {'/'.join(pod.place)} to {node}"
                about = reference(pod.place, pod.uid)
                self._events.record(EventRecord(about, "Scheduled", text, "Binding"))
        return revisions

    async def explain(self, failures: Sequence[Failure]) -> None:
        """Note in pods why they have no node, and delete those that have to leave."""
        now, updates = rfc3339(self._clock.now()), []
        for failure in failures:
            pod = failure.pod
            about = reference(pod.place, pod.uid)
            text = failure.message
            self._events.record(
                EventRecord(about, "FailedScheduling", text, "Scheduling", "Warning")
            )
            if failure.message != pod.message:
                pod.message = failure.message
                updates.append(BatchUpdate(pod.row, _explanation(failure, now)))
        try:
            await self._resources.update_many(PODS, updates)
            for failure in failures:
                for place, victim in failure.victims:
                    if not victim.demand.is_terminating:
                        await self._preempt(failure, place, victim.uid)
        except (StatusError, DecubeError) as error:
            _log.warning("the state of waiting pods could not be written", error=str(error))

    async def provision(self, waiting: Sequence[tuple[Waiting, str, Sequence[Provision]]]) -> None:
        """Let the claims of pods be bound for the nodes where the pods will be."""
        for pod, node, provisions in waiting:
            for one in provisions:
                try:
                    await self._provision(pod.place[0], node, one)
                except (StatusError, DecubeError) as error:
                    text = "a claim could not be bound"
                    _log.warning(text, claim=one.claim, volume=one.volume, error=str(error))

    async def _provision(self, namespace: str, node: str, provision: Provision) -> None:
        place = (namespace, provision.claim)
        if not provision.volume:
            selected = {SELECTED_NODE: node}
            await self._resources.update(
                PERSISTENT_VOLUME_CLAIMS,
                place,
                lambda claim: _annotated(claim, selected),
                WriteOptions(),
            )
            return
        claim = await self._resources.get(PERSISTENT_VOLUME_CLAIMS, *place)
        reference = {
            "kind": "PersistentVolumeClaim",
            "apiVersion": "v1",
            "namespace": namespace,
            "name": provision.claim,
            "uid": claim["metadata"]["uid"],
        }

        def take(volume: Object) -> Object:
            if volume["spec"].get("claimRef"):
                return volume
            volume = _annotated(volume, {"pv.kubernetes.io/bound-by-controller": "yes"})
            return {**volume, "spec": {**volume["spec"], "claimRef": reference}}

        await self._resources.update(
            PERSISTENT_VOLUMES, ("", provision.volume), take, WriteOptions()
        )

    async def _preempt(self, failure: Failure, place: ObjectKey, uid: str) -> None:
        """Delete a pod to make room for another."""
        now, name = rfc3339(self._clock.now()), "/".join(place)
        target = {
            "type": "DisruptionTarget",
            "status": "True",
            "reason": "PreemptionByScheduler",
            "message": f"{SCHEDULER}: preempting to accommodate a higher priority pod",
        }

        def mark(pod: Object) -> Object:
            status = pod.get("status", {})
            conditions = with_condition(status.get("conditions"), pod_condition(target, now))
            return {**pod, "status": {**status, "conditions": conditions}}

        try:
            options = WriteOptions(manager="kube-scheduler", subresource="status")
            await self._resources.update(PODS, place, mark, options)
            await self._resources.delete(PODS, *place, DeleteOptions(preconditions={"uid": uid}))
        except StatusError as error:
            _log.info("a pod was not preempted", pod=name, error=error.message)
            return
        text = f"Preempted by pod {failure.pod.uid} on node {failure.nominated}"
        self._events.record(EventRecord(reference(place, uid), "Preempted", text, "Preempting"))


def reference(place: ObjectKey, uid: str) -> InvolvedObject:
    """Return the pod that an event is about."""
    return InvolvedObject("v1", "Pod", *place, uid)


def _annotated(item: Object, annotations: dict[str, str]) -> Object:
    metadata = item["metadata"]
    found = {**metadata.get("annotations", {}), **annotations}
    return {**item, "metadata": {**metadata, "annotations": found}}


def _assignment(waiting: Waiting, node: str, now: str) -> Callable[[Object], Object | None]:
    def assign(pod: Object) -> Object | None:
        return None if binding_conflict(pod, waiting.uid) else bound_pod(pod, node, now)

    return assign


def _explanation(failure: Failure, now: str) -> Callable[[Object], Object | None]:
    new: dict[str, Any] = {
        "type": "PodScheduled",
        "status": "False",
        "reason": "Unschedulable",
        "message": failure.message,
    }

    def explain(pod: Object) -> Object | None:
        if binding_conflict(pod, failure.pod.uid):
            return None
        status = {**pod.get("status", {})}
        status["conditions"] = with_condition(status.get("conditions"), pod_condition(new, now))
        status["nominatedNodeName"] = failure.nominated
        if not failure.nominated:
            del status["nominatedNodeName"]
        return None if status == pod.get("status") else {**pod, "status": status}

    return explain
