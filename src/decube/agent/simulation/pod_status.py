"""Builds the `status` that a kubelet would report for a simulated pod."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, Literal, NamedTuple, cast

from decube.agent.node_state.pod_status import apply_condition_updates, kubelet_owned_pod_conditions
from decube.agent.simulation.nodes import ipv4_to_dual_stack_ips
from decube.kit.net.ip_families import IPV4
from decube.kube.metadata import annotations_of
from decube.kube.pods import is_sidecar
from decube.kube.unnamed_volumes.protocol import DECLARED, INSPECT
from decube.model.timestamps import rfc3339

if TYPE_CHECKING:
    from datetime import datetime

    from decube.kube.api import (
        Container,
        ContainerState,
        ContainerStatus,
        EphemeralContainer,
        Pod,
        PodCondition,
        PodStatus,
    )

_PRESERVED_FIELDS: Final = (
    *("qosClass", "conditions", "startTime"),
    *("resourceClaimStatuses", "extendedResourceClaimStatus"),
)


class PodAddresses(NamedTuple):
    """The IPv4 `hostIP` and `podIP` of a simulated pod, and the IP families that it has."""

    host_ip: str
    pod_ip: str
    families: tuple[str, ...] = (IPV4,)


class SimulatedPodState(NamedTuple):
    """The phase of a simulated pod, and the state that all its containers share.

    An exit code means that the containers have exited; in the phase `Running` they await a restart.
    """

    phase: Literal["Pending", "Running", "Succeeded", "Failed"]
    restarts: int = 0
    exit_code: int | None = None
    started_at: str = ""
    finished: frozenset[str] = frozenset()
    """The containers that do not restart after this exit. Their status never changes again."""


_RUNNING: Final = SimulatedPodState("Running")


def pod_status(
    pod: Pod, addresses: PodAddresses, state: SimulatedPodState, now: datetime
) -> PodStatus:
    """Build the `PodStatus` that a simulated kubelet reports for a pod in `state`."""
    timestamp, spec, old = rfc3339(now), pod["spec"], pod.get("status", {})
    status = cast("PodStatus", {name: old[name] for name in _PRESERVED_FIELDS if name in old})
    status["phase"] = state.phase
    host_ips = ipv4_to_dual_stack_ips(addresses.host_ip, addresses.families)
    status["hostIP"], status["hostIPs"] = host_ips[0], [{"ip": ip} for ip in host_ips]
    status.setdefault("startTime", timestamp)
    status |= _status_observed_generation(pod)
    has_started = state.phase != "Pending"
    if has_started:
        pod_ip = addresses.host_ip if spec.get("hostNetwork") else addresses.pod_ip
        pod_ips = ipv4_to_dual_stack_ips(pod_ip, addresses.families)
        status["podIP"], status["podIPs"] = pod_ips[0], [{"ip": ip} for ip in pod_ips]
    if spec.get("initContainers"):
        status["initContainerStatuses"] = [
            _init_container_status(container, timestamp, has_started=has_started)
            for container in spec["initContainers"]
        ]
    previous = {container["name"]: container for container in old.get("containerStatuses", ())}
    status["containerStatuses"] = [
        _container_status(container, state, timestamp, previous.get(container["name"], {}))
        for container in spec["containers"]
    ]
    status["conditions"] = _updated_pod_conditions(pod, status, now)
    return status


def refresh_running_pod_status(pod: Pod, now: datetime) -> PodStatus:
    """Return a running pod's status, updated for readiness gates and new ephemeral containers."""
    timestamp, status = rfc3339(now), pod["status"] | _status_observed_generation(pod)
    status["conditions"] = _updated_pod_conditions(pod, status, now)
    if containers := pod["spec"].get("ephemeralContainers"):
        started = {old["name"]: old for old in status.get("ephemeralContainerStatuses", ())}
        status["ephemeralContainerStatuses"] = [
            started.get(container["name"]) or _container_status(container, _RUNNING, timestamp, {})
            for container in containers
        ]
    return status


def _status_observed_generation(pod: Pod) -> PodStatus:
    generation = pod["metadata"].get("generation")
    return {} if generation is None else {"observedGeneration": generation}


def _updated_pod_conditions(pod: Pod, status: PodStatus, now: datetime) -> list[PodCondition]:
    """Return a pod's conditions, with those that a kubelet owns updated for its new status."""
    has_started = status["phase"] != "Pending"
    incomplete = (
        [] if has_started else [init["name"] for init in pod["spec"].get("initContainers", ())]
    )
    updates = kubelet_owned_pod_conditions(pod, status, incomplete, is_sandbox_ready=has_started)
    if INSPECT in annotations_of(pod):
        updates.append((DECLARED, True, {"message": "[]"}))
    return apply_condition_updates(pod, updates, now)


def _container_status(
    container: Container | EphemeralContainer,
    state: SimulatedPodState,
    timestamp: str,
    previous: ContainerStatus,
) -> ContainerStatus:
    if "terminated" in previous.get("state", {}):
        return previous
    current, last_state = _container_state(state, timestamp), previous.get("lastState", {})
    if container["name"] in state.finished:
        current = _terminated_state(state, timestamp)
    if "waiting" in current and state.exit_code is not None:
        last_state = _terminated_state(state, timestamp)
    image = container.get("image", "")
    return {
        "name": container["name"],
        "state": current,
        "lastState": last_state,
        "ready": "running" in current,
        "restartCount": state.restarts,
        "image": image,
        "imageID": f"simulated://{image}" if state.phase != "Pending" else "",
        "started": "running" in current,
    }


def _init_container_status(
    container: Container, timestamp: str, *, has_started: bool
) -> ContainerStatus:
    """Return an init container's status: it completes at once, or as a sidecar keeps running."""
    if not has_started:
        status = _container_status(container, SimulatedPodState("Pending"), timestamp, {})
        return {**status, "state": {"waiting": {"reason": "PodInitializing"}}}
    completed = SimulatedPodState("Succeeded", exit_code=0, started_at=timestamp)
    state = _RUNNING if is_sidecar(container) else completed
    return {**_container_status(container, state, timestamp, {}), "ready": True}


def _container_state(state: SimulatedPodState, timestamp: str) -> ContainerState:
    if state.phase == "Pending":
        return {"waiting": {"reason": "ContainerCreating"}}
    if state.exit_code is None:
        return {"running": {"startedAt": timestamp}}
    if state.phase == "Running":
        message = "back-off restarting failed container"
        return {"waiting": {"reason": "CrashLoopBackOff", "message": message}}
    return _terminated_state(state, timestamp)


def _terminated_state(state: SimulatedPodState, timestamp: str) -> ContainerState:
    return {
        "terminated": {
            "exitCode": state.exit_code or 0,
            "reason": "Error" if state.exit_code else "Completed",
            "startedAt": state.started_at,
            "finishedAt": timestamp,
        }
    }
