"""The system users of an installation, and the ids with which servers share a directory.

A file server compares numbers. So a new server's user gets the id that owns the shared directory,
or else one that is the same on all machines. Where neither is free, a group joins the servers.
"""

from __future__ import annotations

import grp
import os
import pwd
from contextlib import suppress
from typing import TYPE_CHECKING, Final

from decube.archives.location.directory import shared_group_of
from decube.installation import systemd
from decube.installation.layout import JOB_USER, SERVER_USER
from decube.installation.steps import Step, file_step

if TYPE_CHECKING:
    from collections.abc import Collection, Iterator
    from pathlib import Path

    from decube.installation.layout import Layout

SERVER_UID: Final = 61100
"""Neither Debian nor systemd assigns this number."""
_SYSTEM_ID_MAX: Final = 999


def user_steps(layout: Layout, locations: Collection[Path]) -> Iterator[Step]:
    """Yield the steps that create the users, with access to the directories `locations`."""
    groups = _shared_groups(locations)
    lines = [
        "# Written by DeCube.",
        f'u {SERVER_USER} {_server_uid(locations)} "DeCube control plane" {layout.server_data}',
        f'u {JOB_USER} - "DeCube jobs" {layout.job_home}',
    ]
    for gid, name in groups.items():
        lines += [f"g {name} {gid}", f"m {SERVER_USER} {name}"]
    yield file_step(layout.users, "".join(f"{line}\n" for line in lines))

    def are_created() -> bool:
        names = {user.pw_name for user in pwd.getpwall()}
        return {SERVER_USER, JOB_USER} <= names and groups.keys() <= set(server_groups())

    title = f"create the users {SERVER_USER} and {JOB_USER}"
    yield Step(title, are_created, lambda: systemd.create_users(layout.users))


def server_groups() -> list[int]:
    """Return the ids of the groups of the server's user. Raises `KeyError` without that user."""
    return os.getgrouplist(SERVER_USER, pwd.getpwnam(SERVER_USER).pw_gid)


def may_be_a_server(uid: int) -> bool:
    """Return whether the server's user can have this id on another machine, unlike a person."""
    return uid == SERVER_UID or 0 < uid <= _SYSTEM_ID_MAX


def _server_uid(locations: Collection[Path]) -> int | str:
    """Return the user's id, or the best free one. "-" leaves the choice to systemd."""
    with suppress(KeyError):
        return pwd.getpwnam(SERVER_USER).pw_uid
    owners = filter(may_be_a_server, _owners(locations))
    return next((uid for uid in (*owners, SERVER_UID) if _is_free(uid)), "-")


def _owners(directories: Collection[Path]) -> Iterator[int]:
    for directory in directories:
        with suppress(OSError):
            yield directory.stat().st_uid


def _is_free(uid: int) -> bool:
    try:
        pwd.getpwuid(uid)
    except KeyError:
        return True
    return False


def _shared_groups(locations: Collection[Path]) -> dict[int, str]:
    """Return the names of the groups to which the directories are open, by their ids.

    A system group is left to the administrator: here, its number may be that of `docker`.
    """
    groups = {}
    for directory in locations:
        with suppress(OSError):
            if (gid := shared_group_of(directory)) is not None and gid > _SYSTEM_ID_MAX:
                groups[gid] = _group_name(gid)
    return groups


def _group_name(gid: int) -> str:
    try:
        return grp.getgrgid(gid).gr_name
    except KeyError:
        return f"decube-{gid}"
