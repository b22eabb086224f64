"""The runtimes `process`, `container` and `kubernetes`, which delegate to a supervisor process.

This module is the executor's side: it finds the supervisor that an earlier executor left in the
data directory, or starts one, and talks `supervisor.protocol` with it. The supervisor may be of an
older release, so the socket keeps its released name, `guard.sock`.
"""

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
from decube.jobs.executor.runtimes.interface import RuntimeEvents, attempt_key, result_without_job
from decube.jobs.executor.supervisor.protocol import MessageDecoder, encode_messages
from decube.jobs.executor.supervisor.spawn import PATH_DEFAULT, JobUser
from decube.jobs.namespaces import namespace_of
from decube.jobs.scripts import SCRIPTS_VARIABLE
from decube.kit.backoff import Backoff
from decube.kit.errors import DecubeError, Internal, Unavailable, system_reason
from decube.kit.net.unix_sockets import bind_private_socket, short_socket_path
from decube.kit.process.installed_package import installed_package
from decube.kit.release import user_environment
from decube.kit.secret_encodings import secret_encodings
from decube.kit.tasks import wait_at_most

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Mapping

    from decube.jobs.executor.isolation import AttemptGroups, JobIsolation, Sandboxes
    from decube.jobs.executor.options import ClusterOptions, NetworkName
    from decube.jobs.executor.supervisor.protocol import (
        AttemptResult,
        EndCause,
        Message,
        StartRequest,
    )
    from decube.jobs.protocol import Assignment
    from decube.jobs.types import Task
LOG_BYTES_MAX_DEFAULT: Final = 100 << 20
"""For an assignment without a limit."""
_CONNECT_ATTEMPTS: Final = 5
_CLOSE_S_MAX: Final = 2.0
_STDERR: Final = 2
_SOCKET: Final = "guard.sock"
# It starts its session itself, because `posix_spawn` cannot on builds of Python for an old glibc.
_ENTRY_POINT: Final = (
    "import os, sys; os.setsid(); sys.path.insert(0, sys.argv.pop(1)); "
    "from decube.jobs.executor.{} import main; main()"
)
_log = structlog.get_logger("decube.executor")


def process_runtime(
    directory: Path,
    user: JobUser | None,
    sandboxes: Sandboxes | None = None,
    groups: AttemptGroups | None = None,
    isolation: JobIsolation | None = None,
) -> SupervisedRuntime:
    """Return the runtime `process`, which runs commands as a user, and those of teams confined."""
    program, base = _process_supervisor_command(user), base_environment(user)
    runtime = SupervisedRuntime(directory, program, base, _unsupported_image_error, sandboxes)
    runtime.groups, runtime.isolation = groups, isolation
    return runtime


def containerd_runtime(
    directory: Path, instance: str, socket: Path, registries: Path, network: NetworkName
) -> SupervisedRuntime:
    """Return the runtime `container`. `instance` labels the sandboxes of this executor."""
    settings = {"socket": str(socket), "registries": str(registries.absolute()), "network": network}
    return SupervisedRuntime(
        directory, _pod_supervisor(instance, "containerd", settings, {}), {}, _missing_image_error
    )


def kubernetes_runtime(
    directory: Path, instance: str, cluster: ClusterOptions
) -> SupervisedRuntime:
    """Return the runtime `kubernetes`, which runs each attempt as a Job in a cluster."""
    # The exec credential plugins of a kubeconfig need the environment.
    environment = {
        name: value for name, value in user_environment().items() if not name.startswith("DECUBE_")
    }
    program = _pod_supervisor(instance, "kubernetes", dataclasses.asdict(cluster), environment)
    return SupervisedRuntime(directory, program, {}, _missing_image_error)


class SupervisedRuntime:
    """A runtime that forwards jobs to a supervisor process, and restarts it if it is killed.

    Jobs get the `base` environment. `problem` returns why this runtime cannot run a task, or "".
    """

    def __init__(
        self,
        directory: Path,
        program: SupervisorCommand,
        base: Mapping[str, str],
        problem: Callable[[Task], str],
        sandboxes: Sandboxes | None = None,
    ) -> None:
        self.groups: AttemptGroups | None = None
        self.isolation: JobIsolation | None = None
        self._sandboxes = sandboxes
        self._directory = directory
        self._program = program
        self._base = dict(base)
        self._problem = problem
        self._lease: Message | None = None
        self._connection: _SupervisorConnection | None = None
        self._unsent: list[Message] = []
        # Commands by attempt, kept until acknowledged, in case the supervisor is killed.
        self._unacknowledged: dict[str, dict[str, Message]] = {}
        self._events: RuntimeEvents | None = None
        self._restarting: asyncio.Task[None] | None = None

    async def open(self, events: RuntimeEvents) -> None:
        """Connect to the supervisor, starting it if necessary. Raises `OSError`, `DecubeError`."""
        self._events = events
        loop = asyncio.get_running_loop()
        for tries_left in reversed(range(_CONNECT_ATTEMPTS)):
            opened = _connect_or_start_supervisor(self._directory, self._program)
            _, connection = await loop.create_connection(
                lambda: _SupervisorConnection(
                    _CommandAckTracker(events, self._unacknowledged), self._on_disconnect
                ),
                sock=opened,
            )
            try:
                await connection.ready
            except ConnectionError:  # an earlier executor's supervisor has just exited
                if not tries_left:
                    log = self._directory / "guard.log"
                    reason = installed_package().check() or f"see {log}"
                    raise Internal(f"the supervisor of the jobs does not start: {reason}") from None
            else:
                break
        pending = [
            command for commands in self._unacknowledged.values() for command in commands.values()
        ]
        for message in ([self._lease] if self._lease else []) + pending + self._unsent:
            connection.send(message)
        self._unsent.clear()
        self._connection = connection

    def _on_disconnect(self, connection: _SupervisorConnection) -> None:
        """Replace a dead supervisor process. The new one kills and reports its leftover jobs."""
        if self._connection is connection:
            self._connection = None
            _log.error("the supervisor of the jobs was killed: its jobs end too")
            self._restarting = asyncio.create_task(self._respawn(), name="restart-supervisor")

    async def _respawn(self) -> None:
        backoff = Backoff()
        while self._events is not None:
            try:
                await self.open(self._events)
            except (OSError, DecubeError) as error:
                _log.error("cannot start a supervisor for jobs", error=str(error))
                await backoff.pause()
            else:
                return

    def _send_command(self, attempt: str, message: Message) -> None:
        """Send the supervisor a start or stop command, kept for resending until acknowledged."""
        self._unacknowledged.setdefault(attempt, {})[message["do"]] = message
        if self._connection is not None:
            self._connection.send(message)

    def _send_or_buffer_message(self, message: Message) -> None:
        if self._connection is not None:
            self._connection.send(message)
        else:
            self._unsent.append(message)

    def renew(self, stop_at_s: float, kill_at_s: float) -> None:
        """Tell the supervisor when to stop all jobs unless the executor's lease is renewed."""
        self._lease = {"do": "lease", "stop_at": stop_at_s, "kill_at": kill_at_s}
        if self._connection is not None:
            self._connection.send(self._lease)

    def start(self, assignment: Assignment) -> None:
        """Tell the supervisor to start a job, or fail it if this runtime cannot run it."""
        task, attempt = assignment.task, attempt_key(assignment.run, assignment.attempt)
        if problem := self._problem(task) or self._secret_files_problem(assignment):
            self._fail_attempt(attempt, problem)
            return
        secrets = [assignment.environment.get(name, "") for name in assignment.secret_names]
        request: StartRequest = {
            "id": attempt,
            "image": task.image_name,
            "command": list(task.command),
            "environment": self._base | assignment.environment,
            "secrets": [encoding.decode("latin-1") for encoding in secret_encodings(secrets)],
            "keep": task.on_lost == "keep",
            "timeout_s": task.timeout_seconds,
            "log_bytes_max": task.log_bytes_max or LOG_BYTES_MAX_DEFAULT,
            "memory_bytes": task.memory_bytes,
            "cpus": task.cpus,
            "secret_files": list(assignment.secret_files),
        }
        if assignment.scripts and task.command:  # an entry point expects its image's directory
            request["directory"] = assignment.environment[SCRIPTS_VARIABLE]
        if problem := self._confine(request, assignment) or self._protect(request, assignment):
            self._fail_attempt(attempt, problem)
        else:
            self._send_command(attempt, {"do": "start", "with": request})

    def _confine(self, request: StartRequest, assignment: Assignment) -> str:
        """Add the isolation of a team's job to its request. Return why that fails, or ""."""
        if not (namespace := namespace_of(assignment.job)):
            return ""
        if self._connection is not None and not self._connection.isolates:
            return (
                "the executor's supervisor is of an earlier release, which cannot isolate "
                "namespaces: restart the executor while no job runs"
            )
        request["namespace"] = namespace
        if self._sandboxes is not None:
            try:
                sandbox = self._sandboxes.of(namespace, assignment.namespace_uid)
            except OSError as error:
                return f"the executor cannot start a job: {system_reason(error)}"
            name = sandbox["user"]
            login = {"HOME": "", "USER": name, "LOGNAME": name, "SHELL": "/bin/sh"}
            request["environment"] = self._base | login | assignment.environment
            request["sandbox"] = sandbox
        return ""

    def _protect(self, request: StartRequest, assignment: Assignment) -> str:
        """Add what hides a job's secrets to its request. Return why that fails, or ""."""
        try:
            # An older supervisor ignores the group, and opens the directory again.
            if self.groups and (group := self.groups.protect(request["id"], assignment)):
                request["group"] = group
        except OSError as error:
            return f"the executor cannot start a job: {system_reason(error)}"
        if self.isolation is None or "sandbox" in request:
            return ""
        return self.isolation.confine(request, assignment)

    def _secret_files_problem(self, assignment: Assignment) -> str:
        if not all(name.isidentifier() for name in assignment.secret_files):
            return "the name of a secret file is not that of a variable"
        if missing := set(assignment.secret_files) - assignment.environment.keys():
            return f"the server sent no content for the secret file {min(missing)}"
        connection = self._connection
        if assignment.secret_files and connection is not None and not connection.has_secret_files:
            return (
                "the executor's supervisor is of an older release, which has no secret files: "
                "restart the executor while it runs no job"
            )
        return ""

    def _fail_attempt(self, attempt: str, reason: str) -> None:
        if self._events is not None:
            self._events.ended(result_without_job(attempt, reason), os.devnull)

    def stop(self, attempt: str, cause: EndCause, grace_s: float) -> None:
        """Tell the supervisor to stop a job."""
        self._send_command(
            attempt, {"do": "stop", "id": attempt, "cause": cause, "grace_s": grace_s}
        )

    def forget(self, attempt: str) -> None:
        """Delete the result and the log of an attempt."""
        self._send_or_buffer_message({"do": "forget", "id": attempt})

    async def close(self) -> None:
        """Disconnect from the supervisor, which exits after its last job."""
        self._events = None
        connection, self._connection = self._connection, None
        if connection is not None:
            await connection.close()


def _unsupported_image_error(task: Task) -> str:
    if task.image_name:
        return "the job has an image, and this executor runs no images"
    return "" if task.command else "the job has no command"


def base_environment(user: JobUser | None) -> dict[str, str]:
    """Return the variables of a login, the only ones that jobs get from the executor."""
    uid = os.geteuid() if user is None else user.uid
    try:
        entry = pwd.getpwuid(uid)
        name, home, shell = entry.pw_name, entry.pw_dir, entry.pw_shell
    except KeyError:  # an executor in a container can have any uid
        name, home, shell = str(uid), "", ""
    return {
        "PATH": user_environment().get("PATH") or PATH_DEFAULT,
        "HOME": os.environ.get("HOME", home) if user is None else home,
        "USER": name,
        "LOGNAME": name,
        # Programs such as `flock -c` run commands with it.
        "SHELL": "/bin/sh" if Path(shell).name in ("", "nologin", "false") else shell,
        "LANG": os.environ.get("LANG") or "C.UTF-8",
    }


def _missing_image_error(task: Task) -> str:
    return "" if task.image_name else "the job has no image, and this executor runs only images"


class _CommandAckTracker:
    """Forwards the supervisor's job events, and stops resending the commands they confirm."""

    def __init__(
        self, events: RuntimeEvents, unacknowledged: dict[str, dict[str, Message]]
    ) -> None:
        self.logged = events.logged
        self._events = events
        self._unacknowledged = unacknowledged

    def started(self, result: AttemptResult, log: str) -> None:
        self._unacknowledged.get(result["id"], {}).pop("start", None)
        self._events.started(result, log)

    def ended(self, result: AttemptResult, log: str) -> None:
        self._unacknowledged.pop(result["id"], None)
        self._events.ended(result, log)


class _SupervisorConnection(asyncio.Protocol):
    """The executor's end of the Unix socket to the supervisor."""

    def __init__(
        self, events: RuntimeEvents, on_disconnect: Callable[[_SupervisorConnection], None]
    ) -> None:
        self.ready: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self.has_secret_files = False
        self._closed: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._events = events
        self._on_disconnect = on_disconnect
        self.isolates = False
        self._lines = MessageDecoder()
        self._transport: asyncio.Transport | None = None

    def send(self, message: Message) -> None:
        if self._transport is not None:
            self._transport.write(encode_messages((message,)))

    async def close(self) -> None:
        if self._transport is not None:
            self._transport.close()
            await wait_at_most(self._closed, _CLOSE_S_MAX)

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast("asyncio.Transport", transport)

    def data_received(self, data: bytes) -> None:
        for message in self._lines.feed(data):
            self._dispatch_event(message)

    def _dispatch_event(self, message: Message) -> None:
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
            self.has_secret_files = message.get("has_secret_files", False)
            self.isolates = message.get("isolates", False)
            self.ready.set_result(None)
        elif event == "refused":
            self.ready.set_exception(Unavailable(message["message"], hint=message["hint"]))

    def connection_lost(self, _error: Exception | None) -> None:
        if not self.ready.done():
            self.ready.set_exception(ConnectionResetError("the supervisor has exited"))
        self._closed.set_result(None)
        self._on_disconnect(self)


class SupervisorCommand(NamedTuple):
    """How to start a supervisor: its module, interpreter flags, extra arguments and environment."""

    module: str
    options: str
    arguments: tuple[str, ...] = ()
    environment: Mapping[str, str] = MappingProxyType({})


def _process_supervisor_command(user: JobUser | None) -> SupervisorCommand:
    """Return the command of the supervisor for processes that run as the given user."""
    ids = () if user is None else (user.uid, user.gid, *user.groups)
    # Isolated, without site-packages, and with UTF-8 in any locale.
    return SupervisorCommand("supervisor.main", "-ISXutf8", tuple(map(str, ids)))


def _pod_supervisor(
    instance: str, backend: str, settings: Mapping[str, object], environment: Mapping[str, str]
) -> SupervisorCommand:
    """Return the command of the supervisor for pods. `instance` labels this executor's pods."""
    arguments = (instance, backend, json.dumps(settings))
    return SupervisorCommand("runtimes.pod_supervisor", "-IXutf8", arguments, environment)


def _connect_or_start_supervisor(directory: Path, program: SupervisorCommand) -> socket.socket:
    """Return a socket to the supervisor, starting it if necessary. Raises `OSError`."""
    path = directory / _SOCKET
    try:
        return _connect_unix_socket(path)
    except FileNotFoundError, ConnectionRefusedError:
        _start_supervisor(path, program)
        return _connect_unix_socket(path)


def _connect_unix_socket(path: Path) -> socket.socket:
    connection = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
    try:
        with short_socket_path(path) as address:
            connection.connect(address)
    except OSError:
        connection.close()
        raise
    return connection


def _start_supervisor(path: Path, program: SupervisorCommand) -> None:
    """Spawn a supervisor on a new socket. It inherits no other descriptor or variable."""
    root = str(Path(decube.__file__).parent.parent)
    closes = [(os.POSIX_SPAWN_CLOSE, number) for number in _inherited_descriptors()]
    with bind_private_socket(path) as listener:
        listener.listen(1)
        descriptor = os.dup(listener.fileno())
        try:
            os.set_inheritable(descriptor, True)  # noqa: FBT003 - the signature of the library
            log = str(path.with_name("guard.log"))
            os.posix_spawn(
                sys.executable,
                [
                    *(sys.executable, program.options, "-c", _ENTRY_POINT.format(program.module)),
                    *(root, str(descriptor), str(path.parent), *program.arguments),
                ],
                program.environment,
                file_actions=[
                    (os.POSIX_SPAWN_OPEN, 0, os.devnull, os.O_RDONLY, 0),
                    (os.POSIX_SPAWN_OPEN, 1, os.devnull, os.O_WRONLY, 0),
                    (os.POSIX_SPAWN_OPEN, 2, log, os.O_WRONLY | os.O_CREAT | os.O_APPEND, 0o600),
                    *closes,
                ],
            )
        finally:
            os.close(descriptor)


def _inherited_descriptors() -> Iterator[int]:
    """Yield the descriptors above stderr that the executor's parent left open, as `flock` does."""
    for entry in Path("/proc/self/fd").iterdir():
        with contextlib.suppress(OSError):  # the descriptor of this listing is closed
            if (number := int(entry.name)) > _STDERR and os.get_inheritable(number):
                yield number
