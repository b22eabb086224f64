"""The runtime `process`: commands on this machine."""

from __future__ import annotations

import asyncio
import contextlib
import dataclasses
import json
import os
import pwd
import socket
import sys
from pathlib import Path
from types import MappingProxyType
from typing import TYPE_CHECKING, Final, NamedTuple, cast

import structlog

import decube
from decube.kit.backoff import Backoff
from decube.kit.boot_clock import timestamp
from decube.kit.errors import DecubeError, Internal, Unavailable
from decube.kit.unix_sockets import private_socket, short_address
from decube.parts.jobs.executor.runtimes.interface import attempt_of
from decube.parts.jobs.executor.secret_forms import forms_of
from decube.parts.jobs.executor.supervisor.protocol import Lines, encode
from decube.parts.jobs.executor.supervisor.spawn import PATH_DEFAULT

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

    from decube.parts.jobs.executor.options import ClusterOptions, NetworkName
    from decube.parts.jobs.executor.runtimes.interface import Events
    from decube.parts.jobs.executor.supervisor.protocol import Cause, End, Message, StartFields
    from decube.parts.jobs.executor.supervisor.spawn import Identity
    from decube.parts.jobs.protocol import Assignment
    from decube.parts.jobs.types import Task
LOG_BYTES_MAX_DEFAULT: Final = 100 << 20
_TRIES: Final = 5
_CLOSE_S_MAX: Final = 2.0
_SOCKET: Final = "guard.sock"
_START: Final = (
    "import sys; sys.path.insert(0, sys.argv.pop(1)); "
    "from decube.parts.jobs.executor.{} import main; main()"
)
_log = structlog.get_logger("decube.executor")


def processes(directory: Path, identity: Identity | None) -> Guarded:
    """Return the runtime. Its jobs run as the user."""
    return Guarded(directory, of_processes(identity), base_environment(identity), _missing_command)


def _missing_command(task: Task) -> str:
    return "" if task.command else "the job has no command, and this executor runs no images"


def base_environment(identity: Identity | None) -> dict[str, str]:
    """Return what each job gets: nothing of the executor's own variables but these."""
    home = os.environ.get("HOME", "/")
    if identity is not None:
        home = pwd.getpwuid(identity.uid).pw_dir
    return {
        "PATH": os.environ.get("PATH") or PATH_DEFAULT,
        "HOME": home,
        "LANG": os.environ.get("LANG") or "C.UTF-8",
    }


# MERGED The runtimes `container` and `kubernetes`: images on this machine or on a cluster.


def containers(directory: Path, instance: str, socket: Path, network: NetworkName) -> Guarded:
    """Return the runtime for containerd. `instance` marks the pods of this executor."""
    settings = {"socket": str(socket), "network": network}
    return Guarded(directory, of_pods(instance, "containerd", settings, {}), {}, _missing_image)


def kubernetes(directory: Path, instance: str, cluster: ClusterOptions) -> Guarded:
    """Return the runtime for a cluster."""
    # Programs that a kubeconfig names for credentials need the environment.
    own = {name: text for name, text in os.environ.items() if not name.startswith("DECUBE_")}
    program = of_pods(instance, "kubernetes", dataclasses.asdict(cluster), own)
    return Guarded(directory, program, {}, _missing_image)


def _missing_image(task: Task) -> str:
    return "" if task.image_name else "the job has no image, and this executor runs only images"


# MERGED Runtimes whose jobs a guard starts: a process of its own, which outlives the executor.


class Guarded:
    """Passes jobs to a guard. If the guard is killed, another one is started.

    Jobs get the `base` environment. `problem` returns why a task cannot run here, or "".
    """

    def __init__(
        self,
        directory: Path,
        program: Program,
        base: Mapping[str, str],
        problem: Callable[[Task], str],
    ) -> None:
        self._directory = directory
        self._program = program
        self._base = dict(base)
        self._problem = problem
        self._lease: Message | None = None
        self._connection: _Connection | None = None
        self._unsent: list[Message] = []
        # What to do with attempts, until the guard has done it: it can be killed before.
        self._unanswered: dict[str, dict[str, Message]] = {}
        self._events: Events | None = None
        self._restarting: asyncio.Task[None] | None = None

    async def open(self, events: Events) -> None:
        """Find or start the guard. Raises `OSError` and `DecubeError`."""
        self._events = events
        loop = asyncio.get_running_loop()
        for tries_left in reversed(range(_TRIES)):
            opened = connect_guard(self._directory, self._program)
            _, connection = await loop.create_connection(
                lambda: _Connection(_Answers(events, self._unanswered), self._lost), sock=opened
            )
            try:
                await connection.ready
            except ConnectionError:  # it was the guard of an earlier executor, and has just ended
                if not tries_left:
                    log = self._directory / "guard.log"
                    raise Internal(f"the guard of the jobs does not start: see {log}") from None
            else:
                break
        again = [one for found in self._unanswered.values() for one in found.values()]
        for message in ([self._lease] if self._lease else []) + again + self._unsent:
            connection.send(message)
        self._unsent.clear()
        self._connection = connection

    def _lost(self, connection: _Connection) -> None:
        """Start another guard. It ends the jobs of the first one, and reports them."""
        if self._connection is connection:
            self._connection = None
            _log.error("the guard of the jobs was killed: its jobs end too")
            self._restarting = asyncio.create_task(self._restart(), name="restart-guard")

    async def _restart(self) -> None:
        backoff = Backoff()
        while self._events is not None:
            try:
                await self.open(self._events)
            except (OSError, DecubeError) as error:
                _log.error("cannot start a guard for jobs", error=str(error))
                await backoff.pause()
            else:
                return

    def _order(self, attempt: str, message: Message) -> None:
        """Send what to do with an attempt, again if the guard is killed before it does it."""
        self._unanswered.setdefault(attempt, {})[message["do"]] = message
        if self._connection is not None:
            self._connection.send(message)

    def _send(self, message: Message) -> None:
        if self._connection is not None:
            self._connection.send(message)
        else:
            self._unsent.append(message)

    def renew(self, stop_at_s: float, kill_at_s: float) -> None:
        """Move the end of the lease."""
        self._lease = {"do": "lease", "stop_at": stop_at_s, "kill_at": kill_at_s}
        if self._connection is not None:
            self._connection.send(self._lease)

    def start(self, assignment: Assignment) -> None:
        """Start a job."""
        task, attempt = assignment.task, attempt_of(assignment.run, assignment.attempt)
        if problem := self._problem(task):
            self._refuse(attempt, problem)
            return
        secrets = [assignment.environment.get(name, "") for name in assignment.secret_names]
        fields: StartFields = {
            "id": attempt,
            "image": task.image_name,
            "command": list(task.command),
            "environment": self._base | assignment.environment,
            "secrets": [form.decode("latin-1") for form in forms_of(secrets)],
            "keep": task.on_lost == "keep",
            "timeout_s": task.timeout_seconds,
            "log_bytes_max": task.log_bytes_max or LOG_BYTES_MAX_DEFAULT,
            "memory_bytes": task.memory_bytes,
            "cpus": task.cpus,
        }
        self._order(attempt, {"do": "start", "with": fields})

    def _refuse(self, attempt: str, reason: str) -> None:
        now = timestamp()
        end: End = {
            "id": attempt,
            "cause": "exit",
            "exit_code": None,
            "reason": reason,
            "started_at": now,
            "finished_at": now,
            "log_bytes": 0,
            "keep": False,
        }
        if self._events is not None:
            self._events.ended(end, os.devnull)

    def stop(self, attempt: str, cause: Cause, grace_s: float) -> None:
        """End a job."""
        self._order(attempt, {"do": "stop", "id": attempt, "cause": cause, "grace_s": grace_s})

    def forget(self, attempt: str) -> None:
        """Delete the result and the log of an attempt."""
        self._send({"do": "forget", "id": attempt})

    async def close(self) -> None:
        """Leave the guard, which ends after its last job."""
        self._events = None
        connection, self._connection = self._connection, None
        if connection is not None:
            await connection.close()


class _Answers:
    """Passes events on, and removes the orders that the guard has carried out."""

    def __init__(self, events: Events, unanswered: dict[str, dict[str, Message]]) -> None:
        self.logged = events.logged
        self._events = events
        self._unanswered = unanswered

    def started(self, end: End, log: str) -> None:
        self._unanswered.get(end["id"], {}).pop("start", None)
        self._events.started(end, log)

    def ended(self, end: End, log: str) -> None:
        self._unanswered.pop(end["id"], None)
        self._events.ended(end, log)


class _Connection(asyncio.Protocol):
    """The executor's end of the connection to the guard."""

    def __init__(self, events: Events, lost: Callable[[_Connection], None]) -> None:
        self.ready: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._closed: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._events = events
        self._lost = lost
        self._lines = Lines()
        self._transport: asyncio.Transport | None = None

    def send(self, message: Message) -> None:
        if self._transport is not None:
            self._transport.write(encode((message,)))

    async def close(self) -> None:
        if self._transport is not None:
            self._transport.close()
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(_CLOSE_S_MAX):
                    await self._closed

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast("asyncio.Transport", transport)

    def data_received(self, data: bytes) -> None:
        for message in self._lines.feed(data):
            self._take(message)

    def _take(self, message: Message) -> None:
        event = message["event"]
        if event == "log":
            self._events.logged(message["id"], message["bytes"])
        elif event == "started":
            self._events.started(message["end"], message["log"])
        elif event == "ended":
            self._events.ended(message["end"], message["log"])
        elif event == "found":
            self._events.started(message["end"], message["log"])
            if not message["is_running"]:
                self._events.ended(message["end"], message["log"])
        elif event == "ready":
            self.ready.set_result(None)
        elif event == "refused":
            self.ready.set_exception(Unavailable(message["message"], hint=message["hint"]))

    def connection_lost(self, _error: Exception | None) -> None:
        if not self.ready.done():
            self.ready.set_exception(ConnectionResetError("the guard has ended"))
        self._closed.set_result(None)
        self._lost(self)


# MERGED Starts the guard of a data directory, or finds the one that an earlier executor left.


class Program(NamedTuple):
    """A guard: its package, Python's options, and its arguments after socket and directory."""

    module: str
    options: str
    arguments: tuple[str, ...] = ()
    environment: Mapping[str, str] = MappingProxyType({})


def of_processes(identity: Identity | None) -> Program:
    """Return the guard of processes, which run as this user."""
    ids = () if identity is None else (identity.uid, identity.gid, *identity.groups)
    # Without the site's packages, and with UTF-8 in any locale.
    return Program("supervisor.main", "-ISXutf8", tuple(map(str, ids)))


def of_pods(
    instance: str, system: str, settings: Mapping[str, object], environment: Mapping[str, str]
) -> Program:
    """Return the guard of pods. `instance` marks those of this executor."""
    arguments = (instance, system, json.dumps(settings))
    return Program("runtimes.pod_supervisor", "-IXutf8", arguments, environment)


def connect_guard(directory: Path, program: Program) -> socket.socket:
    """Return a connection to the guard, which is started if necessary. Raises `OSError`."""
    path = directory / _SOCKET
    try:
        return _connected(path)
    except (FileNotFoundError, ConnectionRefusedError):
        _start(path, program)
        return _connected(path)


def _connected(path: Path) -> socket.socket:
    connection = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
    try:
        with short_address(path) as address:
            connection.connect(address)
    except OSError:
        connection.close()
        raise
    return connection


def _start(path: Path, program: Program) -> None:
    """Start a guard on a new socket. It inherits nothing else, also no secret variable."""
    root = str(Path(decube.__file__).parent.parent)
    with private_socket(path) as listener:
        listener.listen(1)
        descriptor = os.dup(listener.fileno())
        try:
            os.set_inheritable(descriptor, True)  # noqa: FBT003 - the signature of the library
            log = str(path.with_name("guard.log"))
            os.posix_spawn(
                sys.executable,
                [
                    *(sys.executable, program.options, "-c", _START.format(program.module)),
                    *(root, str(descriptor), str(path.parent), *program.arguments),
                ],
                program.environment,
                file_actions=[
                    (os.POSIX_SPAWN_OPEN, 0, os.devnull, os.O_RDONLY, 0),
                    (os.POSIX_SPAWN_OPEN, 1, os.devnull, os.O_WRONLY, 0),
                    (os.POSIX_SPAWN_OPEN, 2, log, os.O_WRONLY | os.O_CREAT | os.O_APPEND, 0o600),
                ],
                setsid=True,
            )
        finally:
            os.close(descriptor)
