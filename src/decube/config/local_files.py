"""Describes the job logs and snapshots that exist only on the disk of one server."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple

from decube.config.replication import is_replication_enabled

if TYPE_CHECKING:
    from decube.config.settings import Settings

SNAPSHOTS_REMEDY: Final = (
    "choose a bucket or a shared directory: `decube backups location set`, or snapshot.location"
)
LOGS_REMEDY: Final = "set jobs.log_location to a bucket or a shared directory"


class LocalFiles(NamedTuple):
    """What the loss of a machine destroys, and the setting that prevents it."""

    problem: str
    remedy: str


def has_other_servers(settings: Settings) -> bool:
    """Return whether other servers can use the same data."""
    return settings.store.backend != "embedded" or is_replication_enabled(settings)


def serves_files_of_peers(settings: Settings) -> bool:
    """Return whether servers read each other's logs and snapshots; see `daemon.peer_files`."""
    return settings.orchestrator.enabled and settings.store.backend != "embedded"


def has_default_backups(settings: Settings, *, is_joinable: bool) -> bool:
    """Return whether data is backed up and copied unasked, on a server that others can join."""
    choice = settings.orchestrator.default_backups
    is_chosen = is_joinable if choice == "auto" else choice == "always"
    return is_chosen and settings.orchestrator.enabled


def describe_local_files(
    settings: Settings, location: str = "", *, has_copies: bool = False
) -> list[LocalFiles]:
    """Return the kinds of files that are lost with a server's machine.

    `location` is that of snapshots, if a command has set one. A server that `has_copies` of them
    reports by itself when they lack one.
    """
    fate = "are only on this machine, and are lost with it"
    if serves_files_of_peers(settings):
        fate = (
            "stay on the server that wrote them: all servers show them while that one runs, and "
            "they are lost with its machine"
        )
    elif has_other_servers(settings):
        fate = (
            "stay on the server that wrote them: no other server shows them, and they are lost "
            "with its machine"
        )
    found = []
    if not (has_copies or location or settings.snapshot.location):
        found.append(LocalFiles(f"snapshots {fate}", SNAPSHOTS_REMEDY))
    if settings.jobs.enabled and not settings.jobs.log_location:
        found.append(LocalFiles(f"job logs {fate}", LOGS_REMEDY))
    return found
