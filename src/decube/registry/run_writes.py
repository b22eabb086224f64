"""Records which run of a job has made a write, for the timelines of objects.

The transaction of such a write also puts one fixed key. So the record is atomic, also covers a
deletion, changes no object, and is compacted together with the history that it explains.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

import msgspec

from decube.model.run_tokens import ActingRun, acting_run_of
from decube.objects.kind import ROOT
from decube.store.types import KeyRange, RangeRequest, Revision

if TYPE_CHECKING:
    from collections.abc import Iterable

    from decube.access.users import User
    from decube.store.protocol import Store
    from decube.store.types import KeyValue

LAST_RUN_WRITE_KEY: Final = f"{ROOT}last-run-write".encode()


class _RunWrite(msgspec.Struct, frozen=True):
    """It names its keys, because a copy of the store can give unrelated ones the same revision."""

    run: ActingRun
    keys: tuple[bytes, ...]


def encode_run_write(user: User, keys: Iterable[bytes]) -> bytes:
    """Return the record of a write by a user whom a run's token has authenticated."""
    return msgspec.json.encode(_RunWrite(acting_run_of(user.extra), tuple(keys)))


class RunWriteReader:
    """Finds the runs behind writes. From the newest to the oldest, it reads once for each run's."""

    def __init__(self, store: Store) -> None:
        self._store = store
        self._read_at = 0
        self._record: KeyValue | None = None

    async def run_of(self, written: KeyValue) -> ActingRun | None:
        """Return the run that has put or deleted a key at its revision. Raises `Compacted`."""
        revision, record = written.mod_revision, self._record
        if revision > self._read_at or (record is not None and record.mod_revision > revision):
            request = RangeRequest(range=KeyRange(LAST_RUN_WRITE_KEY), revision=Revision(revision))
            record = next(iter((await self._store.range(request)).kvs), None)
            self._read_at, self._record = revision, record
        if record is None or record.mod_revision != revision:
            return None
        try:
            write = msgspec.json.decode(record.value, type=_RunWrite)
        except msgspec.DecodeError:
            return None
        return write.run if written.key in write.keys else None
