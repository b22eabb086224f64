"""Chooses how much of its Raft log a member keeps for slow followers, by its database's size. Pure.

A follower that misses more entries receives the whole database. That is cheap while the database is
small, and then a short log saves most of etcd's heap.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from msgspec.structs import replace

if TYPE_CHECKING:
    from collections.abc import Sequence

    from decube.etcd_clusters.process.options import MemberOptions

LARGE_DATABASE_BYTES: Final = 256 << 20
_SHORT_LOG_ENTRIES: Final = 1000


def with_catchup_entries(
    member: MemberOptions, database_bytes: int, running_arguments: Sequence[str] | None = None
) -> MemberOptions:
    """Resolve `snapshot_catchup_entries=0`, for a new etcd or for one with `running_arguments`.

    A large database gets no flag, and so etcd's default. A running etcd keeps that default, so that
    a defragmentation causes no restart.
    """
    if member.tuning.snapshot_catchup_entries != 0:
        return member
    has_default = running_arguments is not None and not any(
        argument.startswith("--snapshot-catchup-entries=") for argument in running_arguments
    )
    entries = None if has_default or database_bytes >= LARGE_DATABASE_BYTES else _SHORT_LOG_ENTRIES
    return replace(member, tuning=replace(member.tuning, snapshot_catchup_entries=entries))
