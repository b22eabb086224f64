"""What a volume remembers of its deleted claim, and how long it is kept."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest

from decube.kube.deleted_volumes import KEEP_S, UNDELETE_FOR
from decube.kube.deleted_volumes.deletions import new_claim_deletion
from decube.kube.local_volumes import (
    DELETED_CLAIM,
    OnDiskVolumeRecord,
    VolumeDirectoryState,
    is_local_pv_data_deletion_requested,
    to_persistent_volume,
)
from decube.kube.volumes import BIND_COMPLETED
from decube.registry.claim_deletions import with_claim_deletion

if TYPE_CHECKING:
    from decube.kube.api import PersistentVolume, PersistentVolumeClaim, ResourceQuota


def claim(name: str = "data", pod: str = "", **annotations: str) -> PersistentVolumeClaim:
    item: PersistentVolumeClaim = {
        "metadata": {"name": name, "uid": "claim", "annotations": annotations},
        "spec": {"resources": {"requests": {"storage": "1Gi"}}},
    }
    if pod:
        item["metadata"]["ownerReferences"] = [
            {"apiVersion": "v1", "kind": "Pod", "name": pod, "uid": "pod", "controller": True}
        ]
    return item


def released_volume(claim_uid: str) -> PersistentVolume:
    state = VolumeDirectoryState.PRESENT
    volume = to_persistent_volume("data", "one", OnDiskVolumeRecord(), "Delete", state)
    volume["spec"]["claimRef"] = {"uid": claim_uid}
    return {**volume, "status": {"phase": "Released"}}


@pytest.mark.parametrize(
    ("item", "keep_s"),
    [
        (claim(), KEEP_S),
        (claim("web-scratch", pod="web"), 0),
        (claim("data-db-0", pod="db-0"), KEEP_S),  # of a StatefulSet that scales down
        (claim(**{UNDELETE_FOR: "0s"}), 0),
        (claim(**{UNDELETE_FOR: "2h"}), 7200),
        (claim(**{UNDELETE_FOR: "9999h"}), KEEP_S),
        (claim(**{UNDELETE_FOR: "-1h"}), KEEP_S),
        (claim(**{UNDELETE_FOR: "no"}), KEEP_S),
    ],
)
def test_only_a_volume_that_is_not_kept_gets_the_request_that_older_agents_obey(
    item: PersistentVolumeClaim, keep_s: float
) -> None:
    deletion = new_claim_deletion(item, "namespace", [])
    volume = with_claim_deletion(released_volume("claim"), deletion)
    assert deletion.keep_s == keep_s
    assert is_local_pv_data_deletion_requested(volume)
    assert (DELETED_CLAIM in volume["metadata"]["annotations"]) is (keep_s == 0)


def test_a_deletion_requests_nothing_of_the_volume_of_another_claim() -> None:
    deletion = new_claim_deletion(claim(), "namespace", [])
    assert with_claim_deletion(released_volume("other"), deletion) == released_volume("other")
    adopted = with_claim_deletion(released_volume("claim"), deletion)
    adopted["spec"]["claimRef"] = {"uid": "later"}
    assert not is_local_pv_data_deletion_requested(adopted)


def test_a_deletion_has_the_smallest_quota_and_the_annotations_that_fit() -> None:
    """Otherwise the volume could reject it, and the claim would never go."""
    item = claim(huge="x" * 250_000, small="kept", **{BIND_COMPLETED: "yes"})
    quotas: list[ResourceQuota] = [
        {"spec": {"hard": hard}}
        for hard in ({"requests.storage": "2Ki"}, {"requests.storage": "1Ki"}, {"pods": "1"})
    ]
    deletion = new_claim_deletion(item, "namespace", quotas)
    assert (deletion.annotations, deletion.quota_bytes) == ({"small": "kept"}, 1024)
