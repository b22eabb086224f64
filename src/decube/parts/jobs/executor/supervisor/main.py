"""The entry point of the guard, which `guard_process` starts."""

from __future__ import annotations

import errno
import math
import os
import select
import signal
import socket
import sys
from pathlib import Path
from typing import TYPE_CHECKING, Final

from decube.kit.boot_clock import boot_s, timestamp
from decube.parts.jobs.executor.supervisor.job import Lease
from decube.parts.jobs.executor.supervisor.processes import Jobs, adopt_orphans, leftovers, marked
from decube.parts.jobs.executor.supervisor.protocol import Connection
from decube.parts.jobs.executor.supervisor.slots import Slots
from decube.parts.jobs.executor.supervisor.spawn import Identity

if TYPE_CHECKING:
    from decube.parts.jobs.executor.supervisor.job import Job
    from decube.parts.jobs.executor.supervisor.protocol import Message
_WAIT_S_MAX: Final = 1.0
_SWEEP_FACTOR: Final = 20
"""Looking for what jobs left takes at most a twentieth of the time."""


def main() -> None:
    """Run the guard: `LISTENER DIRECTORY [UID GID GROUP...]`."""
    descriptor, directory, *user = sys.argv[1:]
    # The executor decides when jobs end; a service manager sends SIGTERM to both.
    for number in (signal.SIGTERM, signal.SIGINT, signal.SIGHUP):
        signal.signal(number, signal.SIG_IGN)
    identity = None
    if user:
        uid, gid, *groups = map(int, user)
        identity = Identity(uid, gid, tuple(groups))
    slots = Slots(Path(directory), None if identity is None else identity[:2])
    settle(slots)
    listener = socket.socket(fileno=int(descriptor))
    listener.set_inheritable(False)
    Guard(listener, Jobs(slots, identity)).run()
    slots.close()


def settle(slots: Slots) -> None:
    """End what still runs after another guard was killed."""
    found = [(slot, slot.read()) for slot in slots.all]
    vanished = [(slot, end) for slot, end in found if end and end["cause"] == "vanished"]
    if vanished:
        for pid in marked({end["id"] for _, end in vanished}):
            os.kill(pid, signal.SIGKILL)
        for slot, end in vanished:
            end["finished_at"] = timestamp()
            slot.write(end)


# MERGED The loop of the guard: one thread that waits for jobs, their output, the executor and the time.
# MERGED
# MERGED Its timeouts also count while the machine is suspended, within a second after it continues.


class Guard:
    """Watches the jobs of one executor. It ends when there is neither an executor nor a job."""

    def __init__(self, listener: socket.socket, jobs: Jobs) -> None:
        adopt_orphans()
        self._listener = listener
        self._jobs = jobs
        self._connection: Connection | None = None
        self._outputs: dict[int, Job] = {}
        self._sweep_at_s = math.inf
        self._next_sweep_s = 0.0
        self._has_children = False
        self._is_sent = True
        self._wakeup, wakeup = os.pipe()
        os.set_blocking(wakeup, False)
        os.set_blocking(self._wakeup, False)
        signal.signal(signal.SIGCHLD, lambda *_: None)
        signal.set_wakeup_fd(wakeup, warn_on_full_buffer=False)
        self._poll = select.epoll()
        self._poll.register(listener, select.EPOLLIN)
        self._poll.register(self._wakeup, select.EPOLLIN)

    def run(self) -> None:
        """Run until there is nothing to watch."""
        self._accept()
        while self._connection is not None or self._jobs.running or self._has_children:
            for descriptor, _ in self._poll.poll(self._wait_s()):
                self._handle(descriptor)
            now_s = boot_s()
            self._jobs.check(now_s)
            if now_s >= self._sweep_at_s:
                self._sweep(now_s)
            self._send()

    def _wait_s(self) -> float:
        if not self._jobs.running and not self._has_children:
            return -1 if self._connection is not None else 0
        next_s = min(self._sweep_at_s, self._jobs.due_s)
        return min(max(0.0, next_s - boot_s()), _WAIT_S_MAX)

    def _handle(self, descriptor: int) -> None:
        if (job := self._outputs.get(descriptor)) is not None:
            if job.read() == 0:
                self._forget_output(job)
                job.close_output()
            self._jobs.changed.add(job.result["id"])
        elif descriptor == self._wakeup:
            while _has_bytes(self._wakeup):
                pass
            self._reap()
        elif descriptor == self._listener.fileno():
            self._accept()
        elif self._connection is not None and descriptor == self._connection.fileno():
            messages = self._connection.receive()
            if messages is None:
                self._disconnect()
            for message in messages or ():
                self._obey(message)

    def _accept(self) -> None:
        """Talk to a new executor process; the earlier one has ended."""
        accepted, _ = self._listener.accept()
        if self._connection is not None:
            self._disconnect()
        self._connection, self._is_sent = Connection(accepted), True
        self._poll.register(accepted, select.EPOLLIN)
        self._connection.send([*self._jobs.found(), {"event": "ready"}])

    def _disconnect(self) -> None:
        if self._connection is not None:
            self._poll.unregister(self._connection.fileno())
            self._connection.close()
            self._connection = None

    def _obey(self, message: Message) -> None:
        do = message["do"]
        if do == "lease":
            self._jobs.renew(Lease(message["stop_at"], message["kill_at"]))
        elif do == "start":
            job = self._jobs.start(message["with"], boot_s())
            if job is not None:
                self._has_children = True
                self._outputs[job.output] = job
                self._poll.register(job.output, select.EPOLLIN)
        elif do == "stop":
            self._jobs.stop(message["id"], message["cause"], boot_s(), message["grace_s"])
        elif do == "forget":
            self._jobs.forget(message["id"])

    def _reap(self) -> None:
        """Take all children that have ended."""
        while True:
            try:
                # A process that is not reaped keeps its pid, so its group can still be killed.
                ended = os.waitid(os.P_ALL, 0, os.WEXITED | os.WNOHANG | os.WNOWAIT)
            except ChildProcessError:
                self._has_children = False
                self._sweep_at_s = math.inf
                return
            if ended is None:
                return
            job = self._jobs.running.get(ended.si_pid)
            if job is not None:
                job.send(signal.SIGKILL)
                self._forget_output(job)
            os.waitpid(ended.si_pid, 0)
            self._jobs.reaped(ended.si_pid, ended)
            self._sweep_at_s = self._next_sweep_s

    def _forget_output(self, job: Job) -> None:
        if self._outputs.pop(job.output, None) is not None:
            self._poll.unregister(job.output)

    def _sweep(self, now_s: float) -> None:
        """Kill what jobs left. The end of each process causes another sweep."""
        self._sweep_at_s = math.inf
        for pid in leftovers(self._jobs.own_processes()):
            _kill(pid)
        self._next_sweep_s = now_s + (boot_s() - now_s) * _SWEEP_FACTOR

    def _send(self) -> None:
        """Report events, unless the executor has not read the earlier ones."""
        if self._connection is None:
            self._jobs.take_events()
            return
        is_sent = self._connection.send()
        if is_sent:
            is_sent = self._connection.send(self._jobs.take_events())
        if is_sent != self._is_sent:
            self._is_sent = is_sent
            events = select.EPOLLIN if is_sent else select.EPOLLIN | select.EPOLLOUT
            self._poll.modify(self._connection.fileno(), events)


def _has_bytes(descriptor: int) -> bool:
    try:
        return bool(os.read(descriptor, 4096))
    except OSError as error:
        if error.errno != errno.EAGAIN:
            raise
        return False


def _kill(pid: int) -> None:
    try:
        os.kill(pid, signal.SIGKILL)
    except OSError:  # it has ended, or has the rights of another user
        return
