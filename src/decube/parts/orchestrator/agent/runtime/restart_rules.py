"""Applies `restartPolicy` and `restartPolicyRules` to exited containers.

The action `RestartAllContainers` begins a new *round*, in which all containers run again in the
same sandbox, starting with the first init container. Each instance has its round in an annotation,
so a restarted agent continues where the previous one has stopped.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple

from decube.parts.orchestrator.model.pods import init_and_regular_containers

if TYPE_CHECKING:
    from decube.containers.types import ContainerInstance
    from decube.parts.orchestrator.agent.runtime.state import PodRuntimeState
    from decube.parts.orchestrator.model.api import Container, Pod

ROUND_ANNOTATION: Final = "agent.decube.io/restart-round"
"""On a container instance: how often all containers had been restarted before it started."""
RESTART_ALL_CONTAINERS: Final = "RestartAllContainers"
RESTART_ACTIONS: Final = ("Restart", RESTART_ALL_CONTAINERS)


class RestartRound(NamedTuple):
    """The round in which a pod's containers start now. It is 0 until they are all restarted."""

    number: int = 0
    trigger: ContainerInstance | None = None
    """The instance whose exit has begun this round, until a container has started in it."""

    def includes(self, instance: ContainerInstance) -> bool:
        """Return whether an instance has started in this round."""
        return _round_number_of(instance) == self.number

    def filter_state(self, state: PodRuntimeState) -> PodRuntimeState:
        """Return a pod's state without the instances of earlier rounds."""
        return state._replace(containers=list(filter(self.includes, state.containers)))


def current_restart_round(pod: Pod, state: PodRuntimeState) -> RestartRound:
    """Return the round of a pod, like the kubelet's `ShouldAllContainersRestart`."""
    latest = RestartRound(max(map(_round_number_of, state.containers), default=0))
    for container in init_and_regular_containers(pod["spec"]):
        instance = state.latest_container_instance(container["name"])
        if (
            instance is not None
            and instance.state == "exited"
            and latest.includes(instance)
            and _matching_action(container, instance.exit_code) == RESTART_ALL_CONTAINERS
        ):
            return RestartRound(latest.number + 1, instance)
    return latest


def may_restart_all_containers(pod: Pod) -> bool:
    """Return whether a pod has a rule with the action `RestartAllContainers`."""
    return any(
        rule.get("action") == RESTART_ALL_CONTAINERS
        for container in init_and_regular_containers(pod["spec"])
        for rule in container.get("restartPolicyRules", ())
    )


def should_restart_container(container: Container, pod_policy: str, exit_code: int) -> bool:
    """Return whether an exited container starts again, like `podutil.ContainerShouldRestart`."""
    if _matching_action(container, exit_code):
        return True
    policy = container.get("restartPolicy", pod_policy)
    return policy == "Always" or (policy == "OnFailure" and exit_code != 0)


def _matching_action(container: Container, exit_code: int) -> str:
    """Return the action of the first rule that matches an exit code, or ""."""
    for rule in container.get("restartPolicyRules", ()):
        codes = rule.get("exitCodes", {})
        if (exit_code in codes.get("values", ())) == (codes.get("operator") == "In"):
            return rule.get("action", "")
    return ""


def _round_number_of(instance: ContainerInstance) -> int:
    return int(instance.annotations.get(ROUND_ANNOTATION, "0"))
