"""Diagnoses why a pod is not scheduled, does not start, crashes or is not ready."""

from __future__ import annotations

from dataclasses import replace
from itertools import islice
from typing import TYPE_CHECKING, Final

from decube.apiserver.diagnosis.cluster import (
    diagnose_node,
    diagnose_node_of_pvc,
    diagnose_pvc,
    lost_nodes_for_pod,
)
from decube.apiserver.diagnosis.device_supply import step_for_extended_resources
from decube.apiserver.diagnosis.devices import (
    DEVICE_SCHEDULING_STEPS,
    diagnose_claims_of_pod,
    diagnose_pod_awaiting_claims,
)
from decube.apiserver.diagnosis.findings import DiagnosedObjectRef, Finding
from decube.images.references import REGISTRY
from decube.kit.text import join_abbreviated
from decube.kube import kinds, pods
from decube.kube.conditions import find_condition
from decube.kube.metadata import controller_of, is_terminating, labels_of, namespace_of
from decube.kube.nodes import ready_condition_status

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

    from decube.apiserver.diagnosis.view import UserScopedLister
    from decube.kube.api import ContainerStatus, Pod

_STARTING: Final = ("", "ContainerCreating", "PodInitializing", "RestartingAllContainers")
_CANDIDATES_MAX: Final = 100
"""Bounds the work for an owner of thousands of starting pods."""
_NODE_NAMES_MAX: Final = 3
_CRASHES_MIN: Final = 2
_RECOVERY_S: Final = 10
"""A container that has crashed repeatedly counts as recovered after it has run this long."""
_STABLE_S: Final = 600
"""After a run of this length the back-off starts again, so one restart is no crash loop."""
_EXIT_CODES_OF_STOPS: Final = (0, 137, 143)
"""A container that the agent stops exits in order, by SIGKILL or by SIGTERM."""
_SCHEDULING_STEPS: Final = {
    **DEVICE_SCHEDULING_STEPS,
    "PersistentVolume's node": "its volume is on a node that is gone or cannot take it; compare "
    "`decube describe pv` with `decube get nodes`, and see `decube volumes move` and `recover`",
    "is being moved": "wait for the move, which `decube backups list --restores` shows",
    "Insufficient": "lower its requests, or add a node; `decube top nodes` shows their load",
    "free ports": "remove its hostPort, or run at most one such pod on each node",
    "node affinity": "compare its nodeSelector and affinity with `decube get nodes --show-labels`",
    "affinity rules": "relax the affinity rules between pods, or add a node",
    "topology spread": "relax its topologySpreadConstraints, or add a node",
    "taint": "`decube describe nodes` shows the taints: repair a node that is not ready or under "
    "pressure, otherwise add a toleration",
    "were unschedulable": "uncordon a node with `decube drain NODE --undo`",
}
"""By a phrase of the scheduler. Later filters come first: their nodes came closest to fitting."""


def diagnose_pod(view: UserScopedLister, pod: Pod) -> Finding | None:
    """Return why a pod fails, or None if it is ready, starting, terminating or has succeeded."""
    finding = _diagnose_pod(view, pod)
    if finding is None or finding.root.subject.kind is kinds.NODES or not _is_outdated(view, pod):
        return finding
    step = (
        f"run `decube delete {finding.subject}`: the pod is from an earlier template, and its "
        "StatefulSet does not replace it while it is not ready"
    )
    if finding.root.subject.kind is kinds.PERSISTENT_VOLUME_CLAIMS:
        return replace(finding, next_step=step)  # The next pod would have the same claim.
    message = f"is outdated, and {finding.message}"
    return replace(finding, reason="OutdatedPod", message=message, next_step=step, cause=None)


def _is_outdated(view: UserScopedLister, pod: Pod) -> bool:
    """Return whether a StatefulSet would give a pod another template if it were deleted."""
    owner, kind = controller_of(pod), kinds.STATEFUL_SETS
    if not owner or owner["kind"] != kind.kind:
        return False
    key = namespace_of(pod), owner["name"]
    stateful_set = view.get(kind, *key) if view.may_read(kind, *key) else None
    if stateful_set is None or stateful_set["metadata"]["uid"] != owner["uid"]:
        return False
    spec, ordinal = stateful_set["spec"], pod["metadata"]["name"].rpartition("-")[2]
    partition = spec.get("updateStrategy", {}).get("rollingUpdate", {}).get("partition", 0)
    if (
        not ordinal.isdecimal()
        or int(ordinal) < spec.get("ordinals", {}).get("start", 0) + partition
    ):
        return False
    revision = labels_of(pod).get("controller-revision-hash")
    return bool(revision) and stateful_set["status"].get("updateRevision", revision) != revision


def diagnose_restarted_pod(view: UserScopedLister, pod: Pod) -> Finding | None:
    """Return a finding for a pod in a crash loop, in the moment in which it runs."""
    for status in pod.get("status", {}).get("containerStatuses", ()) if pods.is_active(pod) else ():
        started = status.get("state", {}).get("running", {}).get("startedAt")
        is_new = started and view.seconds_since(started) < _RECOVERY_S
        last_start = status.get("lastState", {}).get("terminated", {}).get("startedAt")
        was_brief = view.seconds_since(last_start) < _STABLE_S
        if is_new and was_brief and status.get("restartCount", 0) >= _CRASHES_MIN:
            return _diagnose_container_exit(view, pod, status, is_looping=True)
    return None


def _diagnose_pod(view: UserScopedLister, pod: Pod) -> Finding | None:
    if pods.has_no_containers(pod) or is_terminating(pod) or pods.phase_of(pod) == "Succeeded":
        return None
    subject, status = DiagnosedObjectRef.from_object(kinds.PODS, pod), pod.get("status", {})
    node = pod["spec"].get("nodeName", "")
    if not pods.is_terminal(pod):
        if not node:
            return _diagnose_unscheduled_pod(view, pod)
        if pods.is_ready(pod):
            return None
        if cause := _diagnose_node_if_not_ready(view, node):
            return Finding(subject, "NodeNotReady", f"is on the node {node}", cause=cause)
    elif reason := status.get("reason"):
        message = f"has failed: {status.get('message', reason)}"
        return Finding(subject, reason, message, f"run `decube describe {subject}`")
    return _diagnose_containers(view, pod)


def _diagnose_containers(view: UserScopedLister, pod: Pod) -> Finding | None:
    status = pod.get("status", {})
    # Sidecars are stopped when their pod ends, so their exit codes explain nothing.
    sidecars = filter(pods.is_sidecar, pod["spec"].get("initContainers", ()))
    stopped = {sidecar["name"] for sidecar in sidecars if pods.is_terminal(pod)}
    for container in (
        *status.get("initContainerStatuses", ()),
        *status.get("containerStatuses", ()),
    ):
        if container["name"] not in stopped and (
            finding := _diagnose_container(view, pod, container)
        ):
            return finding
    return (
        _diagnose_pending_pod(view, pod)
        if pods.phase_of(pod) == "Pending"
        else _diagnose_unready_pod(view, pod)
    )


def diagnose_first_failing_pod(view: UserScopedLister, candidates: Iterable[Pod]) -> Finding | None:
    """Diagnose pods in order, and return the first problem found."""
    findings = (diagnose_pod(view, pod) for pod in islice(candidates, _CANDIDATES_MAX))
    return next(filter(None, findings), None)


def diagnose_pods_on_lost_nodes(view: UserScopedLister, owned: Iterable[Pod]) -> Finding | None:
    """Return a finding if a pod cannot terminate, which keeps a StatefulSet from replacing it."""
    for pod in filter(is_terminating, owned):
        node = pod["spec"].get("nodeName", "")
        if node and (cause := _diagnose_node_if_not_ready(view, node)):
            subject = DiagnosedObjectRef.from_object(kinds.PODS, pod)
            return Finding(subject, "NodeNotReady", f"is on the node {node}", cause=cause)
    return None


def _diagnose_node_if_not_ready(view: UserScopedLister, name: str) -> Finding | None:
    node = view.get(kinds.NODES, "", name) if view.may_read(kinds.NODES, "", name) else None
    is_down = node is not None and ready_condition_status(node) != "True"
    return diagnose_node(view, node) if node and is_down else None


def _diagnose_unscheduled_pod(view: UserScopedLister, pod: Pod) -> Finding | None:
    subject = DiagnosedObjectRef.from_object(kinds.PODS, pod)
    condition = find_condition(pod.get("status", {}).get("conditions"), "PodScheduled")
    if condition.get("reason") == "SchedulingGated":
        return None
    if finding := diagnose_pod_awaiting_claims(view, pod):
        return finding
    if condition.get("status") != "False":
        message = f"is ignored by the scheduler {pod['spec'].get('schedulerName')}"
        step = "start that scheduler, or remove `schedulerName`"
        return (
            None
            if view.is_recently_created(pod)
            else Finding(subject, "NotScheduled", message, step)
        )
    detail = condition.get("message", "").partition(" preemption:")[0].rstrip(".")
    steps = (step for phrase, step in _SCHEDULING_STEPS.items() if phrase in detail)
    step = next(steps, "check the nodes with `decube get nodes`")
    is_daemon = (owner := controller_of(pod)) and owner["kind"] == kinds.DAEMON_SETS.kind
    if is_daemon and "Insufficient" in detail and (node := pods.pinned_node_name(pod)):
        step = f"lower its requests, or move other pods away; see `decube describe node/{node}`"
    if "Insufficient" in detail:
        step = step_for_extended_resources(view, pod, detail) or step
    if "taint" in detail and "volume" not in detail.lower():
        step = _with_lost_nodes(step, lost_nodes_for_pod(view, pod))
    since = condition.get("lastTransitionTime") or ""
    finding = Finding(subject, "Unschedulable", f"cannot be scheduled: {detail}", step, since=since)
    if "cannot allocate all claims" in detail or "resourceclaim.resource" in detail:
        finding = finding.with_cause(lambda: next(diagnose_claims_of_pod(view, pod), None))
    if "volume" not in detail.lower():
        return finding
    finding = finding.with_cause(lambda: next(_diagnose_pod_pvcs(view, pod), None))
    are_claims_healthy = not finding.cause and not finding.stopped
    is_provisioning = "unbound" in detail and are_claims_healthy and view.is_recently_created(pod)
    return None if is_provisioning else finding


def _with_lost_nodes(step: str, lost: list[str]) -> str:
    """Name lost nodes first. The scheduler counts them only as nodes with a taint."""
    if not lost:
        return step
    names = join_abbreviated(lost, _NODE_NAMES_MAX)
    nodes = f"nodes {names}, which have" if lost[1:] else f"node {names}, which has"
    command = f"`decube why node/{lost[0]}`"
    return f"bring back the {nodes} stopped reporting (see {command}). Otherwise, {step}"


def _diagnose_pod_pvcs(view: UserScopedLister, pod: Pod) -> Iterator[Finding]:
    for volume in pod["spec"].get("volumes", ()):
        if name := pods.pvc_name_of_pod_volume(pod, volume):
            claim = view.get(kinds.PERSISTENT_VOLUME_CLAIMS, namespace_of(pod), name)
            if claim is None:
                yield view.diagnose_missing_object(
                    DiagnosedObjectRef(kinds.PERSISTENT_VOLUME_CLAIMS, namespace_of(pod), name)
                )
            elif finding := diagnose_pvc(view, claim) or diagnose_node_of_pvc(view, claim):
                yield finding


def _diagnose_container(
    view: UserScopedLister, pod: Pod, status: ContainerStatus
) -> Finding | None:
    subject = DiagnosedObjectRef.from_object(kinds.PODS, pod)
    waiting = status.get("state", {}).get("waiting", {})
    reason, detail = waiting.get("reason", ""), waiting.get("message", "")
    if "Image" in reason:
        message = f"cannot pull the image {status.get('image')}: {detail}"
        step = "correct the image's name and tag, or add `imagePullSecrets`"
        if status.get("image", "").startswith(f"{REGISTRY}/") and "not found" in detail:
            step = f"push the image with `decube images push -n {namespace_of(pod)}`"
        return Finding(subject, "ImagePullFailed", message, step)
    if finding := _diagnose_devices(pod, status, detail):
        return finding
    if reason not in (*_STARTING, "CrashLoopBackOff"):
        message = f"cannot start its {_container_display_name(pod, status)}: {detail}"
        finding = Finding(subject, reason, message, "correct the pod's spec, or what it refers to")
        return finding.with_cause(lambda: _diagnose_missing_secret_or_config_map(view, pod, detail))
    return _diagnose_container_exit(view, pod, status, is_looping=reason == "CrashLoopBackOff")


def _diagnose_devices(pod: Pod, status: ContainerStatus, waiting_message: str) -> Finding | None:
    """Return a finding if a container waits for devices, or fails and has an unhealthy one."""
    subject = DiagnosedObjectRef.from_object(kinds.PODS, pod)
    node = pod["spec"].get("nodeName")
    if waiting_message.startswith(pods.DEVICES_UNAVAILABLE):
        step = f"check the device plugin or DRA driver on {node}; see `decube manual devices`"
        if "instead of nodeName" in waiting_message:
            step = "create the pod again with a `nodeSelector` instead of `nodeName`"
        return Finding(subject, "DevicesUnavailable", waiting_message, step)
    has_succeeded = status.get("state", {}).get("terminated", {}).get("exitCode") == 0
    if status.get("ready") or has_succeeded:
        return None
    for resource in status.get("allocatedResourcesStatus", ()):
        for device in resource.get("resources", ()):
            if device.get("health") == "Unhealthy":
                message = f"has the unhealthy device {device['resourceID']} of {resource['name']}"
                message = ": ".join(filter(None, (message, device.get("message"))))
                step = f"repair the device on {node}, or delete the pod so that it gets another"
                return Finding(subject, "DeviceUnhealthy", message, step)
    return None


def _container_display_name(pod: Pod, status: ContainerStatus) -> str:
    is_init = status in pod["status"].get("initContainerStatuses", ())
    return f"{'init ' * is_init}container {status['name']}"


def _diagnose_container_exit(
    view: UserScopedLister, pod: Pod, status: ContainerStatus, *, is_looping: bool
) -> Finding | None:
    """Return a finding if a container exited with an error, or with any code in a crash loop."""
    subject = DiagnosedObjectRef.from_object(kinds.PODS, pod)
    container = _container_display_name(pod, status)
    state = status.get("lastState", {}) if is_looping else status.get("state", {})
    ended = state.get("terminated")
    if not ended or not (is_looping or ended["exitCode"]):
        return None
    if ended.get("reason") == "OOMKilled":
        message = f"ran out of memory in its {container}"
        return Finding(subject, "OOMKilled", message, "raise `resources.limits.memory`")
    said = ended.get("message", "").strip()
    if ended.get("reason") == "StartError":  # There is no log. The runtime's last words matter.
        message = f"cannot start its {container}: {said.rpartition('container process: ')[2]}"
        return Finding(subject, "StartError", message, "correct its `command`, or its mounts")
    step = f"read `decube logs {subject} -c {status['name']}{' --previous' * is_looping}`"
    probe = _last_fatal_probe_failure_message(view, pod, status["name"])
    if probe and ended["exitCode"] in _EXIT_CODES_OF_STOPS:
        return Finding(subject, "ProbeFailed", f"is restarted: {probe}", f"check the probe; {step}")
    exited = f"fails: its {container} exits with code {ended['exitCode']}"
    message = ": ".join(filter(None, (exited, said or probe)))
    return Finding(subject, "CrashLoopBackOff" if is_looping else "ContainerFailed", message, step)


def _last_fatal_probe_failure_message(view: UserScopedLister, pod: Pod, container: str) -> str:
    """Return the message of a container's last failed liveness or startup probe, or ""."""
    for event in view.warning_events(pod, "Unhealthy"):
        is_restarting = event.message.startswith(("Liveness probe failed", "Startup probe failed"))
        if is_restarting and event.field_path.endswith(f"{{{container}}}"):
            return event.message
    return ""


def _diagnose_missing_secret_or_config_map(
    view: UserScopedLister, pod: Pod, error: str
) -> Finding | None:
    """Return a finding if a Secret or ConfigMap that a kubelet error names is still missing."""
    referable = {kind.resource: kind for kind in (kinds.SECRETS, kinds.CONFIG_MAPS)}
    for resource, namespace, name in sorted(pods.objects_referenced_by_pod(pod)):
        kind = referable.get(resource)
        if kind and f'"{name}"' in error and view.get(kind, namespace, name) is None:
            return view.diagnose_missing_object(DiagnosedObjectRef(kind, namespace, name))
    return None


def _diagnose_pending_pod(view: UserScopedLister, pod: Pod) -> Finding | None:
    subject = DiagnosedObjectRef.from_object(kinds.PODS, pod)
    step = f"run `decube describe {subject}`"
    error = view.last_warning_event_message(
        pod, "FailedMount", "FailedAttachVolume", "FailedCreatePodSandBox"
    )
    containers = pod.get("status", {}).get("containerStatuses", ())
    said = (status.get("state", {}).get("waiting", {}).get("message") for status in containers)
    error = error or next(filter(None, said), "")
    finding = Finding(subject, "NotStarted", f"has not started{error and ': '}{error}", step)
    finding = finding.with_cause(lambda: _diagnose_missing_secret_or_config_map(view, pod, error))
    is_explicit = finding.cause or " has no key " in error
    return finding if is_explicit or not view.is_recently_created(pod) else None


def _diagnose_unready_pod(view: UserScopedLister, pod: Pod) -> Finding | None:
    subject, ready = DiagnosedObjectRef.from_object(kinds.PODS, pod), pods.ready_condition(pod)
    since = ready.get("lastTransitionTime") or ""
    if view.is_within_startup_grace_period(since, _startup_time_allowed_by_probes_s(pod)):
        return None
    probe = view.last_warning_event_message(pod, "Unhealthy")
    message = f"is not ready: {probe or ready.get('message', 'its node reports no reason')}"
    step = f"check its probes, and read `decube logs {subject}`"
    return Finding(subject, "ProbeFailed" if probe else "NotReady", message, step, since=since)


def _startup_time_allowed_by_probes_s(pod: Pod) -> int:
    """Return the longest time that a pod's startup and readiness probes allow for its startup."""
    delays = [0]
    for container in pods.init_and_regular_containers(pod["spec"]):
        startup = container.get("startupProbe", {})
        probing_s = startup.get("failureThreshold", 0) * startup.get("periodSeconds", 0)
        delays.append(startup.get("initialDelaySeconds", 0) + probing_s)
        delays.append(container.get("readinessProbe", {}).get("initialDelaySeconds", 0))
    return max(delays)
