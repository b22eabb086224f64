"""Saves the last log lines of a pod, just before the agent removes its logs."""

from __future__ import annotations

import asyncio
import os
from contextlib import suppress
from typing import TYPE_CHECKING, Final

from decube.agent.monitoring.outbox import OUTBOX_DIRECTORY, Outbox
from decube.agent.runtime.logs import pod_log_directory, rotated_logs
from decube.kube.metadata import controller_of, labels_of, name_of, namespace_of, uid_of
from decube.kube.pods import is_ready
from decube.kube.usage.deleted_pods import (
    DELETED_PODS_PATH,
    RETENTION_S,
    ContainerRun,
    DeletedPod,
    DeletedPodReport,
    LogLine,
)
from decube.kube.usage.history import creation_time_s, workload_of
from decube.model.labels import LOG_SECRET_LABEL

if TYPE_CHECKING:
    from collections.abc import Sequence
    from pathlib import Path

    from decube.cri.types import ContainerInstance, Sandbox
    from decube.kit.clock import Clock
    from decube.kube.api import Pod

_LINES_MAX: Final = 500
_CONTAINER_BYTES_MAX: Final = 64 << 10
_POD_BYTES_MAX: Final = 256 << 10
_LINE_BYTES_MAX: Final = 17 << 10
"""The runtime splits a line into parts of 16 KiB, each with a prefix."""
_CONTAINERS_MAX: Final = 32
_LABELS_LENGTH_MAX: Final = 4096
_NANO: Final = 10**9


class LastLogRecorder:
    """Puts the ends of a pod's logs into an outbox."""

    def __init__(self, node: str, data: Path, log_root: Path, clock: Clock) -> None:
        directory = data / OUTBOX_DIRECTORY / "deleted-pods"
        self.outbox = Outbox(directory, DELETED_PODS_PATH, RETENTION_S, clock)
        self._node = node
        self._log_root = log_root
        self._clock = clock

    async def record(
        self,
        pod: Pod,
        instances: Sequence[ContainerInstance],
        failure: str,
        sandboxes: Sequence[Sandbox] = (),
    ) -> None:
        """Report a pod, unless it has no output, or its log is only for the readers of a Secret.

        Servers compare its age with its namespace's. An orphan has only that of its `sandboxes`.
        """
        if LOG_SECRET_LABEL in labels_of(pod) or any(
            LOG_SECRET_LABEL in sandbox.labels for sandbox in sandboxes
        ):
            return
        directory = pod_log_directory(pod, self._log_root)
        names = [container["name"] for container in pod["spec"]["containers"]]
        ordered = sorted(instances, key=lambda instance: _relevance(instance, names, failure))
        logs = await asyncio.to_thread(_read_logs, directory, ordered[:_CONTAINERS_MAX])
        if not logs:
            return
        owner, labels = controller_of(pod), labels_of(pod)
        has_few_labels = sum(map(len, (*labels, *labels.values()))) <= _LABELS_LENGTH_MAX
        times_ns = [item.created_ns for item in instances] + [box.created_ns for box in sandboxes]
        deleted = DeletedPod(
            namespace=namespace_of(pod),
            name=name_of(pod),
            uid=uid_of(pod),
            node=self._node,
            workload=workload_of(pod),
            created_s=creation_time_s(pod, min(times_ns) / _NANO),
            deleted_s=self._clock.unix_s(),
            failure=failure,
            containers=tuple(logs),
            labels=labels if has_few_labels else {},
            controller=f"{owner['kind']}/{owner['name']}" if owner else "",
        )
        await self.outbox.add(DeletedPodReport(deleted, tuple(logs.values())))


def describe_failure(pod: Pod, instances: Sequence[ContainerInstance]) -> str:
    """Return what is wrong with a pod that the agent has not stopped yet, or ""."""
    newest_first = sorted(instances, key=lambda instance: instance.created_ns, reverse=True)
    for instance in newest_first:
        if instance.state == "exited" and instance.exit_code:
            reason = "" if instance.reason in ("", "Error") else f" ({instance.reason})"
            return f"{instance.name} exited with {instance.exit_code}{reason}"
    is_running = any(instance.state == "running" for instance in instances)
    return "not ready" if is_running and "status" in pod and not is_ready(pod) else ""


def _relevance(instance: ContainerInstance, names: list[str], failure: str) -> tuple[int, ...]:
    """Sort the run that has failed first, then the pod's containers, each from its latest run."""
    is_cause = failure.startswith(f"{instance.name} exited with ")
    has_failed = f"{failure} ".startswith(f"{instance.name} exited with {instance.exit_code} ")
    position = names.index(instance.name) if instance.name in names else len(names)
    return not has_failed, not is_cause, position, -instance.attempt


def _read_logs(
    directory: Path, instances: Sequence[ContainerInstance]
) -> dict[ContainerRun, tuple[LogLine, ...]]:
    bytes_max = min(_CONTAINER_BYTES_MAX, _POD_BYTES_MAX // max(1, len(instances)))
    return {
        ContainerRun(instance.name, instance.attempt, instance.exit_code): lines
        for instance in instances
        if (
            lines := read_last_lines(
                directory / instance.name / f"{instance.attempt}.log", bytes_max
            )
        )
    }


def read_last_lines(log: Path, bytes_max: int) -> tuple[LogLine, ...]:
    """Return the end of a CRI log, also from the file before its last rotation."""
    content, read_bytes_max = b"", max(bytes_max, _LINE_BYTES_MAX)
    for path in (log, *reversed(rotated_logs(log).values())):
        with suppress(OSError), path.open("rb") as file:
            size_bytes = read_bytes_max - len(content)
            start = file.seek(max(0, file.seek(0, os.SEEK_END) - size_bytes))
            content = file.read(size_bytes) + content
            if start:
                content = content.partition(b"\n")[2]
                break
    lines: list[tuple[bytes, bytes]] = []
    is_continued = False
    for line in content.split(b"\n"):
        with suppress(ValueError):  # The end of the file, or a line that a crash has cut off.
            time, _, tag, text = line.split(b" ", 3)
            if is_continued:
                time, beginning = lines.pop()
                text = beginning + text
            lines.append((time, text))
            is_continued = tag.startswith(b"P")
    return tuple(
        (time.decode(errors="replace"), text[-bytes_max:].decode(errors="replace"))
        for time, text in lines[-_LINES_MAX:]
    )
