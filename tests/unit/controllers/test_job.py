"""How Jobs count their pods, and what failures mean."""

from __future__ import annotations

from copy import deepcopy
from datetime import UTC, datetime, timedelta

import pytest
from tests.support.cost import peak_bytes
from tests.support.orchestrator.controllers import Json, cluster, snapshot_of

from decube.controllers.job.controller import JobController, JobPodFinalizerController
from decube.controllers.job.failure_policy import match_pod_failure_policy
from decube.controllers.job.tracking import COMPLETION_INDEX, INDEX_FAILURE_COUNT
from decube.controllers.runtime.plan import CreateStep, DeleteStep, ReconcilePlan, UpdateStep
from decube.kube.conditions import is_condition_true
from decube.kube.field_errors import FieldErrorList
from decube.kube.kinds import JOBS, NAMESPACES, PODS
from decube.kube.metadata import new_controller_reference
from decube.kube.workloads import TRACKING_FINALIZER
from decube.registry.options import DeleteOptions, WriteOptions
from decube.registry.strategies.batch.job_policies import validate_success_policy

NOW = datetime(2026, 1, 1, 0, 1, tzinfo=UTC)


def job(status: Json | None = None, **spec: object) -> Json:
    return {
        "apiVersion": "batch/v1",
        "kind": "Job",
        "metadata": {"name": "a", "namespace": "default", "uid": "j", "generation": 1},
        "spec": {
            "completions": 3,
            "parallelism": 3,
            "backoffLimit": 6,
            "selector": {"matchLabels": {"job": "a"}},
            "template": {"metadata": {"labels": {"job": "a"}}, "spec": {"containers": []}},
            **spec,
        },
        "status": {"startTime": "2026-01-01T00:00:00Z", **(status or {})},
    }


def pod(owner: Json, name: str, phase: str, *, ended_s: int = 0, **notes: str) -> Json:
    ended = (datetime(2026, 1, 1, tzinfo=UTC) + timedelta(seconds=ended_s)).isoformat()
    state = {"terminated": {"exitCode": int(phase == "Failed"), "finishedAt": ended}}
    status: Json = {"phase": phase}
    if phase in ("Failed", "Succeeded"):
        status["containerStatuses"] = [{"name": "a", "state": state}]
    return {
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {
            "name": name,
            "namespace": "default",
            "uid": name,
            "labels": {"job": "a"},
            "annotations": notes,
            "finalizers": [TRACKING_FINALIZER],
            "creationTimestamp": "2026-01-01T00:00:00Z",
            "ownerReferences": [new_controller_reference(owner)],
        },
        "spec": {"containers": [{"name": "a"}]},
        "status": status,
    }


def plan(item: Json, *pods: Json) -> ReconcilePlan:
    return JobController().plan(item, snapshot_of(NOW, item, *pods))


def next_status(found: ReconcilePlan, item: Json) -> Json:
    (change,) = (step for step in found.steps if isinstance(step, UpdateStep) and step.subresource)
    status: Json = change.mutate(item)["status"]
    return status


def created(found: ReconcilePlan) -> list[Json]:
    creations = (step for step in found.steps if isinstance(step, CreateStep))
    return [step.obj for step in creations for _ in range(step.copies)]


def released(found: ReconcilePlan) -> list[str]:
    return [
        step.name for step in found.steps if isinstance(step, UpdateStep) and not step.subresource
    ]


def test_a_pod_is_listed_then_released_then_counted() -> None:
    item = job()
    ended = pod(item, "p", "Succeeded")
    first = plan(item, ended)
    item["status"] = next_status(first, item)
    assert (released(first), len(created(first))) == ([], 2)
    assert item["status"]["uncountedTerminatedPods"] == {"succeeded": ["p"]}
    assert released(plan(item, ended)) == ["p"]
    last = next_status(plan(item), item)
    assert (last["succeeded"], last["uncountedTerminatedPods"]) == (1, {})


def test_the_next_try_waits_twice_as_long_after_each_failure() -> None:
    item = job(completions=1, parallelism=1)
    pods = [pod(item, f"p{second}", "Failed", ended_s=second) for second in (0, 30, 50)]
    assert not created(plan(item, *pods))
    assert plan(item, *pods).requeue_after_s == 30
    success = pod(item, "s", "Succeeded", ended_s=55)
    assert plan(job(completions=2), *pods, success).requeue_after_s is None


def test_the_last_counted_success_resets_the_backoff() -> None:
    item = job({"succeeded": 3, "failed": 1}, completions=4)
    failed = pod(item, "failed", "Failed", ended_s=55)
    first, last, second = (
        pod(item, name, "Succeeded", ended_s=ended_s)
        for name, ended_s in (("a", 1), ("b", 58), ("c", 2))
    )
    for counted in (failed, first, last, second):
        del counted["metadata"]["finalizers"]
    assert not created(plan(item, failed, first, second))
    assert created(plan(item, failed, first, last, second))


def test_with_a_limit_for_each_index_only_that_index_fails() -> None:
    item = job(completionMode="Indexed", backoffLimitPerIndex=1, backoffLimit=100)
    again = pod(item, "p0", "Failed", **{COMPLETION_INDEX: "0", INDEX_FAILURE_COUNT: "0"})
    last = pod(item, "p1", "Failed", **{COMPLETION_INDEX: "1", INDEX_FAILURE_COUNT: "1"})
    found = plan(item, again, last)
    assert next_status(found, item)["failedIndexes"] == "1"
    notes = [new_pod["metadata"]["annotations"] for new_pod in created(found)]
    assert notes == [
        {COMPLETION_INDEX: "0", INDEX_FAILURE_COUNT: "1"},
        {COMPLETION_INDEX: "2", INDEX_FAILURE_COUNT: "0"},
    ]


def test_a_job_fails_at_its_deadline() -> None:
    item = job(activeDeadlineSeconds=90)
    runs = [pod(item, f"p{number}", "Running") for number in range(3)]
    assert plan(item, *runs).requeue_after_s == 30
    assert plan(job(activeDeadlineSeconds=2**63 - 1)).steps
    late = job(activeDeadlineSeconds=60)
    (condition,) = next_status(plan(late, *runs), late)["conditions"]
    assert (condition["type"], condition["reason"]) == ("FailureTarget", "DeadlineExceeded")


@pytest.mark.parametrize(
    ("rule", "counts", "message"),
    [
        ({"action": "Ignore", "onExitCodes": {"operator": "In", "values": [1]}}, False, ""),
        ({"action": "Ignore", "onExitCodes": {"operator": "NotIn", "values": [1]}}, True, ""),
        (
            {"action": "FailJob", "onExitCodes": {"operator": "In", "values": [1]}},
            True,
            (
                "Container a for pod default/p failed with exit code 1 matching FailJob rule "
                "at index 0"
            ),
        ),
    ],
)
def test_the_first_rule_that_matches_decides(rule: Json, counts: bool, message: str) -> None:  # noqa: FBT001
    action = match_pod_failure_policy({"rules": [rule]}, pod(job(), "p", "Failed"))
    assert (action.is_counted, action.fail_job_message) == (counts, message)


def changed(found: ReconcilePlan, item: Json) -> Json:
    """Return the metadata of an object after the plan's first change."""
    change = next(step for step in found.steps if isinstance(step, UpdateStep))
    metadata: Json = change.mutate(deepcopy(item))["metadata"]
    return metadata


def test_a_pod_without_an_owner_can_be_deleted() -> None:
    """A pod that its Job had released kept the finalizer, and its namespace was never gone."""
    owned = pod(job(), "p", "Running")
    alone = deepcopy(owned)
    del alone["metadata"]["ownerReferences"]
    found = JobPodFinalizerController().plan(alone, snapshot_of(NOW, alone))
    assert changed(found, alone)["finalizers"] == []
    assert changed(found, owned) == owned["metadata"]


def test_a_pod_is_tracked_as_long_as_it_belongs_to_the_job() -> None:
    """An adopted pod was not counted, because it had no finalizer."""
    item = job()
    other = pod(item, "p", "Running")
    other["metadata"]["labels"] = {}
    released = changed(plan(item, other), other)
    assert (released["ownerReferences"], released["finalizers"]) == ([], [])
    free = pod(item, "p", "Running")
    free["metadata"] |= {"ownerReferences": [], "finalizers": []}
    adopted = changed(plan(item, free), free)
    assert adopted["ownerReferences"] == [new_controller_reference(item)]
    assert adopted["finalizers"] == [TRACKING_FINALIZER]


def test_a_job_that_finishes_while_suspended_has_a_start_time() -> None:
    """It had none, which the API rejects in the status of a finished Job."""
    item = job(suspend=True, completions=1)
    item["status"] = {"conditions": [{"type": "Suspended", "status": "True"}]}
    status = next_status(plan(item, pod(item, "a", "Succeeded")), item)
    assert status["startTime"] == "2026-01-01T00:01:00Z"


def test_the_backoff_outlasts_a_deleted_pod() -> None:
    """Evicted pods were replaced at once, so that a drain could use up `backoffLimit`."""
    item, controller = job(), JobController()
    controller.plan(item, snapshot_of(NOW, item, pod(item, "p", "Failed", ended_s=55)))
    assert controller.plan(item, snapshot_of(NOW, item)).requeue_after_s == 5
    item["metadata"]["uid"] = "recreated"
    assert created(controller.plan(item, snapshot_of(NOW, item)))


def test_rejected_pods_are_not_active() -> None:
    """A Job over its quota reported pods that did not exist."""
    item = job()
    snapshot = snapshot_of(NOW, item, pod(item, "p", "Running"), last_rejection="exceeded quota")
    assert next_status(JobController().plan(item, snapshot), item)["active"] == 1


def test_a_success_policy_stops_the_other_pods_without_counting_them() -> None:
    """They counted as failed."""
    policy = {"rules": [{"succeededCount": 1}]}
    item = job({"completedIndexes": "0"}, completionMode="Indexed", successPolicy=policy)
    running = pod(item, "p", "Running", **{COMPLETION_INDEX: "1"})
    (delete,) = (step for step in plan(item, running).steps if isinstance(step, DeleteStep))
    (update,) = delete.after
    assert running["metadata"]["finalizers"] == [TRACKING_FINALIZER]
    assert not update.mutate(running)["metadata"].get("finalizers")


@pytest.mark.parametrize(
    ("rule", "is_met"),
    [
        ({"succeededIndexes": "0,2-3"}, True),
        ({"succeededIndexes": "0-3"}, False),
        ({"succeededIndexes": "1-999999", "succeededCount": 2}, True),
        ({"succeededIndexes": "1-999999", "succeededCount": 3}, False),
    ],
)
async def test_the_indexes_of_a_success_policy_are_not_expanded(
    rule: Json, *, is_met: bool
) -> None:
    """Validation and each reconcile made a set of them, with up to two billion items."""
    policy: Json = {"rules": [rule]}
    spec = {"completionMode": "Indexed", "completions": 1_000_000, "successPolicy": policy}
    item, errors = job({"completedIndexes": "0,2-3"}, **spec), FieldErrorList()

    async def validate_and_plan() -> None:
        validate_success_policy(item["spec"], policy, "", errors)
        conditions = next_status(plan(item), item).get("conditions")
        assert (errors, is_condition_true(conditions, "SuccessCriteriaMet")) == ([], is_met)

    assert await peak_bytes(validate_and_plan) < 1 << 20


async def test_a_reconcile_does_not_expand_the_completed_indexes() -> None:
    """So each completion cost more than the one before."""
    item = job({"completedIndexes": "0-999998"}, completionMode="Indexed", completions=1_000_000)

    async def reconcile() -> None:
        assert next_status(plan(item), item)["succeeded"] == 999_999

    assert await peak_bytes(reconcile) < 1 << 20


def test_a_job_of_another_controller_is_deleted_after_its_ttl() -> None:
    """It stayed forever."""
    done = {"type": "Complete", "status": "True", "lastTransitionTime": "2026-01-01T00:00:00Z"}
    item = job({"conditions": [done]}, managedBy="example.com/queue", ttlSecondsAfterFinished=1)
    assert [type(step) for step in plan(item).steps] == [DeleteStep]


@pytest.mark.parametrize(
    ("condition", "reason"),
    [
        ("SuccessCriteriaMet", "Completed"),
        ("FailureTarget", "DeadlineExceeded"),
        ("Suspended", "Resumed"),
        ("Other", "Suspended"),
    ],
)
def test_a_transition_has_an_event(condition: str, reason: str) -> None:
    """Not even a failed Job had one."""
    conditions = [{"type": condition, "status": "True", "reason": reason}]
    event = (
        plan(job({"conditions": conditions}, suspend=reason == "Suspended")).steps[-1].on_success
    )
    assert event is not None
    assert event.reason == reason


async def test_a_pod_that_awaits_its_replacement_does_not_block_namespace_deletion() -> None:
    template = {"spec": {"restartPolicy": "Never", "containers": [{"name": "a", "image": "a"}]}}
    spec = {"completionMode": "Indexed", "backoffLimitPerIndex": 2, "template": template}
    async with cluster() as it:
        await it.registry.create(NAMESPACES, {"metadata": {"name": "team"}}, WriteOptions())
        await it.create(JOBS, {"metadata": {"name": "a", "namespace": "team"}, "spec": spec})
        await it.until(lambda: it.all(PODS), "the pod exists")
        await it.registry.delete(NAMESPACES, "", "team", DeleteOptions())
        await it.until(lambda: len(it.all(NAMESPACES)) == 1, "the namespace is gone")


def test_the_indexes_that_a_failing_job_stops_have_not_failed() -> None:
    """`failedIndexes` also listed all that were still running."""
    failing = {"type": "FailureTarget", "status": "True", "reason": "MaxFailedIndexesExceeded"}
    status = {"conditions": [failing], "failedIndexes": "0"}
    item = job(status, completionMode="Indexed", backoffLimitPerIndex=0, maxFailedIndexes=0)
    stopped = pod(item, "p1", "Running", **{COMPLETION_INDEX: "1"})
    stopped["metadata"]["deletionTimestamp"] = "2026-01-01T00:01:30Z"
    after = next_status(plan(item, stopped), item)
    assert (after["failedIndexes"], after["uncountedTerminatedPods"]) == ("0", {"failed": ["p1"]})


def test_only_a_wide_job_batches_the_changes_of_its_pods() -> None:
    item = job(completions=600, parallelism=600)
    pods = [pod(item, f"p{number}", "Running") for number in range(600)]
    assert plan(item, *pods[:3]).debounce_s < 0.01
    assert plan(item, *pods).debounce_s == 1


def test_a_stale_plan_does_not_reopen_a_finished_job() -> None:
    """It replaced the status that a migration had copied, and the Job ran again."""
    (update,) = (step for step in plan(job(suspend=True)).steps if isinstance(step, UpdateStep))
    finished = job({"conditions": [{"type": "Complete", "status": "True"}], "succeeded": 3})
    assert update.mutate(finished) == finished
