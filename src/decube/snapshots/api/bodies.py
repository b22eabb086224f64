"""The bodies of requests and responses about snapshots."""

from __future__ import annotations

from typing import Literal

import msgspec

from decube.model.recovery import Consequence
from decube.snapshots.types import SnapshotView


class SnapshotCreation(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """A snapshot to create. The default name contains the time."""

    name: str = ""
    metadata: dict[str, str] = {}


class SnapshotCreated(msgspec.Struct, frozen=True):
    """A snapshot that was created, or is being created."""

    snapshot: SnapshotView
    success: Literal[True] = True


class SnapshotFound(msgspec.Struct, frozen=True):
    """A requested snapshot."""

    snapshot: SnapshotView
    found: Literal[True] = True


class SnapshotList(msgspec.Struct, frozen=True):
    """A page of snapshots, the newest first.

    `count` is the number on this page. `continue` is the token of the next page, "" on the last
    one. `unreadable` counts the omitted snapshots: their manifest is damaged, of a newer format, or
    in an archive tier of the bucket.
    """

    snapshots: list[SnapshotView]
    count: int
    continue_token: str = msgspec.field(name="continue", default="")
    unreadable: int = 0


class SnapshotRestore(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The options of a restore. `skip_hash_check` leaves only the dump's own checksums.

    `dry_run` changes nothing, and only returns the consequences.
    """

    skip_hash_check: bool = False
    dry_run: bool = False


class SnapshotRestored(msgspec.Struct, frozen=True):
    """The new revision of the store after a restore; "" after a dry run.

    `consequences` are those for runs, schedules, credentials and bindings.
    """

    restored_revision: str
    success: Literal[True] = True
    error: str = ""
    consequences: tuple[Consequence, ...] = ()
