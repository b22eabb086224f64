"""Creates a store without running it, for `decube snapshots restore --data-dir`. Blocking."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING

import msgspec

from decube import _native
from decube.store.embedded.errors import translate
from decube.store.types import Revision

if TYPE_CHECKING:
    from collections.abc import Iterable

    from decube.store.embedded.options import EmbeddedOptions


class ReplayLog(msgspec.Struct, frozen=True, kw_only=True):
    """The write-ahead log to replay on top of a dump, for point-in-time recovery.

    The end is either `to_revision`, inclusive, or `to_time_s`, in seconds since the epoch. The
    store must not run. In `log_dir` only the lock file changes.
    """

    log_dir: Path
    to_revision: Revision | None = None
    to_time_s: float | None = None


class RestoredStore(msgspec.Struct, frozen=True, kw_only=True):
    """A store that an offline restore created.

    Its revision is `revision`. It has the keys that existed at `restored_revision`, which was
    written at `restored_at_s` (seconds since the epoch). It is a new member of the old cluster.
    """

    revision: Revision
    restored_revision: Revision
    restored_at_s: int
    cluster_id: int
    member_id: int
    keys: int
    leases: int


def restore_offline(
    pieces: Iterable[bytes],
    options: EmbeddedOptions,
    *,
    replay: ReplayLog | None = None,
    keep_numbers: bool = False,
) -> RestoredStore:
    """Restore a dump into the directories of `options`, which must be empty.

    Its revision is at least 1,000,000,000 above the restored one and earlier history is compacted,
    so that no client sees a revision twice with different data. `keep_numbers` keeps the revisions,
    for a store that is only read.

    Raises `Corrupt` and `Unimplemented` for the dump, `AlreadyExists` for a directory that is not
    empty, `Invalid` (`field` `to`, with `revision` and `time_s` of the log's end) and `Unavailable`
    (`reason` `locked`) for the log.
    """
    restore = _native.OfflineRestore()
    try:
        for piece in pieces:
            restore.push(piece)
        if replay is not None:
            restore.replay(replay.log_dir, replay.to_revision, replay.to_time_s)
        result = restore.create(options, keep_numbers)
    except _native.StoreError as error:
        raise translate(error) from None
    return msgspec.convert(result, RestoredStore)


def import_etcd_file(path: Path, options: EmbeddedOptions) -> RestoredStore:
    """Create a store from an etcd snapshot, or from the database file of a stopped member.

    It has the same revisions and history, and each lease has its full TTL. The directories of
    `options` must be empty.

    Raises `Invalid` for another kind of file, `Corrupt`, `Unavailable` (`reason` `locked`) for the
    file of a running etcd, `AlreadyExists`, and `OSError` for a file that cannot be read.
    """
    try:
        result = _native.import_etcd_file(path, options)
    except _native.StoreError as error:
        raise translate(error) from None
    return msgspec.convert(result, RestoredStore)
