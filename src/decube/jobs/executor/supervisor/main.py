"""The entry point and event loop of the supervisor for the runtime `process`.

One thread waits for child processes, their output, the executor and deadlines. Deadlines also count
while the machine is suspended, and are noticed within a second after it resumes.
"""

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

from decube.jobs.executor.supervisor.job import LeaseDeadlines
from decube.jobs.executor.supervisor.processes import ProcessTable
from decube.jobs.executor.supervisor.protocol import READY, ExecutorConnection, Message
from decube.jobs.executor.supervisor.spawn import OUTLIVED_SIGNALS, JobUser
from decube.kit.boot_clock import seconds_since_boot

if TYPE_CHECKING:
    from decube.jobs.executor.supervisor.process_job import ProcessJob

_WAIT_S_MAX: Final = 1.0


def main() -> None:
    """Run the supervisor. Arguments: `LISTENER DIRECTORY [UID GID GROUP...]`."""
    descriptor, directory, *ids = sys.argv[1:]
    # The executor decides when jobs end; a service manager sends SIGTERM to both.
    for number in OUTLIVED_SIGNALS:
        signal.signal(number, lambda *_: None)
    signal.pthread_sigmask(signal.SIG_SETMASK, ())  # jobs inherit the mask
    user = None
    if ids:
        uid, gid, *groups = map(int, ids)
        user = JobUser(uid, gid, tuple(groups))
    listener = socket.socket(fileno=int(descriptor))
    listener.set_inheritable(False)
    jobs = ProcessTable(Path(directory), user)
    ProcessSupervisor(listener, jobs).run()
    jobs.close()


class ProcessSupervisor:
    """Supervises the job processes of one executor, and exits once no executor or job is left."""

    def __init__(self, listener: socket.socket, jobs: ProcessTable) -> None:
        self._listener = listener
        self._jobs = jobs
        self._connection: ExecutorConnection | None = None
        self._outputs: dict[int, ProcessJob] = {}
        self._may_have_orphans = False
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
        """Run until no executor is connected and no child process is left."""
        self._accept_executor()
        while self._connection is not None or self._jobs.running or self._has_children:
            for descriptor, _ in self._poll.poll(self._poll_timeout_seconds()):
                self._handle_ready_descriptor(descriptor)
            now_s = seconds_since_boot()
            self._jobs.enforce_deadlines(now_s)
            self._jobs.flush_logs(now_s)
            self._finish_ended_jobs(now_s)
            self._send_events()
            self._has_children |= self._jobs.delete_directories(now_s)

    def _poll_timeout_seconds(self) -> float:
        if math.isinf(due_s := self._jobs.due_s) and not self._jobs.running:
            return -1
        return min(max(0.0, due_s - seconds_since_boot()), _WAIT_S_MAX)

    def _handle_ready_descriptor(self, descriptor: int) -> None:
        if (job := self._outputs.get(descriptor)) is not None:
            if job.read() == 0:
                self._stop_polling_output(job)
                job.close_output()
            self._jobs.changed.add(job.result["id"])
        elif descriptor == self._wakeup:
            while _drain_pipe(self._wakeup):
                pass
            self._reap_children()
        elif descriptor == self._listener.fileno():
            self._accept_executor()
        elif self._connection is not None and descriptor == self._connection.fileno():
            messages = self._connection.receive()
            if messages is None:
                self._disconnect_executor()
            for message in messages or ():
                self._handle_command(message)

    def _accept_executor(self) -> None:
        """Accept the connection of a new executor process, replacing the previous one."""
        accepted, _ = self._listener.accept()
        if self._connection is not None:
            self._disconnect_executor()
        self._connection, self._is_sent = ExecutorConnection(accepted), True
        self._poll.register(accepted, select.EPOLLIN)
        self._connection.send([*self._jobs.replay_events(), READY])

    def _disconnect_executor(self) -> None:
        if self._connection is not None:
            self._poll.unregister(self._connection.fileno())
            self._connection.close()
            self._connection = None

    def _handle_command(self, message: Message) -> None:
        command = message["do"]
        if command == "lease":
            self._jobs.renew(LeaseDeadlines(message["stop_at"], message["kill_at"]))
        elif command == "start":
            job = self._jobs.start(message["with"], seconds_since_boot())
            if job is not None:
                self._has_children = True
                self._outputs[job.output] = job
                self._poll.register(job.output, select.EPOLLIN)
        elif command == "stop":
            self._jobs.stop(
                message["id"], message["cause"], seconds_since_boot(), message["grace_s"]
            )
        elif command == "forget":
            self._jobs.forget(message["id"])

    def _reap_children(self) -> None:
        while True:
            try:
                status = os.waitid(os.P_ALL, 0, os.WEXITED | os.WNOHANG)
            except ChildProcessError:
                self._has_children = False
                return
            if status is None:
                return
            self._jobs.reaped(status, seconds_since_boot())
            self._may_have_orphans = True

    def _finish_ended_jobs(self, now_s: float) -> None:
        """Record the results of jobs that are over, and kill processes that belong to no job."""
        for job in self._jobs.take_ended(now_s):
            self._stop_polling_output(job)
            job.finish_with_exit_status()
            self._jobs.finished(job)
            self._may_have_orphans = True
        if self._may_have_orphans and self._has_children:
            self._jobs.kill_orphans()
        self._may_have_orphans = False

    def _stop_polling_output(self, job: ProcessJob) -> None:
        if self._outputs.pop(job.output, None) is not None:
            self._poll.unregister(job.output)

    def _send_events(self) -> None:
        """Send pending events to the executor, unless it has not read the previous ones."""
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


def _drain_pipe(descriptor: int) -> bool:
    try:
        return bool(os.read(descriptor, 4096))
    except OSError as error:
        if error.errno != errno.EAGAIN:
            raise
        return False
