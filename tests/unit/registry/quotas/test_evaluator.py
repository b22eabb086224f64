"""The quota usage and scopes of claims for volumes and for devices."""

from __future__ import annotations

from datetime import UTC, datetime
from typing import Any

from decube.kube.kinds import PERSISTENT_VOLUME_CLAIMS, RESOURCE_CLAIMS
from decube.kube.resource_lists import format_resources
from decube.registry.quotas.evaluator import (
    matches_scopes,
    quota_scopes_of_object,
    quota_usage_of_object,
)

NOW = datetime(2026, 1, 1, tzinfo=UTC)


def test_a_claim_counts_for_both_classes_while_its_volume_is_modified() -> None:
    claim: Any = {
        "spec": {"volumeAttributesClassName": "silver"},
        "status": {"currentVolumeAttributesClassName": "gold"},
    }

    def counts_for(name: str) -> bool:
        requirement = {"scopeName": "VolumeAttributesClass", "operator": "In", "values": [name]}
        quota: Any = {"spec": {"scopeSelector": {"matchExpressions": [requirement]}}}
        return matches_scopes(quota, quota_scopes_of_object(PERSISTENT_VOLUME_CLAIMS, claim))

    assert list(filter(counts_for, ["gold", "silver", "bronze"])) == ["gold", "silver"]


def test_a_lowered_request_does_not_free_allocated_storage() -> None:
    claim: Any = {
        "metadata": {},
        "spec": {"resources": {"requests": {"storage": "2Gi"}}},
        "status": {"allocatedResources": {"storage": "5Gi"}},
    }
    usage = quota_usage_of_object(PERSISTENT_VOLUME_CLAIMS, claim, NOW)
    assert format_resources(usage)["requests.storage"] == "5Gi"


def test_storage_is_charged_in_whole_bytes() -> None:
    """A claim of `0.1Gi` made its quota show the used storage in thousandths of a byte."""
    claim: Any = {"metadata": {}, "spec": {"resources": {"requests": {"storage": "107374182400m"}}}}
    usage = quota_usage_of_object(PERSISTENT_VOLUME_CLAIMS, claim, NOW)
    assert format_resources(usage)["requests.storage"] == "107374183"


def test_devices_count_by_the_largest_alternative_of_each_request() -> None:
    alternatives = [
        {"deviceClassName": "gpu", "count": 2},
        {"deviceClassName": "gpu", "count": 4},
        {"deviceClassName": "tpu", "allocationMode": "All"},
    ]
    requests = [{"exactly": {"deviceClassName": "gpu"}}, {"firstAvailable": alternatives}]
    claim: Any = {"spec": {"devices": {"requests": requests}}}
    assert format_resources(quota_usage_of_object(RESOURCE_CLAIMS, claim, NOW)) == {
        "count/resourceclaims.resource.k8s.io": "1",
        "gpu.deviceclass.resource.k8s.io/devices": "5",
        "tpu.deviceclass.resource.k8s.io/devices": "32",
    }


def test_a_class_in_the_beta_annotation_counts() -> None:
    """Such a claim got a volume of the class without using its quota."""
    annotations = {"volume.beta.kubernetes.io/storage-class": "gold"}
    claim: Any = {"metadata": {"annotations": annotations}, "spec": {}}
    usage = quota_usage_of_object(PERSISTENT_VOLUME_CLAIMS, claim, NOW)
    assert "gold.storageclass.storage.k8s.io/requests.storage" in usage
