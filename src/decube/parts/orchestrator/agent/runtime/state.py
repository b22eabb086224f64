"""What the runtime has of a pod: each start of the pod and of its containers."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple

from decube.parts.orchestrator.model.pods import is_sidecar

if TYPE_CHECKING:
    from decube.containers.types import ContainerInstance, Sandbox
    from decube.parts.orchestrator.model.metadata import Object

FAILURES: Final = "agent.decube.io/failures"
"""The annotation of a container: how often it has ended in a row before this start."""
IMAGE: Final = "agent.decube.io/image"
"""The annotation of a container: the image as its pod named it at this start."""
_STEADY_NS: Final = 600 * 10**9
"""After this time, a container starts at once again when it ends."""
_FIRST_S, _LONGEST_S = 10, 300


class Runs(NamedTuple):
    """All runs of one pod, which the runtime still has."""

    pods: list[Sandbox]
    containers: list[ContainerInstance]

    @property
    def pod(self) -> Sandbox | None:
        """The running pod, with its network."""
        ready = [pod for pod in self.pods if pod.is_ready]
        return max(ready, key=lambda pod: pod.attempt, default=None)

    def latest(self, name: str, *, sandbox_id: str = "") -> ContainerInstance | None:
        """Return the last run of a container, also one of a former attempt of the pod."""
        found = (
            run
            for run in self.containers
            if run.name == name and sandbox_id in ("", run.sandbox_id)
        )
        return max(found, key=lambda run: run.attempt, default=None)

    def before(self, run: ContainerInstance) -> ContainerInstance | None:
        """Return the run before another one."""
        found = (one for one in self.containers if one.name == run.name)
        earlier = (one for one in found if one.attempt < run.attempt)
        return max(earlier, key=lambda one: one.attempt, default=None)


def failures_of(run: ContainerInstance) -> int:
    """Return how often a container has ended in a row, with this run."""
    # One that could not start has no such time.
    if run.started_ns and run.finished_ns - run.started_ns >= _STEADY_NS:
        return 1
    return int(run.annotations.get(FAILURES, "0")) + 1


def pause_s(run: ContainerInstance) -> int:
    """Return how long a container that has ended pauses before it starts again."""
    failures = failures_of(run)
    return 0 if failures <= 1 else min(_FIRST_S * 2 ** (failures - 2), _LONGEST_S)


def is_outdated(container: Object, run: ContainerInstance) -> bool:
    """Return whether the pod names another image than the one with which a run began."""
    return IMAGE in run.annotations and run.annotations[IMAGE] != container["image"]


def stop_order(pod: Object, runs: Runs) -> tuple[list[ContainerInstance], list[ContainerInstance]]:
    """Return the running containers that stop together, and the sidecars that follow in order."""
    running = {run.name: run for run in runs.containers if run.state == "running"}
    names = [one["name"] for one in pod["spec"].get("initContainers", ()) if is_sidecar(one)]
    last = [running.pop(name) for name in reversed(names) if name in running]
    return list(running.values()), last
