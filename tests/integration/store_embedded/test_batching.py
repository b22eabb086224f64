"""The writes of one iteration of the event loop reach the engine together."""

from __future__ import annotations

import asyncio

import pytest

from decube.kit.errors import Invalid
from decube.store.embedded.options import EmbeddedOptions
from decube.store.embedded.store import EmbeddedStore
from decube.store.types import KeyRange, Put, RangeRequest, Txn, TxnResult


def start_puts(store: EmbeddedStore, *keys: bytes) -> list[asyncio.Task[TxnResult]]:
    return [asyncio.create_task(store.txn(Txn(success=(Put(key, b""),)))) for key in keys]


async def test_the_writes_of_one_iteration_share_a_commit() -> None:
    store = await EmbeddedStore.open(EmbeddedOptions())
    try:
        commits = []
        for _ in range(20):
            before = store.statistics()["commits"]
            await asyncio.gather(*start_puts(store, *(b"%d" % key for key in range(100))))
            commits.append(store.statistics()["commits"] - before)
    finally:
        await store.close()
    # A writer that is still awake from the previous round can take a part.
    assert 1 in commits


async def test_a_rejected_or_cancelled_write_leaves_the_others_in_order() -> None:
    store = await EmbeddedStore.open(EmbeddedOptions())
    try:
        _, rejected, cancelled, last = start_puts(store, b"a", b"", b"b", b"c")
        await asyncio.sleep(0)
        cancelled.cancel()
        with pytest.raises(Invalid):
            await rejected
        await last
        stored = await store.range(RangeRequest(range=KeyRange.prefix(b"")))
    finally:
        await store.close()
    by_revision = sorted(stored.kvs, key=lambda row: row.mod_revision)
    assert [row.key for row in by_revision] == [b"a", b"b", b"c"]


async def test_closing_finishes_the_writes_of_the_same_iteration() -> None:
    store = await EmbeddedStore.open(EmbeddedOptions())
    closing = asyncio.create_task(store.close())
    writes = start_puts(store, b"a", b"b", b"c")
    await closing
    assert all(result.succeeded for result in await asyncio.gather(*writes))
