"""Simulated nodes report what annotations say, or half of what pods request."""

from __future__ import annotations

from typing import Any

from decube.agent.simulation.metrics import node_usage_reports

MI = 2**20


def pod(name: str, *containers: dict[str, str], **annotations: str) -> dict[str, Any]:
    found = [
        {"name": f"{number}", "resources": {"requests": requests}}
        for number, requests in enumerate(containers)
    ]
    return {
        "metadata": {
            "namespace": "default",
            "name": name,
            "annotations": {
                f"simulation.decube.io/{key}": text for key, text in annotations.items()
            },
        },
        "spec": {"nodeName": "one", "containers": found},
        "status": {"phase": "Running"},
    }


def used(item: dict[str, Any]) -> list[tuple[int, int]]:
    (node,) = node_usage_reports(["one"], [item])
    return [
        (part.cpu_nano_cores // 10**6, part.memory_bytes // MI) for part in node.pods[0].containers
    ]


def test_a_pod_uses_half_of_its_requests() -> None:
    assert used(pod("a", {"cpu": "1", "memory": "128Mi"}, {})) == [(500, 64), (2, 24)]


def test_annotations_set_what_a_pod_uses() -> None:
    assert used(pod("a", {"cpu": "1"}, {}, cpu="3", memory="1Gi")) == [(1500, 512)] * 2


def test_a_wrong_annotation_has_no_effect() -> None:
    assert used(pod("a", {"cpu": "1"}, cpu="much")) == [(500, 24)]


def test_pods_that_do_not_run_use_nothing() -> None:
    ended = {**pod("a", {}), "status": {"phase": "Succeeded"}}
    (node,) = node_usage_reports(["one"], [ended])
    assert node.pods == ()
    assert node.cpu_nano_cores > 0
