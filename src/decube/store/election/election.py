"""The election key: the server whose lease holds it is the leader.

A candidate writes it by a transaction that compares its create revision with 0, and attaches it to
its lease. The key is deleted with the lease, when that is revoked or expires.

    revision 7   put /decube/leader {"node_id":"a",...}, lease 1   a leads, its term is 7
    revision 9   lease 1 ended: delete /decube/leader              there is no leader
    revision 12  put /decube/leader {"node_id":"b",...}, lease 2   b leads, its term is 12

The key's **create revision is the term**, the token that fences writes: revisions never repeat, so
each term has its own. The mod revision is not suitable, because it changes when a leader updates
its address; the leader would then reject its own writes.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import TYPE_CHECKING, Final

import msgspec

from decube.kit.errors import Compacted, Internal
from decube.model.reserved_keys import LEADER_KEY
from decube.store.types import (
    Compare,
    CompareOperator,
    CompareTarget,
    Delete,
    KeyRange,
    LeaseId,
    Put,
    RangeRequest,
    RangeResult,
    Revision,
    Txn,
    WatchRequest,
    has_revision,
)

if TYPE_CHECKING:
    from decube.store.protocol import Store
    from decube.store.types import KeyValue, OperationResult

ELECTION_KEY: Final = LEADER_KEY
READ_HOLDER: Final = RangeRequest(range=KeyRange(ELECTION_KEY))

NO_TERM: Final = Revision(0)
"""The term while there is no leader."""


class Candidate(msgspec.Struct, frozen=True):
    """A server that can lead. The key's value is this, as JSON."""

    node_id: str
    address: str
    parts: tuple[str, ...] | None = None
    """The optional parts whose background work it runs. Older servers do not publish them."""
    incarnation: str = ""
    """The id of its process, by which its successor recognizes the key; "" if it has none."""


class Leader(msgspec.Struct, frozen=True):
    """The holder of the key, identified by its lease, because two servers can have one id."""

    candidate: Candidate
    lease: LeaseId
    term: Revision
    mod_revision: Revision


class Observation(msgspec.Struct, frozen=True):
    """The leader at a revision of the store, or None."""

    revision: Revision
    leader: Leader | None


class Election:
    """Reads, claims and watches the leader election key. It keeps no state."""

    def __init__(self, store: Store) -> None:
        self._store = store

    async def observe(self) -> Observation:
        """Read the current leader."""
        return observation(await self._store.range(READ_HOLDER))

    async def wait_for_change(self, after: Revision, within_s: float) -> None:
        """Wait until the key changes after a revision, for `within_s` at most."""
        request = WatchRequest(range=READ_HOLDER.range, start_revision=Revision(after + 1))
        # After a compaction the caller observes again, too.
        with suppress(TimeoutError, Compacted):
            async with asyncio.timeout(within_s), self._store.watch(request) as batches:
                await anext(batches)

    async def claim(self, candidate: Candidate, lease: LeaseId) -> Observation:
        """Write the key if it is absent, and return its holder. `NotFound`: the lease expired."""
        put = Put(ELECTION_KEY, msgspec.json.encode(candidate), lease)
        claimed = await self._store.txn(
            Txn(
                compares=(compare_term(NO_TERM),),
                success=(put, READ_HOLDER),
                failure=(READ_HOLDER,),
            )
        )
        return observation(claimed.results[-1])

    async def clear(self, leader: Leader) -> None:
        """Delete the key, unless it was written after it was observed."""
        unchanged = has_revision(ELECTION_KEY, leader.mod_revision)
        await self._store.txn(Txn(compares=(unchanged,), success=(Delete(READ_HOLDER.range),)))


def compare_term(term: Revision) -> Compare:
    """Return the compare that holds while `term` is the current term."""
    return Compare(READ_HOLDER.range, CompareTarget.CREATE_REVISION, CompareOperator.EQUAL, term)


def observation(read: OperationResult) -> Observation:
    """Return the leader from the result of `READ_HOLDER`."""
    if not isinstance(read, RangeResult):
        raise Internal("reading the election key returned another result")
    return Observation(read.revision, _leader(read.kvs[0]) if read.kvs else None)


def _leader(kv: KeyValue) -> Leader:
    try:
        candidate = msgspec.json.decode(kv.value, type=Candidate)
    except msgspec.DecodeError:
        # Another program wrote the value. Its lease still holds the key.
        candidate = Candidate("", "")
    return Leader(candidate, kv.lease, kv.create_revision, kv.mod_revision)
