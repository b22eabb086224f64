"""Starts and reaps the processes of jobs, and finds the orphans that they leave.

An orphan left its job's session and outlived the job. The supervisor is a subreaper, so orphans
become its children. Each carries the key of its attempt in its environment, unless it removed that.
"""

from __future__ import annotations

import ctypes
import math
import os
from typing import TYPE_CHECKING, Final

from decube.parts.jobs.executor.supervisor.attempts import AttemptTable
from decube.parts.jobs.executor.supervisor.cgroups import JobCgroups
from decube.parts.jobs.executor.supervisor.job import SupervisedJob
from decube.parts.jobs.executor.supervisor.spawn import JobUser, SpawnOptions, spawn, spawn_cleaner

if TYPE_CHECKING:
    from collections.abc import Collection, Iterator, Mapping

    from decube.parts.jobs.executor.supervisor.protocol import StartRequest
    from decube.parts.jobs.executor.supervisor.slots import AttemptSlot, AttemptSlots

_NOT_FOUND: Final = 127  # as in shells
_NOT_EXECUTABLE: Final = 126
ATTEMPT_VARIABLE: Final = "DECUBE_ATTEMPT"
"""The environment variable that holds the key of the attempt."""
_PR_SET_CHILD_SUBREAPER: Final = 36


class ProcessTable(AttemptTable[SupervisedJob]):
    """Starts jobs as child processes, reaps them, and cleans up their files and cgroups."""

    def __init__(self, slots: AttemptSlots, user: JobUser | None) -> None:
        """Load the results that an earlier supervisor left, and clean its working directories."""
        super().__init__(slots, SupervisedJob)
        self._user = user
        self._cleaners: dict[int, AttemptSlot] = {}
        self._cgroups = JobCgroups()
        for slot in slots.all:
            self._clean_working_directory(slot)

    def start(self, request: StartRequest, now_s: float) -> SupervisedJob | None:
        """Start a job and return it, or record its failure and return None."""
        job = self.begin(request, now_s)
        if job is None:
            return None
        if not self._spawn_job_process(job, request, now_s):
            job.finish(None)
            self._finish_job(job)
            return None
        self.began(job.pid, job)
        return job

    def _spawn_job_process(self, job: SupervisedJob, request: StartRequest, now_s: float) -> bool:
        """Start the process of a job; return False if its command cannot run."""
        directory, result = str(job.slot.work), job.result
        environment = request["environment"] | {"PWD": directory, ATTEMPT_VARIABLE: result["id"]}
        if request["memory_bytes"] or request["cpus"]:
            self._apply_resource_limits(job, request["memory_bytes"], request["cpus"])
        cgroup = "" if job.cgroup is None else str(job.cgroup.path)
        output, job_output = os.pipe()
        try:
            options = SpawnOptions(directory, job_output, self._user, cgroup)
            pid = spawn(request["command"], environment, options)
        except (OSError, ValueError) as error:
            os.close(output)
            is_absent = isinstance(error, FileNotFoundError)
            result["exit_code"] = _NOT_FOUND if is_absent else _NOT_EXECUTABLE
            reason = (getattr(error, "strerror", None) or str(error)).lower()
            result["reason"] = f"cannot run {request['command'][0]}: {reason}"
            return False
        finally:
            os.close(job_output)
        job.began(pid, output, now_s + (request["timeout_s"] or math.inf))
        return True

    def _apply_resource_limits(self, job: SupervisedJob, memory_bytes: int, cpus: float) -> None:
        """Create a job's cgroup, or note in its log that its limits are not enforced."""
        own = {os.getpid(), os.getppid(), *self.own_processes()}
        try:
            job.cgroup = self._cgroups.create(job.result["id"], memory_bytes, cpus, own)
        except OSError as error:
            reason = error.strerror or str(error)
            job.note(f"the limits memory_bytes and cpus are not enforced: {reason}")

    def own_processes(self) -> dict[int, str]:
        """Map the pids of the direct children to their attempt keys, "" for cleanup processes."""
        running = {pid: job.result["id"] for pid, job in self.running.items()}
        return running | dict.fromkeys(self._cleaners, "")

    def reaped(self, pid: int, status: os.waitid_result) -> None:
        """Handle the exit of a child process."""
        self._cgroups.clean()
        if (job := self.running.pop(pid, None)) is not None:
            job.finish(status)
            self._finish_job(job)
        elif (slot := self._cleaners.pop(pid, None)) is not None:
            slot.check_work()

    def _finish_job(self, job: SupervisedJob) -> None:
        result = job.result
        if job.cgroup is not None:
            result["reason"] = job.cgroup.oom_reason() or result["reason"]
            self._cgroups.end(job.cgroup)
        self.finished(job)
        self._clean_working_directory(job.slot)

    def _clean_working_directory(self, slot: AttemptSlot) -> None:
        if not slot.check_work():
            self._cleaners[spawn_cleaner(slot.work, self._user)] = slot


def become_subreaper() -> None:
    """Make this process inherit its orphaned descendants (`PR_SET_CHILD_SUBREAPER`)."""
    ctypes.CDLL(None).prctl(_PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)


def find_orphans(own: Mapping[int, str]) -> list[int]:
    """Return the pids of this process's children that belong to no running job.

    `own` maps the children that this process started to their attempt keys. A child without an
    attempt key in its environment is returned only once `own` is empty.
    """
    own_pid = str(os.getpid())
    orphans = []
    for pid, fields in _list_processes():
        state, parent, _, session = fields[:4]
        if parent != own_pid or state == "Z" or pid in own or int(session) in own:
            continue
        attempt = _attempt_key_of_process(pid)
        if not own or (attempt and attempt not in own.values()):
            orphans.append(pid)
    return orphans


def find_attempt_processes(attempts: Collection[str]) -> list[int]:
    """Return the pids of all processes whose environment marks them as part of these attempts."""
    return [pid for pid, _ in _list_processes() if _attempt_key_of_process(pid) in attempts]


def _list_processes() -> Iterator[tuple[int, list[str]]]:
    """Yield each pid, with the fields of `/proc/PID/stat` that follow the command name."""
    for name in os.listdir("/proc"):  # noqa: PTH208 - there are many
        if name.isdigit():
            stat = _read_proc_file(f"/proc/{name}/stat")
            if stat:
                yield int(name), stat.rpartition(b")")[2].decode().split()


def _attempt_key_of_process(pid: int) -> str:
    """Return the attempt key in a process's environment, or "" if it is absent or unreadable."""
    start = f"{ATTEMPT_VARIABLE}=".encode()
    for variable in _read_proc_file(f"/proc/{pid}/environ").split(b"\0"):
        if variable.startswith(start):
            return variable[len(start) :].decode(errors="replace")
    return ""


def _read_proc_file(path: str) -> bytes:
    try:
        with open(path, "rb", buffering=0) as file:  # noqa: PTH123 - hot path
            return file.read()
    except OSError:
        return b""
