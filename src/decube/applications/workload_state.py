"""Judges from a workload and its pods whether its rollout has succeeded or failed. It is pure."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, Literal, NamedTuple

from decube.applications.names import RESTARTS_ANNOTATION, TEMPLATE_ANNOTATION

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from decube.client.kubernetes.resource import Object

PULL_FAILURES: Final = ("ImagePullBackOff", "ErrImageNeverPull", "InvalidImageName")


class WorkloadState(NamedTuple):
    """How far a workload is. `pod` and `container` are those to look at if it is not ready."""

    phase: Literal["ready", "waiting", "failed"]
    detail: str
    pod: str = ""
    container: str = ""
    has_exited: bool = False
    """Whether that container has exited during the rollout."""


def restart_counts(pods: Sequence[Object]) -> dict[str, int]:
    """Return how often the containers of each pod have restarted, by its uid."""
    return {
        pod["metadata"]["uid"]: sum(status["restartCount"] for status in _statuses(pod))
        for pod in pods
    }


def judge(workload: Object, pods: Sequence[Object], earlier: Mapping[str, int]) -> WorkloadState:
    """Return the state of a workload. The restarts in `earlier` happened before the rollout."""
    annotations = workload["metadata"].get("annotations") or {}
    current = [
        pod
        for pod in pods
        if not pod["metadata"].get("deletionTimestamp")
        and (pod["metadata"].get("annotations") or {}).get(TEMPLATE_ANNOTATION)
        == annotations.get(TEMPLATE_ANNOTATION)
    ]
    phase, detail = _progress(workload)
    state = WorkloadState(phase, detail)
    if phase == "ready":
        return state
    restarts_max = int(annotations.get(RESTARTS_ANNOTATION, 0))
    for pod in current:
        name, uid = pod["metadata"]["name"], pod["metadata"]["uid"]
        restarts = restart_counts([pod])[uid] - earlier.get(uid, 0)
        for status in _statuses(pod):
            reason = (status["state"].get("waiting") or {}).get("reason", "")
            here = state._replace(pod=name, container=status["name"])
            if reason in PULL_FAILURES:
                return here._replace(phase="failed", detail="its image cannot be pulled")
            if restarts > 0 and (last := status.get("lastState", {}).get("terminated")):
                code, here = last["exitCode"], here._replace(has_exited=True)
                if restarts > restarts_max:
                    return here._replace(phase="failed", detail=f"it exits with code {code}")
                detail = f"exited with code {code}; restart {restarts} of {restarts_max}"
                here = here._replace(detail=detail)
            if not status["ready"] and not state.container:
                state = here
        state = state._replace(pod=state.pod or name)
    return state


def is_unacknowledged(pod: Object) -> bool:
    """Return whether a replica has a node, whose agent has not reported anything about it."""
    metadata = pod["metadata"]
    is_replica = any(owner["kind"] == "ReplicaSet" for owner in metadata.get("ownerReferences", ()))
    is_bound = pod["spec"].get("nodeName") and not metadata.get("deletionTimestamp")
    return bool(
        is_replica and is_bound and not pod["status"].get("startTime") and not _statuses(pod)
    )


def _statuses(pod: Object) -> list[Object]:
    status = pod.get("status") or {}
    return [*status.get("initContainerStatuses", ()), *status.get("containerStatuses", ())]


def _progress(workload: Object) -> tuple[Literal["ready", "waiting", "failed"], str]:
    status = workload.get("status") or {}
    if workload["kind"] == "Job":
        ended = {item["type"] for item in status.get("conditions", ()) if item["status"] == "True"}
        if "Failed" in ended:
            return "failed", "it ended with an error"
        return ("ready", "completed") if "Complete" in ended else ("waiting", "running")
    if workload["metadata"]["generation"] > status.get("observedGeneration", 0):
        return "waiting", "starting"
    if workload["kind"] == "DaemonSet":
        desired = total = status.get("desiredNumberScheduled", 0)
        updated, available = status.get("updatedNumberScheduled"), status.get("numberAvailable", 0)
    else:
        desired, total = workload["spec"]["replicas"], status.get("replicas", 0)
        updated, available = status.get("updatedReplicas"), status.get("availableReplicas", 0)
    if (updated or 0) < desired or total > desired:
        return "waiting", "starting"
    return "ready" if available >= desired else "waiting", f"{available} of {desired} ready"
