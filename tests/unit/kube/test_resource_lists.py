"""A pod's effective requests and limits are those that Kubernetes computes."""

from __future__ import annotations

from typing import TYPE_CHECKING

import msgspec
import pytest

from decube.kube.resource_lists import (
    format_resources,
    parse_resources,
    pod_limits,
    pod_requests,
    resource_list_to_integers,
)
from decube.scheduler.pod_info import PodInfoCache
from decube.scheduler.structs import Pod

if TYPE_CHECKING:
    from decube.kube.api import Container, PodSpec


def requesting(cpu: str) -> Container:
    return {"resources": {"requests": {"cpu": cpu}}}


def sidecar(cpu: str) -> Container:
    return {**requesting(cpu), "restartPolicy": "Always"}


CASES: dict[str, tuple[PodSpec, dict[str, str]]] = {
    "containers add up": ({"containers": [requesting("1"), requesting("500m")]}, {"cpu": "1500m"}),
    "the largest init container counts": (
        {"initContainers": [requesting("3"), requesting("2")], "containers": [requesting("1")]},
        {"cpu": "3"},
    ),
    "a sidecar runs next to later init containers": (
        {"initContainers": [sidecar("1"), requesting("2")], "containers": [requesting("1")]},
        {"cpu": "3"},
    ),
    "a sidecar runs next to the containers": (
        {"initContainers": [requesting("2"), sidecar("2")], "containers": [requesting("1")]},
        {"cpu": "3"},
    ),
    "overhead is added": (
        {"containers": [requesting("1")], "overhead": {"cpu": "250m", "memory": "1Mi"}},
        {"cpu": "1250m", "memory": "1Mi"},
    ),
    "a container's request defaults to its limit": (
        {"containers": [{"resources": {"limits": {"cpu": "2"}}}]},
        {"cpu": "2"},
    ),
    "a pod-level request wins": (
        {"containers": [requesting("1")], "resources": {"requests": {"cpu": "2"}}},
        {"cpu": "2"},
    ),
    "a pod-level request defaults to the containers' requests": (
        {"containers": [requesting("100m")], "resources": {"limits": {"cpu": "2"}}},
        {"cpu": "100m"},
    ),
    "and otherwise to the pod-level limit": (
        {"containers": [requesting("100m")], "resources": {"limits": {"memory": "1Gi"}}},
        {"cpu": "100m", "memory": "1Gi"},
    ),
}


@pytest.mark.parametrize("case", CASES)
def test_pod_requests(case: str) -> None:
    spec, expected = CASES[case]
    assert format_resources(pod_requests(spec)) == expected


@pytest.mark.parametrize("case", CASES)
def test_the_scheduler_counts_the_same_requests(case: str) -> None:
    """It counted a pod-level limit as the request, so the pod did not fit on a small node."""
    spec, expected = CASES[case]
    pod_info = PodInfoCache().get_or_create(msgspec.convert({"spec": spec}, Pod))
    assert pod_info.requests == resource_list_to_integers(
        parse_resources({**expected, "pods": "1"})
    )


def test_overhead_is_added_only_to_limited_resources() -> None:
    spec: PodSpec = {
        "containers": [{"resources": {"limits": {"cpu": "1"}}}],
        "overhead": {"cpu": "250m", "memory": "1Mi"},
    }
    assert format_resources(pod_limits(spec)) == {"cpu": "1250m"}
    assert format_resources(pod_limits(spec, exclude_overhead=True)) == {"cpu": "1"}
