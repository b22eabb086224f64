"""Recovers containers from a pod's status when the container runtime no longer has them.

A runtime forgets containers when they are pruned, or when its data is lost. With the restored
instances, a reported exit never changes, finished work does not run again, and `restartCount` does
not fall.
"""

from __future__ import annotations

from dataclasses import replace
from datetime import datetime
from typing import TYPE_CHECKING, Final

from decube.agent.runtime.state import RECURSIVE_READ_ONLY_ANNOTATION
from decube.cri.types import ContainerInstance, ContainerUser

if TYPE_CHECKING:
    from collections.abc import Iterator

    from decube.agent.runtime.state import PodRuntimeState
    from decube.kube.api import ContainerStateTerminated, ContainerStatus, Pod

STATUS_UNKNOWN: Final[ContainerStateTerminated] = {
    "exitCode": 137,
    "reason": "ContainerStatusUnknown",
    "message": "The container could not be located when the pod was terminated",
}
"""The state of a container whose exit nobody has seen."""
_NS_PER_S: Final = 10**9


def restore_containers_from_api_status(
    pod: Pod, state: PodRuntimeState, now_ns: int
) -> PodRuntimeState:
    """Return `state` plus the containers that `pod.status` lists but the runtime no longer has.

    A missing container last reported as running is added as exited with `ContainerStatusUnknown`.
    """
    instances = {(instance.name, instance.attempt): instance for instance in state.containers}
    status = pod.get("status", {})
    for container in (
        *status.get("initContainerStatuses", ()),
        *status.get("containerStatuses", ()),
        *status.get("ephemeralContainerStatuses", ()),
    ):
        for reported in _exited_containers_from_status(container):
            key = (reported.name, reported.attempt)
            if (known := instances.setdefault(key, reported)).id == reported.id:
                # The file with the termination message goes with the volumes.
                instances[key] = replace(known, message=reported.message)
        running = container.get("state", {}).get("running")
        if running is not None and "containerID" in container:
            unknown = STATUS_UNKNOWN | {"startedAt": running.get("startedAt", "")}
            lost = _container_from_terminated_state(container, container["containerID"], unknown)
            instances.setdefault((lost.name, lost.attempt), replace(lost, finished_ns=now_ns))
    return state._replace(containers=list(instances.values()))


def _exited_containers_from_status(container: ContainerStatus) -> Iterator[ContainerInstance]:
    for state in (container.get("lastState", {}), container.get("state", {})):
        terminated = state.get("terminated", {})
        if container_id := terminated.get("containerID"):
            yield _container_from_terminated_state(container, container_id, terminated)


def _container_from_terminated_state(
    container: ContainerStatus, container_id: str, terminated: ContainerStateTerminated
) -> ContainerInstance:
    is_previous = container_id != container.get("containerID")
    modes = {mount.get("recursiveReadOnly") for mount in container.get("volumeMounts", ())}
    user = container.get("user", {}).get("linux")
    return ContainerInstance(
        id=container_id.rpartition("://")[2],
        sandbox_id="",
        name=container["name"],
        attempt=container.get("restartCount", 0) - is_previous,
        state="exited",
        annotations={RECURSIVE_READ_ONLY_ANNOTATION: "true"} if "Enabled" in modes else {},
        started_ns=_parse_timestamp_ns(terminated.get("startedAt")),
        finished_ns=_parse_timestamp_ns(terminated.get("finishedAt")),
        exit_code=terminated.get("exitCode", 0),
        reason=terminated.get("reason", ""),
        message=terminated.get("message", ""),
        image_id=container.get("imageID", ""),
        user=None
        if user is None
        else ContainerUser(user["uid"], user["gid"], tuple(user.get("supplementalGroups", ()))),
        stop_signal=container.get("stopSignal", ""),
    )


def _parse_timestamp_ns(timestamp: str | None) -> int:
    return int(datetime.fromisoformat(timestamp).timestamp()) * _NS_PER_S if timestamp else 0
