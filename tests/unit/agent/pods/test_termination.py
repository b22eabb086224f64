"""The grace period of deleted pods, and the status of those that the node stops."""

from __future__ import annotations

from typing import TYPE_CHECKING
from unittest.mock import Mock, patch

from decube.agent.pods.manager import PodManager
from decube.agent.pods.termination import PodKillRequest, deletion_grace_period_s

if TYPE_CHECKING:
    from decube.kube.api import ObjectMeta, PodSpec


def test_the_grace_period_does_not_depend_on_the_clock_of_the_server() -> None:
    """Containers were killed at once on nodes whose clock was half a minute fast."""
    metadata: ObjectMeta = {
        "deletionTimestamp": "2020-01-01T00:00:00Z",
        "deletionGracePeriodSeconds": 5,
    }
    spec: PodSpec = {"terminationGracePeriodSeconds": 60}
    assert deletion_grace_period_s({"metadata": metadata, "spec": spec}) == 5
    assert deletion_grace_period_s({"metadata": {}, "spec": spec}) == 60


def test_an_orphaned_pod_gets_its_stop_signal() -> None:
    """Without a grace period, the runtime sent only SIGKILL."""
    manager = PodManager(Mock(), Mock(), (), dict)
    with patch.object(manager, "_start_pod_worker") as start:
        manager._remove_orphaned_pod("u")
    assert deletion_grace_period_s(start.call_args.args[0]) == 2


def test_the_condition_of_a_disrupted_pod_has_its_generation() -> None:
    request = PodKillRequest("Evicted", "low on memory", is_disruption=True)
    pod = request.pod_with_failed_status({"metadata": {"generation": 3}}, "2026-01-01T00:00:00Z")
    [condition] = pod["status"]["conditions"]
    assert (condition["reason"], condition["observedGeneration"]) == ("TerminationByKubelet", 3)
