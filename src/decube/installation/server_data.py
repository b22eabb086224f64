"""The server's directories: their owner, and the restore of a snapshot into a new one.

The data directory also contains the agent's, which belongs to root and has the files of volumes.
Nothing here touches that one.
"""

from __future__ import annotations

import os
import pwd
import shutil
import subprocess
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final

from decube.archives.location.directory import shared_group_of, sharing_remedy
from decube.installation.layout import SERVER_USER, STORE_LOCATION_FILE
from decube.installation.steps import Step, directory_step, is_owned_by
from decube.installation.users import may_be_a_server, server_groups
from decube.keyring.sources import SECRET_FILE, read_secret_lines, write_secrets
from decube.kit.errors import Conflict, Denied
from decube.kit.files import PARTIAL, replace_file, sync_directory
from decube.kit.presence import path_exists

if TYPE_CHECKING:
    from collections.abc import Callable
    from pathlib import Path

    from decube.config.secret_file import SecretLines
    from decube.installation.layout import Layout

_STORE_ENTRIES: Final = ("etcd", "cluster", STORE_LOCATION_FILE)
_RESTORED: Final = "restored"
"""A complete restore, until its entries have moved into the data directory."""
_SOURCE_FILE: Final = "restored-from"
_PRIVATE: Final = 0o700


@dataclass(frozen=True)
class Restore:
    """A snapshot to start from. `into` restores it into a new directory."""

    source: str
    into: Callable[[Path], object]


def has_store(layout: Layout) -> bool:
    """Return whether the data directory has the store of a server."""
    return any(path_exists(layout.server_data / name) for name in _STORE_ENTRIES)


def is_restore_unfinished(layout: Layout) -> bool:
    """Return whether the restore of a snapshot was interrupted."""
    return any(path_exists(layout.server_data / name) for name in (_RESTORED, _RESTORED + PARTIAL))


def restored_source(layout: Layout) -> str:
    """Return the snapshot from which the data directory was restored, or ""."""
    for directory in (layout.server_data / _RESTORED, layout.server_data):
        if path_exists(directory / _SOURCE_FILE):
            return (directory / _SOURCE_FILE).read_text()
    return ""


def restore_step(layout: Layout, restore: Restore) -> Step:
    """Return the step that restores a snapshot. If it is rejected, the machine stays as it was."""
    data, restored = layout.server_data, layout.server_data / _RESTORED

    def unpack() -> None:
        partial, is_new = restored.with_name(_RESTORED + PARTIAL), not path_exists(data)
        shutil.rmtree(partial, ignore_errors=True)
        data.mkdir(mode=_PRIVATE, parents=True, exist_ok=True)
        try:
            restore.into(partial)
        except BaseException:
            shutil.rmtree(data if is_new else partial, ignore_errors=True)
            raise
        replace_file(partial / _SOURCE_FILE, restore.source.encode())
        partial.rename(restored)

    def apply() -> None:
        if not path_exists(restored):
            unpack()
        for entry in restored.iterdir():
            entry.rename(data / entry.name)
        restored.rmdir()
        sync_directory(data)

    def is_done() -> bool:
        return restored_source(layout) == restore.source and not path_exists(restored)

    return Step(f"restore {restore.source}", is_done, apply)


def secret_step(layout: Layout, secrets: SecretLines) -> Step:
    """Return the step that gives a new cluster the secret of an earlier one, for its backups."""
    file = layout.server_data / SECRET_FILE

    def is_done() -> bool:
        return path_exists(file) and set(secrets.lines) <= set(read_secret_lines(file).lines)

    def apply() -> None:
        if has_store(layout) or path_exists(file):
            raise Conflict(
                "the server on this machine has another cluster secret already",
                hint="see `decube manual application-backups#on-new-machines`",
            )
        layout.server_data.mkdir(mode=_PRIVATE, parents=True, exist_ok=True)
        write_secrets(file, secrets)

    return Step(f"write {file}", is_done, apply)


def ownership_step(layout: Layout) -> Step:
    """Return the step that gives the data to the server's user, as after `sudo decube up`."""

    def foreign_entries() -> list[Path]:
        entries = layout.server_data.glob("*")
        return [
            entry
            for entry in entries
            if entry != layout.agent_data and not is_owned_by(entry, SERVER_USER)
        ]

    def apply() -> None:
        user = pwd.getpwnam(SERVER_USER)
        for entry in foreign_entries():
            # The entry itself comes last, because it shows that the rest is done.
            for _, directories, files, parent in os.fwalk(entry) if entry.is_dir() else ():
                for name in (*directories, *files):
                    os.chown(name, user.pw_uid, user.pw_gid, dir_fd=parent, follow_symlinks=False)
            os.lchown(entry, user.pw_uid, user.pw_gid)

    title = f"give the server's data to the user {SERVER_USER}"
    return Step(title, lambda: not foreign_entries(), apply)


def outside_directory_step(directory: Path, key: str) -> Step:
    """Return the step that provides the directory of a setting. Others' files keep their owner."""

    def apply() -> None:
        if path_exists(directory) and not _is_unclaimed(directory):
            raise Denied(
                f"the user {SERVER_USER} cannot write to {directory}, the server's {key}",
                hint=f"set {key} to a directory of its own; if all files in this one are "
                f"DeCube's, {sharing_remedy(str(directory))}",
            )
        directory_step(directory, _PRIVATE, SERVER_USER).apply()

    return Step(f"create {directory}", lambda: can_server_write(directory), apply)


def _is_unclaimed(directory: Path) -> bool:
    """Return whether a directory is empty, and was not prepared by or for another server."""
    if may_be_a_server(directory.stat().st_uid) or shared_group_of(directory) is not None:
        return False
    return all(entry.name == "lost+found" for entry in directory.iterdir())


def can_server_write(directory: Path) -> bool:
    """Return whether the server's user exists, and may write to a directory."""
    try:
        user = pwd.getpwnam(SERVER_USER)
    except KeyError:
        return False
    done = subprocess.run(  # noqa: S603 - only a process of that user gets the kernel's verdict
        ["/usr/bin/env", "test", "-w", directory],
        user=user.pw_uid,
        group=user.pw_gid,
        extra_groups=server_groups(),
        check=False,
    )
    return done.returncode == 0
