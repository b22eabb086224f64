"""The end of a rollout is recognized for each kind."""

from __future__ import annotations

import pytest

from decube.cli.orchestrator.rollout import rollout_status
from decube.kit.errors import Unavailable


def check(kind: str, spec: dict[str, object], status: dict[str, object]) -> tuple[bool, str]:
    status = {"observedGeneration": 2, **status}
    item = {"metadata": {"name": "a", "generation": 2}, "spec": spec, "status": status}
    return rollout_status(kind, item)


def test_a_paused_rollout_names_the_command_that_continues_it() -> None:
    assert "rollout resume" in check("Deployment", {"paused": True}, {"replicas": 1})[1]


def test_old_pods_keep_a_deployment_unfinished() -> None:
    status = {"replicas": 3, "updatedReplicas": 2, "availableReplicas": 3}
    assert check("Deployment", {"replicas": 2}, status) == (False, "1 old pods still exist")
    assert check("Deployment", {"replicas": 2}, {**status, "replicas": 2})[0]


def test_a_change_that_no_controller_saw_is_unfinished() -> None:
    status = {"observedGeneration": 1, "replicas": 0}
    assert check("Deployment", {"replicas": 0}, status) == (
        False,
        "the change is not processed yet",
    )


def test_a_partition_leaves_old_pods_of_a_stateful_set() -> None:
    spec = {"replicas": 3, "updateStrategy": {"rollingUpdate": {"partition": 2}}}
    assert check("StatefulSet", spec, {"updatedReplicas": 1, "availableReplicas": 3})[0]
    assert not check("StatefulSet", spec, {"updatedReplicas": 1, "availableReplicas": 2})[0]


def test_a_daemon_set_needs_a_pod_on_each_node() -> None:
    status = {"desiredNumberScheduled": 3, "updatedNumberScheduled": 3, "numberAvailable": 2}
    assert check("DaemonSet", {}, status) == (False, "2 of 3 pods are available")


def test_an_exceeded_deadline_is_an_error() -> None:
    condition = {"type": "Progressing", "reason": "ProgressDeadlineExceeded"}
    with pytest.raises(Unavailable, match="progress deadline"):
        check("Deployment", {"replicas": 1}, {"conditions": [condition]})
