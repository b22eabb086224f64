"""Storage object in use protection: manages the `pvc-protection` and `pv-protection` finalizers.

Admission adds the finalizers on creation, and these controllers restore them if an update drops
them. The deletion of a claim is also recorded on its local volume, because only that annotation
permits the agent to delete the files.
"""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Final, override

from decube.controllers.runtime.controller import Controller
from decube.controllers.runtime.plan import (
    ReconcilePlan,
    Step,
    UpdateStep,
    plan_finalizer_removal,
    plan_update,
    warning_event,
)
from decube.controllers.runtime.watches import Watch, spec_labels_or_owners_changed
from decube.controllers.volumes.references import (
    claim_names_of_pod,
    does_pod_name_claim,
    has_ephemeral_volume,
    scheduled_pods_using_claim,
)
from decube.kube.api import PersistentVolume, PersistentVolumeClaim, Pod
from decube.kube.deleted_volumes.deletions import new_claim_deletion
from decube.kube.kinds import (
    NAMESPACES,
    PERSISTENT_VOLUME_CLAIMS,
    PERSISTENT_VOLUMES,
    PODS,
    RESOURCE_QUOTAS,
)
from decube.kube.metadata import (
    AnyObject,
    ObjectKey,
    has_finalizer,
    is_terminating,
    key_of,
    name_of,
    namespace_of,
    uid_of,
    with_finalizer,
)
from decube.registry.admission.plugins.storage import CLAIM_FINALIZER, VOLUME_FINALIZER
from decube.registry.claim_deletions import with_claim_deletion

if TYPE_CHECKING:
    from collections.abc import Iterable

    from decube.controllers.runtime.snapshot import CachedObject, CacheSnapshot

_UNREADABLE_POD_RETRY_S: Final = 2.0


def _map_pod_to_claims(pod: CachedObject[Pod], _: CacheSnapshot) -> Iterable[ObjectKey]:
    return [(pod.namespace, name) for name in claim_names_of_pod(pod)]


def _may_pod_event_affect_pvc_use(
    old: CachedObject[Pod] | None, new: CachedObject[Pod] | None
) -> bool:
    return new is None or has_ephemeral_volume(new) or spec_labels_or_owners_changed(old, new)


class ClaimProtectionController(Controller[PersistentVolumeClaim]):
    """Removes the `pvc-protection` finalizer from a terminating PVC that no scheduled pod uses.

    Ignores unscheduled pods, because no kubelet starts a pod whose PVC is terminating.
    """

    name = "persistentvolumeclaim-protection-controller"
    kind = PERSISTENT_VOLUME_CLAIMS
    watches = (Watch(PODS, _map_pod_to_claims, _may_pod_event_affect_pvc_use),)
    reads = (NAMESPACES, RESOURCE_QUOTAS)
    runs_on_full_store = True

    @override
    def plan(self, claim: PersistentVolumeClaim, snapshot: CacheSnapshot) -> ReconcilePlan:
        if not is_terminating(claim) or not has_finalizer(claim, CLAIM_FINALIZER):
            return _plan_finalizer_restoration(claim, CLAIM_FINALIZER)
        steps = _plan_recording_pvc_deletion_on_local_pv(claim, snapshot)
        if _is_claim_in_use(claim, snapshot):
            return ReconcilePlan(steps)
        for namespace, pod_name in snapshot.unreadable_object_keys(PODS):
            if namespace == namespace_of(claim):
                message = f"the claim stays, because the unreadable pod {pod_name} may use it"
                return ReconcilePlan(
                    steps, _UNREADABLE_POD_RETRY_S, [warning_event("UnreadablePod", message)]
                )
        steps.append(plan_finalizer_removal(claim, CLAIM_FINALIZER))
        return ReconcilePlan(steps, is_irreversible=True)


def _plan_finalizer_restoration[AnyObjectT: AnyObject](
    obj: AnyObjectT, finalizer: str
) -> ReconcilePlan:
    def mutate(current: AnyObjectT) -> AnyObjectT:
        return current if is_terminating(current) else with_finalizer(current, finalizer)

    return ReconcilePlan([] if mutate(obj) is obj else [plan_update(obj, mutate)])


def _is_claim_in_use(claim: PersistentVolumeClaim, snapshot: CacheSnapshot) -> bool:
    """Return whether a scheduled pod needs a claim, like `podUsesPVCForDeletion`.

    A terminating pod that has stopped no longer uses its ephemeral PVCs. Otherwise, its foreground
    deletion would deadlock: the pod waits for these PVCs to be deleted.
    """
    for pod in scheduled_pods_using_claim(key_of(claim), snapshot):
        has_stopped = is_terminating(pod) and pod["metadata"].get("deletionGracePeriodSeconds") == 0
        if not has_stopped or does_pod_name_claim(pod, name_of(claim)):
            return True
    return False


def _plan_recording_pvc_deletion_on_local_pv(
    claim: PersistentVolumeClaim, snapshot: CacheSnapshot
) -> list[Step]:
    """Plan recording a PVC's deletion on its local PV, which permits deleting the PV's files."""
    if not (volume_name := claim.get("spec", {}).get("volumeName")):
        return []
    namespace = snapshot.get(NAMESPACES, "", namespace_of(claim))
    quotas = snapshot.list_undecoded_objects(RESOURCE_QUOTAS, namespace_of(claim))
    deletion = new_claim_deletion(
        claim, uid_of(namespace) if namespace else "", (quota.decode() for quota in quotas)
    )
    mutate = partial(with_claim_deletion, deletion=deletion)
    return [UpdateStep(PERSISTENT_VOLUMES, "", volume_name, mutate)]


class VolumeProtectionController(Controller[PersistentVolume]):
    """Removes the finalizer from a terminating PersistentVolume when it is no longer bound."""

    name = "persistentvolume-protection-controller"
    kind = PERSISTENT_VOLUMES
    runs_on_full_store = True

    @override
    def plan(self, volume: PersistentVolume, snapshot: CacheSnapshot) -> ReconcilePlan:
        is_bound = volume.get("status", {}).get("phase") == "Bound"
        if is_bound or not is_terminating(volume) or not has_finalizer(volume, VOLUME_FINALIZER):
            return _plan_finalizer_restoration(volume, VOLUME_FINALIZER)
        return ReconcilePlan([plan_finalizer_removal(volume, VOLUME_FINALIZER)])
