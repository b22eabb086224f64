"""The simulated runtime's CRI messages: sandbox and container statuses, stats and events."""

from __future__ import annotations

import asyncio
import os
import time
from pathlib import Path
from typing import TYPE_CHECKING, Final

from decube.cri.cgroup_stats import TICK_NS
from decube.pb.cri import runtime_pb2 as pb

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from decube.cri.simulated.containers import SimulatedContainer, SimulatedSandbox

_PAGE_BYTES: Final = os.sysconf("SC_PAGE_SIZE")
_CPU_TIME_FIELDS: Final = slice(11, 15)
"""`utime`, `stime`, `cutime` and `cstime` in `/proc/PID/stat`."""
_RSS_FIELD: Final = 21
_QUEUED_MAX: Final = 10_000
_EVENT_TYPES: Final = {
    pb.CONTAINER_CREATED: pb.CONTAINER_CREATED_EVENT,
    pb.CONTAINER_RUNNING: pb.CONTAINER_STARTED_EVENT,
    pb.CONTAINER_EXITED: pb.CONTAINER_STOPPED_EVENT,
}


def sandbox_state(sandbox: SimulatedSandbox) -> pb.PodSandboxState.ValueType:
    """Return whether a sandbox is ready, as a CRI state."""
    return pb.SANDBOX_READY if sandbox.is_ready else pb.SANDBOX_NOTREADY


def sandbox_summary(sandbox: SimulatedSandbox) -> pb.PodSandbox:
    """Return the entry of a sandbox in `ListPodSandbox`."""
    return pb.PodSandbox(
        id=sandbox.id,
        metadata=sandbox.config.metadata,
        state=sandbox_state(sandbox),
        created_at=sandbox.created_ns,
        labels=sandbox.config.labels,
        annotations=sandbox.config.annotations,
    )


def sandbox_status(sandbox: SimulatedSandbox) -> pb.PodSandboxStatus:
    """Return the `PodSandboxStatus` of a sandbox."""
    first, *others = sandbox.addresses or [""]
    options = sandbox.config.linux.security_context.namespace_options
    return pb.PodSandboxStatus(
        id=sandbox.id,
        metadata=sandbox.config.metadata,
        state=sandbox_state(sandbox),
        created_at=sandbox.created_ns,
        network=pb.PodSandboxNetworkStatus(
            ip=first, additional_ips=[pb.PodIP(ip=ip) for ip in others]
        ),
        linux=pb.LinuxPodSandboxStatus(namespaces=pb.Namespace(options=options)),
        labels=sandbox.config.labels,
        annotations=sandbox.config.annotations,
    )


def container_summary(container: SimulatedContainer) -> pb.Container:
    """Return the entry of a container in `ListContainers`."""
    return pb.Container(
        id=container.id,
        pod_sandbox_id=container.sandbox.id,
        metadata=container.config.metadata,
        image=container.config.image,
        image_ref=container.image.id,
        image_id=container.image.id,
        state=container.state,
        created_at=container.created_ns,
        labels=container.config.labels,
        annotations=container.config.annotations,
    )


def container_status(container: SimulatedContainer) -> pb.ContainerStatus:
    """Return the `ContainerStatus` of a container."""
    return pb.ContainerStatus(
        id=container.id,
        metadata=container.config.metadata,
        state=container.state,
        created_at=container.created_ns,
        started_at=container.started_ns,
        finished_at=container.finished_ns,
        exit_code=container.exit_code,
        image=container.config.image,
        image_ref=container.image.id,
        image_id=container.image.id,
        reason=container.reason,
        message=container.message,
        labels=container.config.labels,
        annotations=container.config.annotations,
        mounts=container.config.mounts,
        log_path=str(container.log_path or ""),
    )


def container_stats(container: SimulatedContainer) -> pb.ContainerStats:
    """Return the CPU and memory usage of a container's main process."""
    now_ns, ticks, pages = time.time_ns(), 0, 0
    if container.process is not None:
        try:
            text = Path(f"/proc/{container.process.pid}/stat").read_text()
        except OSError:  # It has just exited.
            text = ""
        if fields := text.rpartition(")")[2].split():
            ticks, pages = sum(map(int, fields[_CPU_TIME_FIELDS])), int(fields[_RSS_FIELD])
    return pb.ContainerStats(
        attributes=pb.ContainerAttributes(
            id=container.id,
            metadata=container.config.metadata,
            labels=container.config.labels,
            annotations=container.config.annotations,
        ),
        cpu=pb.CpuUsage(
            timestamp=now_ns, usage_core_nano_seconds=pb.UInt64Value(value=ticks * TICK_NS)
        ),
        memory=pb.MemoryUsage(
            timestamp=now_ns, working_set_bytes=pb.UInt64Value(value=pages * _PAGE_BYTES)
        ),
        writable_layer=pb.FilesystemUsage(timestamp=now_ns, used_bytes=pb.UInt64Value(value=0)),
    )


class ContainerEvents:
    """Broadcasts container events to `GetContainerEvents` clients. A slow client misses events."""

    def __init__(self) -> None:
        self._queues: set[asyncio.Queue[pb.ContainerEventResponse]] = set()

    def report(self, container: SimulatedContainer, *, is_removed: bool = False) -> None:
        """Broadcast the state of a container, or its deletion."""
        event_type = pb.CONTAINER_DELETED_EVENT if is_removed else _EVENT_TYPES[container.state]
        event = pb.ContainerEventResponse(
            container_id=container.id,
            container_event_type=event_type,
            created_at=time.time_ns(),
            pod_sandbox_status=sandbox_status(container.sandbox),
            containers_statuses=[container_status(container)],
        )
        for queue in self._queues:
            if not queue.full():
                queue.put_nowait(event)

    async def follow(self) -> AsyncIterator[pb.ContainerEventResponse]:
        """Yield each container event that is broadcast from now on."""
        queue: asyncio.Queue[pb.ContainerEventResponse] = asyncio.Queue(_QUEUED_MAX)
        self._queues.add(queue)
        try:
            while True:
                yield await queue.get()
        finally:
            self._queues.discard(queue)
