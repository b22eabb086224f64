"""Expands built-in local volumes, and shows on their claims what their nodes report.

A larger request becomes the capacity of the PersistentVolume. The agent grows a disk image to that,
and reports it; only then does the claim show the new capacity. A team may not read
PersistentVolumes, so a volume's limit and its troubles with it are copied to its claim.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, override

from decube.controllers.runtime.controller import Controller
from decube.controllers.runtime.plan import ReconcilePlan, plan_status_update, plan_update
from decube.controllers.runtime.watches import Watch
from decube.controllers.volumes.references import claim_ref_namespace_and_name
from decube.kube.api import PersistentVolume, PersistentVolumeClaim
from decube.kube.kinds import PERSISTENT_VOLUME_CLAIMS, PERSISTENT_VOLUMES
from decube.kube.local_volumes import (
    VolumeDirectoryState,
    is_local_path_volume,
    volume_directory_state,
)
from decube.kube.metadata import annotations_of, with_metadata
from decube.kube.quantities import parse_quantity
from decube.kube.volume_kinds import (
    ENFORCED_LIMIT,
    NEARLY_FULL,
    NEARLY_FULL_CONDITION,
    WITHOUT_LIMIT_CONDITION,
    VolumeKind,
    kind_of,
    kind_on_node,
)
from decube.kube.volumes import is_volume_bound_to_claim

if TYPE_CHECKING:
    from decube.controllers.runtime.snapshot import CacheSnapshot
    from decube.kube.api import PersistentVolumeClaimStatus


class LocalVolumeSizeController(Controller[PersistentVolumeClaim]):
    """Passes a claim's request to its local volume, and the volume's capacity back."""

    name = "local-volume-size-controller"
    kind = PERSISTENT_VOLUME_CLAIMS
    watches = (Watch(PERSISTENT_VOLUMES, lambda volume, _: [claim_ref_namespace_and_name(volume)]),)

    @override
    def plan(self, claim: PersistentVolumeClaim, snapshot: CacheSnapshot) -> ReconcilePlan:
        volume = snapshot.get(PERSISTENT_VOLUMES, "", claim["spec"].get("volumeName", ""))
        if volume is None or claim["status"].get("phase") != "Bound":
            return ReconcilePlan()
        if not is_local_path_volume(volume) or not is_volume_bound_to_claim(volume, claim):
            return ReconcilePlan()
        request = str(claim["spec"]["resources"]["requests"]["storage"])
        if _with_capacity(volume, request) != volume:
            return ReconcilePlan([plan_update(volume, lambda old: _with_capacity(old, request))])
        status = _status_of(claim, volume)
        if status != claim["status"]:
            return ReconcilePlan([plan_status_update(claim, status)])
        limit = annotations_of(volume).get(ENFORCED_LIMIT)
        if limit != annotations_of(claim).get(ENFORCED_LIMIT):
            return ReconcilePlan([plan_update(claim, lambda old: _with_limit(old, limit))])
        return ReconcilePlan()


def _with_limit(claim: PersistentVolumeClaim, limit: str | None) -> PersistentVolumeClaim:
    others = {key: value for key, value in annotations_of(claim).items() if key != ENFORCED_LIMIT}
    return with_metadata(
        claim, {"annotations": others | ({ENFORCED_LIMIT: limit} if limit else {})}
    )


def _with_capacity(volume: PersistentVolume, request: str) -> PersistentVolume:
    """Return a volume with at least this capacity."""
    if parse_quantity(request).nano <= parse_quantity(volume["spec"]["capacity"]["storage"]).nano:
        return volume
    return {**volume, "spec": {**volume["spec"], "capacity": {"storage": request}}}


def _status_of(
    claim: PersistentVolumeClaim, volume: PersistentVolume
) -> PersistentVolumeClaimStatus:
    status, reported = claim["status"].copy(), annotations_of(volume)
    capacity, has_limit = volume["spec"]["capacity"], kind_on_node(volume) == VolumeKind.SIZED
    if not has_limit or reported[ENFORCED_LIMIT] == capacity["storage"]:
        status["capacity"] = capacity
    wants_limit = VolumeKind.SIZED in (kind_of(claim), kind_of(volume))
    is_present = volume_directory_state(volume) == VolumeDirectoryState.PRESENT
    holds = {
        NEARLY_FULL_CONDITION: has_limit and reported.get(NEARLY_FULL) == "true",
        WITHOUT_LIMIT_CONDITION: wants_limit and is_present and not has_limit,
    }
    conditions = [item for item in status.pop("conditions", ()) if item["type"] not in holds]
    conditions += [{"type": name, "status": "True"} for name in holds if holds[name]]
    if conditions:
        status["conditions"] = conditions
    return status
