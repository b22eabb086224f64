"""Judges whether a service works now, and whether its next pod could start. It is pure.

A workload's counts alone are not enough: they lag behind a lost node, include a crashing container
while it runs, and say nothing about the next pod.
"""

from __future__ import annotations

from dataclasses import dataclass
from datetime import datetime
from typing import TYPE_CHECKING, Final, NamedTuple

from decube.applications.status.types import HELD_DETAIL
from decube.applications.workload_state import (
    PULL_FAILURES,
    completed_pods,
    current_pods,
    has_ended,
    judge,
    probation_s,
    rejection_of,
)
from decube.kube.databases.replicated import is_replicated_database, status_of
from decube.kube.workloads import HELD

if TYPE_CHECKING:
    from collections.abc import Collection, Iterator, Mapping, Sequence

    from decube.client.kubernetes.resource import Object

_CRASH_LOOP_RESTARTS_MIN: Final = 2
"""One restart is also what a machine's reboot causes."""


@dataclass(frozen=True, kw_only=True)
class ObservedApplication:
    """What the cluster has of an application. `objects` are by their references."""

    objects: Mapping[str, Object]
    pods: Sequence[Object]
    unready_nodes: Collection[str]
    missing_secrets: Mapping[str, str]
    """By the reference of a workload, the first Secret that its next pod would lack."""
    now: datetime


class ServiceState(NamedTuple):
    """`reason` names a fault that the diagnosis of the workload does not report as a problem."""

    is_ready: bool
    detail: str
    reason: str = ""


def judge_service(reference: str, observed: ObservedApplication) -> ServiceState:
    """Return the state of the service with this workload."""
    if (workload := observed.objects.get(reference)) is None:
        return ServiceState(is_ready=False, detail="missing", reason="WorkloadMissing")
    if is_held(workload):
        return ServiceState(is_ready=False, detail=HELD_DETAIL)
    pods: list[Object] = []
    if is_replicated_database(workload):
        status = status_of(workload)
        is_ready, detail = status.state in ("Ready", "Degraded", "Stopped"), status.detail
    elif workload["kind"] == "CronJob":
        is_ready, detail = True, f"scheduled: {workload['spec']['schedule']}"
    else:
        pods = [pod for pod in observed.pods if _is_pod_of(pod, workload)]
        phase, detail, *_ = judge(workload, completed_pods(workload, pods), {})
        is_ready = phase == "ready"
    if workload["kind"] == "Job" and is_ready:
        return ServiceState(is_ready, detail)
    if secret := observed.missing_secrets.get(reference):
        detail = f"its next pod cannot start: the Secret {secret} is missing"
        return ServiceState(is_ready=False, detail=detail, reason="SecretNotFound")
    if fault := next(_faults_of_pods(workload, pods, observed, is_ready=is_ready), ""):
        return ServiceState(is_ready=False, detail=fault)
    return ServiceState(is_ready, detail)


def is_held(workload: Object) -> bool:
    """Return whether a workload of a restored copy waits for its start."""
    # The label stays on a workload that was started by hand.
    if HELD not in workload["metadata"]["labels"]:
        return False
    spec, selector = workload["spec"], pod_spec_of(workload).get("nodeSelector") or {}
    return spec.get("replicas") == 0 or bool(spec.get("suspend")) or HELD in selector


def pod_spec_of(workload: Object) -> Object:
    """Return the `spec` of the pods of a workload or a CronJob."""
    owner = workload["spec"].get("jobTemplate", workload)
    spec: Object = owner["spec"]["template"]["spec"]
    return spec


def required_secrets(workload: Object) -> list[str]:
    """Return the names of the Secrets without which no pod of a workload starts."""
    spec = pod_spec_of(workload)
    sources: list[Object] = []
    for container in (*spec.get("initContainers", ()), *spec["containers"]):
        sources += container.get("envFrom", ())
        sources += (variable.get("valueFrom") or {} for variable in container.get("env", ()))
    for volume in spec.get("volumes", ()):
        sources += (volume, *(volume.get("projected", {}).get("sources") or ()))
    names = {
        reference.get("name") or reference.get("secretName")
        for source in sources
        for field in ("secret", "secretRef", "secretKeyRef")
        if (reference := source.get(field)) and not reference.get("optional")
    }
    return sorted(filter(None, names))


def _is_pod_of(pod: Object, workload: Object) -> bool:
    """Go by owners, because the pods of tasks can have the labels of their service."""
    for owner in pod["metadata"].get("ownerReferences", ()):
        kind, name = owner["kind"], owner["name"]
        if kind == "ReplicaSet":
            kind, name = "Deployment", name.rpartition("-")[0]
        if (kind, name) == (workload["kind"], workload["metadata"]["name"]):
            return True
    return False


def _faults_of_pods(
    workload: Object, pods: Sequence[Object], observed: ObservedApplication, *, is_ready: bool
) -> Iterator[str]:
    current = current_pods(workload, pods)
    active = [pod for pod in current if not has_ended(pod)]
    for pod in active:
        if (node := pod["spec"].get("nodeName")) in observed.unready_nodes:
            yield f"its node {node} is not ready"
        status = pod.get("status") or {}
        for container in status.get("containerStatuses", ()):
            if fault := _fault_of_container(container, observed.now):
                yield fault
    if current and not is_ready:
        newest = max(current, key=lambda pod: pod["metadata"]["creationTimestamp"])
        if rejection := rejection_of(newest):
            yield rejection


def _fault_of_container(status: Object, now: datetime) -> str:
    state = status.get("state") or {}
    if (state.get("waiting") or {}).get("reason") in PULL_FAILURES:
        return "its image cannot be pulled"
    if not (ended := state.get("terminated") or status.get("lastState", {}).get("terminated")):
        return ""
    if started := (state.get("running") or {}).get("startedAt"):
        run_s = (now - datetime.fromisoformat(started)).total_seconds()
        if status["restartCount"] < _CRASH_LOOP_RESTARTS_MIN or run_s >= probation_s(status):
            return ""
    elif not status["restartCount"]:  # It may be a Job's, and the counts cover the others.
        return ""
    return f"it exits with code {ended['exitCode']}"
