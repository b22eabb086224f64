"""Exit codes for why a server did not start or stopped; `kit.errors` has the general ones."""

from __future__ import annotations

from enum import IntEnum
from typing import TYPE_CHECKING

from decube.kit.errors import DecubeError

if TYPE_CHECKING:
    from collections.abc import Mapping


class ExitCode(IntEnum):
    """Exit codes that only `decube up` has."""

    DATA_DIRECTORY_IN_USE = 20
    ADDRESS_IN_USE = 21
    DATA_DIRECTORY_NOT_WRITABLE = 22
    DISK_FULL = 23
    NEWER_FORMAT = 24
    STORE_UNREACHABLE = 25
    CANNOT_LISTEN = 26
    CERTIFICATE_UNUSABLE = 27
    STORE_STOPPED = 28
    SECRET_MISSING = 29
    NETWORKS_CHANGED = 30
    STORE_MISSING = 31


MEANINGS: Mapping[ExitCode, str] = {
    ExitCode.DATA_DIRECTORY_IN_USE: "Another server uses the data directory; the text has its pid.",
    ExitCode.ADDRESS_IN_USE: "A port is in use; the message names the listener and its setting.",
    ExitCode.DATA_DIRECTORY_NOT_WRITABLE: "The data directory cannot be created or written.",
    ExitCode.DISK_FULL: "The disk of the data directory is full.",
    ExitCode.NEWER_FORMAT: "The data was written by a newer version.",
    ExitCode.STORE_UNREACHABLE: "Backends `etcd`, `postgres` and `tikv`: no endpoint responded.",
    ExitCode.CANNOT_LISTEN: "An address is not one of this machine, its name cannot be resolved, "
    "or its port is not allowed.",
    ExitCode.CERTIFICATE_UNUSABLE: "A certificate, key or CA of `security` is missing, expired or "
    "does not match; the message names the setting.",
    ExitCode.STORE_STOPPED: "The store stopped writing a minute ago, because of the IO error in "
    "the message, or because its data directory was removed. A restart recovers all acknowledged "
    "writes whose files exist.",
    ExitCode.SECRET_MISSING: "The store needs another cluster secret or a key file; the message "
    "names it.",
    ExitCode.NETWORKS_CHANGED: "A server or agent started before it could know the cluster's "
    "networks, and they are different. The next start uses them.",
    ExitCode.STORE_MISSING: "The server had a store, but `etcd.data_dir` and `etcd.wal_dir` do "
    "not lead to it: a disk is not mounted, or a setting has changed. Or a restore into its data "
    "directory has not finished. Backend `postgres`: the database is empty or older than the store "
    "that the server has seen.",
}


class StartFailure(DecubeError):
    """The server cannot start or continue, and exits with `exit_code` and a hint."""

    code = "start_failed"

    def __init__(self, message: str, exit_code: ExitCode, *, hint: str) -> None:
        super().__init__(message, hint=hint, reason=exit_code.name.lower())
        self.exit_code = int(exit_code)
