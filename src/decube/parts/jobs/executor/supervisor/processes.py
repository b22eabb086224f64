"""The processes that the guard starts for jobs."""

from __future__ import annotations

import ctypes
import math
import os
from typing import TYPE_CHECKING, Final

from decube.parts.jobs.executor.supervisor.attempts import Attempts
from decube.parts.jobs.executor.supervisor.cgroups import Limits
from decube.parts.jobs.executor.supervisor.job import Job
from decube.parts.jobs.executor.supervisor.spawn import Place, start, start_to_empty

if TYPE_CHECKING:
    from collections.abc import Collection, Iterator, Mapping

    from decube.parts.jobs.executor.supervisor.protocol import StartFields
    from decube.parts.jobs.executor.supervisor.slots import Slot, Slots
    from decube.parts.jobs.executor.supervisor.spawn import Identity

_NOT_FOUND: Final = 127  # as in shells
_NOT_EXECUTABLE: Final = 126
MARK: Final = "DECUBE_ATTEMPT"
"""The environment variable with the id of the attempt."""
_PR_SET_CHILD_SUBREAPER: Final = 36


class Jobs(Attempts[Job]):
    """Starts processes, and cleans up after them. `running` has the jobs by their first process."""

    def __init__(self, slots: Slots, identity: Identity | None) -> None:
        """Find the results that an earlier guard left, and clean up after it."""
        super().__init__(slots, Job)
        self._identity = identity
        self._cleaners: dict[int, Slot] = {}
        self._limits = Limits()
        for slot in slots.all:
            self._clean(slot)

    def start(self, fields: StartFields, now_s: float) -> Job | None:
        """Start a job; return None if that failed, which is then its result."""
        job = self.begin(fields, now_s)
        if job is None:
            return None
        if not self._run(job, fields, now_s):
            job.finish(None)
            self._finish(job)
            return None
        self.began(job.pid, job)
        return job

    def _run(self, job: Job, fields: StartFields, now_s: float) -> bool:
        """Start the process of a job; return False if its command cannot run."""
        directory, end = str(job.slot.work), job.result
        environment = fields["environment"] | {"PWD": directory, MARK: end["id"]}
        if fields["memory_bytes"] or fields["cpus"]:
            self._limit(job, fields["memory_bytes"], fields["cpus"])
        cgroup = "" if job.cgroup is None else str(job.cgroup.path)
        output, job_output = os.pipe()
        try:
            place = Place(directory, job_output, self._identity, cgroup)
            pid = start(fields["command"], environment, place)
        except (OSError, ValueError) as error:
            os.close(output)
            is_absent = isinstance(error, FileNotFoundError)
            end["exit_code"] = _NOT_FOUND if is_absent else _NOT_EXECUTABLE
            reason = (getattr(error, "strerror", None) or str(error)).lower()
            end["reason"] = f"cannot run {fields['command'][0]}: {reason}"
            return False
        finally:
            os.close(job_output)
        job.began(pid, output, now_s + (fields["timeout_s"] or math.inf))
        return True

    def _limit(self, job: Job, memory_bytes: int, cpus: float) -> None:
        """Give a job its cgroup, or say in its log that there is none."""
        own = {os.getpid(), os.getppid(), *self.own_processes()}
        try:
            job.cgroup = self._limits.create(job.result["id"], memory_bytes, cpus, own)
        except OSError as error:
            reason = error.strerror or str(error)
            job.note(f"the limits memory_bytes and cpus are not enforced: {reason}")

    def own_processes(self) -> dict[int, str]:
        """Return the first process of each job with its attempt, and those that clean up."""
        running = {pid: job.result["id"] for pid, job in self.running.items()}
        return running | dict.fromkeys(self._cleaners, "")

    def reaped(self, pid: int, ended: os.waitid_result) -> None:
        """Take the end of a child."""
        self._limits.clean()
        if (job := self.running.pop(pid, None)) is not None:
            job.finish(ended)
            self._finish(job)
        elif (slot := self._cleaners.pop(pid, None)) is not None:
            slot.check_work()

    def _finish(self, job: Job) -> None:
        end = job.result
        if job.cgroup is not None:
            end["reason"] = job.cgroup.death() or end["reason"]
            self._limits.end(job.cgroup)
        self.finished(job)
        self._clean(job.slot)

    def _clean(self, slot: Slot) -> None:
        if not slot.check_work():
            self._cleaners[start_to_empty(slot.work, self._identity)] = slot


# MERGED Finds processes that a job left: those that changed their session and outlived it.
# MERGED
# MERGED The guard is the subreaper of all jobs, so a process becomes its child when the parent ends. Each
# MERGED carries the id of its attempt in its environment, unless it removed that.


def adopt_orphans() -> None:
    """Make this process the parent of all processes below it whose parent ends."""
    ctypes.CDLL(None).prctl(_PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)


def leftovers(own: Mapping[int, str]) -> list[int]:
    """Return children of this process that belong to no running job.

    `own` has the children that this process started, with their attempts. A child without a mark is
    returned when there are no others.
    """
    this = str(os.getpid())
    found = []
    for pid, fields in _processes():
        state, parent, _, session = fields[:4]
        if parent != this or state == "Z" or pid in own or int(session) in own:
            continue
        mark = _mark_of(pid)
        if not own or (mark and mark not in own.values()):
            found.append(pid)
    return found


def marked(attempts: Collection[str]) -> list[int]:
    """Return all processes of these attempts, which an earlier guard started."""
    return [pid for pid, _ in _processes() if _mark_of(pid) in attempts]


def _processes() -> Iterator[tuple[int, list[str]]]:
    """Return the pid of each process and the fields of its `stat` after the name."""
    for name in os.listdir("/proc"):  # noqa: PTH208 - there are many
        if name.isdigit():
            stat = _read_proc_file(f"/proc/{name}/stat")
            if stat:
                yield int(name), stat.rpartition(b")")[2].decode().split()


def _mark_of(pid: int) -> str:
    """Return the attempt in a process' environment, "" if there is none or it is not readable."""
    start = f"{MARK}=".encode()
    for variable in _read_proc_file(f"/proc/{pid}/environ").split(b"\0"):
        if variable.startswith(start):
            return variable[len(start) :].decode(errors="replace")
    return ""


def _read_proc_file(path: str) -> bytes:
    try:
        with open(path, "rb", buffering=0) as file:  # noqa: PTH123 - for each process
            return file.read()
    except OSError:
        return b""
