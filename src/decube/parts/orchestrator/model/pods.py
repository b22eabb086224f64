"""Facts about pods: phase, readiness and the roles of their containers."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from decube.parts.orchestrator.model.conditions import find_condition
from decube.parts.orchestrator.model.metadata import is_terminating

if TYPE_CHECKING:
    from collections.abc import Iterator

    from decube.parts.orchestrator.model.api import Container, Pod, PodCondition

TERMINAL_PHASES: Final = ("Succeeded", "Failed")


def phase_of(pod: Pod) -> str:
    """Return the phase of a pod, "Pending" if it has none yet."""
    return pod.get("status", {}).get("phase", "Pending")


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
    """Return whether the `Ready` condition is true, like `podutil.IsPodReady`."""
    return ready_condition(pod).get("status") == "True"


def is_sidecar(init_container: Container) -> bool:
    """Return whether an init container keeps running, like `podutil.IsRestartableInitContainer`."""
    return init_container.get("restartPolicy") == "Always"


# MERGED The objects to which a pod refers, and which the agent of its node may therefore read.

_SOURCES: Final = {
    "configMapKeyRef": "configmaps",
    "configMapRef": "configmaps",
    "secretKeyRef": "secrets",
    "secretRef": "secrets",
}


def needs_of(pod: Any) -> set[tuple[str, str, str]]:  # noqa: ANN401 - a stored pod
    """Return the objects that a pod refers to: what they are, and where."""
    namespace, spec = pod["metadata"].get("namespace", ""), pod["spec"]
    found = {("secrets", one.get("name", "")) for one in spec.get("imagePullSecrets", ())}
    if account := spec.get("serviceAccountName"):  # The mirror of a static pod has none.
        found.add(("serviceaccounts", account))
    for volume in spec.get("volumes", ()):
        found |= set(_of_volume(volume, pod["metadata"]["name"]))
    containers = (
        *spec.get("containers", ()),
        *spec.get("initContainers", ()),
        *spec.get("ephemeralContainers", ()),
    )
    for container in containers:
        sources = [one.get("valueFrom") or {} for one in container.get("env", ())]
        for source in (*sources, *container.get("envFrom", ())):
            for field, title in _SOURCES.items():
                if reference := source.get(field):
                    found.add((title, reference.get("name", "")))
    return {(title, namespace, name) for title, name in found}


def _of_volume(volume: Any, pod: str) -> Iterator[tuple[str, str]]:  # noqa: ANN401
    for part in (volume, *volume.get("projected", {}).get("sources", ())):
        if "configMap" in part:
            yield "configmaps", part["configMap"].get("name", "")
        if "secret" in part:
            secret = part["secret"]
            yield "secrets", secret.get("secretName") or secret.get("name", "")
    if "persistentVolumeClaim" in volume:
        yield "persistentvolumeclaims", volume["persistentVolumeClaim"]["claimName"]
    if "ephemeral" in volume:
        yield "persistentvolumeclaims", f"{pod}-{volume['name']}"
    if reference := volume.get("csi", {}).get("nodePublishSecretRef"):
        yield "secrets", reference["name"]


def is_record(pod: Object) -> bool:
    """Return whether a pod has no containers."""
    return not pod["spec"].get("containers")
