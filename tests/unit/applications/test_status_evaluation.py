"""The status of an application is true, and only what no workload reports is its own problem."""

from __future__ import annotations

from datetime import UTC, datetime
from typing import Any

import pytest

from decube.applications.names import labels_of, reference_of
from decube.applications.revisions import Revision, State
from decube.applications.status.evaluation import Evaluation, evaluate
from decube.applications.status.services import ObservedApplication

type Json = dict[str, Any]
NOW = datetime(2026, 1, 1, 0, 1, tzinfo=UTC)
COUNTS = ("observedGeneration", "replicas", "updatedReplicas", "availableReplicas")
CRASH = {"exitCode": 3, "startedAt": "2026-01-01T00:00:00Z", "finishedAt": "2026-01-01T00:00:20Z"}


def workload(kind: str, name: str, status: Json) -> Json:
    return {
        "kind": kind,
        "metadata": {"name": name, "generation": 1, "labels": labels_of("shop", name)},
        "spec": {"replicas": 1, "template": {"spec": {"containers": [{"image": "a"}]}}},
        "status": status,
    }


def job(name: str, result: str) -> Json:
    return workload("Job", name, {"conditions": [{"type": result, "status": "True"}]})


def pod(running_since: str = "00:00:00", restarts: int = 0) -> Json:
    owner = {"kind": "ReplicaSet", "name": "web-abc"}
    container = {
        "restartCount": restarts,
        "state": {"running": {"startedAt": f"2026-01-01T{running_since}Z"}},
        "lastState": {"terminated": CRASH} if restarts else {},
    }
    return {
        "metadata": {"ownerReferences": [owner]},
        "spec": {"nodeName": "one"},
        "status": {"containerStatuses": [container]},
    }


WEB = workload("Deployment", "web", dict.fromkeys(COUNTS, 1))
MIGRATE = job("migrate", "Complete")


def check(*stored: Json, then: State | None = None, **facts: Any) -> Evaluation:  # noqa: ANN401
    history = [Revision("shop", "shop", [WEB, MIGRATE], number=1, state="deployed")]
    if then:
        history.append(Revision("shop", "shop", [WEB], number=2, state=then))
    healthy: Json = {"pods": [pod()], "unready_nodes": (), "missing_secrets": {}}
    objects = {reference_of(obj): obj for obj in stored}
    return evaluate(history, ObservedApplication(objects=objects, now=NOW, **healthy | facts))


@pytest.mark.parametrize(
    ("found", "detail", "reason"),
    [
        (check(WEB, unready_nodes={"one"}), "its node one is not ready", None),
        (check(WEB, pods=[pod("00:00:50", restarts=2)]), "it exits with code 3", None),
        (check(WEB, job("migrate", "Failed")), "it ended with an error", None),
        (check(MIGRATE), "missing", "WorkloadMissing"),
        (
            check(WEB, missing_secrets={"deployment/web": "web-env"}),
            "its next pod cannot start: the Secret web-env is missing",
            "SecretNotFound",
        ),
    ],
)
def test_a_fault_is_named(found: Evaluation, detail: str, reason: str | None) -> None:
    assert found.status.state == "not ready"
    assert [service.detail for service in found.status.services if not service.is_ready] == [detail]
    assert (found.problem and found.problem.reason) == reason


@pytest.mark.parametrize(
    "found",
    [
        check(WEB, MIGRATE, missing_secrets={"job/migrate": "old"}),
        check(WEB, then="failed"),
        check(WEB, job("a-task-of-a-user", "Failed")),
        check(WEB, pods=[pod("00:00:30", restarts=2)]),
        check(WEB, pods=[pod("00:00:59", restarts=1)]),
    ],
)
def test_the_past_does_not_count(found: Evaluation) -> None:
    assert (found.status.state, found.status.revision, found.problem) == ("ready", 1, None)


def test_a_rollout_is_a_problem_only_if_it_was_interrupted() -> None:
    status, problem = check(then="deploying")
    assert (status.state, problem) == ("deploying", None)
    status, problem = check(WEB, then="interrupted")
    assert (status.state, problem and problem.reason) == ("interrupted", "DeploymentInterrupted")
