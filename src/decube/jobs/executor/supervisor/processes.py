"""Starts and reaps the processes of jobs, and deletes what they leave.

A process that has left its job's session and has no key of an attempt in its environment cannot be
attributed to a job. It is killed as soon as no job runs.
"""

from __future__ import annotations

import contextlib
import math
import os
import signal
from functools import partial
from typing import TYPE_CHECKING, Final

from decube.jobs.executor.supervisor.attempts import AttemptTable
from decube.jobs.executor.supervisor.cgroups import JobCgroups
from decube.jobs.executor.supervisor.process_job import ProcessJob
from decube.jobs.executor.supervisor.process_tree import (
    ATTEMPT_VARIABLE,
    ProcessTree,
    attempt_of,
    find_attempt_processes,
    session_of,
)
from decube.jobs.executor.supervisor.secret_files import write_for_process
from decube.jobs.executor.supervisor.spawn import JobUser, SpawnOptions, spawn

if TYPE_CHECKING:
    from collections.abc import Iterable
    from pathlib import Path

    from decube.jobs.executor.supervisor.protocol import StartRequest

_NOT_FOUND: Final = 127  # as in shells
_NOT_EXECUTABLE: Final = 126


class ProcessTable(AttemptTable[ProcessJob]):
    """Starts jobs as child processes, reaps them, and cleans up their files and cgroups."""

    def __init__(self, directory: Path, user: JobUser | None) -> None:
        """Load the results that an earlier supervisor left, and kill the jobs that it still ran."""
        self._tree = ProcessTree()
        owner = None if user is None else (user.uid, user.gid)
        super().__init__(directory, partial(ProcessJob, tree=self._tree), owner)
        self._user = user
        self._commands: dict[int, ProcessJob] = {}
        self._exited: list[ProcessJob] = []
        self._cleaner_pid = 0
        self._cgroups = JobCgroups()
        if vanished := self.vanished():
            _kill(find_attempt_processes(vanished))

    def start(self, request: StartRequest, now_s: float) -> ProcessJob | None:
        """Start a job and return it, or record its failure and return None."""
        job = self.begin(request, now_s)
        if job is None:
            return None
        try:
            self._spawn_command(job, request, now_s)
        except (OSError, ValueError) as error:
            code = _NOT_FOUND if isinstance(error, FileNotFoundError) else _NOT_EXECUTABLE
            reason = (getattr(error, "strerror", None) or str(error)).lower()
            job.finish(code, f"cannot run {request['command'][0]}: {reason}")
            self.finished(job)
            return None
        self._commands[job.pid] = job
        self._tree.spawned.add(job.pid)
        self.began(job)
        return job

    def _spawn_command(self, job: ProcessJob, request: StartRequest, now_s: float) -> None:
        """Start the first process of a job. Raises `OSError` and `ValueError`."""
        work = str(job.directory.work)
        directory = request.get("directory") or work
        environment = request["environment"] | {"PWD": directory, ATTEMPT_VARIABLE: request["id"]}
        environment |= write_for_process(request, job.directory.work)
        user, sandbox = self._user, request.get("sandbox")
        if sandbox is not None:
            user = JobUser(sandbox["uid"], sandbox["uid"], ())
        if user is not None and (group := request.get("group")):
            user = JobUser(user.uid, group, tuple({user.gid, *user.groups}))
        if not os.path.isdir(environment.get("HOME", "")):  # noqa: PTH112 - hot path
            environment["HOME"] = work  # users such as `nobody` have no home
        if request["memory_bytes"] or request["cpus"]:
            self._apply_resource_limits(job, request["memory_bytes"], request["cpus"])
        cgroup = "" if job.cgroup is None else str(job.cgroup.path)
        output, job_output = os.pipe()
        try:
            mounts = request.get("mounts")
            options = SpawnOptions(directory, job_output, user, cgroup, sandbox, work, mounts)
            pid = spawn(request["command"], environment, options)
        except BaseException:
            os.close(output)
            raise
        finally:
            os.close(job_output)
        job.began(pid, output, now_s + (request["timeout_s"] or math.inf))

    def _apply_resource_limits(self, job: ProcessJob, memory_bytes: int, cpus: float) -> None:
        """Create a job's cgroup, or note in its log that its limits are not enforced."""
        own = {os.getpid(), os.getppid(), *self._tree.spawned}
        try:
            job.cgroup = self._cgroups.create(job.result["id"], memory_bytes, cpus, own)
        except OSError as error:
            reason = error.strerror or str(error)
            job.note(f"the limits memory_bytes and cpus are not enforced: {reason}")

    def reaped(self, status: os.waitid_result, now_s: float) -> None:
        """Handle the exit of a child process."""
        self._cgroups.clean()
        self._tree.spawned.discard(status.si_pid)
        if (job := self._commands.pop(status.si_pid, None)) is not None:
            job.command_exited(status, now_s)
            self._exited.append(job)
            self.schedule(job)
        elif status.si_pid == self._cleaner_pid:
            self._cleaner_pid = 0
            self.cleaner.end_batch()

    def take_ended(self, now_s: float) -> list[ProcessJob]:
        """Return the jobs whose last process has ended, for `finished`."""
        exited, self._exited, ended = self._exited, [], []
        for job in exited:
            if job.settle(now_s):
                ended.append(job)
            else:
                self._exited.append(job)
                self.schedule(job)
        return ended

    def finished(self, job: ProcessJob) -> None:
        """Delete a job's cgroup, and save its result."""
        if job.cgroup is not None:
            self._cgroups.end(job.cgroup)
        super().finished(job)

    def kill_orphans(self) -> None:
        """Kill the adopted processes that belong to no running job."""
        _kill(filter(self._is_orphan, self._tree.adopted()))

    def _is_orphan(self, pid: int) -> bool:
        if not self.running:
            return True
        session = session_of(pid)
        if any(session in job.sessions for job in self.running.values()):
            return False
        attempt = attempt_of(pid)
        return bool(attempt) and attempt not in self.running

    def delete_directories(self, now_s: float) -> bool:
        """Fork a process that deletes the queued directories if that is due; return whether."""
        if now_s < self.cleaner.due_s:
            return False
        batch = self.cleaner.begin_batch(now_s)
        try:
            self._cleaner_pid = os.fork()
        except OSError:  # a job has used up the processes or the memory
            self.cleaner.end_batch(postponed=batch)
            return False
        if self._cleaner_pid == 0:
            try:
                self.cleaner.delete(batch)
            finally:
                os._exit(0)
        self._tree.spawned.add(self._cleaner_pid)
        return True


def _kill(pids: Iterable[int]) -> None:
    for pid in pids:
        with contextlib.suppress(OSError):  # it has ended, or has the rights of another user
            os.kill(pid, signal.SIGKILL)
