"""Computes a pod's status from its runtime state, like the kubelet's `generateAPIPodStatus`."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple, cast

from decube.agent.node_state.pod_status import (
    ConditionUpdate,
    apply_condition_updates,
    kubelet_owned_pod_conditions,
)
from decube.agent.runtime.plan import finished_container_names, is_pod_finished
from decube.agent.runtime.reported_state import STATUS_UNKNOWN
from decube.agent.runtime.restart_rules import current_restart_all_containers_round
from decube.agent.runtime.state import (
    RECURSIVE_READ_ONLY_ANNOTATION,
    PodRuntimeState,
    WaitingReason,
    restart_backoff_s,
)
from decube.kube.conditions import is_condition_true
from decube.kube.metadata import name_of, namespace_of, uid_of
from decube.kube.pods import init_and_regular_containers, is_sidecar, is_terminal, phase_of
from decube.kube.restart_policies import has_restart_all_containers_rule
from decube.model.timestamps import rfc3339, rfc3339_of_unix_ns

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence
    from datetime import datetime

    from decube.cri.types import ContainerInstance
    from decube.kube.api import (
        Container,
        ContainerState,
        ContainerStateTerminated,
        ContainerStatus,
        Pod,
        PodCondition,
        PodStatus,
        VolumeMount,
        VolumeMountStatus,
    )

_PRESERVED_FIELDS: Final = (
    *("startTime", "qosClass", "conditions", "nominatedNodeName"),
    *("resourceClaimStatuses", "extendedResourceClaimStatus"),
)
"""The fields that are copied from the old status, because they are set once or by others."""
_PRESERVED_TERMINAL_FIELDS: Final = (*_PRESERVED_FIELDS, "reason", "message")
_RESTARTING_ALL: Final = WaitingReason("RestartingAllContainers", "")
_ATTACH_DELAY_S: Final = 1.0


class PodStatusInputs(NamedTuple):
    """The IPs, waiting reasons and probe results from which a pod's status is generated.

    `waiting_reasons` is keyed by container name; `started` and `ready` hold container ids.
    A pod that `is_stopping` keeps its phase until the status `is_final`.
    """

    host_ips: Sequence[str]
    pod_ips: list[str]
    waiting_reasons: Mapping[str, WaitingReason]
    started: frozenset[str]
    ready: frozenset[str]
    is_stopping: bool = False
    is_final: bool = False
    runtime_name: str = "containerd"


def generate_pod_status(
    pod: Pod, state: PodRuntimeState, inputs: PodStatusInputs, now: datetime
) -> PodStatus:
    """Return the new status of a pod."""
    spec, old = pod["spec"], pod.get("status", {})
    terminal_phase = _terminal_pod_phase_or_empty(pod, state, inputs)
    is_over = bool(terminal_phase) or inputs.is_stopping
    restarting = [] if is_over else _containers_awaiting_restart_all_containers(pod, state)
    waiting_reasons = {**dict.fromkeys(restarting, _RESTARTING_ALL), **inputs.waiting_reasons}
    for name in finished_container_names(pod, state) if waiting_reasons else ():
        waiting_reasons.pop(name, None)  # Its start has failed, and is not retried.
    inputs = inputs._replace(waiting_reasons={} if is_over else waiting_reasons)
    init_statuses = [
        _init_container_status(container, state, inputs)
        for container in spec.get("initContainers", ())
    ]
    default_reason = "PodInitializing" if init_statuses else "ContainerCreating"
    statuses = [
        _container_status(container, state, inputs, default_reason)
        for container in spec["containers"]
    ]
    incomplete = _incomplete_init_containers(pod, state, init_statuses)
    if terminal_phase and not incomplete:
        statuses = list(map(_mark_unstarted_container_terminated, statuses))
    fields = _PRESERVED_TERMINAL_FIELDS if is_terminal(pod) else _PRESERVED_FIELDS
    status: PodStatus = {
        **cast("PodStatus", {name: value for name, value in old.items() if name in fields}),
        "phase": terminal_phase or _pending_or_running_phase(statuses),
        "hostIP": inputs.host_ips[0],
        "hostIPs": [{"ip": ip} for ip in inputs.host_ips],
        "containerStatuses": statuses,
        "observedGeneration": pod["metadata"].get("generation", 0),
    }
    if ephemeral_containers := spec.get("ephemeralContainers"):
        status["ephemeralContainerStatuses"] = [
            _ephemeral_container_status(container, state, inputs)
            for container in ephemeral_containers
        ]
    status.setdefault("startTime", rfc3339(now))
    if init_statuses:
        status["initContainerStatuses"] = init_statuses
    if ips := inputs.host_ips if spec.get("hostNetwork") else inputs.pod_ips:
        status["podIP"], status["podIPs"] = ips[0], [{"ip": ip} for ip in ips]
    elif "podIP" in old:
        status["podIP"], status["podIPs"] = old["podIP"], old["podIPs"]
    updates = kubelet_owned_pod_conditions(
        pod, status, incomplete, is_sandbox_ready=state.ready_sandbox is not None
    )
    if has_restart_all_containers_rule(pod):
        updates.append(_all_containers_restarting_condition(state, restarting))
    status["conditions"] = apply_condition_updates(pod, updates, now)
    return status


def status_delay_for_kubectl_attach_s(pod: Pod, state: PodRuntimeState, now_ns: int) -> float:
    """Return how long to delay reporting that a `kubectl run -i` pod has started.

    kubectl prints the log of a completed pod, but attaches to a running one and misses its earlier
    output. The delay lets a short command finish first, as a kubelet's lag of up to a second does.
    """
    if phase_of(pod) != "Pending":
        return 0.0
    for container in pod["spec"]["containers"]:
        instance = container.get("stdinOnce") and state.latest_container_instance(container["name"])
        if instance and instance.state == "running":
            age_s = (now_ns - instance.started_ns) / 1e9
            return _ATTACH_DELAY_S - age_s if 0 <= age_s < _ATTACH_DELAY_S else 0.0
    return 0.0


def crash_loop_backoff_reason(instance: ContainerInstance, pod: Pod) -> WaitingReason:
    """Return the `CrashLoopBackOff` reason, with the kubelet's message."""
    minutes, seconds = divmod(restart_backoff_s(instance), 60)
    delay = f"{minutes}m{seconds}s" if minutes else f"{seconds}s"
    pod_id = f"{name_of(pod)}_{namespace_of(pod)}({uid_of(pod)})"
    message = f"back-off {delay} restarting failed container={instance.name} pod={pod_id}"
    return WaitingReason("CrashLoopBackOff", message)


def _containers_awaiting_restart_all_containers(pod: Pod, state: PodRuntimeState) -> list[str]:
    """Return the containers that have yet to start again after `RestartAllContainers`."""
    if not has_restart_all_containers_rule(pod):
        return []
    restart_round = current_restart_all_containers_round(pod, state)
    return [
        instance.name
        for container in init_and_regular_containers(pod["spec"])
        if (instance := state.latest_container_instance(container["name"]))
        and not restart_round.includes_container(instance)
    ]


def _incomplete_init_containers(
    pod: Pod, state: PodRuntimeState, statuses: list[ContainerStatus]
) -> list[str]:
    """Return the names of the incomplete init containers; none once the pod was `Initialized`."""
    spec, conditions = pod["spec"], pod.get("status", {}).get("conditions")
    if is_condition_true(conditions, "Initialized") or any(
        state.latest_container_instance(container["name"]) for container in spec["containers"]
    ):
        return []
    return [
        container["name"]
        for container, status in zip(spec.get("initContainers", ()), statuses, strict=True)
        if not (status["started"] if is_sidecar(container) else status["ready"])
    ]


def _terminal_pod_phase_or_empty(pod: Pod, state: PodRuntimeState, inputs: PodStatusInputs) -> str:
    """Return `Succeeded` or `Failed` like the kubelet's `getPhase`, or "" for an active pod.

    A phase becomes terminal only when no container runs, and then never changes.
    """
    if is_terminal(pod):
        return phase_of(pod)
    is_running = any(instance.state == "running" for instance in state.containers)
    if not inputs.is_final and (
        inputs.is_stopping or is_running or not is_pod_finished(pod, state)
    ):
        return ""
    spec = pod["spec"]
    init_containers = [init for init in spec.get("initContainers", ()) if not is_sidecar(init)]
    instances = [
        state.latest_container_instance(container["name"])
        for container in (*spec["containers"], *init_containers)
    ]
    has_failed = any(instance is None or instance.exit_code for instance in instances)
    return "Failed" if has_failed else "Succeeded"


def _pending_or_running_phase(statuses: list[ContainerStatus]) -> str:
    have_all_started = all(
        "running" in status["state"] or "terminated" in status["state"] or status["lastState"]
        for status in statuses
    )
    return "Running" if have_all_started else "Pending"


def _container_status(
    container: Container, state: PodRuntimeState, inputs: PodStatusInputs, default_reason: str
) -> ContainerStatus:
    """Return one entry of a pod's `containerStatuses`, from the container's runtime state."""
    name = container["name"]
    instance, waiting = state.latest_container_instance(name), inputs.waiting_reasons.get(name)
    status: ContainerStatus = {
        "name": name,
        "image": container.get("image", ""),
        "imageID": "" if instance is None else instance.image_id,
        "restartCount": 0 if instance is None else instance.attempt,
        "ready": instance is not None and instance.id in inputs.ready,
        "started": instance is not None and instance.id in inputs.started,
        "state": _waiting_container_state(waiting or WaitingReason(default_reason, "")),
        "lastState": {},
    }
    if instance is None:
        return status
    status["containerID"] = f"{inputs.runtime_name}://{instance.id}"
    if (user := instance.user) is not None:
        groups = list(user.supplemental_groups)
        status["user"] = {"linux": {"uid": user.uid, "gid": user.gid, "supplementalGroups": groups}}
    if instance.stop_signal:
        status["stopSignal"] = instance.stop_signal
    if mounts := container.get("volumeMounts"):
        status["volumeMounts"] = [_volume_mount_status(mount, instance) for mount in mounts]
    if (previous := state.previous_container_instance(instance)) is not None:
        status["lastState"] = {"terminated": _terminated_container_state(previous, inputs)}
    if instance.state == "running":
        status["state"] = {"running": {"startedAt": rfc3339_of_unix_ns(instance.started_ns)}}
    elif instance.state == "exited" and waiting:
        status["lastState"] = {"terminated": _terminated_container_state(instance, inputs)}
    elif instance.state == "exited":
        status["state"] = {"terminated": _terminated_container_state(instance, inputs)}
    return status


def _volume_mount_status(mount: VolumeMount, instance: ContainerInstance) -> VolumeMountStatus:
    """Return a `VolumeMountStatus`, with `recursiveReadOnly` resolved to Enabled or Disabled."""
    status: VolumeMountStatus = {"name": mount["name"], "mountPath": mount["mountPath"]}
    if not mount.get("readOnly"):
        return status
    is_requested = mount.get("recursiveReadOnly") in ("Enabled", "IfPossible")
    is_enabled = is_requested and RECURSIVE_READ_ONLY_ANNOTATION in instance.annotations
    return {
        **status,
        "readOnly": True,
        "recursiveReadOnly": "Enabled" if is_enabled else "Disabled",
    }


def _init_container_status(
    container: Container, state: PodRuntimeState, inputs: PodStatusInputs
) -> ContainerStatus:
    """Return an init container's status, which is ready after exit 0 except for sidecars."""
    status = _container_status(container, state, inputs, "PodInitializing")
    if not is_sidecar(container):
        status["ready"] = status["state"].get("terminated", {}).get("exitCode") == 0
    return status


def _ephemeral_container_status(
    container: Container, state: PodRuntimeState, inputs: PodStatusInputs
) -> ContainerStatus:
    """Return the status of an ephemeral container, which has no probes and is never ready."""
    status = _container_status(container, state, inputs, "ContainerCreating")
    del status["started"]
    return {**status, "ready": False}


def _mark_unstarted_container_terminated(status: ContainerStatus) -> ContainerStatus:
    """Mark a container that never started in a terminal pod as terminated, like `TerminatePod`."""
    if "waiting" in status["state"]:
        return {**status, "state": {"terminated": STATUS_UNKNOWN}}
    return status


def _waiting_container_state(waiting: WaitingReason) -> ContainerState:
    if waiting.message:
        return {"waiting": {"reason": waiting.reason, "message": waiting.message}}
    return {"waiting": {"reason": waiting.reason}}


def _terminated_container_state(
    instance: ContainerInstance, inputs: PodStatusInputs
) -> ContainerStateTerminated:
    if instance.state != "exited":
        return STATUS_UNKNOWN
    terminated: ContainerStateTerminated = {
        "exitCode": instance.exit_code,
        "reason": instance.reason or ("Error" if instance.exit_code else "Completed"),
        "startedAt": rfc3339_of_unix_ns(instance.started_ns),
        "finishedAt": rfc3339_of_unix_ns(instance.finished_ns),
        "containerID": f"{inputs.runtime_name}://{instance.id}",
    }
    if instance.message:
        terminated["message"] = instance.message
    return terminated


def _all_containers_restarting_condition(
    state: PodRuntimeState, restarting: list[str]
) -> ConditionUpdate:
    """Return the condition that is true until `RestartAllContainers` has stopped all containers."""
    running = {instance.name for instance in state.containers if instance.state == "running"}
    if running.isdisjoint(restarting):
        return "AllContainersRestarting", False, {}
    details: PodCondition = {
        "reason": "RestartAllContainersStarted",
        "message": "container exited with restart policy rule",
    }
    return "AllContainersRestarting", True, details
