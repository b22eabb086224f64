"""Keeps jobs apart: each namespace gets a user, and each attempt with secrets a group.

    users/UID    in the data directory: a link to the namespace that has this uid

A uid comes from a hash, so executors on one machine agree without sharing a file. The links settle
the rare collision within one executor. A Namespace that is created again gets another uid, and so
none of the files that its predecessor left on the machine.

Global jobs must keep the user that the operator has chosen. But the kernel shows the variables,
memory and open files of a process only to one with the same user *and* primary group. So a group
that exists for one attempt protects its processes, and its directory, from jobs of the same user.
With `--isolation job`, such an attempt also has its own home and temporary directories. Without
root there are no groups to give, and a user namespace around every job takes their place.
"""

from __future__ import annotations

import hashlib
import os
import shutil
from contextlib import suppress
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final

from decube.jobs.executor.supervisor.directories import RunDirectory
from decube.jobs.executor.supervisor.spawn import JobUser, SpawnOptions, spawn
from decube.kit.errors import system_reason

if TYPE_CHECKING:
    from pathlib import Path

    from decube.jobs.executor.options import ExecutorOptions
    from decube.jobs.executor.supervisor.protocol import PrivateMounts, Sandbox, StartRequest
    from decube.jobs.protocol import Assignment

_UIDS: Final = range(0x70000000, 0x7FFE0000)
"""Above the ranges that systemd and `useradd` give to containers, and below 2**31."""
_PROBE: Final = "probe.0"


class Sandboxes:
    """Describes the sandboxes of an executor's jobs. `hidden` are the files of its credentials."""

    def __init__(self, directory: Path, hidden: tuple[str, ...] = ()) -> None:
        self._users = directory / "users"
        self._hidden = hidden

    def of(self, namespace: str, namespace_uid: str) -> Sandbox:
        """Return the sandbox for a job of a namespace. Raises `OSError`."""
        owner = f"{namespace}.{namespace_uid}"
        self._users.mkdir(mode=0o700, exist_ok=True)
        index = int.from_bytes(hashlib.sha256(owner.encode()).digest())
        while True:
            link = self._users / str(uid := _UIDS[index % len(_UIDS)])
            with suppress(FileExistsError):
                link.symlink_to(owner)
            if str(link.readlink()) == owner:
                return {"uid": uid, "user": f"job-{namespace}", "hidden": list(self._hidden)}
            index += 1


class AttemptGroups:
    """Gives attempts groups of their own. Needs root. Methods raise `OSError`."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory

    def protect(self, attempt: str, assignment: Assignment) -> int:
        """Close an attempt's directory to other jobs, and return its group; 0 if it needs none.

        An input file can be what an earlier step has read with its secrets.
        """
        if not (_has_secrets(assignment) or assignment.inputs):
            return 0
        # No job chooses the id of its attempt, so none can aim at the group of another.
        gid = _UIDS[int.from_bytes(hashlib.sha256(attempt.encode()).digest()) % len(_UIDS)]
        directory = RunDirectory(self._directory, attempt)
        directory.create()
        os.chown(directory.path, 0, gid)
        directory.path.chmod(0o710)
        return gid


@dataclass(frozen=True, slots=True, kw_only=True)
class JobIsolation:
    """`--isolation job`, for the jobs that share a user. `problem` says why mounts are denied."""

    hidden: tuple[str, ...]
    has_groups: bool
    problem: str

    def confine(self, request: StartRequest, assignment: Assignment) -> str:
        """Add a job's home and mounts to its request. Return why it must not start, or ""."""
        has_secrets = _has_secrets(assignment)
        if has_secrets and self.problem and not self.has_groups:
            return (
                f"other jobs on this executor could read its secrets, as {self.problem}: "
                "start the executor as root with --user, or accept that with --isolation none"
            )
        if has_secrets:
            # Programs such as `docker login` save credentials there.
            request["environment"]["HOME"] = assignment.environment.get("HOME", "")
        if not self.problem and (has_secrets or not self.has_groups):
            request["mounts"] = {
                "hidden": list(self.hidden),
                "has_own_temporary_files": has_secrets,
            }
        return ""


def _has_secrets(assignment: Assignment) -> bool:
    return bool(assignment.secret_names or assignment.secret_files)


def job_isolation_of(options: ExecutorOptions, user: JobUser | None) -> JobIsolation | None:
    """Return the isolation of jobs that share a user, if any. It forks, as `isolation_problem`."""
    are_jobs_root = user is None and os.geteuid() == 0
    if options.runtime != "process" or options.isolation != "job" or are_jobs_root:
        return None
    mounts: PrivateMounts = {"hidden": [], "has_own_temporary_files": True}
    reason = _try_spawn(options.directory(), user, mounts=mounts)
    kind = "user" if user is None else "mount"
    return JobIsolation(
        hidden=_credential_files(options),
        has_groups=attempt_groups_of(options) is not None,
        problem=reason and f"it cannot create {kind} namespaces ({reason})",
    )


def attempt_groups_of(options: ExecutorOptions) -> AttemptGroups | None:
    """Return the groups of an executor's attempts; None if it cannot or need not have any."""
    if options.runtime != "process" or options.isolation == "none" or os.geteuid() != 0:
        return None
    # A user namespace can lack these ids. The probe needs no space, so a full disk does not matter.
    reader, writer = os.pipe()
    try:
        os.fchown(reader, 0, _UIDS[-1])
    except OSError:
        return None
    finally:
        os.close(reader)
        os.close(writer)
    return AttemptGroups(options.directory())


def sandboxes_of(options: ExecutorOptions) -> Sandboxes:
    """Return the sandboxes of an executor with the runtime `process`."""
    return Sandboxes(options.directory(), _credential_files(options))


def _credential_files(options: ExecutorOptions) -> tuple[str, ...]:
    credentials = (options.token_file, options.tls.key_file)
    return tuple(os.path.realpath(file) for file in credentials if file)


def isolation_problem(options: ExecutorOptions) -> str:
    """Return why jobs of one namespace could read those of another on an executor, or "".

    It forks, so call it before any thread starts, and with the lock of the data directory.
    """
    if options.isolation == "none":
        return "it was started with --isolation none"
    if options.runtime == "process":
        return _try_sandbox(options.directory()) if os.geteuid() == 0 else "it is not root"
    if options.runtime == "container" and options.network == "host":
        return "its containers share the host's network"
    cluster = options.cluster
    if options.runtime == "kubernetes" and (cluster.service_account or cluster.annotations):
        return "its pods share a service account or annotations, which can be an identity"
    return ""


def _try_sandbox(directory: Path) -> str:
    uid = _UIDS[0]
    sandbox: Sandbox = {"uid": uid, "user": "job", "hidden": []}
    reason = _try_spawn(directory, JobUser(uid, uid, ()), sandbox=sandbox)
    return reason and f"it cannot start a process with its own user and mounts: {reason}"


def _try_spawn(
    directory: Path,
    user: JobUser | None,
    *,
    sandbox: Sandbox | None = None,
    mounts: PrivateMounts | None = None,
) -> str:
    """Return the system's reason why such a process cannot start, or ""."""
    probe = RunDirectory(directory, _PROBE)
    shutil.rmtree(probe.path, ignore_errors=True)
    reader, writer = os.pipe()
    try:
        probe.create_work(None if user is None else (user.uid, user.gid))
        options = SpawnOptions(str(probe.work), writer, user, sandbox=sandbox, mounts=mounts)
        os.waitpid(spawn(["/bin/sh", "-c", ":"], {}, options), 0)
    except OSError as error:
        return system_reason(error)
    finally:
        os.close(reader)
        os.close(writer)
        shutil.rmtree(probe.path, ignore_errors=True)
        with suppress(OSError):
            probe.path.parent.rmdir()
    return ""
