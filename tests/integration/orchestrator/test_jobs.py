"""Jobs run pods until enough have succeeded, and count each once."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from tests.support.orchestrator.controllers import Cluster, cluster

from decube.kube.kinds import JOBS, PODS
from decube.kube.workloads import job_finished_condition

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from decube.kube.metadata import Object

INDEX = "batch.kubernetes.io/job-completion-index"


@pytest.fixture
async def running() -> AsyncIterator[Cluster]:
    async with cluster() as found:
        found.status = succeeded
        yield found


def succeeded(pod: Object) -> Object | None:
    return None if pod["status"]["phase"] == "Succeeded" else {"phase": "Succeeded"}


def failed(pod: Object) -> Object | None:
    """Return the status of a pod whose container ended with the exit code 3."""
    if pod["status"]["phase"] == "Failed":
        return None
    ended = {"exitCode": 3, "finishedAt": "2020-01-01T00:00:00Z"}
    return {"phase": "Failed", "containerStatuses": [container(terminated=ended)]}


def container(**state: object) -> Object:
    numbers = {"restartCount": 0, "ready": False}
    return {"name": "a", "image": "a", "imageID": "", **numbers, "state": state}


def job(**spec: object) -> Object:
    pod = {"restartPolicy": "Never", "containers": [{"name": "a", "image": "a:1"}]}
    return {"metadata": {"name": "a"}, "spec": {"template": {"spec": pod}, **spec}}


def status(running: Cluster) -> Object:
    found: Object = running.all(JOBS)[0].get("status", {})
    return found


def reasons(running: Cluster) -> list[str]:
    found = status(running).get("conditions", ())
    return [
        f"{condition['type']} {condition['reason']}"
        for condition in found
        if condition["status"] == "True"
    ]


def is_over(running: Cluster) -> bool:
    return bool(job_finished_condition(running.all(JOBS)[0]))


async def test_all_completions_are_reached_with_exactly_as_many_pods(running: Cluster) -> None:
    made = await running.create(JOBS, job(completions=20, parallelism=6))
    uid = made["metadata"]["uid"]
    assert made["spec"]["selector"] == {"matchLabels": {"batch.kubernetes.io/controller-uid": uid}}
    await running.until(lambda: is_over(running), "the Job is over")
    numbers = {name: status(running).get(name) for name in ("succeeded", "failed", "ready")}
    assert numbers == {"succeeded": 20, "failed": None, "ready": 0}
    assert reasons(running) == [
        "SuccessCriteriaMet CompletionsReached",
        "Complete CompletionsReached",
    ]
    assert len(running.all(PODS)) == 20
    await running.until_settled()
    assert not any(pod["metadata"].get("finalizers") for pod in running.all(PODS))


async def test_each_index_succeeds_once(running: Cluster) -> None:
    await running.create(JOBS, job(completions=5, parallelism=2, completionMode="Indexed"))
    await running.until(lambda: is_over(running), "the Job is over")
    assert status(running)["completedIndexes"] == "0-4"
    pods = running.all(PODS)
    assert sorted(pod["metadata"]["annotations"][INDEX] for pod in pods) == list("01234")
    assert sorted(pod["spec"]["hostname"] for pod in pods) == [f"a-{index}" for index in range(5)]


async def test_a_job_fails_after_its_last_try(running: Cluster) -> None:
    running.status = failed
    await running.create(JOBS, job(backoffLimit=1))
    await running.until(lambda: is_over(running), "the Job is over")
    assert status(running)["failed"] == 2
    assert reasons(running)[-1] == "Failed BackoffLimitExceeded"


async def test_a_policy_ends_a_job_at_the_first_failure(running: Cluster) -> None:
    running.status = failed
    codes = {"operator": "In", "values": [3]}
    policy = {"rules": [{"action": "FailJob", "onExitCodes": codes}]}
    await running.create(JOBS, job(podFailurePolicy=policy))
    await running.until(lambda: is_over(running), "the Job is over")
    assert (status(running)["failed"], len(running.all(PODS))) == (1, 1)
    assert reasons(running)[-1] == "Failed PodFailurePolicy"


async def test_a_suspended_job_has_no_pods_and_no_failures(running: Cluster) -> None:
    running.status = lambda _: None
    await running.create(JOBS, job(completions=3, parallelism=3))
    await running.until(lambda: status(running).get("active") == 3, "the pods exist")
    await running.change(JOBS, "a", lambda item: item["spec"].update(suspend=True))
    await running.until(lambda: not running.all(PODS), "the pods are gone")
    await running.until_settled()
    assert (reasons(running), status(running).get("failed")) == (["Suspended JobSuspended"], None)
    assert "startTime" not in status(running)
    running.status = succeeded
    await running.change(JOBS, "a", lambda item: item["spec"].update(suspend=False))
    await running.until(lambda: is_over(running), "the Job is over")


async def test_a_job_is_deleted_with_its_pods_some_time_after_its_end(running: Cluster) -> None:
    await running.create(JOBS, job(ttlSecondsAfterFinished=1))
    await running.until(lambda: not running.all(JOBS), "the Job is gone")
    assert not running.all(PODS)
