"""Finds out whether an executor keeps namespaces apart, and gives each of them a user.

    users/UID    in the data directory: a link to the namespace that has this uid

A uid comes from a hash, so executors on one machine agree without sharing a file. The links settle
the rare collision within one executor. A Namespace that is created again gets another uid, and so
none of the files that its predecessor left on the machine.
"""

from __future__ import annotations

import hashlib
import os
import shutil
from contextlib import suppress
from typing import TYPE_CHECKING, Final

from decube.jobs.executor.supervisor.directories import RunDirectory
from decube.jobs.executor.supervisor.spawn import JobUser, SpawnOptions, spawn
from decube.kit.errors import system_reason

if TYPE_CHECKING:
    from pathlib import Path

    from decube.jobs.executor.options import ExecutorOptions
    from decube.jobs.executor.supervisor.protocol import Sandbox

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


def sandboxes_of(options: ExecutorOptions) -> Sandboxes:
    """Return the sandboxes of an executor with the runtime `process`."""
    credentials = (options.token_file, options.tls.key_file)
    hidden = tuple(os.path.realpath(file) for file in credentials if file)
    return Sandboxes(options.directory(), hidden)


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
    probe, uid = RunDirectory(directory, _PROBE), _UIDS[0]
    sandbox: Sandbox = {"uid": uid, "user": "job", "hidden": []}
    shutil.rmtree(probe.path, ignore_errors=True)
    reader, writer = os.pipe()
    try:
        probe.create_work((uid, uid))
        options = SpawnOptions(str(probe.work), writer, JobUser(uid, uid, ()), sandbox=sandbox)
        os.waitpid(spawn(["/bin/sh", "-c", ":"], {}, options), 0)
    except OSError as error:
        return f"it cannot start a process with its own user and mounts: {system_reason(error)}"
    finally:
        os.close(reader)
        os.close(writer)
        shutil.rmtree(probe.path, ignore_errors=True)
        with suppress(OSError):
            probe.path.parent.rmdir()
    return ""
