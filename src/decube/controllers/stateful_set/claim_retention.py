"""Implements a StatefulSet's `persistentVolumeClaimRetentionPolicy` with owner references.

The garbage collector deletes a claim together with its owner: the pod after a scale-down, or else
the StatefulSet. A claim that has another controller is never given either owner.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from decube.controllers.stateful_set.pods import desired_ordinals, pod_ordinal
from decube.kube.metadata import (
    controller_of,
    is_terminating,
    name_of,
    new_controller_reference,
    uid_of,
    with_metadata,
)

if TYPE_CHECKING:
    from decube.controllers.runtime.snapshot import CachedObject
    from decube.kube.api import OwnerReference, PersistentVolumeClaim, Pod, StatefulSet


def with_retention_policy_owner_refs(
    claim: PersistentVolumeClaim, stateful_set: StatefulSet, pod: Pod
) -> PersistentVolumeClaim:
    """Return a PVC with the owner references that `persistentVolumeClaimRetentionPolicy` needs.

    Returns the same object if nothing changes.
    """
    owners = claim["metadata"].get("ownerReferences", [])
    uids = {
        _owner_api_version_kind_and_name(reference): reference["uid"]
        for reference in map(new_controller_reference, (stateful_set, pod))
    }
    own = [owner for owner in owners if _owner_api_version_kind_and_name(owner) in uids]
    if any(owner["uid"] != uids[_owner_api_version_kind_and_name(owner)] for owner in own):
        return claim  # It belongs to a deleted namesake, and the garbage collector deletes it.
    foreign = [owner for owner in owners if owner not in own]
    has_other_controller = any(owner.get("controller") for owner in foreign)
    desired = [] if has_other_controller else _claim_owners_for_retention_policy(stateful_set, pod)
    if own == desired:
        return claim
    return with_metadata(claim, {"ownerReferences": [*foreign, *desired]})


def is_claim_owner_up_to_date(
    claim: CachedObject[PersistentVolumeClaim], stateful_set: StatefulSet, pod: Pod
) -> bool:
    """Return whether a PVC has exactly the owners of the retention policy, without decoding it."""
    owners = [(owner.uid, owner.controller) for owner in claim.entry.view.metadata.owner_references]
    desired = _claim_owners_for_retention_policy(stateful_set, pod)
    return owners == [(owner["uid"], True) for owner in desired]


def has_unexpected_controller(
    claim: PersistentVolumeClaim, stateful_set: StatefulSet, pod: Pod
) -> bool:
    """Return whether `Delete` is ignored because another controller owns the PVC.

    Like `hasUnexpectedController`.
    """
    policy = stateful_set["spec"].get("persistentVolumeClaimRetentionPolicy", {})
    owner = controller_of(claim)
    is_foreign = owner is not None and owner["uid"] not in map(uid_of, (stateful_set, pod))
    return is_foreign and "Delete" in policy.values()


def is_claim_terminating_or_stale(claim: PersistentVolumeClaim, missing_pod_name: str) -> bool:
    """Return whether a claim is terminating, or owned by a former pod, like `PodClaimIsStale`."""
    owners = claim["metadata"].get("ownerReferences", ())
    return is_terminating(claim) or ("v1", "Pod", missing_pod_name) in map(
        _owner_api_version_kind_and_name, owners
    )


def _claim_owners_for_retention_policy(stateful_set: StatefulSet, pod: Pod) -> list[OwnerReference]:
    policy = stateful_set["spec"].get("persistentVolumeClaimRetentionPolicy", {})
    if "Delete" not in policy.values():
        return []
    is_scaled_down = pod_ordinal(stateful_set, name_of(pod)) not in desired_ordinals(stateful_set)
    if is_scaled_down and policy.get("whenScaled") == "Delete":
        return [new_controller_reference(pod)]
    return [new_controller_reference(stateful_set)] if policy.get("whenDeleted") == "Delete" else []


def _owner_api_version_kind_and_name(owner: OwnerReference) -> tuple[str, str, str]:
    return owner["apiVersion"], owner["kind"], owner["name"]
