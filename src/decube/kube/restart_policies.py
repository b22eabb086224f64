"""Decides by `restartPolicy` and `restartPolicyRules` whether exited containers start again."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.kube.pods import init_and_regular_containers

if TYPE_CHECKING:
    from decube.kube.api import Container, Pod

RESTART_ALL_CONTAINERS: Final = "RestartAllContainers"
RESTART_ACTIONS: Final = ("Restart", RESTART_ALL_CONTAINERS)
BACKOFF_RESET_S: Final = 600
"""A container that runs this long resets its crash loop backoff."""
_BACKOFF_INITIAL_S: Final = 10
_BACKOFF_S_MAX: Final = 300


def has_restart_all_containers_rule(pod: Pod) -> bool:
    """Return whether a pod has a container restart rule with the action `RestartAllContainers`."""
    return any(
        rule.get("action") == RESTART_ALL_CONTAINERS
        for container in init_and_regular_containers(pod["spec"])
        for rule in container.get("restartPolicyRules", ())
    )


def should_restart_container(container: Container, pod_policy: str, exit_code: int) -> bool:
    """Return whether an exited container starts again, like `podutil.ContainerShouldRestart`."""
    if restart_action_for_exit_code(container, exit_code):
        return True
    policy = container.get("restartPolicy", pod_policy)
    return policy == "Always" or (policy == "OnFailure" and exit_code != 0)


def restart_action_for_exit_code(container: Container, exit_code: int) -> str:
    """Return the action of the first `restartPolicyRules` entry matching an exit code, or ""."""
    for rule in container.get("restartPolicyRules", ()):
        codes = rule.get("exitCodes", {})
        if (exit_code in codes.get("values", ())) == (codes.get("operator") == "In"):
            return rule.get("action", "")
    return ""


def crash_loop_backoff_s(consecutive_exits: int) -> int:
    """Return the delay before a restart, like the kubelet's `doBackOff`: 0, 10, 20 ... 300 s."""
    if consecutive_exits <= 1:
        return 0
    return min(_BACKOFF_INITIAL_S << (consecutive_exits - 2), _BACKOFF_S_MAX)
