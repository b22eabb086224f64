"""What a simulated runtime answers about its pods and containers."""

from __future__ import annotations

import asyncio
import os
import time
from pathlib import Path
from typing import TYPE_CHECKING, Final

from decube.pb.cri import runtime_pb2 as pb

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from decube.containers.simulated.containers import SimulatedContainer, SimulatedPod

_TICK_NS: Final = 10**9 // os.sysconf("SC_CLK_TCK")
_PAGE_BYTES: Final = os.sysconf("SC_PAGE_SIZE")
_TIMES: Final = slice(11, 15)
"""Own time and that of ended children, each of the program and of the system."""
_PAGES: Final = 21


def state_of(pod: SimulatedPod) -> pb.PodSandboxState.ValueType:
    """Return whether a pod runs."""
    return pb.SANDBOX_READY if pod.is_ready else pb.SANDBOX_NOTREADY


def pod_summary(pod: SimulatedPod) -> pb.PodSandbox:
    """Return a pod for a list."""
    return pb.PodSandbox(
        id=pod.id,
        metadata=pod.config.metadata,
        state=state_of(pod),
        created_at=pod.created_ns,
        labels=pod.config.labels,
        annotations=pod.config.annotations,
    )


def pod_status(pod: SimulatedPod) -> pb.PodSandboxStatus:
    """Return all about a pod."""
    first, *others = pod.addresses or [""]
    options = pod.config.linux.security_context.namespace_options
    return pb.PodSandboxStatus(
        id=pod.id,
        metadata=pod.config.metadata,
        state=state_of(pod),
        created_at=pod.created_ns,
        network=pb.PodSandboxNetworkStatus(
            ip=first, additional_ips=[pb.PodIP(ip=one) for one in others]
        ),
        linux=pb.LinuxPodSandboxStatus(namespaces=pb.Namespace(options=options)),
        labels=pod.config.labels,
        annotations=pod.config.annotations,
        runtime_handler=pod.handler,
    )


def container_summary(container: SimulatedContainer) -> pb.Container:
    """Return a container for a list."""
    return pb.Container(
        id=container.id,
        pod_sandbox_id=container.pod.id,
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
    """Return all about a container."""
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
    """Return what the first process of a container uses."""
    now_ns, ticks, pages = time.time_ns(), 0, 0
    if container.process is not None:
        try:
            text = Path(f"/proc/{container.process.pid}/stat").read_text()
        except OSError:  # it has just ended
            text = ""
        if fields := text.rpartition(")")[2].split():
            ticks, pages = sum(map(int, fields[_TIMES])), int(fields[_PAGES])
    return pb.ContainerStats(
        attributes=pb.ContainerAttributes(
            id=container.id,
            metadata=container.config.metadata,
            labels=container.config.labels,
            annotations=container.config.annotations,
        ),
        cpu=pb.CpuUsage(
            timestamp=now_ns, usage_core_nano_seconds=pb.UInt64Value(value=ticks * _TICK_NS)
        ),
        memory=pb.MemoryUsage(
            timestamp=now_ns, working_set_bytes=pb.UInt64Value(value=pages * _PAGE_BYTES)
        ),
        writable_layer=pb.FilesystemUsage(timestamp=now_ns, used_bytes=pb.UInt64Value(value=0)),
    )


# MERGED Reports what happens to containers to all clients that ask.

_WAITING_MAX: Final = 10_000
_KINDS: Final = {
    pb.CONTAINER_CREATED: pb.CONTAINER_CREATED_EVENT,
    pb.CONTAINER_RUNNING: pb.CONTAINER_STARTED_EVENT,
    pb.CONTAINER_EXITED: pb.CONTAINER_STOPPED_EVENT,
}


class Events:
    """A queue for each client. One that is too slow misses events."""

    def __init__(self) -> None:
        self._queues: set[asyncio.Queue[pb.ContainerEventResponse]] = set()

    def report(self, container: SimulatedContainer, *, is_removed: bool = False) -> None:
        """Report the state of a container, or that it is gone."""
        kind = pb.CONTAINER_DELETED_EVENT if is_removed else _KINDS[container.state]
        event = pb.ContainerEventResponse(
            container_id=container.id,
            container_event_type=kind,
            created_at=time.time_ns(),
            pod_sandbox_status=pod_status(container.pod),
            containers_statuses=[container_status(container)],
        )
        for queue in self._queues:
            if not queue.full():
                queue.put_nowait(event)

    async def follow(self) -> AsyncIterator[pb.ContainerEventResponse]:
        """Yield all events from here on."""
        queue: asyncio.Queue[pb.ContainerEventResponse] = asyncio.Queue(_WAITING_MAX)
        self._queues.add(queue)
        try:
            while True:
                yield await queue.get()
        finally:
            self._queues.discard(queue)
