"""What real and simulated kubelets report for a pod: conditions, status patches, final deletion."""

from __future__ import annotations

from typing import TYPE_CHECKING

from decube.kube.conditions import find_condition, with_condition, with_observed_generation
from decube.kube.kinds import PODS
from decube.kube.metadata import key_of, uid_of
from decube.kube.pods import TERMINAL_PHASES, is_sidecar
from decube.model.timestamps import rfc3339

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence
    from datetime import datetime

    from decube.client.kubernetes.client import KubernetesClient
    from decube.kube.api import Pod, PodCondition, PodStatus

ConditionUpdate = tuple[str, bool, "PodCondition"]
"""The type of a condition, whether it is true, and its `reason` and `message`."""


async def patch_pod_status(
    api: KubernetesClient, pod: Pod, status: PodStatus, unchanged: Sequence[str] = ("uid",)
) -> Pod:
    """Replace the status of a pod, and return the pod. Raises `DecubeError`.

    The metadata fields named in `unchanged` are preconditions of the patch.
    """
    metadata: Mapping[str, object] = pod["metadata"]
    patch = {
        "metadata": {field: metadata[field] for field in unchanged},
        "status": {**dict.fromkeys(pod.get("status", {})), **status},
    }
    return await api.patch(PODS, *key_of(pod), patch, "status")


async def force_delete_terminated_pod(api: KubernetesClient, pod: Pod) -> None:
    """Delete a pod without a grace period, once its containers exited. Raises `DecubeError`."""
    options = {"gracePeriodSeconds": 0, "preconditions": {"uid": uid_of(pod)}}
    await api.delete(PODS, *key_of(pod), options)


def kubelet_owned_pod_conditions(
    pod: Pod,
    status: PodStatus,
    incomplete_init_containers: Sequence[str],
    *,
    is_sandbox_ready: bool,
) -> list[ConditionUpdate]:
    """Return the conditions that the kubelet sets on every pod, given its new `status`."""
    has_sandbox = is_sandbox_ready and status["phase"] not in TERMINAL_PHASES
    uninitialized: PodCondition = {}
    if incomplete_init_containers:
        message = f"containers with incomplete status: [{' '.join(incomplete_init_containers)}]"
        uninitialized = {"reason": "ContainersNotInitialized", "message": message}
    containers_unready = _containers_not_ready_reason(pod, status)
    unready = containers_unready or _unmet_readiness_gates_reason(pod)
    return [
        ("PodReadyToStartContainers", has_sandbox, {}),
        ("Initialized", not uninitialized, uninitialized),
        ("Ready", not unready, unready),
        ("ContainersReady", not containers_unready, containers_unready),
        ("PodScheduled", True, {}),
    ]


def apply_condition_updates(
    pod: Pod, updates: list[ConditionUpdate], now: datetime
) -> list[PodCondition]:
    """Return a pod's conditions with the updates, each marked with the pod's generation."""
    conditions = pod.get("status", {}).get("conditions") or []
    for condition_type, is_true, details in updates:
        condition: PodCondition = {
            "type": condition_type,
            "status": str(is_true),
            "lastTransitionTime": rfc3339(now),
        }
        conditions = with_condition(conditions, with_observed_generation(condition, pod) | details)
    return conditions


def _containers_not_ready_reason(pod: Pod, status: PodStatus) -> PodCondition:
    """Return `reason` and `message` of a false `ContainersReady` condition, {} if it is true."""
    if status["phase"] in TERMINAL_PHASES:
        return {"reason": "PodCompleted" if status["phase"] == "Succeeded" else "PodFailed"}
    sidecars = {init["name"] for init in pod["spec"].get("initContainers", ()) if is_sidecar(init)}
    statuses = [
        *status["containerStatuses"],
        *(init for init in status.get("initContainerStatuses", ()) if init["name"] in sidecars),
    ]
    if unready := [container["name"] for container in statuses if not container["ready"]]:
        message = f"containers with unready status: [{' '.join(unready)}]"
        return {"reason": "ContainersNotReady", "message": message}
    return {}


def _unmet_readiness_gates_reason(pod: Pod) -> PodCondition:
    """Return `reason` and `message` for the unmet readiness gates, {} if all are met."""
    messages = []
    for gate in pod["spec"].get("readinessGates", ()):
        subject = f'pod readiness gate "{gate["conditionType"]}"'
        condition = find_condition(pod.get("status", {}).get("conditions"), gate["conditionType"])
        if not condition:
            messages.append(f"corresponding condition of {subject} does not exist.")
        elif condition["status"] != "True":
            messages.append(f'the status of {subject} is not "True", but {condition["status"]}')
    return {"reason": "ReadinessGatesNotReady", "message": ", ".join(messages)} if messages else {}
