"""Reads the write-ahead log of a closed store, for `decube store dump-log`. Blocking."""

from __future__ import annotations

from typing import TYPE_CHECKING, Literal

import msgspec

from decube import _native
from decube.store.embedded.errors import translate
from decube.store.types import KeyValue, LeaseId, Revision

if TYPE_CHECKING:
    from collections.abc import Callable
    from pathlib import Path

    from decube._native_offline import _LogEntry, _Logged


class KeyChange(msgspec.Struct, frozen=True):
    """A put or delete of one key in the write-ahead log."""

    kv: KeyValue
    deleted: bool


class Write(msgspec.Struct, frozen=True):
    """All changes of one revision, in order."""

    changes: tuple[KeyChange, ...]


class LeaseGrant(msgspec.Struct, frozen=True):
    """A lease grant in the write-ahead log. `expires_at_s` is Unix time."""

    lease: LeaseId
    ttl_s: int
    expires_at_s: float


class LeaseKeepAlive(msgspec.Struct, frozen=True):
    """A renewal of a lease."""

    lease: LeaseId
    expires_at_s: float


class LeaseEnd(msgspec.Struct, frozen=True):
    """The end of a lease, revoked or expired. Its keys were deleted."""

    lease: LeaseId


class Compaction(msgspec.Struct, frozen=True):
    """A compaction: history before this revision was removed."""

    compact_revision: Revision


class AlarmChange(msgspec.Struct, frozen=True):
    """An alarm that was raised or ended."""

    member: int
    alarm: Literal["no_space", "corrupt"]
    raised: bool


class AuthChanges(msgspec.Struct, frozen=True):
    """Changes of etcd's users and roles, as descriptions without passwords."""

    changes: tuple[str, ...]


Logged = Write | LeaseGrant | LeaseKeepAlive | LeaseEnd | Compaction | AlarmChange | AuthChanges


class LogEntry(msgspec.Struct, frozen=True):
    """An entry of the log, with the revision of the store after it."""

    sequence: int
    term: int
    written_at_s: float
    revision: Revision
    logged: Logged


def read_log(path: Path, on_entry: Callable[[LogEntry], None]) -> None:
    """Call `on_entry` for each entry of the log in a directory, or of a single log file.

    Raises `Unavailable` (`reason` `locked`) while the store is open, and `Corrupt` for a damaged
    file, after the entries before the damage.
    """

    def on_batch(entries: list[_LogEntry]) -> None:
        for sequence, term, written_at_s, revision, change in entries:
            logged = _decode_logged_change(change)
            on_entry(LogEntry(sequence, term, written_at_s, Revision(revision), logged))

    try:
        _native.read_log(path, on_batch)
    except _native.StoreError as error:
        raise translate(error) from None


def last_revision_in_log(path: Path) -> int:
    """Return the last revision in a log, also after a restore in place."""
    last = 0

    def visit(entry: LogEntry) -> None:
        nonlocal last
        last = max(last, entry.revision)

    read_log(path, visit)
    return last


def cluster_id_of_log(directory: Path) -> int:
    """Return the cluster id in the header of the newest segment, or 0. Raises `OSError`.

    It takes no lock, so a server can start meanwhile. See docs/internals/store-format.md.
    """
    segments = [file for file in directory.glob("*.log") if file.stem.isdigit()]
    if not segments:
        return 0
    with max(segments).open("rb") as segment:
        header = segment.read(24)
    return int.from_bytes(header[16:], "little") if header.startswith(b"DECUBELG") else 0


def _decode_logged_change(change: _Logged) -> Logged:  # noqa: PLR0911 - one for each kind
    match change:
        case ("write", records):
            return Write(tuple(KeyChange(KeyValue(*kv), deleted) for kv, deleted in records))
        case ("lease_grant", lease, ttl_s, expires_at_s):
            return LeaseGrant(LeaseId(lease), ttl_s, expires_at_s)
        case ("lease_keep_alive", lease, expires_at_s):
            return LeaseKeepAlive(LeaseId(lease), expires_at_s)
        case ("lease_end", lease):
            return LeaseEnd(LeaseId(lease))
        case ("compact", revision):
            return Compaction(Revision(revision))
        case ("alarm", member, alarm, raised):
            return AlarmChange(member, alarm, raised)
        case ("auth", changes):
            return AuthChanges(tuple(changes))
