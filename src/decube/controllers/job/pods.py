"""Decides which pods of a running Job to create and delete, like upstream's `manageJob`."""

from __future__ import annotations

from itertools import islice
from typing import TYPE_CHECKING, Final, NamedTuple

from decube.controllers.job.failure_policy import pod_finish_time, remaining_failure_backoff_s
from decube.controllers.job.tracking import (
    COMPLETION_INDEX,
    INDEX_FAILURE_COUNT,
    INDEX_IGNORED_FAILURE_COUNT,
    JobPodTracker,
    completion_index_failure_count,
    completion_index_of,
)
from decube.controllers.runtime.plan import Step, shortest_requeue_delay_s
from decube.controllers.workloads.pod_summaries import PodSummary, sort_for_scale_down
from decube.controllers.workloads.pods import (
    BURST_REPLICAS,
    plan_pod_creates,
    plan_pod_delete,
    pod_from_template,
)
from decube.kube.metadata import name_of, uid_of
from decube.kube.pods import init_and_regular_containers
from decube.kube.workloads import TRACKING_FINALIZER

if TYPE_CHECKING:
    from collections.abc import Sequence
    from datetime import datetime

    from decube.kube.api import Container, EnvVarSource, Job, Pod

_GENERATE_NAME_LENGTH_MAX: Final = 58
_INDEX_ENV_NAME: Final = "JOB_COMPLETION_INDEX"


class JobPodPlan(NamedTuple):
    """The pod creates and deletes that a Job needs, and their effect on the Job's status."""

    steps: Sequence[Step] = ()
    created_count: int = 0
    deleted: Sequence[Pod] = ()
    requeue_after_s: float | None = None


def plan_job_pod_creates_or_deletes(
    tracker: JobPodTracker, backoff_s: float, now: datetime
) -> JobPodPlan:
    """Plan deleting a Job's excess pods, or else creating missing ones after the backoff."""
    missing = _desired_active_pod_count(tracker) - len(tracker.active)
    if excess := _pods_to_delete(tracker, -missing):
        # Without the finalizer, these pods are not counted as failed.
        steps = [plan_pod_delete(pod, finalizer=TRACKING_FINALIZER) for pod in excess]
        return JobPodPlan(steps, deleted=excess)
    if tracker.replaces_only_failed:
        missing -= len(tracker.terminating)
    if missing <= 0 or tracker.spec.get("suspend"):
        return JobPodPlan()
    missing = min(missing, BURST_REPLICAS)
    if tracker.has_backoff_limit_per_index:
        return _plan_creates_with_per_index_backoff(tracker, missing, now)
    if backoff_s:
        return JobPodPlan(requeue_after_s=backoff_s)
    if not tracker.is_indexed:
        return JobPodPlan([plan_pod_creates(_new_job_pod(tracker.job), missing)], missing)
    indexes = _pending_completion_indexes(tracker, missing)
    return JobPodPlan(
        [plan_pod_creates(_new_indexed_pod(tracker.job, index)) for index in indexes], len(indexes)
    )


def _desired_active_pod_count(tracker: JobPodTracker) -> int:
    spec = tracker.spec
    if spec.get("suspend"):
        return 0
    completions, parallelism = spec.get("completions"), spec["parallelism"]
    if completions is None:
        return len(tracker.active) if tracker.succeeded else parallelism
    return max(0, min(completions - tracker.succeeded, parallelism))


def _pods_to_delete(tracker: JobPodTracker, count: int) -> list[Pod]:
    """Return the active pods of a Job to delete, like `activePodsForRemoval`.

    Returns at least `count` pods, including all with a duplicate or invalid completion index.
    """
    if count <= 0 and not tracker.is_indexed:
        return []
    active = {name_of(pod): pod for pod in tracker.active}
    ranked = [
        active[pod.name] for pod in sort_for_scale_down([*map(PodSummary.from_pod, tracker.active)])
    ]
    invalid: dict[str, Pod] = {}
    if tracker.is_indexed:
        seen: set[int | None] = set()
        for pod in reversed(ranked):
            index = completion_index_of(pod)
            if index is None or index in seen or index >= tracker.spec["completions"]:
                invalid[uid_of(pod)] = pod
            seen.add(index)
    valid = [pod for pod in ranked if uid_of(pod) not in invalid]
    return [*invalid.values(), *valid[: max(0, count - len(invalid))]][:BURST_REPLICAS]


def _pending_completion_indexes(tracker: JobPodTracker, count: int) -> list[int]:
    """Return a Job's lowest completion indexes that are neither finished nor running."""
    running = [*tracker.active, *(tracker.terminating if tracker.replaces_only_failed else ())]
    pending = tracker.finished_or_running_indexes(running).missing_indexes(
        tracker.spec["completions"]
    )
    return list(islice(pending, count))


def _plan_creates_with_per_index_backoff(
    tracker: JobPodTracker, count: int, now: datetime
) -> JobPodPlan:
    """Plan creating an Indexed Job's pods for the pending indexes whose backoff has expired."""
    predecessors = tracker.pods_awaiting_replacement_by_index()
    steps: list[Step] = []
    backoffs_s = []
    for index in _pending_completion_indexes(tracker, count):
        counted = ignored = 0
        if (predecessor := predecessors.get(index)) is not None:
            is_counted = tracker.pod_failure_policy_action(predecessor).is_counted
            counted = completion_index_failure_count(predecessor) + is_counted
            ignored = completion_index_failure_count(predecessor, INDEX_IGNORED_FAILURE_COUNT) + (
                not is_counted
            )
            if backoff_s := remaining_failure_backoff_s(
                counted + ignored, pod_finish_time(predecessor), now
            ):
                backoffs_s.append(backoff_s)
                continue
        pod = _new_indexed_pod(tracker.job, index)
        pod["metadata"]["annotations"][INDEX_FAILURE_COUNT] = f"{counted}"
        if ignored:
            pod["metadata"]["annotations"][INDEX_IGNORED_FAILURE_COUNT] = f"{ignored}"
        steps.append(plan_pod_creates(pod))
    return JobPodPlan(steps, len(steps), requeue_after_s=shortest_requeue_delay_s(backoffs_s))


def _new_job_pod(job: Job) -> Pod:
    pod = pod_from_template(job, job["spec"]["template"])
    pod["metadata"]["finalizers"].append(TRACKING_FINALIZER)
    return pod


def _new_indexed_pod(job: Job, index: int) -> Pod:
    """Return a pod with its completion index in its name, hostname, metadata and environment."""
    pod, job_name, suffix = _new_job_pod(job), name_of(job), f"-{index}-"
    metadata, spec = pod["metadata"], pod["spec"]
    metadata["generateName"] = f"{job_name[: _GENERATE_NAME_LENGTH_MAX - len(suffix)]}{suffix}"
    metadata["labels"][COMPLETION_INDEX] = f"{index}"
    metadata["annotations"][COMPLETION_INDEX] = f"{index}"
    spec["hostname"] = f"{job_name}-{index}"
    for container in init_and_regular_containers(spec):
        _add_completion_index_env(container)
    return pod


def _add_completion_index_env(container: Container) -> None:
    env = container.setdefault("env", [])
    if all(variable["name"] != _INDEX_ENV_NAME for variable in env):
        path = f"metadata.labels['{COMPLETION_INDEX}']"
        source: EnvVarSource = {"fieldRef": {"apiVersion": "v1", "fieldPath": path}}
        env.append({"name": _INDEX_ENV_NAME, "valueFrom": source})
