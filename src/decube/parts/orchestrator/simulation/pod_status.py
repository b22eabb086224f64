"""The status that a kubelet reports for a pod."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final, Literal, NamedTuple

from decube.model.timestamps import rfc3339
from decube.parts.orchestrator.model.conditions import pod_condition, with_condition

if TYPE_CHECKING:
    from datetime import datetime

    from decube.parts.orchestrator.model.metadata import Object

_KEPT: Final = ("qosClass", "resourceClaimStatuses", "conditions", "startTime")
State = dict[str, Any]


class Host(NamedTuple):
    """The addresses of a node, and of the pod on it."""

    address: str
    pod_address: str


class Phase(NamedTuple):
    """What the containers of a pod do.

    With an exit code they have ended: for good, or until they start again if the pod still runs.
    """

    name: Literal["Pending", "Running", "Succeeded", "Failed"]
    restarts: int = 0
    exit_code: int | None = None
    started: str = ""


def status_of(pod: Object, host: Host, phase: Phase, now: datetime) -> dict[str, Any]:
    """Return the new status of a pod."""
    time, spec, before = rfc3339(now), pod["spec"], pod.get("status", {})
    status = {name: before[name] for name in _KEPT if name in before}
    status |= {"phase": phase.name, "hostIP": host.address, "hostIPs": [{"ip": host.address}]}
    status.setdefault("startTime", time)
    status |= observed(pod)
    has_started = phase.name != "Pending"
    if has_started:
        address = host.address if spec.get("hostNetwork") else host.pod_address
        status |= {"podIP": address, "podIPs": [{"ip": address}]}
    status["conditions"] = conditions_of(pod, phase, status.get("conditions"), time)
    state = _state(phase, time)
    if spec.get("initContainers"):
        status["initContainerStatuses"] = [
            _init_container(container, has_started=has_started, time=time)
            for container in spec["initContainers"]
        ]
    known = {one["name"]: one.get("lastState", {}) for one in before.get("containerStatuses", ())}
    status["containerStatuses"] = [
        _container(container, phase, state, time, known.get(container["name"], {}))
        for container in spec["containers"]
    ]
    return status


def observed(pod: Object) -> dict[str, int]:
    """Return which version of the spec the node has seen."""
    generation = pod["metadata"].get("generation")
    return {} if generation is None else {"observedGeneration": generation}


def ephemeral_statuses(pod: Object, time: str) -> dict[str, list[State]]:
    """Return the containers that have joined a running pod. They run as long as the pod."""
    known = {one["name"]: one for one in pod["status"].get("ephemeralContainerStatuses", ())}
    state = {"running": {"startedAt": time}}
    found = [
        known.get(one["name"]) or _container(one, Phase("Running"), state, time, {})
        for one in pod["spec"].get("ephemeralContainers", ())
    ]
    return {"ephemeralContainerStatuses": found} if found else {}


def conditions_of(
    pod: Object, phase: Phase, before: list[dict[str, Any]] | None, time: str
) -> list[dict[str, Any]]:
    """Return conditions with those of a kubelet. Other agents set those of readiness gates."""
    has_started, ends = phase.name != "Pending", phase.name in ("Succeeded", "Failed")
    works = phase.name == "Running" and phase.exit_code is None
    gates = {one["conditionType"] for one in pod["spec"].get("readinessGates", ())}
    met = {one["type"] for one in before or () if one["status"] == "True"}
    found = before
    names = ", ".join(container["name"] for container in pod["spec"]["containers"])
    unready: dict[str, str] = {
        "reason": "ContainersNotReady",
        "message": f"containers with unready status: [{names}]",
    }
    if ends:
        unready = {"reason": "PodCompleted" if phase.name == "Succeeded" else "PodFailed"}
    gated = {
        "reason": "ReadinessGatesNotReady",
        "message": "corresponding condition of pod readiness gate does not exist.",
    }
    for kind, is_true, reason in (
        ("PodReadyToStartContainers", has_started and not ends, {}),
        ("Initialized", has_started, {"reason": "ContainersNotInitialized"}),
        ("Ready", works and gates <= met, gated if works else unready),
        ("ContainersReady", works, unready),
    ):
        state = {"type": kind, "status": "True" if is_true else "False"}
        new = pod_condition(state if is_true else {**state, **reason}, time)
        found = with_condition(found, new)
    return found or []


def _state(phase: Phase, time: str) -> State:
    """Return the state of each container."""
    if phase.name == "Pending":
        return {"waiting": {"reason": "ContainerCreating"}}
    if phase.exit_code is None:
        return {"running": {"startedAt": time}}
    if phase.name == "Running":
        text = "back-off restarting failed container"
        return {"waiting": {"reason": "CrashLoopBackOff", "message": text}}
    return {"terminated": _terminated(phase, time)}


def _terminated(phase: Phase, time: str) -> dict[str, Any]:
    return {
        "exitCode": phase.exit_code,
        "reason": "Error" if phase.exit_code else "Completed",
        "startedAt": phase.started,
        "finishedAt": time,
    }


def _container(
    container: Object, phase: Phase, state: State, time: str, last: State
) -> dict[str, Any]:
    """Return the status of a container. `last` is how it ended the time before."""
    is_running = "running" in state
    if "waiting" in state and phase.exit_code is not None:
        last = {"terminated": _terminated(phase, time)}
    image = container.get("image", "")
    return {
        "name": container["name"],
        "state": state,
        "lastState": last,
        "ready": is_running,
        "restartCount": phase.restarts,
        "image": image,
        "imageID": f"simulated://{image}" if phase.name != "Pending" else "",
        "started": is_running,
    }


def _init_container(container: Object, *, has_started: bool, time: str) -> dict[str, Any]:
    """Return the status of an init container; those that restart always keep running."""
    is_sidecar = container.get("restartPolicy") == "Always"
    if not has_started:
        phase, state = Phase("Pending"), {"waiting": {"reason": "PodInitializing"}}
    elif is_sidecar:
        phase, state = Phase("Running"), {"running": {"startedAt": time}}
    else:
        phase = Phase("Succeeded", exit_code=0, started=time)
        state = {"terminated": _terminated(phase, time)}
    return {**_container(container, phase, state, time, {}), "ready": has_started}
