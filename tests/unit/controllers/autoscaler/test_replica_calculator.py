"""The number of pods follows what they use, but not what nobody knows."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta
from typing import TYPE_CHECKING

import pytest

from decube.controllers.autoscaler.replica_calculator import (
    MetricError,
    ParsedMetricTarget,
    PodMetric,
    calculate_replica_proposal,
)

if TYPE_CHECKING:
    from tests.support.orchestrator.controllers import Json

NOW = datetime(2026, 1, 1, 12, tzinfo=UTC)
HALF = ParsedMetricTarget("cpu", 50, is_utilization=True)


def pod(name: str, phase: str = "Running", age: int = 3600, ready: str = "True") -> Json:
    started = (NOW - timedelta(seconds=age)).isoformat()
    condition = {"type": "Ready", "status": ready, "lastTransitionTime": started}
    requests = {"cpu": "1", "memory": "1Gi"}
    return {
        "metadata": {"name": name},
        "spec": {"containers": [{"name": "a", "resources": {"requests": requests}}]},
        "status": {"phase": phase, "startTime": started, "conditions": [condition]},
    }


def needed(target: ParsedMetricTarget, *milli: int | None, others: tuple[Json, ...] = ()) -> int:
    """Return the size for pods that use this much, None without a measurement."""
    pods = [pod(f"{number}") for number in range(len(milli))]
    samples = {
        f"{number}": PodMetric(used, NOW, 10)
        for number, used in enumerate(milli)
        if used is not None
    }
    samples |= {extra["metadata"]["name"]: PodMetric(2000, NOW, 10) for extra in others}
    found = [*pods, *others]
    return calculate_replica_proposal(found, samples, target, len(found), NOW).replicas


def test_the_size_is_in_proportion_to_the_load() -> None:
    assert needed(HALF, 1000, 1000) == 4
    assert needed(HALF, 100, 100, 100, 100) == 1
    assert needed(ParsedMetricTarget("cpu", 200, is_utilization=False), 500, 500) == 5


def test_a_small_difference_changes_nothing() -> None:
    assert needed(HALF, 550, 550) == 2
    assert needed(HALF, 560, 560) == 3
    assert needed(HALF._replace(tolerance_up=0.2), 560, 560) == 2


def test_pods_without_measurements_never_cause_a_change_in_the_other_direction() -> None:
    assert needed(HALF, 1000, None) == 2
    assert needed(HALF, 2000, None) == 4
    assert needed(HALF, 100, 100, None) == 3


def test_pods_that_start_count_as_idle() -> None:
    assert needed(HALF, 1000, others=(pod("new", age=5),)) == 2
    assert needed(HALF, 1000, others=(pod("new", "Pending"),)) == 2
    assert needed(HALF, 1000, others=(pod("old", age=100),)) > 2


def test_pods_without_requests_have_no_utilization() -> None:
    bare = pod("bare")
    bare["spec"]["containers"][0]["resources"] = {}
    with pytest.raises(MetricError, match="missing request for cpu in container a of Pod bare"):
        calculate_replica_proposal([bare], {"bare": PodMetric(1, NOW, 10)}, HALF, 1, NOW)


def test_without_measurements_nothing_is_decided() -> None:
    with pytest.raises(MetricError, match="no metrics returned from resource metrics API"):
        calculate_replica_proposal([pod("a")], {}, HALF, 1, NOW)


def test_pod_level_requests_count_with_the_overhead() -> None:
    """The utilization of a sandboxed pod was too high."""
    item = pod("a")
    item["spec"] |= {"resources": {"requests": {"cpu": "1"}}, "overhead": {"cpu": "1"}}
    metrics = {"a": PodMetric(1000, NOW, 10)}
    assert calculate_replica_proposal([item], metrics, HALF, 1, NOW).utilization == 50


def test_a_ready_condition_needs_no_transition_time() -> None:
    """A pod whose status was written without it made every evaluation fail."""
    timeless = pod("timeless")
    del timeless["status"]["conditions"][0]["lastTransitionTime"]
    assert needed(HALF, others=(timeless,)) == 4
