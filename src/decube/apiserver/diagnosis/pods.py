"""Diagnoses why a pod is not scheduled, does not start, crashes or is not ready."""

from __future__ import annotations

from dataclasses import replace
from itertools import islice
from typing import TYPE_CHECKING, Final

from decube.apiserver.diagnosis.cluster import (
    FULL_DISK_STEP,
    diagnose_full_node_for_pod,
    diagnose_node,
    diagnose_node_of_pvc,
    diagnose_pvc,
    drained_node_for_pod,
    lost_nodes_for_pod,
)
from decube.apiserver.diagnosis.device_supply import step_for_extended_resources
from decube.apiserver.diagnosis.devices import (
    DEVICE_SCHEDULING_STEPS,
    diagnose_claims_of_pod,
    diagnose_pod_awaiting_claims,
)
from decube.apiserver.diagnosis.findings import DiagnosedObjectRef, Finding
from decube.images.references import REGISTRY, find_references
from decube.kit.text import join_abbreviated
from decube.kube import kinds, pods
from decube.kube.conditions import find_condition
from decube.kube.local_volumes import FILLS_DISK, FILLS_DISK_REASON
from decube.kube.metadata import controller_of, is_terminating, labels_of, namespace_of
from decube.kube.nodes import is_node_ready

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
"""After repeated crashes, a container has recovered once it outlasts its last run by this time."""
_STABLE_S: Final = 600
"""After a run of this length the back-off starts again, so one restart is no crash loop."""
_MEMORY_KILL_S_MAX: Final = 24 * 3600
_NODE_MEMORY_STEP: Final = (
    "set `resources.requests.memory` and `resources.limits.memory` to what it needs, so that it "
    "gets a node with that much room"
)
_EXIT_CODES_OF_STOPS: Final = (0, 137, 143)
"""A container that the agent stops exits in order, by SIGKILL or by SIGTERM."""
_SCHEDULING_STEPS: Final = {
    **DEVICE_SCHEDULING_STEPS,
    "PersistentVolume's node": "its volume is on a node that is gone or cannot take it; compare "
    "`decube describe pv` with `decube get nodes`, and see `decube volumes move` and `recover`",
    "ReadWriteOncePod": "only one pod at a time can use its claim: give a Deployment one replica "
    "and `strategy: {type: Recreate}`",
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
    if (
        finding is None
        or finding.reason == "NodeNotReady"
        or finding.root.subject.kind is kinds.NODES
        or not _is_outdated(view, pod)
    ):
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
    pod_status = pod.get("status", {}) if pods.is_active(pod) else {}
    for status in (
        *pod_status.get("initContainerStatuses", ()),
        *pod_status.get("containerStatuses", ()),
    ):
        if status.get("restartCount", 0) >= _CRASHES_MIN and _may_crash_again(view, pod, status):
            return _diagnose_container_exit(view, pod, status, is_looping=True)
    return None


def _may_crash_again(view: UserScopedLister, pod: Pod, status: ContainerStatus) -> bool:
    """Return whether a container's last run was brief, and the present one is not longer yet."""
    state, last = status.get("state", {}), status.get("lastState", {}).get("terminated", {})
    since_last_start_s = view.seconds_since(last.get("startedAt"))
    if not last or since_last_start_s >= _STABLE_S:
        return False
    if "terminated" in state:  # Its node has not reported the back-off yet.
        is_regular = status in pod["status"].get("containerStatuses", ())
        return is_regular and pod["spec"].get("restartPolicy") == "Always"
    started = state.get("running", {}).get("startedAt")
    last_run_s = max(0.0, since_last_start_s - view.seconds_since(last.get("finishedAt")))
    return bool(started) and view.seconds_since(started) < last_run_s + _RECOVERY_S


def diagnose_memory_kill(view: UserScopedLister, pod: Pod) -> Finding | None:
    """Return a finding if a lack of memory has ended a container that runs again, or the pod.

    The next peak would do so again. Once that has not happened for a while, it is a suspicion.
    """
    status, finding = pod.get("status", {}), None
    if status.get("reason") == "Evicted" and "memory" in status.get("message", ""):
        subject = DiagnosedObjectRef.from_object(kinds.PODS, pod)
        since = pods.ready_condition(pod).get("lastTransitionTime") or ""
        message = f"was evicted: {status['message']}"
        finding = Finding(subject, "Evicted", message, _NODE_MEMORY_STEP, since=since)
    for container in status.get("containerStatuses", ()) if pods.is_active(pod) else ():
        ended = container.get("lastState", {}).get("terminated", {})
        if ended.get("reason") == "OOMKilled":
            since = ended.get("finishedAt") or ""
            finding = replace(_describe_memory_kill(pod, container), since=since)
    if finding is None or (age_s := view.seconds_since(finding.since)) > _MEMORY_KILL_S_MAX:
        return None
    return replace(finding, severity="warning", is_suspicion=age_s > _STABLE_S)


def _describe_memory_kill(pod: Pod, status: ContainerStatus) -> Finding:
    containers = pods.init_and_regular_containers(pod["spec"])
    own = [item.get("resources", {}) for item in containers if item["name"] == status["name"]]
    resources = (*own, pod["spec"].get("resources", {}))
    has_limit = any("memory" in item.get("limits", {}) for item in resources)
    subject = DiagnosedObjectRef.from_object(kinds.PODS, pod)
    message = f"ran out of memory in its {_container_display_name(pod, status)}"
    if has_limit:
        return Finding(subject, "OOMKilled", message, "raise `resources.limits.memory`")
    message += ", which has no limit, so its node had none left"
    return Finding(subject, "OOMKilled", message, _NODE_MEMORY_STEP)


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
        if finding := _diagnose_node_of_pod(view, pod):
            return finding
    elif reason := status.get("reason"):
        message = f"has failed: {status.get('message', reason)}"
        step = FULL_DISK_STEP if FILLS_DISK in message else f"run `decube describe {subject}`"
        return Finding(subject, reason, message, step)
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
    findings = (_diagnose_node_of_pod(view, pod) for pod in filter(is_terminating, owned))
    return next(filter(None, findings), None)


def _diagnose_node_of_pod(view: UserScopedLister, pod: Pod) -> Finding | None:
    """Return a finding if a pod's node is not ready. Its Events tell that also to its team."""
    key = kinds.NODES, "", pod["spec"].get("nodeName", "")
    node = view.unscoped.get(*key) if key[2] and view.unscoped.may_read(*key) else None
    if node is None or is_node_ready(node):
        return None
    subject, message = DiagnosedObjectRef.from_object(kinds.PODS, pod), f"is on the node {key[2]}"
    if view.may_read(*key):
        cause = diagnose_node(view, node)
        return cause and Finding(subject, "NodeNotReady", message, cause=cause)
    step = f"ask an administrator to run `decube why node/{key[2]}`"
    message += ", which is not ready"
    return Finding(subject, "NodeNotReady", message, step, stopped="you may not get nodes")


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
        step = _step_for_drained_volume(view, pod) or step
    step = _step_for_service_with_volume(pod, detail, step) or step
    since = condition.get("lastTransitionTime") or ""
    finding = Finding(subject, "Unschedulable", f"cannot be scheduled: {detail}", step, since=since)
    if "taint" in detail and (finding := _with_cause_among_nodes(view, pod, finding)).cause:
        return finding
    if "cannot allocate all claims" in detail or "resourceclaim.resource" in detail:
        finding = finding.with_cause(lambda: next(diagnose_claims_of_pod(view, pod), None))
    if "volume" not in detail.lower():
        return finding
    finding = finding.with_cause(lambda: next(_diagnose_pod_pvcs(view, pod), None))
    are_claims_healthy = not finding.cause and not finding.stopped
    is_provisioning = "unbound" in detail and are_claims_healthy and view.is_recently_created(pod)
    return None if is_provisioning else finding


def _with_cause_among_nodes(view: UserScopedLister, pod: Pod, finding: Finding) -> Finding:
    """Name a full node, or say that the user cannot see whether a taint means a lost node."""
    if not view.may_read(kinds.NODES, "", ""):
        is_only_taint = finding.next_step == _SCHEDULING_STEPS["taint"]
        first = "add a toleration" if is_only_taint else finding.next_step
        step = f"{first}, unless a node is down, which an administrator can tell"
        return replace(finding, next_step=step, stopped="you may not list nodes")
    full = diagnose_full_node_for_pod(view, pod)
    return replace(finding, next_step="", cause=full) if full else finding


def _step_for_service_with_volume(pod: Pod, detail: str, step: str) -> str:
    """Advise for a pod of a Compose service, which no further node can take from its volume."""
    volumes = pod["spec"].get("volumes", ())
    has_claim = any("persistentVolumeClaim" in volume for volume in volumes)
    if not has_claim or "decube.io/service" not in labels_of(pod):
        return ""
    if "anti-affinity" in detail:
        return (
            "it writes to a volume, so it waits until the service's other pod is gone; if they may "
            "share it, deploy with `deploy.replicas` or `order: start-first` in the Compose file"
        )
    is_bound = "PersistentVolume's node" in detail or "pod affinity" in detail
    if "Insufficient" in detail and (is_bound or "add a node" in step):
        return (
            "it must run on the node of its volumes: lower its reservations or replicas, make "
            "room there, or see `decube volumes move`"
        )
    return ""


def _step_for_drained_volume(view: UserScopedLister, pod: Pod) -> str:
    """Name a drained node. The scheduler mentions no volume if no node got that far."""
    if not (node := drained_node_for_pod(view, pod)):
        return ""
    return (
        f"its volume is on the drained node {node}: run `decube drain {node} --undo`, "
        "or see `decube volumes move`"
    )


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
        is_own_registry = status.get("image", "").startswith(f"{REGISTRY}/")
        if (is_own_registry and "Pull" in reason) or "belongs to another namespace" in detail:
            step = _step_for_cluster_image(status["image"], namespace_of(pod))
        return Finding(subject, "ImagePullFailed", message, step)
    if FILLS_DISK in detail:
        return Finding(subject, FILLS_DISK_REASON, f"does not start: {detail}", FULL_DISK_STEP)
    if finding := _diagnose_devices(pod, status, detail):
        return finding
    if reason not in (*_STARTING, "CrashLoopBackOff"):
        message = f"cannot start its {_container_display_name(pod, status)}: {detail}"
        finding = Finding(subject, reason, message, "correct the pod's spec, or what it refers to")
        return finding.with_cause(lambda: _diagnose_missing_secret_or_config_map(view, pod, detail))
    return _diagnose_container_exit(view, pod, status, is_looping=reason == "CrashLoopBackOff")


def _step_for_cluster_image(image: str, namespace: str) -> str:
    """Advise without the node's words: for lost content, its runtime only says "short read"."""
    if namespace not in {owner for owner, _ in find_references(image.encode())}:
        return (
            "only the namespace that has pushed an image can use it: run "
            f"`decube images push -n {namespace}`, and use the reference that it prints"
        )
    return (
        f"if `decube images list -n {namespace}` lacks it or says Missing, `decube backups restore "
        f"-n {namespace}` brings it back; or deploy again, or use "
        f"`decube images push -n {namespace}`"
    )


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
        return _describe_memory_kill(pod, status)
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
