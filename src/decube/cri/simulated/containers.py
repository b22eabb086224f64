"""Simulated sandboxes and containers, with their processes, log files and memory cgroups."""

from __future__ import annotations

import asyncio
import signal
import time
from contextlib import suppress
from dataclasses import dataclass, field
from datetime import UTC
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

from decube.cri.simulated.launch_spec import exec_launch_spec
from decube.cri.simulated.processes import SpawnError, StandardStreams
from decube.kit.errors import Internal
from decube.pb.cri import runtime_pb2 as pb

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from decube.cri.simulated.images import SimulatedImage
    from decube.cri.simulated.namespaces import Namespaces
    from decube.cri.simulated.processes import Process, Sink, Spawner
    from decube.kit.clock import Clock

OUTPUT_S_MAX: Final = 1.0
"""How long to drain output after the main process exits: its children can keep the pipes open."""
_LINE_MAX: Final = 16 * 1024
_CGROUP_ROOT: Final = Path("/sys/fs/cgroup")
_CGROUP_V1_MEMORY: Final = _CGROUP_ROOT / "memory"
_CGROUP_PREFIX: Final = "decube-simulated"


@dataclass(eq=False)
class SimulatedSandbox:
    """A sandbox. `namespaces` is None once it has stopped."""

    id: str
    config: pb.PodSandboxConfig
    created_ns: int
    files: dict[str, str]
    """The host paths of `/etc/hostname` and `/etc/resolv.conf`, by their path in containers."""
    namespaces: Namespaces | None = None
    addresses: list[str] = field(default_factory=list)
    is_ready: bool = True
    network_lock: asyncio.Lock = field(default_factory=asyncio.Lock)
    """A stop can arrive while the network is being set up."""
    pause_process: Process | None = None
    """The pause process, which holds a shared PID namespace."""
    pause_lock: asyncio.Lock = field(default_factory=asyncio.Lock)


class SimulatedContainer:
    """A container. `changed` is called when it starts and when it exits."""

    def __init__(  # noqa: PLR0913 - what the runtime knows
        self,
        container_id: str,
        sandbox: SimulatedSandbox,
        config: pb.ContainerConfig,
        *,
        image: SimulatedImage,
        launch_spec: dict[str, Any],
        clock: Clock,
        changed: Callable[[SimulatedContainer], None],
    ) -> None:
        self.id = container_id
        self.sandbox = sandbox
        self.config = config
        self.image = image
        self.created_ns = time.time_ns()
        self.started_ns = self.finished_ns = self.exit_code = 0
        self.reason = self.message = ""
        self.process: Process | None = None
        self.sinks: set[Sink] = set()
        """Attached clients."""
        self.exited = asyncio.Event()
        self.streams: StandardStreams | None = None
        path = Path(sandbox.config.log_directory, config.log_path) if config.log_path else None
        self.log_path = path if sandbox.config.log_directory else None
        self._launch_spec = launch_spec
        self._clock = clock
        self._changed = changed
        self._log: LogWriter | None = None
        self._cgroup: MemoryCgroup | None = None
        self._task: asyncio.Task[None] | None = None

    @property
    def command(self) -> list[str]:
        """The container's command line, [] if it runs no process."""
        command: list[str] = self._launch_spec["command"]
        return command

    @property
    def state(self) -> pb.ContainerState.ValueType:
        """The CRI state: created, running or exited."""
        if self.finished_ns:
            return pb.CONTAINER_EXITED
        return pb.CONTAINER_RUNNING if self.started_ns else pb.CONTAINER_CREATED

    async def start(self, spawner: Spawner, pid_namespace: str) -> None:
        """Start the process, if there is a command. Raises `Internal` with the reason."""
        if self.command:
            if bytes_max := self.config.linux.resources.memory_limit_in_bytes:
                self._cgroup = MemoryCgroup(self.id, bytes_max)
                self._launch_spec["memory_cgroup"] = self._cgroup.procs_file
            self._log = LogWriter(self.log_path, self._clock)
            streams = StandardStreams(has_tty=self.config.tty, has_stdin=self.config.stdin)
            try:
                self.process = await spawner.start(
                    self._launch_spec, streams, pid_namespace=pid_namespace
                )
            except SpawnError as error:
                self.started_ns = time.time_ns()
                self._record_exit(128, "StartError", str(error))
                raise Internal(f"failed to create containerd task: {error}") from error
            self.streams = streams
            self._task = asyncio.create_task(
                self._copy_output_until_exit(self.process, streams), name="container"
            )
        self.started_ns = time.time_ns()
        self._changed(self)

    async def _copy_output_until_exit(self, process: Process, streams: StandardStreams) -> None:
        """Copy the output to the log and to attached clients until the process exits."""
        copying = asyncio.create_task(streams.copy(self._write_output), name="container-output")
        await process.exited.wait()
        await asyncio.wait((copying,), timeout=OUTPUT_S_MAX)
        copying.cancel()
        streams.close_stdin()
        reason = "Completed" if process.code == 0 else "Error"
        self._record_exit(process.code, reason)

    async def _write_output(self, stream: str, data: bytes) -> None:
        if self._log is not None:
            self._log.write(stream, data)
        for sink in tuple(self.sinks):
            try:
                await sink(stream, data)
            except ConnectionError:
                self.sinks.discard(sink)

    def _record_exit(self, code: int, reason: str, message: str = "") -> None:
        is_oom_killed = self._cgroup is not None and self._cgroup.remove()
        self.exit_code, self.message = code, message
        self.reason = "OOMKilled" if is_oom_killed else reason
        self.finished_ns = time.time_ns()
        if self._log is not None:
            self._log.close()
        self.exited.set()
        self._changed(self)

    async def stop(self, grace_s: float) -> None:
        """Send SIGTERM, then SIGKILL after the grace period. Return once it has exited."""
        if self.state != pb.CONTAINER_RUNNING:
            return
        if self.process is None:
            self._record_exit(0, "Completed")
            return
        if grace_s > 0:
            self.process.send(signal.SIGTERM)
            try:
                async with asyncio.timeout(grace_s):
                    await self.exited.wait()
            except TimeoutError:
                pass
        self.process.send(signal.SIGKILL)
        await self.exited.wait()

    def resize(self, resources: pb.LinuxContainerResources) -> None:
        """Change the resources. Only a memory limit that the container has started with applies."""
        self.config.linux.resources.MergeFrom(resources)
        if self._cgroup is not None and resources.memory_limit_in_bytes > 0:
            with suppress(OSError):
                self._cgroup.set_limit(resources.memory_limit_in_bytes)

    def reopen_log(self) -> None:
        """Write to a new log file."""
        if self._log is not None:
            self._log.reopen()

    async def execute(
        self, spawner: Spawner, command: Sequence[str], streams: StandardStreams, *, has_tty: bool
    ) -> Process | None:
        """Start a command in the container; None if it has no process. Raises `SpawnError`."""
        if self.process is None:
            streams.release()
            streams.close()
            return None
        launch_spec = exec_launch_spec(
            self._launch_spec, self.process.pid, command, has_tty=has_tty
        )
        pid_namespace = f"/proc/{self.process.pid}/ns/pid"
        return await spawner.start(launch_spec, streams, pid_namespace=pid_namespace)


class LogWriter:
    """Writes a log file in the CRI format. Without a path, output is discarded."""

    def __init__(self, path: Path | None, clock: Clock) -> None:
        self._path = path
        self._clock = clock
        self._file = None if path is None else path.open("ab", buffering=0)
        self._partial: dict[str, bytes] = {}

    def write(self, stream: str, data: bytes) -> None:
        """Write complete lines, and split lines longer than 16 KiB into partial ones."""
        *lines, rest = (self._partial.get(stream, b"") + data).split(b"\n")
        for line in lines:
            self._write_log_line(stream, line, is_complete=True)
        while len(rest) > _LINE_MAX:
            self._write_log_line(stream, rest[:_LINE_MAX], is_complete=False)
            rest = rest[_LINE_MAX:]
        self._partial[stream] = rest

    def _write_log_line(self, stream: str, text: bytes, *, is_complete: bool) -> None:
        if self._file is None:
            return
        timestamp = self._clock.now().astimezone(UTC).strftime("%Y-%m-%dT%H:%M:%S.%f000Z")
        tag = "F" if is_complete else "P"
        self._file.write(f"{timestamp} {stream} {tag} ".encode() + text + b"\n")

    def reopen(self) -> None:
        """Reopen the file after it was rotated."""
        if self._path is not None and self._file is not None:
            self._file.close()
            self._file = self._path.open("ab", buffering=0)

    def close(self) -> None:
        """Flush partial lines and close the file."""
        for stream, rest in self._partial.items():
            if rest:
                self._write_log_line(stream, rest, is_complete=False)
        self._partial.clear()
        if self._file is not None:
            self._file.close()
            self._file = None


class MemoryCgroup:
    """The memory cgroup (v1 or v2) of one container. Without cgroups there is no limit."""

    def __init__(self, name: str, bytes_max: int) -> None:
        is_v1 = _CGROUP_V1_MEMORY.is_dir()
        self._group = (_CGROUP_V1_MEMORY if is_v1 else _CGROUP_ROOT) / f"{_CGROUP_PREFIX}-{name}"
        self._limit = "memory.limit_in_bytes" if is_v1 else "memory.max"
        self._events = "memory.oom_control" if is_v1 else "memory.events"
        self.procs_file = ""
        """The `cgroup.procs` file, to which a process writes 0 to join the cgroup."""
        with suppress(OSError):
            self._group.mkdir()
            self.set_limit(bytes_max)
            self.procs_file = str(self._group / "cgroup.procs")

    def set_limit(self, bytes_max: int) -> None:
        """Change the limit. Raises `OSError`."""
        (self._group / self._limit).write_text(str(bytes_max))

    def remove(self) -> bool:
        """Remove the empty cgroup, and return whether a process in it was OOM-killed."""
        is_oom_killed = False
        with suppress(OSError):
            lines = (self._group / self._events).read_text().splitlines()
            is_oom_killed = any(line.startswith("oom_kill ") and line[9:] != "0" for line in lines)
            self._group.rmdir()
        return is_oom_killed
