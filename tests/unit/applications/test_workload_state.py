"""What a rollout concludes from a workload and its pods."""

from __future__ import annotations

from typing import Any

import pytest
from tests.unit.applications.test_translation import run

from decube.agent.node_state.admission import PodRejection
from decube.applications.names import RESTARTS_ANNOTATION
from decube.applications.workload_state import Dependencies, ReadyTimes, is_unacknowledged, judge


@pytest.mark.parametrize(
    ("restarts", "earlier", "expected"),
    [
        (0, 0, ("waiting", "starting")),
        (7, 7, ("waiting", "starting")),
        (2, 0, ("waiting", "exited with code 3; restart 2 of 4")),
        (5, 0, ("failed", "it exits with code 3")),
    ],
)
def test_restarts_are_shown_before_they_fail_a_rollout(
    restarts: int, earlier: int, expected: tuple[str, str]
) -> None:
    """A service with `restart` crashed for minutes while the command said only "starting"."""
    metadata = {"generation": 1, "annotations": {RESTARTS_ANNOTATION: "4"}}
    last = {"terminated": {"exitCode": 3}} if restarts else {}
    status = {"name": "main", "ready": False, "restartCount": restarts, "state": {}}
    pod = {
        "metadata": {"name": "web-1", "uid": "1"},
        "status": {"containerStatuses": [status | {"lastState": last}]},
    }
    assert (
        judge({"kind": "Deployment", "metadata": metadata}, [pod], {"1": earlier})[:2] == expected
    )


def deployment(available: int) -> dict[str, Any]:
    counts = dict.fromkeys(("replicas", "updatedReplicas", "availableReplicas"), available)
    return {
        "kind": "Deployment",
        "metadata": {"generation": 1, "annotations": {RESTARTS_ANNOTATION: "4"}},
        "spec": {"replicas": 1, "minReadySeconds": 3},
        "status": {"observedGeneration": 1, **counts},
    }


def pod_with(**status: object) -> dict[str, Any]:
    container = {"name": "main", "ready": True, "restartCount": 0, "state": {}} | status
    return {"metadata": {"name": "web-1", "uid": "1"}, "status": {"containerStatuses": [container]}}


def test_a_rejected_pod_ends_its_own_rollout_but_no_later_one() -> None:
    """The command waited for ten minutes, and said that the node does not respond."""
    pod: Any = {
        "metadata": {"name": "web-1", "uid": "1", "ownerReferences": [{"kind": "ReplicaSet"}]},
        "spec": {"nodeName": "one"},
    }
    pod["status"] = PodRejection("SysctlForbidden", "forbidden sysctl").status(pod)
    reason = "the node one rejects its pod: forbidden sysctl"
    assert judge(deployment(0), [pod], {})[:3] == ("failed", reason, "web-1")
    assert not is_unacknowledged(pod)
    assert judge(deployment(0), [pod], {"1": 0}).phase == "waiting"
    assert judge(deployment(1), [pod], {"1": 0}).phase == "ready"


def test_a_container_is_ready_only_after_it_was_seen_to_outlast_its_last_run() -> None:
    """On a busy machine, a container that exits at once was "1 of 1 ready"."""
    times = ReadyTimes()

    def phase_at(now_s: float, pod: dict[str, Any]) -> str:
        return judge(deployment(1), [pod], {}, times.observe([pod], now_s)).phase

    last = {"startedAt": "2026-01-01T00:00:00Z", "finishedAt": "2026-01-01T00:00:05Z"}
    restarted = pod_with(restartCount=1, lastState={"terminated": last | {"exitCode": 1}})
    assert [phase_at(now_s, pod_with()) for now_s in (0, 2, 3)] == ["waiting", "waiting", "ready"]
    assert [phase_at(now_s, restarted) for now_s in (4, 11, 12)] == ["waiting", "waiting", "ready"]
    assert phase_at(13, pod_with(ready=False)) == "waiting"


@pytest.mark.parametrize(
    ("condition", "state", "awaited"),
    [
        ("service_started", "running", []),
        ("service_started", "waiting", ["db"]),
        ("service_healthy", "running", ["db"]),
    ],
)
def test_a_started_dependency_is_not_awaited_for_ever(
    condition: str, state: str, awaited: list[str]
) -> None:
    """A database whose health check needed its setup service held that service back."""
    objects, _ = run({"db": {}, "setup": {"depends_on": {"db": {"condition": condition}}}})
    db, setup = objects["deployment/db"], objects["deployment/setup"]
    pod = db["spec"]["template"] | {"status": {"containerStatuses": [{"state": {state: {}}}]}}
    (dependencies := Dependencies()).observe(db, [pod], 0)
    assert dependencies.awaited(setup, ["db"], 119) == ["db"]
    assert dependencies.awaited(setup, ["db"], 120) == awaited
