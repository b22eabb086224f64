"""Clients of `autoscaling/v1` see and keep what only `autoscaling/v2` has."""

from __future__ import annotations

import json

from decube.registry.storage.versions import autoscaler_v1_to_v2, autoscaler_v2_to_v1

MEMORY = {"name": "memory", "target": {"type": "AverageValue", "averageValue": "1Gi"}}
CPU = {"name": "cpu", "target": {"type": "Utilization", "averageUtilization": 50}}
METRICS = [{"type": "Resource", "resource": metric} for metric in (MEMORY, CPU)]
STORED = {
    "metadata": {"name": "web"},
    "spec": {
        "maxReplicas": 5,
        "metrics": METRICS,
        "behavior": {"scaleUp": {"selectPolicy": "Max"}},
    },
    "status": {"currentReplicas": 1, "conditions": [{"type": "AbleToScale"}]},
}


def test_annotations_show_what_the_older_version_lacks() -> None:
    result = autoscaler_v2_to_v1(STORED)
    assert result["spec"] == {"maxReplicas": 5, "targetCPUUtilizationPercentage": 50}
    assert result["status"] == {"currentReplicas": 1}
    annotations = {
        name.rpartition("/")[2]: json.loads(value)
        for name, value in result["metadata"]["annotations"].items()
    }
    assert annotations == {
        "metrics": [
            {"type": "Resource", "resource": {"name": "memory", "targetAverageValue": "1Gi"}}
        ],
        "behavior": {"ScaleUp": {"SelectPolicy": "Max"}},
        "conditions": [{"type": "AbleToScale"}],
    }


def test_an_update_by_an_older_client_keeps_the_rest() -> None:
    changed = autoscaler_v2_to_v1(STORED)
    changed["spec"]["targetCPUUtilizationPercentage"] = 70
    result = autoscaler_v1_to_v2(changed, STORED)
    assert result["spec"]["metrics"][0] == METRICS[0]
    assert result["spec"]["metrics"][1]["resource"]["target"]["averageUtilization"] == 70
    assert result["spec"]["behavior"] == STORED["spec"]["behavior"]
    assert (result["metadata"], result["status"]) == (STORED["metadata"], STORED["status"])


def test_a_new_autoscaler_without_a_target_gets_the_default() -> None:
    result = autoscaler_v1_to_v2({"metadata": {}, "spec": {"maxReplicas": 5}})
    assert result["spec"]["metrics"][0]["resource"]["target"]["averageUtilization"] == 80


def test_an_older_client_writes_the_current_utilization() -> None:
    """It was dropped although its writer owned it, so an apply of the same value had a conflict."""
    current = {"averageUtilization": 10, "averageValue": "1"}
    metrics = [
        {"type": "Resource", "resource": {"name": name, "current": current}}
        for name in ("cpu", "memory")
    ]
    stored = {**STORED, "status": {"currentMetrics": metrics}}
    changed = autoscaler_v2_to_v1(stored)
    assert autoscaler_v1_to_v2(changed, stored)["status"] == stored["status"]
    changed["status"]["currentCPUUtilizationPercentage"] = 70
    result = autoscaler_v1_to_v2(changed, stored)
    assert autoscaler_v2_to_v1(result)["status"] == {"currentCPUUtilizationPercentage": 70}
    assert metrics[1] in result["status"]["currentMetrics"]
