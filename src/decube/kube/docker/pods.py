"""The annotations with which a pod asks for Docker's behaviour. Other pods keep Kubernetes' rules.

Anybody who may create a pod can set them, so none grants what admission would have to check.
"""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Final

import msgspec

from decube.kube.metadata import annotations_of, is_terminating

if TYPE_CHECKING:
    from decube.kube.api import Pod

MAY_COMPLETE: Final = "decube.io/may-complete"
"""A pod with `restartPolicy: Always` succeeds if its containers exit with 0 by themselves.

Its ReplicaSet then counts it as an available replica, and so does not replace it.
"""
RESTARTS_IN_PLACE: Final = "decube.io/restarts-in-place"
"""After a crash or a reboot, a container has its own files again, and empty mounts in memory."""
RESTART_CONTAINERS: Final = "decube.io/restart-containers"
"""The `containerID`s, separated by commas, that the agent stops and starts again."""
NAMESPACED_SYSCTLS: Final = "decube.io/namespaced-sysctls"
"""Nodes accept all sysctls that affect only the pod. Pod Security admission still checks them."""
PIDS_MAX: Final = "decube.io/pids-max"
"""The number of processes and threads that the pod's containers may have."""
ULIMITS: Final = "decube.io/ulimits"
"""A JSON object with the soft and the hard limit by name, in which -1 is no limit."""
ULIMIT_NAMES: Final = ("core", "memlock", "nofile", "nproc", "stack")
"""Others would harm the runtime's process, or let the pod take the node's CPUs."""
ULIMITS_MIN: Final = {"nofile": 64, "stack": 1 << 18}
"""The runtime's process for the pod has the same limits. With less, it could not stop the pod."""
ANONYMOUS_PULL: Final = "decube.io/anonymous-pull"
"""If its pull Secrets fail, the node tries without them: an expired login hides no public image."""
_NAMESPACED: Final = re.compile(
    r"kernel\.(msgmax|msgmnb|msgmni|sem|shmall|shmmax|shmmni|shm_rmid_forced)|(fs\.mqueue|net)\..+"
)
_OF_THE_MACHINE: Final = re.compile(
    r"net\.(core\.([rw]mem_(max|default)|netdev_.+)|ipv4\.(tcp|udp)_mem"
    r"|(netfilter\.)?nf_conntrack_max)"
)


def may_complete(pod: Pod) -> bool:
    """Return whether a pod that would always restart ends when it has done its task."""
    policy = pod["spec"].get("restartPolicy", "Always")
    return MAY_COMPLETE in annotations_of(pod) and policy == "Always"


def restarts_in_place(pod: Pod) -> bool:
    """Return whether a pod's containers keep their files when they restart."""
    return RESTARTS_IN_PLACE in annotations_of(pod)


def containers_to_restart(pod: Pod) -> frozenset[str]:
    """Return the runtime's ids of the instances in `RESTART_CONTAINERS`."""
    requested = annotations_of(pod).get(RESTART_CONTAINERS, "").split(",")
    return frozenset(entry.rpartition("/")[2] for entry in requested if entry)


def awaits_restart(pod: Pod) -> bool:
    """Return whether a pod's status still has an instance of `RESTART_CONTAINERS`."""
    requested = annotations_of(pod).get(RESTART_CONTAINERS, "").split(",")
    statuses = pod.get("status", {}).get("containerStatuses", ())
    return any(status.get("containerID") in requested for status in statuses)


def is_completed(pod: Pod) -> bool:
    """Return whether a replica has done its task. One that a node has stopped has failed."""
    has_succeeded = pod.get("status", {}).get("phase") == "Succeeded"
    return has_succeeded and MAY_COMPLETE in annotations_of(pod) and not is_terminating(pod)


def is_namespaced_sysctl(name: str) -> bool:
    """Return whether a sysctl affects only its container, like Docker's `ValidateSysctl`."""
    return bool(_NAMESPACED.fullmatch(name)) and not _OF_THE_MACHINE.fullmatch(name)


def pids_max(pod: Pod) -> int:
    """Return the number in `PIDS_MAX`, or 0."""
    text = annotations_of(pod).get(PIDS_MAX, "")
    return int(text) if re.fullmatch(r"[0-9]{1,18}", text) else 0


def ulimits_of(pod: Pod) -> dict[str, tuple[int, int]]:
    """Return the valid limits in `ULIMITS`."""
    if not (text := annotations_of(pod).get(ULIMITS)):
        return {}
    try:
        limits = msgspec.json.decode(text, type=dict[str, tuple[int, int]])
    except msgspec.DecodeError:
        return {}
    return {
        name: (soft, hard)
        for name, (soft, hard) in limits.items()
        if name in ULIMIT_NAMES and (soft == -1 or soft >= ULIMITS_MIN.get(name, 0))
    }
