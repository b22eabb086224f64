"""Helpers for Pods, like `podutil`: phase, readiness, containers and referenced objects."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.kube.conditions import find_condition, is_condition_true
from decube.kube.metadata import (
    annotations_of,
    controller_of,
    is_terminating,
    name_of,
    namespace_of,
)
from decube.kube.volumes import ephemeral_claim_name

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

    from decube.kube.api import (
        Container,
        ContainerPort,
        EphemeralContainer,
        Pod,
        PodAffinityTerm,
        PodCondition,
        PodSpec,
        Volume,
        VolumeProjection,
    )

TERMINAL_PHASES: Final = ("Succeeded", "Failed")
DEFAULT_SCHEDULER: Final = "default-scheduler"
MIRROR_ANNOTATION: Final = "kubernetes.io/config.mirror"
"""Marks a mirror pod, which represents a node's static pod in the API."""
TEAM_ANNOTATION: Final = "decube.io/team"
"""Admission marks the pods of teams with it, because agents do not read Namespaces."""
DELETION_COST_ANNOTATION: Final = "controller.kubernetes.io/pod-deletion-cost"
APP_ARMOR_ANNOTATION_PREFIX: Final = "container.apparmor.security.beta.kubernetes.io/"
"""Followed by a container's name: the deprecated way to set its AppArmor profile."""
SIDECAR_RESTART_POLICY: Final = "Always"
"""The `restartPolicy` that makes an init container a sidecar."""
PREEMPTION_POLICIES: Final = ("PreemptLowerPriority", "Never")
SYSTEM_CRITICAL_PRIORITY: Final = 2_000_000_000
"""The lowest priority of critical pods, which a kubelet neither rejects nor evicts."""
REJECTION_PREFIX: Final = "Pod was rejected: "
"""The beginning of a rejected pod's `status.message`, as with the kubelet."""
LOOPBACK_REASON: Final = "ListensOnLoopback"
"""Of the Event with which an agent reports a port that only the pod itself can reach."""
DEVICES_UNAVAILABLE: Final = "cannot get its devices"
"""The start of the message of a container that waits for a device plugin or a DRA driver."""


def is_team_pod(pod: Pod) -> bool:
    """Return whether a pod was created in the namespace of a team."""
    return TEAM_ANNOTATION in annotations_of(pod)


def phase_of(pod: Pod) -> str:
    """Return the phase of a pod, "Pending" if it has none yet."""
    return pod.get("status", {}).get("phase", "Pending")


def is_rejected(pod: Pod) -> bool:
    """Return whether a pod has failed because its node did not admit it."""
    message = pod.get("status", {}).get("message")
    return phase_of(pod) == "Failed" and str(message).startswith(REJECTION_PREFIX)


def is_terminal(pod: Pod) -> bool:
    """Return whether a pod has succeeded or failed, like `podutil.IsPodTerminal`."""
    return phase_of(pod) in TERMINAL_PHASES


def is_active(pod: Pod) -> bool:
    """Return whether a pod is neither terminal nor terminating, like `controller.IsPodActive`."""
    return not is_terminal(pod) and not is_terminating(pod)


def ready_condition(pod: Pod) -> PodCondition:
    """Return the `Ready` condition of a pod, or {}."""
    return find_condition(pod.get("status", {}).get("conditions"), "Ready")


def is_ready(pod: Pod) -> bool:
    """Return whether a pod's `Ready` condition is true, like `podutil.IsPodReady`."""
    return ready_condition(pod).get("status") == "True"


def is_scheduled(pod: Pod) -> bool:
    """Return whether a pod's `PodScheduled` condition is true."""
    return is_condition_true(pod.get("status", {}).get("conditions"), "PodScheduled")


def has_critical_priority(pod: Pod) -> bool:
    """Return whether a pod has the priority of `system-cluster-critical`, or a higher one."""
    return pod["spec"].get("priority", 0) >= SYSTEM_CRITICAL_PRIORITY


def has_no_containers(pod: Pod) -> bool:
    """Return whether a pod has no containers. Unlike Kubernetes, DeCube's REST API allows that."""
    return not pod["spec"].get("containers")


def termination_grace_period_s(pod: Pod) -> int:
    """Return the pod's `terminationGracePeriodSeconds`."""
    return pod["spec"].get("terminationGracePeriodSeconds", 30)


def is_sidecar(init_container: Container) -> bool:
    """Return whether an init container keeps running, like `podutil.IsRestartableInitContainer`."""
    return init_container.get("restartPolicy") == SIDECAR_RESTART_POLICY


def init_and_regular_containers(spec: PodSpec) -> list[Container]:
    """Return the init and regular containers of a pod, in this order."""
    return [*spec.get("initContainers", ()), *(spec.get("containers") or ())]


def regular_and_sidecar_containers(spec: PodSpec) -> list[Container]:
    """Return the containers that keep running once a pod has started, sidecars last."""
    return [*spec["containers"], *filter(is_sidecar, spec.get("initContainers", ()))]


def all_containers(spec: PodSpec) -> list[Container | EphemeralContainer]:
    """Return the init, regular and ephemeral containers of a pod, in this order."""
    return [
        *spec.get("initContainers", ()),
        *(spec.get("containers") or ()),
        *spec.get("ephemeralContainers", ()),
    ]


def pod_affinity_terms(spec: PodSpec) -> Iterator[PodAffinityTerm]:
    """Yield the required and preferred terms of `podAffinity` and `podAntiAffinity`."""
    affinity = spec.get("affinity", {})
    for rules in (affinity.get("podAffinity", {}), affinity.get("podAntiAffinity", {})):
        yield from rules.get("requiredDuringSchedulingIgnoredDuringExecution", ())
        for term in rules.get("preferredDuringSchedulingIgnoredDuringExecution", ()):
            yield term["podAffinityTerm"]


def find_named_port(pod: Pod, name: str, protocol: str) -> int | None:
    """Return the `containerPort` with this name in a container or sidecar, like `FindPort`."""
    for container in regular_and_sidecar_containers(pod["spec"]):
        for port in container.get("ports", ()):
            if (port.get("name"), port.get("protocol", "TCP")) == (name, protocol):
                return port["containerPort"]
    return None


def describe_loopback_port(number: int, protocol: str) -> str:
    """Return the message of an Event with the reason `LOOPBACK_REASON`."""
    return f"listens on the port {number}/{protocol} only at its loopback address (127.0.0.1)"


def host_ports_of(spec: PodSpec) -> list[ContainerPort]:
    """Return the ports with a `hostPort`, of a pod's sidecars and regular containers."""
    containers = (*filter(is_sidecar, spec.get("initContainers", ())), *spec["containers"])
    ports = (port for container in containers for port in container.get("ports", ()))
    return [port for port in ports if port.get("hostPort")]


def disk_backed_empty_dir_names(pod: Pod) -> list[str]:
    """Return the names of a pod's `emptyDir` volumes that are not in memory."""
    return [
        volume["name"]
        for volume in pod["spec"].get("volumes", ())
        if "emptyDir" in volume and not volume["emptyDir"].get("medium")
    ]


def pvc_name_of_pod_volume(pod: Pod, volume: Volume) -> str | None:
    """Return the name of the PersistentVolumeClaim behind a pod's volume, None if it has none."""
    if "persistentVolumeClaim" in volume:
        return volume["persistentVolumeClaim"]["claimName"]
    if "ephemeral" in volume:
        # Mutating admission sees a pod before its name is generated.
        return ephemeral_claim_name(pod["metadata"].get("name", ""), volume["name"])
    return None


def pods_using_claim(pods: Iterable[Pod], claim: str) -> Iterator[Pod]:
    """Yield those unfinished pods of a namespace that use a claim."""
    for pod in pods:
        claims = (pvc_name_of_pod_volume(pod, used) for used in pod["spec"].get("volumes", ()))
        if claim in claims and not is_terminal(pod):
            yield pod


def workload_of(pod: Pod) -> str:
    """Return what keeps a pod running, as `deployment/web`, or else the pod itself."""
    if (owner := controller_of(pod)) is None:
        return f"pod/{name_of(pod)}"
    suffix = "-" + pod["metadata"].get("labels", {}).get("pod-template-hash", "")
    if owner["kind"] == "ReplicaSet" and owner["name"].endswith(suffix):
        return f"deployment/{owner['name'].removesuffix(suffix)}"
    return f"{owner['kind'].lower()}/{owner['name']}"


def objects_referenced_by_pod(pod: Pod) -> set[tuple[str, str, str]]:
    """Return the resource, namespace and name of each object that a pod references.

    Covers Secrets, ConfigMaps, PersistentVolumeClaims and the ServiceAccount.
    """
    spec = pod["spec"]
    references = {
        ("secrets", secret.get("name", "")) for secret in spec.get("imagePullSecrets", ())
    }
    if account := spec.get("serviceAccountName"):  # A mirror pod has none.
        references.add(("serviceaccounts", account))
    for volume in spec.get("volumes", ()):
        references.update(_objects_referenced_by_volume(volume))
        if (claim := pvc_name_of_pod_volume(pod, volume)) is not None:
            references.add(("persistentvolumeclaims", claim))
    for container in all_containers(spec):
        references.update(_objects_referenced_by_env_vars(container))
    return {(resource, namespace_of(pod), name) for resource, name in references}


def projected_volume_sources(pod: Pod) -> Iterator[VolumeProjection]:
    """Yield the sources of all projected volumes of a pod."""
    for volume in pod["spec"].get("volumes", ()):
        yield from volume.get("projected", {}).get("sources") or ()


def _objects_referenced_by_volume(volume: Volume) -> Iterator[tuple[str, str]]:
    if "configMap" in volume:
        yield "configmaps", volume["configMap"].get("name", "")
    if "secret" in volume:
        yield "secrets", volume["secret"].get("secretName", "")
    for source in volume.get("projected", {}).get("sources") or ():
        if "configMap" in source:
            yield "configmaps", source["configMap"].get("name", "")
        if "secret" in source:
            yield "secrets", source["secret"].get("name", "")
    if reference := volume.get("csi", {}).get("nodePublishSecretRef"):
        yield "secrets", reference["name"]


def _objects_referenced_by_env_vars(
    container: Container | EphemeralContainer,
) -> Iterator[tuple[str, str]]:
    for variable in container.get("env", ()):
        value_from = variable.get("valueFrom") or {}
        if config_map_key := value_from.get("configMapKeyRef"):
            yield "configmaps", config_map_key.get("name", "")
        if secret_key := value_from.get("secretKeyRef"):
            yield "secrets", secret_key.get("name", "")
    for source in container.get("envFrom", ()):
        if config_map := source.get("configMapRef"):
            yield "configmaps", config_map.get("name", "")
        if secret := source.get("secretRef"):
            yield "secrets", secret.get("name", "")


def pinned_node_name(pod: Pod) -> str:
    """Return the node that a daemon pod's node affinity names, like `GetTargetNodeName`."""
    affinity = pod["spec"].get("affinity", {}).get("nodeAffinity", {})
    required = affinity.get("requiredDuringSchedulingIgnoredDuringExecution", {})
    for term in required.get("nodeSelectorTerms") or ():
        for requirement in term.get("matchFields", ()):
            if requirement["key"] == "metadata.name" and requirement.get("values"):
                return requirement["values"][0]
    return ""
