"""The columns of pods, like upstream's `printPod`."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.apiserver.tables.columns import AGE, NAME, NONE, Column, field_cell_renderer, format_age
from decube.kube.conditions import find_condition
from decube.kube.metadata import is_terminating
from decube.kube.pods import TERMINAL_PHASES, is_ready, is_sidecar

if TYPE_CHECKING:
    from datetime import datetime

    from decube.kube.api import ContainerStateTerminated, ContainerStatus, Pod, PodCondition


def _container_statuses(pod: Pod) -> list[ContainerStatus]:
    return pod.get("status", {}).get("containerStatuses") or []


def _init_container_statuses(pod: Pod) -> list[ContainerStatus]:
    return pod.get("status", {}).get("initContainerStatuses") or []


def _sidecar_container_names(pod: Pod) -> set[str]:
    containers = pod["spec"].get("initContainers") or ()
    return {container["name"] for container in containers if is_sidecar(container)}


def _find_pod_condition(pod: Pod, condition_type: str) -> PodCondition:
    return find_condition(pod.get("status", {}).get("conditions"), condition_type)


def _is_initialized(pod: Pod) -> bool:
    return _find_pod_condition(pod, "Initialized").get("status") == "True"


def _format_ready_containers(pod: Pod, _: datetime) -> str:
    """Return the number of ready containers and their total, such as `1/2`, including sidecars."""
    ready, total = 0, len(pod["spec"].get("containers") or ())
    for container in _container_statuses(pod):
        ready += bool(container.get("ready") and container["state"].get("running"))
    if sidecars := _sidecar_container_names(pod):
        for container in _init_container_statuses(pod):
            if container["name"] in sidecars:
                ready += bool(container.get("ready") and container.get("started"))
    return f"{ready}/{total + len(sidecars)}"


def _termination_reason(state: ContainerStateTerminated) -> str:
    """Return the reason, signal or exit code of a terminated container."""
    if state.get("reason"):
        return str(state["reason"])
    if state.get("signal"):
        return f"Signal:{state['signal']}"
    return f"ExitCode:{state.get('exitCode', 0)}"


def _format_pod_init_progress(pod: Pod) -> str:
    """Return the progress or failure of init containers, such as `Init:0/2`; "" once done."""
    if not (init_statuses := _init_container_statuses(pod)):
        return ""
    sidecars = _sidecar_container_names(pod)
    for index, container in enumerate(init_statuses):
        terminated, waiting = (
            container["state"].get("terminated"),
            container["state"].get("waiting", {}),
        )
        if terminated is not None and not terminated.get("exitCode"):
            continue
        if container["name"] in sidecars and container.get("started"):
            continue
        if terminated is not None:
            return f"Init:{_termination_reason(terminated)}"
        if waiting.get("reason") not in (None, "", "PodInitializing"):
            return f"Init:{waiting['reason']}"
        return f"Init:{index}/{len(pod['spec']['initContainers'])}"
    return ""


def _pod_status_text_from_containers(pod: Pod, reason: str) -> str:
    """Return a pod's STATUS text from its containers' states, or `reason` if they give none."""
    has_running, error = False, ""
    for container in reversed(_container_statuses(pod)):
        state = container["state"]
        if state.get("waiting", {}).get("reason"):
            reason = state["waiting"]["reason"]
        elif (terminated := state.get("terminated")) is not None:
            reason = _termination_reason(terminated)
            error = reason if terminated.get("exitCode") else error
        elif container.get("ready") and state.get("running") is not None:
            has_running = True
    if reason != "Completed":
        return reason
    if has_running and is_ready(pod):
        return "Running"
    return error or ("NotReady" if has_running else reason)


def _format_pod_status(pod: Pod, _: datetime) -> str:
    """Return the STATUS column, such as `Running`, `CrashLoopBackOff` or `Terminating`."""
    status = pod.get("status", {})
    phase = status.get("phase", "")
    reason = status.get("reason") or phase
    if is_terminating(pod):
        if status.get("reason") == "NodeLost":
            return "Unknown"
        if phase not in TERMINAL_PHASES:
            return "Terminating"
    if _find_pod_condition(pod, "PodScheduled").get("reason") == "SchedulingGated":
        reason = "SchedulingGated"
    initializing = _format_pod_init_progress(pod)
    if initializing and not _is_initialized(pod):
        return initializing
    # A sidecar that fails later shows too, unless a container has a reason of its own.
    return _pod_status_text_from_containers(pod, initializing or reason)


def _format_restarts(pod: Pod, now: datetime) -> str:
    """Return the restart count and the time since the last restart, such as `3 (5m ago)`."""
    count, last = 0, ""
    for container in _container_statuses_for_restarts_column(pod):
        count += container.get("restartCount", 0)
        if terminated := container.get("lastState", {}).get("terminated"):
            last = max(last, terminated.get("finishedAt") or "")
    return f"{count} ({format_age(last, now)} ago)" if count and last else str(count)


def _container_statuses_for_restarts_column(pod: Pod) -> list[ContainerStatus]:
    """Return the statuses that RESTARTS counts: init containers, or sidecars and regular ones.

    The init containers count only while the pod initializes.
    """
    init_statuses = _init_container_statuses(pod)
    if not init_statuses:
        return _container_statuses(pod)
    if _format_pod_init_progress(pod) and not _is_initialized(pod):
        return init_statuses
    sidecars = _sidecar_container_names(pod)
    sidecar_statuses = [status for status in init_statuses if status["name"] in sidecars]
    return sidecar_statuses + _container_statuses(pod)


def _format_readiness_gates(pod: Pod, _: datetime) -> str:
    gates = pod["spec"].get("readinessGates") or ()
    if not gates:
        return NONE
    conditions = reversed(pod.get("status", {}).get("conditions") or ())  # The first one counts.
    statuses = {condition["type"]: condition.get("status") for condition in conditions}
    count = sum(statuses.get(gate["conditionType"]) == "True" for gate in gates)
    return f"{count}/{len(gates)}"


POD_COLUMNS: Final = (
    NAME,
    Column("Ready", _format_ready_containers),
    Column("Status", _format_pod_status),
    Column("Restarts", _format_restarts),
    AGE,
    Column("IP", field_cell_renderer("status.podIP", NONE), is_wide=True),
    Column("Node", field_cell_renderer("spec.nodeName", NONE), is_wide=True),
    Column("Nominated Node", field_cell_renderer("status.nominatedNodeName", NONE), is_wide=True),
    Column("Readiness Gates", _format_readiness_gates, is_wide=True),
)
