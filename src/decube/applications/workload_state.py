"""Judges from a workload and its pods whether its rollout has succeeded or failed. It is pure."""

from __future__ import annotations

from datetime import datetime
from typing import TYPE_CHECKING, Final, Literal, NamedTuple, cast

from decube.applications.names import (
    DEPENDS_ON_ANNOTATION,
    DEPENDS_ON_START_ANNOTATION,
    RESTARTS_ANNOTATION,
    SERVICE_LABEL,
    TEMPLATE_ANNOTATION,
)
from decube.kube.databases.replicated import is_replicated_database, is_rolled_out, status_of
from decube.kube.docker.pods import is_completed
from decube.kube.pods import REJECTION_PREFIX, TERMINAL_PHASES

if TYPE_CHECKING:
    from collections.abc import Collection, Mapping, Sequence

    from decube.client.kubernetes.resource import Object
    from decube.kube.api import Pod

PULL_FAILURES: Final = ("ImagePullBackOff", "ErrImageNeverPull", "InvalidImageName")
_PROBATION_S: Final = 3
_BRIEF_RUN_S_MAX: Final = 60
_READINESS_WAIT_S_MAX: Final = 120


class WorkloadState(NamedTuple):
    """How far a workload is. `pod` and `container` are those to look at if it is not ready."""

    phase: Literal["ready", "waiting", "failed"]
    detail: str
    pod: str = ""
    container: str = ""
    has_exited: bool = False
    """Whether that container has exited during the rollout."""
    is_copying: bool = False
    """Whether a database is being converted, which takes as long as its size requires."""


class ReadyTimes:
    """Measures how long pods have been ready without a restart, by the observer's own clock.

    A pod's own times do not show that: a busy node can report a start when it is seconds old.
    """

    def __init__(self) -> None:
        self._since_s: dict[tuple[str, int], float] = {}

    def observe(self, pods: Sequence[Object], now_s: float) -> dict[str, float]:
        """Return the seconds of each ready pod, by its uid."""
        runs = restart_counts([pod for pod in pods if _are_containers_ready(pod)]).items()
        self._since_s = {run: self._since_s.get(run, now_s) for run in runs}
        return {uid: now_s - since_s for (uid, _), since_s in self._since_s.items()}


class Dependencies:
    """Decides for which services a workload still waits.

    With `service_started`, Docker waits for no readiness, so a health check may need the very
    service that depends on it, as that of a replica set needs the one that initiates it.
    """

    def __init__(self) -> None:
        self._running_since_s: dict[str, float] = {}

    def observe(self, workload: Object, pods: Sequence[Object], now_s: float) -> None:
        """Note since when a workload runs that is not ready yet. `pods` are its service's."""
        service = workload["metadata"]["labels"].get(SERVICE_LABEL, "")
        statuses = (status for pod in current_pods(workload, pods) for status in _statuses(pod))
        if workload["kind"] != "Job" and any("running" in status["state"] for status in statuses):
            self._running_since_s.setdefault(service, now_s)
        else:
            self._running_since_s.pop(service, None)

    def awaited(self, workload: Object, pending: Collection[str], now_s: float) -> list[str]:
        """Return those of the services that are not ready for which a workload must wait."""
        annotations = workload["metadata"].get("annotations") or {}
        given_up = {
            name
            for name in annotations.get(DEPENDS_ON_START_ANNOTATION, "").split(",")
            if now_s - self._running_since_s.get(name, now_s) >= _READINESS_WAIT_S_MAX
        }
        needs = annotations.get(DEPENDS_ON_ANNOTATION, "").split(",")
        return [name for name in needs if name in pending and name not in given_up]


def restart_counts(pods: Sequence[Object]) -> dict[str, int]:
    """Return how often the containers of each pod have restarted, by its uid."""
    return {
        pod["metadata"]["uid"]: sum(status["restartCount"] for status in _statuses(pod))
        for pod in pods
    }


def judge(
    workload: Object,
    pods: Sequence[Object],
    earlier: Mapping[str, int],
    ready_s: Mapping[str, float] | None = None,
) -> WorkloadState:
    """Return the state of a workload, given the `ReadyTimes` of its pods if they are observed.

    The pods in `earlier`, and their restarts in it, are from before the rollout.
    """
    if is_replicated_database(workload):
        return _judge_database(workload)
    return _judge_pods(workload, pods, earlier, ready_s)


def _judge_pods(
    workload: Object,
    pods: Sequence[Object],
    earlier: Mapping[str, int],
    ready_s: Mapping[str, float] | None,
) -> WorkloadState:
    state = WorkloadState(*_progress(workload))
    if state.phase == "ready" and _has_done_its_task(workload, pods):
        return state._replace(detail="completed")
    annotations = workload["metadata"].get("annotations") or {}
    restarts_max = int(annotations.get(RESTARTS_ANNOTATION, 0))
    for pod in current_pods(workload, pods):
        name, uid = pod["metadata"]["name"], pod["metadata"]["uid"]
        if (rejection := rejection_of(pod)) and uid not in earlier:
            return WorkloadState("failed", rejection, name)
        if has_ended(pod) and (rejection or workload["kind"] != "Job"):
            continue
        restarts = restart_counts([pod])[uid] - earlier.get(uid, 0)
        # The workload's counts lag behind its pods, and miss a quick restart.
        is_watched = restarts > 0 or uid not in earlier
        if state.phase == "ready" and is_watched and not _is_stable(workload, pod, ready_s):
            state = state._replace(phase="waiting", detail="starting")
        for status in _statuses(pod):
            here = state._replace(pod=name, container=status["name"])
            if failure := _failure_of(status, restarts, restarts_max):
                return here._replace(phase="failed", detail=failure, has_exited=restarts > 0)
            if not status["ready"] and not state.container and state.phase != "ready":
                state = _with_last_exit(here, status, restarts, restarts_max)
        if state.phase != "ready":
            state = state._replace(pod=state.pod or name)
    return state


def _judge_database(deployment: Object) -> WorkloadState:
    status = status_of(deployment)
    if status.state == "Failed":
        return WorkloadState("failed", status.detail)
    if is_rolled_out(status):
        return WorkloadState("ready", status.detail)
    return WorkloadState("waiting", status.detail, status.pod, is_copying=status.state == "Copying")


def _failure_of(status: Object, restarts: int, restarts_max: int) -> str:
    if (status["state"].get("waiting") or {}).get("reason") in PULL_FAILURES:
        return "its image cannot be pulled"
    if restarts > restarts_max and (last := status.get("lastState", {}).get("terminated")):
        return f"it exits with code {last['exitCode']}"
    return ""


def _with_last_exit(
    state: WorkloadState, status: Object, restarts: int, restarts_max: int
) -> WorkloadState:
    if restarts <= 0 or not (last := status.get("lastState", {}).get("terminated")):
        return state
    detail = f"exited with code {last['exitCode']}; restart {restarts} of {restarts_max}"
    return state._replace(detail=detail, has_exited=True)


def current_pods(workload: Object, pods: Sequence[Object]) -> list[Object]:
    """Return those of a service's pods that have its template, and are not being deleted."""
    template = (workload["metadata"].get("annotations") or {}).get(TEMPLATE_ANNOTATION)
    return [
        pod
        for pod in pods
        if not pod["metadata"].get("deletionTimestamp")
        and (pod["metadata"].get("annotations") or {}).get(TEMPLATE_ANNOTATION) == template
    ]


def completed_pods(workload: Object, pods: Sequence[Object]) -> list[Object]:
    """Return the current pods that have done their task. Their Deployment counts them as ready."""
    return [pod for pod in current_pods(workload, pods) if is_completed(cast("Pod", pod))]


def has_ended(pod: Object) -> bool:
    """Return whether a pod has succeeded or failed."""
    return (pod.get("status") or {}).get("phase") in TERMINAL_PHASES


def rejection_of(pod: Object) -> str:
    """Return why its node has rejected a pod, or "". A node that shuts down gets no further pod."""
    status = pod.get("status") or {}
    message = status.get("message", "")
    if not message.startswith(REJECTION_PREFIX) or status.get("reason") == "NodeShutdown":
        return ""
    reason = message.removeprefix(REJECTION_PREFIX)
    return f"the node {pod['spec'].get('nodeName')} rejects its pod: {reason}"


def probation_s(status: Object) -> float:
    """Return how long a container must run after an exit, so that it is in no crash loop."""
    if not (last := status.get("lastState", {}).get("terminated")):
        return 0.0
    if not (last.get("startedAt") and last.get("finishedAt")):
        return _PROBATION_S
    started, finished = map(datetime.fromisoformat, (last["startedAt"], last["finishedAt"]))
    run_s = (finished - started).total_seconds()
    return _PROBATION_S + (run_s if 0 < run_s < _BRIEF_RUN_S_MAX else 0.0)


def _has_done_its_task(workload: Object, pods: Sequence[Object]) -> bool:
    count = len(completed_pods(workload, pods))
    return bool(workload["kind"] == "Job" or 0 < count == workload["spec"].get("replicas"))


def _is_stable(workload: Object, pod: Object, ready_s: Mapping[str, float] | None) -> bool:
    if ready_s is None or not _are_containers_ready(pod):
        return _are_containers_ready(pod)
    probations_s = map(probation_s, pod["status"]["containerStatuses"])
    required_s: float = max(workload["spec"].get("minReadySeconds", 0), *probations_s)
    return ready_s.get(pod["metadata"]["uid"], 0.0) >= required_s


def _are_containers_ready(pod: Object) -> bool:
    statuses = (pod.get("status") or {}).get("containerStatuses", ())
    return bool(statuses) and all(status["ready"] for status in statuses)


def is_unacknowledged(pod: Object) -> bool:
    """Return whether a replica has a node, whose agent has not reported anything about it."""
    metadata = pod["metadata"]
    is_replica = any(owner["kind"] == "ReplicaSet" for owner in metadata.get("ownerReferences", ()))
    is_bound = pod["spec"].get("nodeName") and not metadata.get("deletionTimestamp")
    is_reported = pod["status"].get("startTime") or _statuses(pod) or has_ended(pod)
    return bool(is_replica and is_bound and not is_reported)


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
