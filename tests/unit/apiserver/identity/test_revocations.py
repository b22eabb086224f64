"""The cache of the records that keep tokens revoked after a restore."""

from __future__ import annotations

from msgspec.structs import replace
from tests.support.store.backends import embedded

from decube.apiserver.identity.revocations import TokenRevocationCache, token_revocation_storage_key
from decube.kit.clock import ManualClock
from decube.store.types import KeyValue, Put, Revision, Txn

ROW = KeyValue(b"/decube/pods/default/a", b"{}", Revision(1), Revision(1), 1)


async def test_only_a_reloaded_object_is_looked_up_each_second() -> None:
    """Each pod with an open watch cost the store two reads a second, for good."""
    async with embedded() as store:

        async def record(value: bytes) -> None:
            await store.txn(Txn(success=(Put(token_revocation_storage_key(ROW.key), value),)))

        clock = ManualClock()
        revocations = TokenRevocationCache(store, clock)
        assert await revocations.revocation_cutoff_time_s(ROW) == 0
        await clock.advance(3600)
        assert await revocations.revocation_cutoff_time_s(ROW) == 0
        await record(b"1")
        await clock.advance(30)
        assert await revocations.revocation_cutoff_time_s(ROW) == 0

        reloaded = replace(ROW)
        assert await revocations.revocation_cutoff_time_s(reloaded) == 1
        await record(b"2")
        await clock.advance(1)
        assert await revocations.revocation_cutoff_time_s(reloaded) == 2
