"""Counts how often all containers of a pod have been restarted by `restartPolicyRules`.

The action `RestartAllContainers` begins a new *round*, in which all containers run again in the
same sandbox, starting with the first init container. Each instance has its round in an annotation,
so a restarted agent continues where the previous one has stopped.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple

from decube.kube.pods import init_and_regular_containers
from decube.kube.restart_policies import RESTART_ALL_CONTAINERS, restart_action_for_exit_code

if TYPE_CHECKING:
    from decube.agent.runtime.state import PodRuntimeState
    from decube.cri.types import ContainerInstance
    from decube.kube.api import Pod

ROUND_ANNOTATION: Final = "agent.decube.io/restart-round"
"""On a container instance: how often all containers had been restarted before it started."""


class RestartAllContainersRound(NamedTuple):
    """The period between two `RestartAllContainers` restarts of a pod, numbered from 0."""

    number: int = 0
    trigger: ContainerInstance | None = None
    """The instance whose exit has begun this round, until a container has started in it."""

    def includes_container(self, instance: ContainerInstance) -> bool:
        """Return whether a container instance was started after this `RestartAllContainers`."""
        return _restart_all_containers_count_at_start(instance) == self.number

    def without_containers_before_last_restart_all(self, state: PodRuntimeState) -> PodRuntimeState:
        """Return a pod's state without the containers from before `RestartAllContainers`."""
        return state._replace(containers=list(filter(self.includes_container, state.containers)))


def current_restart_all_containers_round(
    pod: Pod, state: PodRuntimeState
) -> RestartAllContainersRound:
    """Return how many times a pod has triggered the restart rule `RestartAllContainers`.

    Includes a restart that a container's exit has just made due, like `ShouldAllContainersRestart`.
    """
    latest = RestartAllContainersRound(
        max(map(_restart_all_containers_count_at_start, state.containers), default=0)
    )
    for container in init_and_regular_containers(pod["spec"]):
        instance = state.latest_container_instance(container["name"])
        if (
            instance is not None
            and instance.state == "exited"
            and latest.includes_container(instance)
            and restart_action_for_exit_code(container, instance.exit_code)
            == RESTART_ALL_CONTAINERS
        ):
            return RestartAllContainersRound(latest.number + 1, instance)
    return latest


def _restart_all_containers_count_at_start(instance: ContainerInstance) -> int:
    return int(instance.annotations.get(ROUND_ANNOTATION, "0"))
