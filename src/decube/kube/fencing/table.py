"""Reads and writes the ledger of fences. It is one row, so each change is one compare-and-swap."""

from __future__ import annotations

import secrets
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final

from msgspec.structs import replace

from decube.kube.fencing.ledger import (
    Barrier,
    Ledger,
    describe_barrier,
    describe_fence,
    with_fence,
)
from decube.kube.fencing.protocol import volume_fence
from decube.model.recovery import TIMELINE_KEY, read_timeline
from decube.model.reserved_keys import FENCES_KEY
from decube.store.table import RowDamaged, StoredRow, Table, commit, provided
from decube.store.types import KeyRange, RangeRequest, has_revision

if TYPE_CHECKING:
    from decube.store.protocol import Store

LEDGER: Final = Table(FENCES_KEY, Ledger, "fences", beyond_quota=True).row()


@dataclass(frozen=True, slots=True)
class LedgerReading:
    """The ledger that is in force, and the versions from which it follows."""

    ledger: Ledger
    _row: StoredRow[Ledger] | RowDamaged | None
    _timeline_revision: int

    async def save(self, store: Store, ledger: Ledger) -> bool:
        """Store a ledger if it is new. Return False if another write has come first."""
        stored = self._row.value if isinstance(self._row, StoredRow) else self._row or Ledger()
        return ledger == stored or await self.rewrite(store, ledger)

    async def rewrite(self, store: Store, ledger: Ledger) -> bool:
        """Like `save`, but also if it is unchanged: no earlier reading can then be saved."""
        row = self._row
        if isinstance(row, StoredRow):
            write = LEDGER.updating(row, ledger)
        else:
            write = LEDGER.replacing(row, ledger)
        is_same_timeline = provided(has_revision(TIMELINE_KEY, self._timeline_revision))
        return bool(await commit(store, is_same_timeline, write))


def new_term() -> str:
    """Return a term. It is also the key with which a partner signs its renewals."""
    return secrets.token_hex(16)


async def read_ledger(store: Store) -> LedgerReading:
    """Read the ledger, linearizably. After a rollback or damage, it has only a barrier."""
    row = await LEDGER.read_even_damaged(store)
    # Second, so that a rolled-back row never comes with the earlier timeline.
    timelines = (await store.range(RangeRequest(range=KeyRange(TIMELINE_KEY)))).kvs
    timeline = read_timeline(timelines[0].value).rolled_back_at if timelines else ""
    ledger = row.value if isinstance(row, StoredRow) else Ledger()
    if isinstance(row, RowDamaged) or ledger.timeline != timeline:
        ledger = Ledger(timeline=timeline, barrier=Barrier(new_term()))
    return LedgerReading(ledger, row, timelines[0].mod_revision if timelines else 0)


async def cut_off_volume(store: Store, volume: str) -> str:
    """Revoke the fence of a PersistentVolume that already has the annotation `CUT_OFF`.

    Returns "" once its pods are certainly cut off, and until then what a successor waits for.
    """
    reading, name = await read_ledger(store), volume_fence(volume)
    ledger = reading.ledger
    if ledger.barrier is not None:
        await reading.save(store, ledger)
        return describe_barrier(ledger.barrier)
    if (fence := ledger.fences.get(name)) is not None:
        revoked = replace(fence, is_revoked=True)
        await reading.save(store, with_fence(ledger, name, revoked))
        return describe_fence(revoked)
    # A server may have read the volume before the annotation, and be about to grant its fence.
    return "" if await reading.rewrite(store, ledger) else "waiting for the record of the fences"
