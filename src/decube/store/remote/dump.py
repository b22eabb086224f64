"""A dump of an etcd store, made of pages read at one revision.

Its keys are exact. etcd has no leases of a past revision, so the dump has those that were listed
before and after the revision was chosen, with the TTL that remains now.
"""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING

from decube import _native
from decube.kit.errors import NotFound
from decube.kit.tasks import for_each_concurrently
from decube.store.pages import FIRST_PAGE_KEYS, next_page_key_limit
from decube.store.types import KeyRange, RangeRequest

if TYPE_CHECKING:
    from collections.abc import AsyncGenerator, AsyncIterator, Iterable

    from decube.kit.clock import Clock
    from decube.store.protocol import Store
    from decube.store.types import KeyValue, LeaseId, LeaseStatus, Revision

PIECE_BYTES = 1024 * 1024


class RemoteDump:
    """A `StoreDump`, read from its store while it is iterated."""

    def __init__(self, store: Store, clock: Clock, revision: Revision) -> None:
        self.revision = revision
        self._store = store
        self._clock = clock
        self._leases: dict[LeaseId, LeaseStatus] = {}
        self._pieces = self._read_dump_pieces()

    @classmethod
    async def open(cls, store: Store, clock: Clock) -> RemoteDump:
        """Open a dump of the current revision."""
        before = await _read_leases(store, await store.leases())
        request = RangeRequest(range=KeyRange(b"\0"), count_only=True)
        dump = cls(store, clock, (await store.range(request)).revision)
        dump._leases = before
        return dump

    def __aiter__(self) -> AsyncIterator[bytes]:
        return self._pieces

    async def __anext__(self) -> bytes:
        return await anext(self._pieces)

    async def close(self) -> None:
        """End the iteration."""
        await self._pieces.aclose()

    async def _read_dump_pieces(self) -> AsyncGenerator[bytes]:
        encoder = await self._create_encoder()
        keys, next_key = FIRST_PAGE_KEYS, b"\0"
        more = True
        while more:
            request = RangeRequest(
                range=KeyRange(next_key, b"\0"), limit=keys, revision=self.revision
            )
            page = await self._store.range(request)
            more = page.more
            _encode_key_values(encoder, page.kvs)
            if page.kvs:
                next_key = page.kvs[-1].key + b"\0"
                keys = next_page_key_limit(page.kvs, PIECE_BYTES)
            if encoder.ready_bytes() >= PIECE_BYTES:
                yield encoder.take()
        yield encoder.finish()

    async def _create_encoder(self) -> _native.DumpEncoder:
        """Create the encoder and encode the leases, which come first."""
        status = await self._store.status()
        new = [lease for lease in await self._store.leases() if lease not in self._leases]
        leases = self._leases | await _read_leases(self._store, new)
        # The dump has no earlier history, as if the store was compacted at this revision.
        encoder = _native.DumpEncoder(
            self.revision, self.revision, status.cluster_id, status.member_id
        )
        now_s = self._clock.unix_s()
        for lease_id in sorted(leases):
            lease = leases[lease_id]
            encoder.lease(lease_id, lease.granted_ttl_s, now_s + lease.remaining_ttl_s)
        return encoder


async def _read_leases(store: Store, ids: Iterable[LeaseId]) -> dict[LeaseId, LeaseStatus]:
    """Read the status of leases concurrently, skipping those that expire in between."""
    statuses: dict[LeaseId, LeaseStatus] = {}

    async def read(lease_id: LeaseId) -> None:
        with suppress(NotFound):
            statuses[lease_id] = await store.lease_status(lease_id)

    await for_each_concurrently(ids, read)
    return statuses


def _encode_key_values(encoder: _native.DumpEncoder, kvs: Iterable[KeyValue]) -> None:
    for kv in kvs:
        encoder.put(kv.key, kv.value, kv.create_revision, kv.mod_revision, kv.version, kv.lease)
