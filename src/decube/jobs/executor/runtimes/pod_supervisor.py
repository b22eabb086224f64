"""The supervisor process of the runtimes `container` and `kubernetes`.

It does for pods what `executor.supervisor` does for processes, with the same protocol and files: it
outlives the executor, starts the pods, spools their logs, and stops them when the lease expires. If
it is killed itself, its successor first removes all of its pods. A `PodBackend` runs the pods.
"""

from __future__ import annotations

import asyncio
import json
import math
import signal
import socket
import sys
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final, Protocol

from decube.jobs.executor.supervisor.attempts import AttemptTable
from decube.jobs.executor.supervisor.job import JobFiles, LeaseDeadlines, SupervisedJob
from decube.jobs.executor.supervisor.protocol import READY, ExecutorConnection
from decube.kit.backoff import Backoff
from decube.kit.boot_clock import seconds_since_boot, timestamp
from decube.kit.errors import DecubeError, system_reason

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Callable

    from decube.jobs.executor.supervisor.protocol import AttemptResult, Message, StartRequest
_WAIT_S_MAX: Final = 1.0
"""Bounds how late a deadline is noticed that passed while the machine was suspended."""
_SIGTERM_GRACE_S: Final = 86400.0
"""Effectively unlimited: the job's own deadline sends SIGKILL earlier."""
_REMOVE_TRIES_MAX: Final = 30


def main() -> None:
    """Run the supervisor. Arguments: `LISTENER DIRECTORY INSTANCE BACKEND SETTINGS_JSON`."""
    descriptor, *arguments = sys.argv[1:]
    # The executor decides when jobs end; a service manager sends SIGTERM to both.
    for number in (signal.SIGTERM, signal.SIGINT, signal.SIGHUP):
        signal.signal(number, signal.SIG_IGN)
    listener = socket.socket(fileno=int(descriptor))
    listener.set_inheritable(False)
    asyncio.run(_run(listener, *arguments))


async def _run(
    listener: socket.socket, directory: str, instance: str, backend_name: str, settings: str
) -> None:
    try:
        backend = _create_backend(backend_name, instance, json.loads(settings))
        await backend.open()
    except DecubeError as error:
        _report_startup_error(listener, error)
        return
    attempts = AttemptTable(Path(directory), PodJob)
    await PodSupervisor(listener, attempts, backend).run()
    attempts.close()
    await backend.close()


def _create_backend(name: str, instance: str, settings: dict[str, Any]) -> PodBackend:
    """Import and create the named pod backend. Raises `DecubeError`."""
    if name == "kubernetes":
        from decube.jobs.executor.runtimes import kubernetes  # noqa: PLC0415

        return kubernetes.KubernetesBackend(kubernetes.KubernetesSettings(**settings), instance)
    from decube.jobs.executor.runtimes.containerd import ContainerdBackend  # noqa: PLC0415

    registries = Path(settings["registries"])
    uses_host_network = settings["network"] == "host"
    return ContainerdBackend(
        Path(settings["socket"]), registries, instance, uses_host_network=uses_host_network
    )


def _report_startup_error(listener: socket.socket, error: DecubeError) -> None:
    """Accept the executor's connection, and send it the reason why jobs cannot run."""
    accepted, _ = listener.accept()
    connection = ExecutorConnection(accepted)
    hint = error.details.get("hint", "")
    connection.send([{"event": "refused", "message": error.message, "hint": hint}])
    connection.close()


class PodSupervisor:
    """Supervises the pods of one executor, and exits once no executor or job is left."""

    def __init__(
        self, listener: socket.socket, attempts: AttemptTable[PodJob], backend: PodBackend
    ) -> None:
        self._listener = listener
        self._backend = backend
        self._attempts = attempts
        self._connection: ExecutorConnection | None = None
        self._changed = asyncio.Event()
        self._tasks = asyncio.TaskGroup()

    async def run(self) -> None:
        """Run until no executor is connected and no job is left."""
        loop = asyncio.get_running_loop()
        self._accept_executor()
        self._listener.setblocking(False)  # noqa: FBT003 - the signature of the library
        loop.add_reader(self._listener, self._accept_executor)
        async with self._tasks:
            while self._connection is not None or self._attempts.running:
                await self._wait_for_event()
                now_s = seconds_since_boot()
                self._attempts.enforce_deadlines(now_s)
                self._attempts.flush_logs(now_s)
                self._send_events()
                if now_s >= self._attempts.cleaner.due_s:
                    batch = self._attempts.cleaner.begin_batch(now_s)
                    self._tasks.create_task(self._delete_directories(batch), name="delete")
        loop.remove_reader(self._listener)

    async def _delete_directories(self, batch: list[Path]) -> None:
        await asyncio.to_thread(self._attempts.cleaner.delete, batch)
        self._attempts.cleaner.end_batch()
        self._changed.set()

    async def _wait_for_event(self) -> None:
        """Wait for an event, or for the next deadline of a job."""
        wait_s = None
        if self._attempts.running or math.isfinite(self._attempts.due_s):
            wait_s = min(max(0.0, self._attempts.due_s - seconds_since_boot()), _WAIT_S_MAX)
        try:
            async with asyncio.timeout(wait_s):
                await self._changed.wait()
        except TimeoutError:
            return
        self._changed.clear()

    def _accept_executor(self) -> None:
        """Accept the connection of a new executor process, replacing the previous one."""
        try:
            accepted, _ = self._listener.accept()
        except BlockingIOError:
            return
        self._disconnect_executor()
        self._connection = ExecutorConnection(accepted)
        asyncio.get_running_loop().add_reader(accepted, self._receive_commands)
        self._connection.send([*self._attempts.replay_events(), READY])

    def _disconnect_executor(self) -> None:
        if self._connection is not None:
            loop = asyncio.get_running_loop()
            loop.remove_reader(self._connection.fileno())
            loop.remove_writer(self._connection.fileno())
            self._connection.close()
            self._connection = None
            self._changed.set()

    def _receive_commands(self) -> None:
        messages = None if self._connection is None else self._connection.receive()
        if messages is None:
            self._disconnect_executor()
        for message in messages or ():
            self._handle_command(message)
        self._changed.set()

    def _handle_command(self, message: Message) -> None:
        command = message["do"]
        if command == "lease":
            self._attempts.renew(LeaseDeadlines(message["stop_at"], message["kill_at"]))
        elif command == "start":
            self._start_job(message["with"])
        elif command == "stop":
            grace_s = message["grace_s"]
            self._attempts.stop(message["id"], message["cause"], seconds_since_boot(), grace_s)
        elif command == "forget":
            self._attempts.forget(message["id"])

    def _start_job(self, request: StartRequest) -> None:
        job = self._attempts.begin(request, seconds_since_boot())
        if job is not None:
            self._attempts.began(job)
            self._tasks.create_task(self._run(job, request), name="job")

    async def _run(self, job: PodJob, request: StartRequest) -> None:
        def changed() -> None:
            self._attempts.schedule(job)
            self._attempts.changed.add(request["id"])
            self._changed.set()

        pod = self._backend.create(request, job.directory.work)
        await job.run(pod, request["timeout_s"], changed)
        self._attempts.finished(job)
        self._changed.set()

    def _send_events(self) -> None:
        """Send pending events to the executor, unless it has not read the previous ones."""
        if self._connection is None:
            self._attempts.take_events()
            return
        loop, connection = asyncio.get_running_loop(), self._connection
        if connection.send() and connection.send(self._attempts.take_events()):
            loop.remove_writer(connection.fileno())
        else:
            loop.add_writer(connection.fileno(), self._changed.set)


class PodJob(SupervisedJob):
    """A supervised job that runs in a pod. Signals are translated into stop requests."""

    def __init__(self, result: AttemptResult, files: JobFiles, secrets: list[str]) -> None:
        super().__init__(result, files, secrets)
        self._pod: JobPod | None = None
        self._preparing: asyncio.Future[None] | None = None
        self._is_started = False
        self._stops: dict[int, asyncio.Task[None]] = {}

    async def run(self, pod: JobPod, timeout_s: float, changed: Callable[[], None]) -> None:
        """Run the job's pod to its end, remove it, and fill in the result.

        `changed` is called after new output, and when the job's timeout starts.
        """

        def note(text: str) -> None:
            self.note(text)
            changed()

        self._pod = pod
        exit_code, reason = None, ""
        try:
            if await self._prepare_pod(pod, note):
                await pod.start()
                self._is_started = True
                if self._cause == "exit":
                    self._timeout_at_s = seconds_since_boot() + (timeout_s or math.inf)
                else:
                    self.send_signal(signal.SIGTERM)
                changed()
                async for data in pod.output():
                    self.log(data)
                    changed()
                exit_code, reason = await pod.result()
        except (DecubeError, OSError) as error:
            reason = _error_message(error)
            note(reason)
        await self._remove_pod(pod)
        self.finish(exit_code, reason)

    async def _prepare_pod(self, pod: JobPod, note: Callable[[str], None]) -> bool:
        """Prepare the pod, and return False if the job was stopped meanwhile."""
        self._preparing = asyncio.ensure_future(pod.prepare(note))
        try:
            await self._preparing
        except asyncio.CancelledError:
            if self._cause == "exit":
                raise
        return self._cause == "exit"

    def send_signal(self, number: int) -> None:
        """Translate SIGTERM or SIGKILL into a graceful or immediate stop of the pod."""
        if not self._is_started:
            if self._preparing is not None:
                self._preparing.cancel()
        elif number not in self._stops:
            grace_s = _SIGTERM_GRACE_S if number == signal.SIGTERM else 0.0
            stopping = asyncio.create_task(self._stop_pod(grace_s), name="stop-pod")
            self._stops[number] = stopping
            stopping.add_done_callback(lambda _: self._stops.pop(number))

    async def _stop_pod(self, grace_s: float) -> None:
        if self._pod is not None:
            try:
                await self._pod.stop(grace_s)
            except (DecubeError, OSError) as error:  # SIGKILL follows, and is retried
                _log_line(f"cannot stop {self.result['id']}: {_error_message(error)}")

    async def _remove_pod(self, pod: JobPod) -> None:
        """Remove the job's pod, with retries, before the job's result may be reported."""
        self._is_started, self._preparing = False, None
        for task in self._stops.values():
            task.cancel()
        backoff = Backoff()
        while backoff.failures < _REMOVE_TRIES_MAX:
            try:
                await pod.remove()
            except (DecubeError, OSError) as error:
                _log_line(f"cannot remove the pod of {self.result['id']}: {_error_message(error)}")
                await backoff.pause()
            else:
                break


def _log_line(text: str) -> None:
    """Write a line to the supervisor's own log."""
    print(timestamp(), text, file=sys.stderr, flush=True)  # noqa: T201 - its only output


def _error_message(error: DecubeError | OSError) -> str:
    return error.message if isinstance(error, DecubeError) else system_reason(error)


class JobPod(Protocol):
    """The pod that runs one attempt. All methods can raise `DecubeError` and `OSError`."""

    async def prepare(self, note: Callable[[str], None]) -> None:
        """Do the pod's slow, cancellable setup, such as pulling the image."""
        ...

    async def start(self) -> None:
        """Start the pod."""
        ...

    def output(self) -> AsyncIterator[bytes]:
        """Yield the pod's output until its container has exited."""
        ...

    async def result(self) -> tuple[int | None, str]:
        """Return the exit code, if there is one, and an optional reason."""
        ...

    async def stop(self, grace_s: float) -> None:
        """Begin to stop the pod with SIGTERM, or kill it if there is no grace period."""
        ...

    async def remove(self) -> None:
        """Remove the pod and its files, even if it was only partly created. Idempotent."""
        ...


class PodBackend(Protocol):
    """A system that runs pods: containerd, or a Kubernetes cluster."""

    async def open(self) -> None:
        """Connect, and remove the pods of a killed supervisor. Raises `DecubeError` with a hint."""
        ...

    def create(self, request: StartRequest, directory: Path) -> JobPod:
        """Return the not yet started pod for a run's attempt, with `directory` for its files."""
        ...

    async def close(self) -> None:
        """Close the connection to the backend."""
        ...
