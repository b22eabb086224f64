"""Facts about pods: phase, readiness and the roles of their containers."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.parts.orchestrator.model.conditions import find_condition
from decube.parts.orchestrator.model.metadata import is_terminating

if TYPE_CHECKING:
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
