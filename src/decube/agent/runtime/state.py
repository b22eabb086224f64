"""The state of a pod in the container runtime: its sandboxes and container instances.

The runtime is the only record of restarts. The count for the crash loop backoff is an annotation of
each instance, so it survives a restart of the agent.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple

from decube.kube.pods import is_sidecar
from decube.kube.restart_policies import BACKOFF_RESET_S, crash_loop_backoff_s

if TYPE_CHECKING:
    from decube.cri.types import ContainerInstance, Sandbox
    from decube.kube.api import Container, Pod

FAILURES_ANNOTATION: Final = "agent.decube.io/failures"
"""On a container instance: how many instances in a row had exited before it started."""
IMAGE_ANNOTATION: Final = "agent.decube.io/image"
"""On a container instance: the `image` in the pod spec when it started."""
RECURSIVE_READ_ONLY_ANNOTATION: Final = "agent.decube.io/recursive-read-only"
"""On a container instance: present if the runtime applies `recursiveReadOnly` to its mounts."""
_BACKOFF_RESET_NS: Final = BACKOFF_RESET_S * 10**9


class PodRuntimeState(NamedTuple):
    """All sandboxes and container instances of a pod, like `kubecontainer.PodStatus`."""

    sandboxes: list[Sandbox]
    containers: list[ContainerInstance]
    resized_ids: frozenset[str] = frozenset()
    """The instances that have to restart for a resize. Only the agent knows that."""
    interrupted_ids: frozenset[str] = frozenset()
    """The instances that this agent has stopped for a failed probe, or for a new sandbox."""
    replaced_ids: frozenset[str] = frozenset()
    """The instances that this agent has stopped for a change of their spec."""
    requested_ids: frozenset[str] = frozenset()
    """The instances whose restart the pod asks for."""

    @property
    def ready_sandbox(self) -> Sandbox | None:
        """The newest sandbox that is ready."""
        ready = [sandbox for sandbox in self.sandboxes if sandbox.is_ready]
        return max(ready, key=lambda sandbox: sandbox.attempt, default=None)

    def latest_container_instance(
        self, name: str, *, sandbox_id: str = ""
    ) -> ContainerInstance | None:
        """Return the newest instance of a container, optionally only in the given sandbox."""
        instances = (
            instance
            for instance in self.containers
            if instance.name == name and sandbox_id in ("", instance.sandbox_id)
        )
        return max(instances, key=lambda instance: instance.attempt, default=None)

    def restart_reason_for_spec_change(
        self, container: Container, instance: ContainerInstance
    ) -> str:
        """Return why a container must restart for its spec or on request, "" if it need not."""
        image = instance.annotations.get(IMAGE_ANNOTATION)
        if image is not None and image != container["image"]:
            return "has a new image"
        if instance.id in self.requested_ids:
            return "was asked to restart"
        return "needs a restart for its resize" if instance.id in self.resized_ids else ""

    def previous_container_instance(self, current: ContainerInstance) -> ContainerInstance | None:
        """Return the previous instance of a container, for `lastState` and `logs --previous`."""
        older = (
            instance
            for instance in self.containers
            if instance.name == current.name and instance.attempt < current.attempt
        )
        return max(older, key=lambda instance: instance.attempt, default=None)


class WaitingReason(NamedTuple):
    """Why a container is not running: the `state.waiting` of its status."""

    reason: str
    message: str


class ContainerStartError(Exception):
    """A container cannot start now. Its status shows `waiting` until a retry succeeds."""

    def __init__(self, container: str, reason: str, message: str, retry_after_s: float) -> None:
        super().__init__(reason, message)
        self.container = container
        self.waiting = WaitingReason(reason, message)
        self.retry_after_s = retry_after_s


def next_container_restart_count(previous: ContainerInstance | None) -> int:
    """Return the restart count of the container instance that follows `previous`."""
    return 0 if previous is None else previous.attempt + 1


def count_consecutive_container_exits(instance: ContainerInstance) -> int:
    """Return how many times in a row a container has exited, including this instance."""
    # An instance that failed to start has no `started_ns`.
    if instance.started_ns and instance.finished_ns - instance.started_ns >= _BACKOFF_RESET_NS:
        return 1
    return int(instance.annotations.get(FAILURES_ANNOTATION, "0")) + 1


def restart_backoff_s(instance: ContainerInstance) -> int:
    """Return the `CrashLoopBackOff` delay after an instance has exited: 0, 10, 20 ... 300 s."""
    return crash_loop_backoff_s(count_consecutive_container_exits(instance))


def containers_in_termination_order(
    pod: Pod, state: PodRuntimeState
) -> tuple[list[ContainerInstance], list[ContainerInstance]]:
    """Return a pod's running non-sidecar containers, and its running sidecars in reverse order."""
    running = {
        instance.name: instance for instance in state.containers if instance.state == "running"
    }
    names = [
        sidecar["name"] for sidecar in filter(is_sidecar, pod["spec"].get("initContainers", ()))
    ]
    sidecars = [running.pop(name) for name in reversed(names) if name in running]
    return list(running.values()), sidecars
