"""The entry point of the guard of pods, which `guard_process` starts."""

from __future__ import annotations

import asyncio
import itertools
import json
import math
import signal
import socket
import sys
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final, Protocol

from decube.kit.backoff import Backoff
from decube.kit.boot_clock import boot_s, timestamp
from decube.kit.errors import DecubeError, Unavailable, system_reason
from decube.parts.jobs.executor.supervisor.attempts import Attempts
from decube.parts.jobs.executor.supervisor.job import Job, Lease
from decube.parts.jobs.executor.supervisor.protocol import Connection
from decube.parts.jobs.executor.supervisor.slots import Slots

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Callable

    from decube.parts.jobs.executor.supervisor.protocol import End, Message, StartFields
    from decube.parts.jobs.executor.supervisor.slots import Slot, Spool
_WAIT_S_MAX: Final = 1.0
"""The time until timeouts count that ended while the machine was suspended."""
_POLITE_S_MAX: Final = 86400.0
"""The job is killed earlier, by its own clock."""
_REMOVE_TRIES_MAX: Final = 30


def main() -> None:
    """Run the guard: `LISTENER DIRECTORY INSTANCE SYSTEM SETTINGS`, the last one as JSON."""
    descriptor, *arguments = sys.argv[1:]
    # The executor decides when jobs end; a service manager sends SIGTERM to both.
    for number in (signal.SIGTERM, signal.SIGINT, signal.SIGHUP):
        signal.signal(number, signal.SIG_IGN)
    listener = socket.socket(fileno=int(descriptor))
    listener.set_inheritable(False)
    asyncio.run(_run(listener, *arguments))


async def _run(
    listener: socket.socket, directory: str, instance: str, system: str, settings: str
) -> None:
    try:
        pods = _system(system, instance, json.loads(settings))
        await pods.open()
    except DecubeError as error:
        _refuse(listener, error)
        return
    slots = Slots(Path(directory), None)
    _settle(slots)
    await PodGuard(listener, slots, pods).run()
    slots.close()
    await pods.close()


def _system(name: str, instance: str, settings: dict[str, Any]) -> Workloads:
    """Return what runs the pods, and import only that. Raises `DecubeError`."""
    if name == "kubernetes":
        try:
            from decube.parts.jobs.executor.runtimes import kubernetes  # noqa: PLC0415
        except ImportError as error:
            raise Unavailable(
                f"jobs on Kubernetes need more packages: {error}",
                hint="pip install 'decube[kubernetes]'",
            ) from error
        return kubernetes.KubernetesJobs(kubernetes.Settings(**settings), instance)
    from decube.parts.jobs.executor.runtimes.containerd import ContainerPods  # noqa: PLC0415

    uses_host_network = settings["network"] == "host"
    return ContainerPods(Path(settings["socket"]), instance, uses_host_network=uses_host_network)


def _refuse(listener: socket.socket, error: DecubeError) -> None:
    """Return the error to the executor, which has connected already or does it now."""
    accepted, _ = listener.accept()
    connection = Connection(accepted)
    hint = error.details.get("hint", "")
    connection.send([{"event": "refused", "message": error.message, "hint": hint}])
    connection.close()


def _settle(slots: Slots) -> None:
    """Complete the results of pods that a killed guard left, and which are removed."""
    for slot in slots.all:
        for file in slot.work.iterdir():
            file.unlink()
        slot.check_work()
        end = slot.read()
        if end is not None and end["cause"] == "vanished":
            end["finished_at"] = timestamp()
            slot.write(end)


# MERGED The loop of the guard: pods, the executor and the time, in one thread.


class PodGuard:
    """Watches the pods of one executor. It ends when there is neither an executor nor a job."""

    def __init__(self, listener: socket.socket, slots: Slots, workloads: Workloads) -> None:
        self._listener = listener
        self._workloads = workloads
        self._attempts = Attempts(slots, PodJob)
        self._numbers = itertools.count(1)
        self._connection: Connection | None = None
        self._changed = asyncio.Event()
        self._tasks = asyncio.TaskGroup()

    async def run(self) -> None:
        """Run until there is nothing to watch."""
        loop = asyncio.get_running_loop()
        self._accept()
        self._listener.setblocking(False)  # noqa: FBT003 - the signature of the library
        loop.add_reader(self._listener, self._accept)
        async with self._tasks:
            while self._connection is not None or self._attempts.running:
                await self._wait()
                self._attempts.check(boot_s())
                self._send()
        loop.remove_reader(self._listener)

    async def _wait(self) -> None:
        """Wait for an event or for something that is due."""
        wait_s = None
        if self._attempts.running:
            wait_s = min(max(0.0, self._attempts.due_s - boot_s()), _WAIT_S_MAX)
        try:
            async with asyncio.timeout(wait_s):
                await self._changed.wait()
        except TimeoutError:
            return
        self._changed.clear()

    def _accept(self) -> None:
        """Talk to a new executor process; the earlier one has ended."""
        try:
            accepted, _ = self._listener.accept()
        except BlockingIOError:
            return
        self._disconnect()
        self._connection = Connection(accepted)
        asyncio.get_running_loop().add_reader(accepted, self._receive)
        self._connection.send([*self._attempts.found(), {"event": "ready"}])

    def _disconnect(self) -> None:
        if self._connection is not None:
            loop = asyncio.get_running_loop()
            loop.remove_reader(self._connection.fileno())
            loop.remove_writer(self._connection.fileno())
            self._connection.close()
            self._connection = None
            self._changed.set()

    def _receive(self) -> None:
        messages = None if self._connection is None else self._connection.receive()
        if messages is None:
            self._disconnect()
        for message in messages or ():
            self._obey(message)
        self._changed.set()

    def _obey(self, message: Message) -> None:
        do = message["do"]
        if do == "lease":
            self._attempts.renew(Lease(message["stop_at"], message["kill_at"]))
        elif do == "start":
            self._start(message["with"])
        elif do == "stop":
            grace_s = message["grace_s"]
            self._attempts.stop(message["id"], message["cause"], boot_s(), grace_s)
        elif do == "forget":
            self._attempts.forget(message["id"])

    def _start(self, fields: StartFields) -> None:
        job = self._attempts.begin(fields, boot_s())
        if job is not None:
            number = next(self._numbers)
            self._attempts.began(number, job)
            self._tasks.create_task(self._run(number, job, fields), name="job")

    async def _run(self, number: int, job: PodJob, fields: StartFields) -> None:
        def changed() -> None:
            self._attempts.schedule(job)
            self._attempts.changed.add(fields["id"])
            self._changed.set()

        workload = self._workloads.create(fields, job.slot.work)
        await job.run(workload, fields["timeout_s"], changed)
        del self._attempts.running[number]
        self._attempts.finished(job)
        self._changed.set()

    def _send(self) -> None:
        """Report events, unless the executor has not read the earlier ones."""
        if self._connection is None:
            self._attempts.take_events()
            return
        loop, own = asyncio.get_running_loop(), self._connection
        if own.send() and own.send(self._attempts.take_events()):
            loop.remove_writer(own.fileno())
        else:
            loop.add_writer(own.fileno(), self._changed.set)


# MERGED One job in a pod: its course, its output, and how it is stopped.


class PodJob(Job):
    """A job in a pod. It understands the signals that processes get."""

    def __init__(self, result: End, slot: Slot, spool: Spool, secrets: list[str]) -> None:
        super().__init__(result, slot, spool, secrets)
        self._workload: Workload | None = None
        self._preparing: asyncio.Future[None] | None = None
        self._is_started = False
        self._stops: dict[int, asyncio.Task[None]] = {}

    async def run(self, workload: Workload, timeout_s: float, changed: Callable[[], None]) -> None:
        """Run the job to its end, and complete the result.

        `changed` is called after output, and when the time of the job begins.
        """

        def note(text: str) -> None:
            self.note(text)
            changed()

        self._workload = workload
        exit_code, reason = None, ""
        try:
            if await self._prepare(workload, note):
                await workload.start()
                self._is_started = True
                if self._cause == "exit":
                    self._timeout_at_s = boot_s() + (timeout_s or math.inf)
                else:
                    self.send(signal.SIGTERM)
                changed()
                async for data in workload.output():
                    if not self._spool.is_full:
                        self._spool.write(self._mask.feed(data))
                    changed()
                exit_code, reason = await workload.result()
        except (DecubeError, OSError) as error:
            reason = _reason(error)
            note(reason)
        await self._remove(workload)
        self.finish(None)
        self.result["exit_code"], self.result["reason"] = exit_code, reason

    async def _prepare(self, workload: Workload, note: Callable[[str], None]) -> bool:
        """Prepare the pod, and return False if the job was stopped during that."""
        self._preparing = asyncio.ensure_future(workload.prepare(note))
        try:
            await self._preparing
        except asyncio.CancelledError:
            if self._cause == "exit":
                raise
        return self._cause == "exit"

    def send(self, number: int) -> None:
        """Stop the pod as this signal does it with a process."""
        if not self._is_started:
            if self._preparing is not None:
                self._preparing.cancel()
        elif number in (signal.SIGTERM, signal.SIGKILL) and number not in self._stops:
            grace_s = _POLITE_S_MAX if number == signal.SIGTERM else 0.0
            stopping = asyncio.create_task(self._stop(grace_s), name="stop-pod")
            self._stops[number] = stopping
            stopping.add_done_callback(lambda _: self._stops.pop(number))

    async def _stop(self, grace_s: float) -> None:
        if self._workload is not None:
            try:
                await self._workload.stop(grace_s)
            except (DecubeError, OSError) as error:  # it will be killed, and that is repeated
                report(f"cannot stop {self.result['id']}: {_reason(error)}")

    async def _remove(self, workload: Workload) -> None:
        """Remove the pod. Until then it may run, so the result must wait."""
        self._is_started, self._preparing = False, None
        for task in self._stops.values():
            task.cancel()
        backoff = Backoff()
        while backoff.failures < _REMOVE_TRIES_MAX:
            try:
                await workload.remove()
            except (DecubeError, OSError) as error:
                report(f"cannot remove the pod of {self.result['id']}: {_reason(error)}")
                await backoff.pause()
            else:
                break
        self.slot.check_work()


def report(text: str) -> None:
    """Write a line into the guard's own log."""
    print(timestamp(), text, file=sys.stderr, flush=True)  # noqa: T201 - its only output


def _reason(error: DecubeError | OSError) -> str:
    return error.message if isinstance(error, DecubeError) else system_reason(error)


# MERGED What the guard needs from a system that runs pods.


class Workload(Protocol):
    """The pod of one attempt. All methods can raise `DecubeError` and `OSError`."""

    async def prepare(self, note: Callable[[str], None]) -> None:
        """Do what can take long, such as pulling the image. Can be cancelled."""
        ...

    async def start(self) -> None:
        """Start the pod."""
        ...

    def output(self) -> AsyncIterator[bytes]:
        """Return what the pod prints, until it has ended."""
        ...

    async def result(self) -> tuple[int | None, str]:
        """Return the exit code if there is one, and a reason if there is more to say."""
        ...

    async def stop(self, grace_s: float) -> None:
        """End the pod: politely at first, by force after the grace."""
        ...

    async def remove(self) -> None:
        """Remove the pod and its files, whatever was started. Can be repeated."""
        ...


class Workloads(Protocol):
    """The system."""

    async def open(self) -> None:
        """Connect, and remove the pods of a killed guard. Raises `DecubeError` with a hint."""
        ...

    def create(self, fields: StartFields, directory: Path) -> Workload:
        """Return the pod of an attempt, which can use an empty directory."""
        ...

    async def close(self) -> None:
        """End the connection."""
        ...
