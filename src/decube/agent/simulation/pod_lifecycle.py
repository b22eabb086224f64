"""The state machine of a simulated pod, as a pure function of the pod and the current time.

Annotations of the pod control it:

    simulation.decube.io/outcome         succeed, fail, or hang: its containers never start, and it
                                         takes the whole grace period to terminate
    simulation.decube.io/start-seconds   time from scheduling until it runs
    simulation.decube.io/run-seconds     time until its containers exit
    simulation.decube.io/stop-seconds    time that it needs to terminate

Without them, a pod behaves like its commands, if `exit_prediction.py` knows these. Otherwise a
Job's pod succeeds after a second, and any other pod runs until it is deleted.
"""

from __future__ import annotations

import math
from datetime import datetime
from typing import TYPE_CHECKING, Final, NamedTuple

from decube.agent.simulation.exit_prediction import SHORT_RUN_S, predict_pod_exit
from decube.agent.simulation.pod_resize import pod_status_after_resize_attempt
from decube.agent.simulation.pod_status import (
    SimulatedPodState,
    pod_status,
    refresh_running_pod_status,
)
from decube.kube.conditions import find_condition
from decube.kube.docker.pods import may_complete
from decube.kube.metadata import annotations_of, is_terminating
from decube.kube.pods import has_no_containers, is_terminal, phase_of
from decube.kube.restart_policies import (
    BACKOFF_RESET_S,
    RESTART_ALL_CONTAINERS,
    crash_loop_backoff_s,
    restart_action_for_exit_code,
    should_restart_container,
)
from decube.model.timestamps import rfc3339

if TYPE_CHECKING:
    from decube.agent.simulation.pod_status import PodAddresses
    from decube.kube.api import ContainerStatus, Pod

_OUTCOME: Final = "simulation.decube.io/outcome"
_START_SECONDS: Final = "simulation.decube.io/start-seconds"
_RUN_SECONDS: Final = "simulation.decube.io/run-seconds"
_STOP_SECONDS: Final = "simulation.decube.io/stop-seconds"
_DEFAULT_STOP_S: Final = 1.5
"""Long enough that a client can still read a running pod that it deleted, as on a real node."""


class PodSyncResult(NamedTuple):
    """The updated pod, None if it is unchanged, and the delay until it must be synced again.

    A pod with `deletionGracePeriodSeconds` 0 has terminated and is to be deleted.
    """

    pod: Pod | None = None
    requeue_after_s: float | None = None


def simulate_pod_sync(
    pod: Pod, addresses: PodAddresses, now: datetime, resize_deferral: str = ""
) -> PodSyncResult:
    """Simulate one kubelet sync of a pod. Return the updated pod, and when to sync it again.

    `resize_deferral` is the reason why an in-place resize is deferred, or "" if it is not.
    """
    if has_no_containers(pod):
        return PodSyncResult()
    if is_terminating(pod):
        return _sync_terminating_pod(pod, now)
    if is_terminal(pod):
        return PodSyncResult()
    if pod.get("status", {}).get("containerStatuses"):
        changed, requeue_after_s = _sync_running_pod(pod, addresses, now)
    else:
        changed, requeue_after_s = _sync_pending_pod(pod, addresses, now)
        if changed is None:
            return PodSyncResult(None, requeue_after_s)
    status = pod_status_after_resize_attempt(
        pod, (changed or pod)["status"], resize_deferral, rfc3339(now)
    )
    is_unchanged = status == pod.get("status")
    return PodSyncResult(None if is_unchanged else {**pod, "status": status}, requeue_after_s)


def _sync_terminating_pod(pod: Pod, now: datetime) -> PodSyncResult:
    metadata = pod["metadata"]
    grace_s = metadata.get("deletionGracePeriodSeconds", 0)
    if not grace_s:
        return PodSyncResult()  # Only its finalizers keep it.
    deadline = datetime.fromisoformat(metadata["deletionTimestamp"])
    default_s = _DEFAULT_STOP_S if phase_of(pod) == "Running" else 0.0
    stop_s = (
        grace_s
        if _has_simulated_hang_annotation(pod)
        else min(_parse_seconds_annotation(pod, _STOP_SECONDS, default_s), grace_s)
    )
    remaining_s = (deadline - now).total_seconds() - grace_s + stop_s
    if remaining_s > 0:
        return PodSyncResult(requeue_after_s=remaining_s)
    return PodSyncResult({**pod, "metadata": {**metadata, "deletionGracePeriodSeconds": 0}})


def _sync_pending_pod(pod: Pod, addresses: PodAddresses, now: datetime) -> PodSyncResult:
    if _has_simulated_hang_annotation(pod):
        return PodSyncResult(
            _pod_with_simulated_status(pod, addresses, SimulatedPodState("Pending"), now)
        )
    scheduled = find_condition(pod.get("status", {}).get("conditions"), "PodScheduled")
    waited_s = _seconds_since(scheduled["lastTransitionTime"], now) if scheduled else 0.0
    remaining_s = _parse_seconds_annotation(pod, _START_SECONDS, 0.0) - waited_s
    if remaining_s > 0:
        return PodSyncResult(requeue_after_s=remaining_s)
    started = _pod_with_simulated_status(pod, addresses, SimulatedPodState("Running"), now)
    return PodSyncResult(started, _sync_running_pod(started, addresses, now).requeue_after_s)


def _sync_running_pod(pod: Pod, addresses: PodAddresses, now: datetime) -> PodSyncResult:
    """Keep a started pod's status current, and end its containers after their run duration."""
    container, run_s = _first_unfinished_container_status(pod), _simulated_run_duration_s(pod)
    running, restarts = container["state"].get("running"), container.get("restartCount", 0)
    if running is None:
        return _sync_crash_looping_pod(pod, addresses, now)
    status = refresh_running_pod_status(pod, now)
    if status != pod["status"]:
        return PodSyncResult({**pod, "status": status}, None if run_s is None else 0.0)
    if run_s is None:
        return PodSyncResult()
    remaining_s = run_s - _seconds_since(running["startedAt"], now)
    if remaining_s > 0:
        return PodSyncResult(requeue_after_s=remaining_s)
    state = _pod_state_after_container_exit(
        pod, restarts, rfc3339(datetime.fromisoformat(running["startedAt"]))
    )
    exited = _pod_with_simulated_status(pod, addresses, state, now)
    if state.phase != "Running":
        return PodSyncResult(exited)
    restarted, requeue_after_s = _sync_crash_looping_pod(exited, addresses, now)
    return PodSyncResult(restarted or exited, requeue_after_s)


def _sync_crash_looping_pod(pod: Pod, addresses: PodAddresses, now: datetime) -> PodSyncResult:
    """Restart exited containers after the `CrashLoopBackOff` delay."""
    container = _first_unfinished_container_status(pod)
    terminated = container.get("lastState", {}).get("terminated")
    if terminated is None:
        return PodSyncResult()
    restarts = container.get("restartCount", 0)
    remaining_s = _restart_backoff_s(pod, restarts) - _seconds_since(terminated["finishedAt"], now)
    if remaining_s > 0:
        return PodSyncResult(requeue_after_s=remaining_s)
    state = SimulatedPodState("Running", restarts + 1)
    return PodSyncResult(
        _pod_with_simulated_status(pod, addresses, state, now), _simulated_run_duration_s(pod)
    )


def _first_unfinished_container_status(pod: Pod) -> ContainerStatus:
    """Return the status of a pod's first non-terminated container, or else of its first one."""
    statuses = pod["status"]["containerStatuses"]
    return next((status for status in statuses if "terminated" not in status["state"]), statuses[0])


def _pod_state_after_container_exit(pod: Pod, restarts: int, started_at: str) -> SimulatedPodState:
    """Return a pod's state after its containers exit, by their restart policies and rules."""
    exit_code, containers = _simulated_exit_code(pod), pod["spec"]["containers"]
    policy = "OnFailure" if may_complete(pod) else pod["spec"].get("restartPolicy", "Always")
    restarts_all = any(
        restart_action_for_exit_code(container, exit_code) == RESTART_ALL_CONTAINERS
        for container in containers
    )
    finished = frozenset(
        container["name"]
        for container in containers
        if not restarts_all and not should_restart_container(container, policy, exit_code)
    )
    if len(finished) < len(containers):
        return SimulatedPodState("Running", restarts, exit_code, started_at, finished)
    return SimulatedPodState(
        "Failed" if exit_code else "Succeeded", restarts, exit_code, started_at
    )


def _pod_with_simulated_status(
    pod: Pod, addresses: PodAddresses, state: SimulatedPodState, now: datetime
) -> Pod:
    return {**pod, "status": pod_status(pod, addresses, state, now)}


def _simulated_run_duration_s(pod: Pod) -> float | None:
    """Return how long the containers run, None if they run until the pod is deleted."""
    annotations = annotations_of(pod)
    if _OUTCOME in annotations or _RUN_SECONDS in annotations:
        return _parse_seconds_annotation(pod, _RUN_SECONDS, SHORT_RUN_S)
    if predicted := predict_pod_exit(pod):
        return None if predicted.after_s == math.inf else predicted.after_s
    owners = pod["metadata"].get("ownerReferences", ())
    return SHORT_RUN_S if any(owner["kind"] == "Job" for owner in owners) else None


def _simulated_exit_code(pod: Pod) -> int:
    outcome = annotations_of(pod).get(_OUTCOME)
    if outcome is not None:
        return int(outcome == "fail")
    predicted = predict_pod_exit(pod)
    return predicted.code if predicted else 0


def _has_simulated_hang_annotation(pod: Pod) -> bool:
    return annotations_of(pod).get(_OUTCOME) == "hang"


def _parse_seconds_annotation(pod: Pod, annotation: str, default_s: float) -> float:
    """Return the seconds in an annotation, or the default if it is missing or not a number."""
    value = annotations_of(pod).get(annotation, "")
    return float(value) if value.replace(".", "", 1).isdecimal() else default_s


def _restart_backoff_s(pod: Pod, restarts: int) -> float:
    # All runs of a simulated pod are equally long, so every one resets the backoff or none does.
    is_reset = (_simulated_run_duration_s(pod) or 0) >= BACKOFF_RESET_S
    return crash_loop_backoff_s(1 if is_reset else restarts + 1)


def _seconds_since(timestamp: str, now: datetime) -> float:
    return (now - datetime.fromisoformat(timestamp)).total_seconds()
