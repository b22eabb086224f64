"""The last log lines of a pod that was removed from its node, as its agent sends them to servers.

    POST /decube/v1/monitoring/deleted-pods     a `DeletedPodReport`

Unknown fields are ignored, so that a newer agent can report to an older server.
"""

from __future__ import annotations

from typing import Annotated, Final

import msgspec

from decube.kube.usage.history import MONITORING_PATH, Name

DELETED_PODS_PATH: Final = f"{MONITORING_PATH}deleted-pods"
RETENTION_S: Final = 24 * 3600
_UnixTime = Annotated[float, msgspec.Meta(ge=0, le=2**32)]
LogLine = tuple[str, str]
"""The time in RFC 3339, and the text without its line break."""


class ContainerRun(msgspec.Struct, frozen=True):
    """One instance of a container, between its start and its exit."""

    name: Name
    restart_count: int
    exit_code: int


class DeletedPod(msgspec.Struct, frozen=True):
    """What identifies a removed pod, and why it ended."""

    namespace: Name
    name: Name
    uid: Name
    node: Name
    workload: Name
    created_s: _UnixTime
    deleted_s: _UnixTime
    failure: str
    """Such as `main exited with 1`, or "" if the pod was healthy until it was stopped."""
    containers: Annotated[tuple[ContainerRun, ...], msgspec.Meta(min_length=1)]
    """Those with output. The first one best explains the failure."""
    labels: dict[str, str] = {}
    controller: str = ""
    """`KIND/NAME` of the direct owner, such as a ReplicaSet."""


class DeletedPodReport(msgspec.Struct, frozen=True):
    """A removed pod, with one log for each of its `containers`."""

    pod: DeletedPod
    logs: tuple[tuple[LogLine, ...], ...]

    def __post_init__(self) -> None:
        """Raise `ValueError`, which the decoder reports, unless each container has a log."""
        if len(self.logs) != len(self.pod.containers):
            raise ValueError("each container needs one log")
