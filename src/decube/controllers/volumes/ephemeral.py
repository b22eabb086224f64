"""The ephemeral volume controller: creates the claims of generic ephemeral volumes."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, override

from decube.controllers.runtime.controller import Controller
from decube.controllers.runtime.plan import CreateStep, ReconcilePlan, Step, warning_event
from decube.controllers.runtime.watches import Watch
from decube.controllers.volumes.references import has_ephemeral_volume
from decube.controllers.workloads.counts import omit_empty_fields
from decube.kube.api import ObjectMeta, PersistentVolumeClaim, Pod, Volume
from decube.kube.kinds import PERSISTENT_VOLUME_CLAIMS, PODS
from decube.kube.metadata import ObjectKey, name_of, namespace_of, new_controller_reference
from decube.kube.pods import is_active
from decube.kube.volumes import ephemeral_claim_name, is_claim_owned_by_pod

if TYPE_CHECKING:
    from collections.abc import Iterable

    from decube.controllers.runtime.snapshot import CachedObject, CacheSnapshot

_NAME_CONFLICT_RETRY_S: Final = 5.0


def _pod_key_if_has_ephemeral_volume(
    pod: CachedObject[Pod], _: CacheSnapshot
) -> Iterable[ObjectKey]:
    return (pod.key,) if has_ephemeral_volume(pod) else ()


class EphemeralVolumeController(Controller[Pod]):
    """Creates a claim for each `volumeClaimTemplate` of a pod. The pod owns the claim."""

    name = "ephemeral-volume-controller"
    event_source = "ephemeral_volume"
    kind = PODS
    owns = (PERSISTENT_VOLUME_CLAIMS,)
    watches = (Watch(PODS, _pod_key_if_has_ephemeral_volume),)

    @override
    def plan(self, pod: Pod, snapshot: CacheSnapshot) -> ReconcilePlan:
        plan = ReconcilePlan()
        if not is_active(pod):
            return plan
        for volume in pod["spec"].get("volumes", ()):
            if volume.get("ephemeral", {}).get("volumeClaimTemplate") is None:
                continue
            name = ephemeral_claim_name(name_of(pod), volume["name"])
            claim = snapshot.get(PERSISTENT_VOLUME_CLAIMS, namespace_of(pod), name)
            if claim is None:
                plan.steps.append(_plan_ephemeral_claim_create(pod, volume, name))
            elif not is_claim_owned_by_pod(claim, pod):
                message = f"ephemeral volume {volume['name']}: the pod does not own the PVC {name}"
                plan.events.append(warning_event("FailedBinding", message))
                plan.requeue_after_s = _NAME_CONFLICT_RETRY_S
        return plan


def _plan_ephemeral_claim_create(pod: Pod, volume: Volume, name: str) -> Step:
    template = volume["ephemeral"]["volumeClaimTemplate"]
    template_metadata = template.get("metadata", {})
    metadata: ObjectMeta = {
        "namespace": namespace_of(pod),
        "name": name,
        "labels": template_metadata.get("labels", {}),
        "annotations": template_metadata.get("annotations", {}),
        "ownerReferences": [new_controller_reference(pod)],
    }
    claim: PersistentVolumeClaim = {
        "metadata": omit_empty_fields(metadata),
        "spec": template["spec"],
    }
    message = f"ephemeral volume {volume['name']}: create PVC {name}: {{error}}"
    return CreateStep(
        PERSISTENT_VOLUME_CLAIMS, claim, on_failure=warning_event("FailedBinding", message)
    )
