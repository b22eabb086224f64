"""Nodes grant the resizes that fit, in the order of their importance."""

from __future__ import annotations

from datetime import UTC, datetime
from typing import Any

from decube.agent.node_state.resize import PodWithAllocatedRequests, resize_deferral_reason
from decube.agent.simulation.pod_lifecycle import simulate_pod_sync
from decube.agent.simulation.pod_resize import does_resize_increase_requests
from decube.agent.simulation.pod_status import PodAddresses
from decube.kube.conditions import find_condition

Object = dict[str, Any]
NOW = datetime(2026, 1, 1, tzinfo=UTC)


def pod(uid: str, cpu: int, priority: int = 0, **status: object) -> Object:
    policy = [{"resourceName": "cpu", "restartPolicy": "RestartContainer"}]
    main = {"name": "main", "resources": {"requests": {"cpu": str(cpu)}}, "resizePolicy": policy}
    spec = {"priority": priority, "containers": [main]}
    return {"metadata": {"uid": uid, "generation": cpu}, "spec": spec, "status": status}


def granted(*pods: Object, cpus: int = 4) -> list[str]:
    """Return the pods whose desired CPUs fit, if each has been allocated one."""
    allocations = [PodWithAllocatedRequests(item, {"cpu": 1000}) for item in pods]
    fitting = (
        item for item in pods if not resize_deferral_reason(item, allocations, {"cpu": str(cpus)})
    )
    return [item["metadata"]["uid"] for item in fitting]


def test_the_most_important_resize_that_fits_goes_first() -> None:
    waiting = [{"type": "PodResizePending", "lastTransitionTime": "2026-01-01T00:00:00Z"}]
    assert granted(pod("a", 2), pod("b", 2)) == ["a", "b"]
    assert granted(pod("a", 3), pod("b", 3, priority=1)) == ["b"]
    assert granted(pod("a", 3), pod("b", 3, qosClass="Guaranteed")) == ["b"]
    assert granted(pod("a", 3), pod("b", 3, conditions=waiting)) == ["b"]
    assert granted(pod("a", 3), pod("b", 4, priority=1)) == ["a"]


def test_only_a_pod_that_grows_waits_on_an_overcommitted_node() -> None:
    assert granted(pod("a", 0), pod("b", 2), cpus=1) == ["a"]


def test_a_simulated_pod_keeps_its_resources_while_its_resize_is_deferred() -> None:
    def advance(item: Object, deferral: str = "") -> Object:
        return (
            simulate_pod_sync(item, PodAddresses("10.0.0.1", "10.1.0.1"), NOW, deferral).pod or item
        )

    deferred = advance(pod("a", 2, **advance(pod("a", 1))["status"]), "no room")
    assert (
        find_condition(deferred["status"]["conditions"], "PodResizePending")["message"] == "no room"
    )
    assert does_resize_increase_requests(deferred)
    assert advance(deferred, "no room") is deferred
    resized = advance(deferred)
    (main,) = resized["status"]["containerStatuses"]
    assert (main["resources"], main["restartCount"]) == ({"requests": {"cpu": "2"}}, 1)
    assert not find_condition(resized["status"]["conditions"], "PodResizePending")
    assert not does_resize_increase_requests(resized)
    assert advance(resized) is resized
