"""The StatefulSet controller: runs pods with stable ordinals and their own volume claims.

With `podManagementPolicy: OrderedReady`, a pod is created when all its predecessors are available,
and pods are deleted in reverse order. With Parallel, pods do not wait for each other. A rolling
update replaces pods from the highest ordinal down to `partition`.
"""

from __future__ import annotations

from collections import Counter
from functools import partial
from itertools import chain, islice
from typing import TYPE_CHECKING, override

from decube.controllers.runtime.controller import Controller
from decube.controllers.runtime.plan import (
    CreateStep,
    EventToRecord,
    ReconcilePlan,
    Step,
    UpdateStep,
    attach_events_to_api_write,
    plan_delete,
    plan_status_update,
    plan_update,
    shortest_requeue_delay_s,
    warning_event,
)
from decube.controllers.runtime.watches import Watch
from decube.controllers.stateful_set.claim_retention import (
    has_unexpected_controller,
    is_claim_owner_up_to_date,
    is_claim_terminating_or_stale,
    with_retention_policy_owner_refs,
)
from decube.controllers.stateful_set.pods import (
    claim_name,
    claims_from_templates,
    desired_ordinals,
    new_stateful_pod,
    pod_ordinal,
    with_identity_labels,
)
from decube.controllers.workloads.adoption import (
    plan_adoption_and_release,
    watch_orphans_for_adoption,
)
from decube.controllers.workloads.counts import (
    omit_empty_fields,
    parse_non_negative_int,
    resolve_int_or_percent,
)
from decube.controllers.workloads.history import ControllerRevisionHistory
from decube.controllers.workloads.pod_summaries import PodSummary, summarize_pod
from decube.controllers.workloads.pods import BURST_REPLICAS
from decube.controllers.workloads.rejected_pods import seconds_until_replacement
from decube.kube.api import PersistentVolumeClaim, StatefulSet, StatefulSetStatus
from decube.kube.kinds import CONTROLLER_REVISIONS, PERSISTENT_VOLUME_CLAIMS, PODS, STATEFUL_SETS
from decube.kube.metadata import (
    ObjectKey,
    is_terminating,
    key_of,
    name_of,
    namespace_of,
    uid_of,
    without_owner_references_to,
)
from decube.kube.workloads import POD_NAME_LABEL

if TYPE_CHECKING:
    from collections.abc import Iterator

    from decube.controllers.runtime.snapshot import CachedObject, CacheSnapshot


def _map_claim_to_stateful_sets(
    claim: CachedObject[PersistentVolumeClaim], snapshot: CacheSnapshot
) -> Iterator[ObjectKey]:
    """Map a PVC to StatefulSets by its name, `<template>-<StatefulSet>-<ordinal>`, not by owner."""
    name = claim.name.rpartition("-")[0]
    while name := name.partition("-")[2]:  # the template's name can contain dashes too
        if snapshot.object_resource_version(STATEFUL_SETS, claim.namespace, name):
            yield claim.namespace, name


class StatefulSetController(Controller[StatefulSet]):
    """Scales and updates the pods of a StatefulSet, like `updateStatefulSet`."""

    name = "statefulset-controller"
    kind = STATEFUL_SETS
    owns = (PODS, CONTROLLER_REVISIONS)
    watches = (
        *(watch_orphans_for_adoption(owned_kind, STATEFUL_SETS) for owned_kind in owns),
        Watch(PERSISTENT_VOLUME_CLAIMS, _map_claim_to_stateful_sets),
    )

    @override
    def plan(self, stateful_set: StatefulSet, snapshot: CacheSnapshot) -> ReconcilePlan:
        history = ControllerRevisionHistory(stateful_set, snapshot)
        owned, steps = plan_adoption_and_release(
            stateful_set,
            PODS,
            snapshot,
            is_member_name=lambda name: pod_ordinal(stateful_set, name) is not None,
        )
        pods = snapshot.get_or_compute_summaries(summarize_pod, owned)
        rollout = _StatefulSetRolloutPlanner(stateful_set, pods, history, snapshot)
        if not is_terminating(stateful_set):
            steps += history.steps
            steps += [
                rollout.plan_identity_update(pod)
                for cached, pod in zip(owned, pods, strict=True)
                if cached.labels.get(POD_NAME_LABEL) != pod.name and not pod.is_terminating
            ]
            steps += rollout.plan_pod_and_claim_writes()
            in_use = {
                *(pod.revision_hash for pod in pods),
                rollout.current_revision,
                rollout.update_revision,
            }
            steps += history.plan_history_truncation(
                stateful_set["spec"]["revisionHistoryLimit"], in_use
            )
        status = rollout.calculate_status()
        if status != stateful_set.get("status"):
            steps.append(plan_status_update(stateful_set, status))
        delays_s = [*rollout.seconds_until_available.values(), *rollout.replacement_delays_s]
        return ReconcilePlan(
            steps,
            shortest_requeue_delay_s(filter(None, delays_s)),
            rollout.events,
            is_irreversible=history.has_new_collision or rollout.changes_claim_owners,
        )


class _StatefulSetRolloutPlanner:
    """Plans the pod and PVC writes that scale and update one StatefulSet, and its new status."""

    def __init__(
        self,
        stateful_set: StatefulSet,
        pods: list[PodSummary],
        history: ControllerRevisionHistory,
        snapshot: CacheSnapshot,
    ) -> None:
        self._stateful_set, self._spec = stateful_set, stateful_set["spec"]
        self._history, self._snapshot = history, snapshot
        self._is_ordered = self._spec["podManagementPolicy"] != "Parallel"
        self._ordinals = desired_ordinals(stateful_set)
        self.events: list[EventToRecord] = []
        self.replacement_delays_s: list[float] = []
        self.changes_claim_owners = False
        """If a new owner is already gone, the garbage collector deletes the claim."""
        self._claim_updates_by_pod: dict[str, list[UpdateStep[PersistentVolumeClaim]]] = {}
        self._pods = {
            ordinal: pod
            for pod in pods
            if (ordinal := pod_ordinal(stateful_set, pod.name)) is not None
        }
        min_ready_s = self._spec.get("minReadySeconds", 0)
        self.seconds_until_available = {
            pod.name: pod.seconds_until_available(min_ready_s, snapshot.now) for pod in pods
        }
        self._revision_counts = Counter(pod.revision_hash for pod in pods if not pod.is_terminating)
        self.update_revision = name_of(history.latest)
        self.current_revision = stateful_set.get("status", {}).get("currentRevision", "")
        if self.current_revision not in map(name_of, history.older):
            self.current_revision = self.update_revision

    def _is_pod_available(self, pod: PodSummary | None) -> bool:
        return (
            pod is not None
            and not pod.is_terminating
            and self.seconds_until_available[pod.name] == 0
        )

    def plan_pod_and_claim_writes(self) -> list[Step]:
        """Plan the owners of the PVCs, and the next step of scaling or of the rolling update."""
        self._plan_claim_owner_updates()
        self.changes_claim_owners = bool(self._claim_updates_by_pod)
        steps = [*self._plan_claim_releases()]
        steps += self._plan_scaling_or_rolling_update()[:BURST_REPLICAS]
        return [*chain.from_iterable(self._claim_updates_by_pod.values()), *steps]

    def _plan_scaling_or_rolling_update(self) -> list[Step]:
        """Plan creating missing pods and deleting surplus ones, or else the rolling update."""
        steps: list[Step] = []
        for ordinal in self._ordinals:
            pod = self._pods.get(ordinal)
            if pod is None:
                steps += self._plan_pod_and_claim_creates(ordinal)
            elif pod.is_terminal and not pod.is_terminating:
                if delay_s := seconds_until_replacement(pod, self._snapshot.now):
                    self.replacement_delays_s.append(delay_s)
                else:
                    steps.append(self._plan_pod_delete(pod))
            elif pod.phase == "Pending":
                steps += self._plan_missing_claim_creates(ordinal)
            if len(steps) >= BURST_REPLICAS or (
                self._is_ordered and not self._is_pod_available(pod)
            ):
                return steps
        steps += map(self._plan_pod_delete, self._pods_to_delete_for_scale_down())
        if self._is_ordered and len(self._pods) > len(self._ordinals):
            return steps  # The update waits until the scale-down has ended.
        return steps or [*map(self._plan_pod_delete, self._pods_to_delete_for_rolling_update())]

    def _pods_to_delete_for_scale_down(self) -> list[PodSummary]:
        """Return the pods outside the desired ordinals that can be deleted now, highest first."""
        ordinals = sorted(self._pods, reverse=True)
        condemned = [self._pods[ordinal] for ordinal in ordinals if ordinal not in self._ordinals]
        if not self._is_ordered:
            return [pod for pod in condemned if not pod.is_terminating]
        if not condemned or any(pod.is_terminating for pod in condemned):
            return []
        # An unavailable pod is deleted only if it is the lowest unavailable one.
        highest, *lower = condemned
        can_delete = self._is_pod_available(highest) or all(map(self._is_pod_available, lower))
        return [highest] if can_delete else []

    def _pods_to_delete_for_rolling_update(self) -> list[PodSummary]:
        """Return the outdated pods that a rolling update can delete within `maxUnavailable`."""
        strategy = self._spec["updateStrategy"]
        if strategy["type"] != "RollingUpdate":
            return []
        rolling_update, replicas = strategy.get("rollingUpdate") or {}, len(self._ordinals)
        limit = rolling_update.get("maxUnavailable", 1)
        max_unavailable = max(1, resolve_int_or_percent(limit, replicas, round_up=False))
        available = sum(
            self._is_pod_available(self._pods.get(ordinal)) for ordinal in self._ordinals
        )
        outdated = [
            pod
            for ordinal in reversed(self._ordinals[rolling_update.get("partition", 0) :])
            if (pod := self._pods.get(ordinal)) is not None
            and pod.revision_hash != self.update_revision
            and not pod.is_terminating
        ]
        budget = max(0, max_unavailable - (replicas - available))
        if self._is_ordered:
            return outdated[:budget]
        unavailable = [pod for pod in outdated if not self._is_pod_available(pod)]
        return [*unavailable, *islice(filter(self._is_pod_available, outdated), budget)]

    def _plan_pod_and_claim_creates(self, ordinal: int) -> list[Step]:
        """Plan creating a pod's PVCs, then the pod from the template that `partition` selects."""
        pod_name = f"{name_of(self._stateful_set)}-{ordinal}"
        for cached in self._existing_claims_of_ordinal(ordinal):
            if is_claim_terminating_or_stale(self._snapshot.decode_full_object(cached), pod_name):
                message = (
                    f"create Pod {pod_name} in StatefulSet {name_of(self._stateful_set)} failed "
                    f"error: pvc {cached.name} is being deleted"
                )
                self.events.append(warning_event("FailedCreate", message))
                return []
        strategy, template = self._spec["updateStrategy"], self._spec["template"]
        partition = (strategy.get("rollingUpdate") or {}).get("partition", 0)
        if self._is_ordered and strategy.get("rollingUpdate") is None:
            # As far as the update has come. The status can still count the pod that it deleted.
            partition = self._revision_counts[self.current_revision]
        revision = self.update_revision
        if strategy["type"] == "RollingUpdate" and ordinal < self._ordinals.start + partition:
            revision = self.current_revision
            template = self._history.pod_template_of_revision(revision, template)
        claims = self._plan_missing_claim_creates(ordinal)
        pod = new_stateful_pod(self._stateful_set, ordinal, template, revision)
        create = CreateStep(PODS, pod, depends_on=frozenset(name_of(claim.obj) for claim in claims))
        return [*claims, self._with_pod_event_recording(create, "create")]

    def plan_identity_update(self, pod: PodSummary) -> Step:
        """Plan restoring a pod's `pod-name` and `pod-index` labels, like `updateIdentity`."""
        update = plan_update(pod.object_reference, with_identity_labels)
        return self._with_pod_event_recording(update, "update")

    def _plan_pod_delete(self, pod: PodSummary) -> Step:
        """Plan deleting a pod after its PVCs have the owners that decide whether they stay."""
        updates = self._claim_updates_by_pod.pop(pod.name, ())
        delete = plan_delete(pod.object_reference, after=updates)
        return self._with_pod_event_recording(delete, "delete")

    def _with_pod_event_recording(self, step: Step, verb: str) -> Step:
        """Attach the success and failure Events to a pod's write, like `recordPodEvent`."""
        action = f"{verb} Pod {{name}} in StatefulSet {name_of(self._stateful_set)}"
        return attach_events_to_api_write(
            step,
            on_success=EventToRecord(f"Successful{verb.title()}", f"{action} successful"),
            on_failure=warning_event(f"Failed{verb.title()}", f"{action} failed error: {{error}}"),
        )

    def _plan_missing_claim_creates(self, ordinal: int) -> list[CreateStep[PersistentVolumeClaim]]:
        """Plan creating the missing PVCs of the StatefulSet pod with this ordinal."""
        name = name_of(self._stateful_set)
        pod = f"Pod {name}-{ordinal} in StatefulSet {name}"
        created = EventToRecord("SuccessfulCreate", f"create Claim {{name}} {pod} success")
        failed = warning_event(
            "FailedCreate", f"create Claim {{name}} for {pod} failed error: {{error}}"
        )
        return [
            CreateStep(PERSISTENT_VOLUME_CLAIMS, claim, on_success=created, on_failure=failed)
            for claim in claims_from_templates(self._stateful_set, ordinal).values()
            if self._snapshot.get(PERSISTENT_VOLUME_CLAIMS, *key_of(claim)) is None
        ]

    def _plan_claim_owner_updates(self) -> None:
        """Plan updating PVCs' owner references to match `persistentVolumeClaimRetentionPolicy`."""
        if not self._spec.get("volumeClaimTemplates"):
            return
        policy = self._spec.get("persistentVolumeClaimRetentionPolicy", {})
        must_wait = self._is_ordered and not all(
            self._is_pod_available(self._pods.get(ordinal)) for ordinal in self._ordinals
        )
        for ordinal, pod in self._pods.items():
            if must_wait and ordinal not in self._ordinals and policy.get("whenScaled") == "Delete":
                continue  # Until the scale-down can start, losing the pod must not delete its data.
            for cached in self._existing_claims_of_ordinal(ordinal):
                self._snapshot.summary_count += 1
                if is_claim_owner_up_to_date(cached, self._stateful_set, pod.object_reference):
                    continue
                claim = self._snapshot.decode_full_object(cached)
                if has_unexpected_controller(claim, self._stateful_set, pod.object_reference):
                    message = (
                        f"PersistentVolumeClaim {cached.name} has another controller, so the "
                        "retention policy is ignored for this claim"
                    )
                    self.events.append(warning_event("ConflictingController", message))
                mutate = partial(
                    with_retention_policy_owner_refs,
                    stateful_set=self._stateful_set,
                    pod=pod.object_reference,
                )
                if mutate(claim) is not claim:
                    update = plan_update(claim, mutate)
                    self._claim_updates_by_pod.setdefault(pod.name, []).append(update)

    def _plan_claim_releases(self) -> Iterator[Step]:
        """Plan applying `whenDeleted: Retain` to the PVCs of missing pods and waiting ones."""
        policy = self._spec.get("persistentVolumeClaimRetentionPolicy", {})
        if policy.get("whenDeleted") == "Delete":
            return
        name, uid = name_of(self._stateful_set), uid_of(self._stateful_set)
        for cached in self._snapshot.list_owned_undecoded_objects(PERSISTENT_VOLUME_CLAIMS, uid):
            ordinal = parse_non_negative_int(cached.name.rpartition("-")[2])
            if ordinal is None or f"{name}-{ordinal}" in self._claim_updates_by_pod:
                continue
            if any(own.name == cached.name for own in self._existing_claims_of_ordinal(ordinal)):
                claim = self._snapshot.decode_full_object(cached)
                yield plan_update(claim, partial(without_owner_references_to, uids={uid}))

    def _existing_claims_of_ordinal(
        self, ordinal: int
    ) -> Iterator[CachedObject[PersistentVolumeClaim]]:
        namespace = namespace_of(self._stateful_set)
        for template in self._spec.get("volumeClaimTemplates", ()):
            name = claim_name(self._stateful_set, template, ordinal)
            if claim := self._snapshot.get_undecoded(PERSISTENT_VOLUME_CLAIMS, namespace, name):
                yield claim

    def calculate_status(self) -> StatefulSetStatus:
        """Return the StatefulSet's new status, advancing `currentRevision` once an update ends."""
        pods = self._pods.values()
        ready = [pod for pod in pods if pod.phase == "Running" and pod.is_ready]
        updated = self._revision_counts[self.update_revision]
        is_update_complete = updated == len(ready) == len(pods) == len(self._ordinals)
        current_revision = self.update_revision if is_update_complete else self.current_revision
        optional: StatefulSetStatus = {
            "readyReplicas": len(ready),
            "currentReplicas": self._revision_counts[current_revision],
            "updatedReplicas": updated,
        }
        return {
            "observedGeneration": self._stateful_set["metadata"]["generation"],
            "replicas": len(pods),
            **omit_empty_fields(optional),
            "currentRevision": current_revision,
            "updateRevision": self.update_revision,
            "collisionCount": self._history.collision_count,
            "availableReplicas": sum(self.seconds_until_available[pod.name] == 0 for pod in ready),
        }
