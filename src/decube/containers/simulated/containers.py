"""Simulated pods and containers, with the processes of those that have a command."""

from __future__ import annotations

import asyncio
import signal
import time
from contextlib import suppress
from dataclasses import dataclass, field
from datetime import UTC
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

from decube.containers.simulated.launch_spec import settings_of_command
from decube.containers.simulated.processes import CannotStart, Streams
from decube.kit.errors import Internal
from decube.pb.cri import runtime_pb2 as pb

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from decube.containers.simulated.images import ImageSettings
    from decube.containers.simulated.namespaces import Namespaces
    from decube.containers.simulated.processes import Process, Sink, Spawner
    from decube.kit.clock import Clock

_OUTPUT_S_MAX: Final = 1.0
"""Processes that stay after the end of the first one keep its output open."""


@dataclass(eq=False)
class SimulatedPod:
    """A pod. `namespaces` is None if it shares all with the machine."""

    id: str
    config: pb.PodSandboxConfig
    handler: str
    created_ns: int
    files: dict[str, str]
    """Files that the runtime writes for its containers, by their place there."""
    namespaces: Namespaces | None = None
    addresses: list[str] = field(default_factory=list)
    is_ready: bool = True
    holder: Process | None = None
    """The first process, if containers see each other's."""
    holding: asyncio.Lock = field(default_factory=asyncio.Lock)


class SimulatedContainer:
    """A container. `changed` is called when it starts and when it ends."""

    def __init__(  # noqa: PLR0913 - what the runtime knows
        self,
        container_id: str,
        pod: SimulatedPod,
        config: pb.ContainerConfig,
        *,
        image: ImageSettings,
        settings: dict[str, Any],
        clock: Clock,
        changed: Callable[[SimulatedContainer], None],
    ) -> None:
        self.id = container_id
        self.pod = pod
        self.config = config
        self.image = image
        self.created_ns = time.time_ns()
        self.started_ns = self.finished_ns = self.exit_code = 0
        self.reason = self.message = ""
        self.process: Process | None = None
        self.sinks: set[Sink] = set()
        """Attached clients."""
        self.ended = asyncio.Event()
        self.streams: Streams | None = None
        path = Path(pod.config.log_directory, config.log_path) if config.log_path else None
        self.log_path = path if pod.config.log_directory else None
        self._settings = settings
        self._clock = clock
        self._changed = changed
        self._log: Log | None = None
        self._limit: MemoryLimit | None = None
        self._work: asyncio.Task[None] | None = None

    @property
    def command(self) -> list[str]:
        """The command, [] if it has no process."""
        found: list[str] = self._settings["command"]
        return found

    @property
    def state(self) -> pb.ContainerState.ValueType:
        """What it does."""
        if self.finished_ns:
            return pb.CONTAINER_EXITED
        return pb.CONTAINER_RUNNING if self.started_ns else pb.CONTAINER_CREATED

    async def start(self, spawner: Spawner, processes: str) -> None:
        """Start the process, if there is a command. Raises `Internal` with the reason."""
        if self.command:
            if bytes_max := self.config.linux.resources.memory_limit_in_bytes:
                self._limit = MemoryLimit(self.id, bytes_max)
                self._settings["memory_group"] = self._limit.entrance
            self._log = Log(self.log_path, self._clock)
            streams = Streams(has_terminal=self.config.tty, has_input=self.config.stdin)
            try:
                self.process = await spawner.start(
                    self._settings, streams.files, processes=processes
                )
            except CannotStart as error:
                self.started_ns = time.time_ns()
                self._end(128, "StartError", str(error))
                raise Internal(f"failed to create containerd task: {error}") from error
            finally:
                streams.release()
            self.streams = streams
            self._work = asyncio.create_task(self._follow(self.process, streams), name="container")
        self.started_ns = time.time_ns()
        self._changed(self)

    async def _follow(self, process: Process, streams: Streams) -> None:
        """Write the output until the process has ended."""
        copying = asyncio.create_task(streams.copy(self._take), name="container-output")
        await process.ended.wait()
        await asyncio.wait((copying,), timeout=_OUTPUT_S_MAX)
        copying.cancel()
        streams.end_input()
        reason = "Completed" if process.code == 0 else "Error"
        is_exceeded = self._limit is not None and self._limit.end()
        self._end(process.code, "OOMKilled" if is_exceeded else reason)

    async def _take(self, stream: str, data: bytes) -> None:
        if self._log is not None:
            self._log.write(stream, data)
        for sink in tuple(self.sinks):
            try:
                await sink(stream, data)
            except ConnectionError:
                self.sinks.discard(sink)

    def _end(self, code: int, reason: str, message: str = "") -> None:
        self.exit_code, self.reason, self.message = code, reason, message
        self.finished_ns = time.time_ns()
        if self._log is not None:
            self._log.close()
        self.ended.set()
        self._changed(self)

    async def stop(self, grace_s: float) -> None:
        """Send SIGTERM, and SIGKILL after the grace. Return when it has ended."""
        if self.state != pb.CONTAINER_RUNNING:
            return
        if self.process is None:
            self._end(0, "Completed")
            return
        if grace_s > 0:
            self.process.send(signal.SIGTERM)
            try:
                async with asyncio.timeout(grace_s):
                    await self.ended.wait()
            except TimeoutError:
                pass
        self.process.send(signal.SIGKILL)
        await self.ended.wait()

    def reopen_log(self) -> None:
        """Write to a new log file."""
        if self._log is not None:
            self._log.reopen()

    async def execute(
        self, spawner: Spawner, command: Sequence[str], streams: Streams, *, has_terminal: bool
    ) -> Process | None:
        """Start another process, None if the container has none. Raises `CannotStart`."""
        if self.process is None:
            streams.release()
            streams.close()
            return None
        settings = settings_of_command(
            self._settings, self.process.pid, command, has_terminal=has_terminal
        )
        place = f"/proc/{self.process.pid}/ns/pid"
        try:
            return await spawner.start(settings, streams.files, processes=place)
        finally:
            streams.release()


# MERGED Writes what a container prints to its log.

_LINE_MAX: Final = 16 * 1024


class Log:
    """A log file, as `decube.containers.logs` reads it. Without a path, nothing is written."""

    def __init__(self, path: Path | None, clock: Clock) -> None:
        self._path = path
        self._clock = clock
        self._file = None if path is None else path.open("ab", buffering=0)
        self._partial: dict[str, bytes] = {}

    def write(self, stream: str, data: bytes) -> None:
        """Write complete lines, and parts of those that are longer than 16 KiB."""
        *lines, rest = (self._partial.get(stream, b"") + data).split(b"\n")
        for line in lines:
            self._add(stream, line, is_complete=True)
        while len(rest) > _LINE_MAX:
            self._add(stream, rest[:_LINE_MAX], is_complete=False)
            rest = rest[_LINE_MAX:]
        self._partial[stream] = rest

    def _add(self, stream: str, text: bytes, *, is_complete: bool) -> None:
        if self._file is None:
            return
        time = self._clock.now().astimezone(UTC).strftime("%Y-%m-%dT%H:%M:%S.%f000Z")
        tag = "F" if is_complete else "P"
        self._file.write(f"{time} {stream} {tag} ".encode() + text + b"\n")

    def reopen(self) -> None:
        """Write to a new file, after the last one was renamed."""
        if self._path is not None and self._file is not None:
            self._file.close()
            self._file = self._path.open("ab", buffering=0)

    def close(self) -> None:
        """Write lines without an end, and close the file."""
        for stream, rest in self._partial.items():
            if rest:
                self._add(stream, rest, is_complete=False)
        self._partial.clear()
        if self._file is not None:
            self._file.close()
            self._file = None


# MERGED The memory limit of a simulated container: a cgroup of either version.

_SECOND: Final = Path("/sys/fs/cgroup")
_FIRST: Final = _SECOND / "memory"
_OURS: Final = "decube-simulated"


class MemoryLimit:
    """A group for the processes of one container. Without cgroups there is no limit."""

    def __init__(self, name: str, bytes_max: int) -> None:
        is_first = _FIRST.is_dir()
        self._group = (_FIRST if is_first else _SECOND) / f"{_OURS}-{name}"
        self._events = "memory.oom_control" if is_first else "memory.events"
        self.entrance = ""
        """The file into which a process writes 0 to be limited."""
        with suppress(OSError):
            self._group.mkdir()
            limit = "memory.limit_in_bytes" if is_first else "memory.max"
            (self._group / limit).write_text(str(bytes_max))
            self.entrance = str(self._group / "cgroup.procs")

    def end(self) -> bool:
        """Remove the group after its last process. Return whether one was killed for its memory."""
        is_exceeded = False
        with suppress(OSError):
            lines = (self._group / self._events).read_text().splitlines()
            is_exceeded = any(line.startswith("oom_kill ") and line[9:] != "0" for line in lines)
            self._group.rmdir()
        return is_exceeded
