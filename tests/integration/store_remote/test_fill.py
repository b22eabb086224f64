"""An empty etcd is filled from a dump. After an interruption the fill continues."""

from __future__ import annotations

import asyncio
import shlex
from contextlib import asynccontextmanager
from typing import TYPE_CHECKING

import pytest
from tests.support.peers import PATIENT_ETCDCTL, peer
from tests.support.store.backends import embedded, remote

from decube.kit.errors import Conflict, Corrupt, Denied, TooLarge, Unavailable
from decube.store.remote import Credentials
from decube.store.remote.restore import PROGRESS_KEY, RemoteRestore, check_largest_key_fits
from decube.store.types import Delete, KeyRange, Put, RangeRequest, Txn

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Callable

    from decube.store.protocol import Store
    from decube.store.remote import RemoteStore
    from decube.store.types import KeyValue, LeaseId

ALL_KEYS = RangeRequest(range=KeyRange(b"\0", b"\0"))
KEYS = 1000
HASH = "the hash of a dump"


@asynccontextmanager
async def etcd(fresh_etcd: Callable[..., str], *flags: str) -> AsyncIterator[RemoteStore]:
    async with remote(fresh_etcd(*flags)) as store:
        yield store


async def dump_of_store() -> tuple[list[bytes], LeaseId]:
    async with embedded() as store:
        lease = await store.lease_grant(300)
        for start in range(0, KEYS, 100):
            puts = (Put(b"key-%04d" % n, b"v" * 3000) for n in range(start, start + 100))
            await store.txn(Txn(success=tuple(puts)))
        await store.txn(Txn(success=(Put(b"leased", b"v", lease.id), Put(b"\0odd\xff", b""))))
        async with store.dump() as dump:
            return [piece async for piece in dump], lease.id


async def stream(pieces: list[bytes], until: int | None = None) -> AsyncIterator[bytes]:
    whole = b"".join(pieces)
    for start in range(0, len(whole), 64 * 1024):
        if until is not None and start >= until:
            raise Unavailable("the location does not answer")
        yield whole[start : start + 64 * 1024]


async def restore(store: RemoteStore, digest: str, pieces: AsyncIterator[bytes]) -> int:
    restoring = RemoteRestore(store, digest)
    keys = await restoring.fill(pieces)
    await restoring.finish()
    return keys


async def all_keys(store: Store) -> dict[bytes, KeyValue]:
    return {kv.key: kv for kv in (await store.range(ALL_KEYS)).kvs}


async def test_an_empty_store_gets_all_keys_and_leases(fresh_etcd: Callable[[], str]) -> None:
    pieces, lease = await dump_of_store()
    async with etcd(fresh_etcd) as store:
        assert await restore(store, HASH, stream(pieces)) == KEYS + 2
        found = await all_keys(store)
        assert len(found) == KEYS + 2
        assert found[b"key-0999"].value == b"v" * 3000
        assert found[b"leased"].lease == lease
        assert (await store.lease_status(lease)).granted_ttl_s == 300


async def test_an_interrupted_fill_continues(fresh_etcd: Callable[[], str]) -> None:
    pieces, lease = await dump_of_store()
    async with etcd(fresh_etcd) as store:
        with pytest.raises(Unavailable, match="does not answer"):
            await restore(store, HASH, stream(pieces, until=1_500_000))
        partly = await all_keys(store)
        assert PROGRESS_KEY in partly
        assert 100 < len(partly) < KEYS
        with pytest.raises(Conflict, match="a part of another snapshot"):
            await restore(store, "another", stream(pieces))
        assert await restore(store, HASH, stream(pieces)) == KEYS + 2
        found = await all_keys(store)
        assert found.keys() == {b"key-%04d" % n for n in range(KEYS)} | {b"leased", b"\0odd\xff"}
        # The second run did not write existing keys again.
        assert found[b"key-0001"].version == 1
        assert found[b"leased"].lease == lease


async def test_a_store_with_keys_is_rejected(fresh_etcd: Callable[[], str]) -> None:
    pieces, _ = await dump_of_store()
    async with etcd(fresh_etcd) as store:
        await store.txn(Txn(success=(Put(b"precious", b"v"),)))
        with pytest.raises(Conflict, match="not empty: it has 1 keys"):
            await restore(store, HASH, stream(pieces))
        assert (await all_keys(store)).keys() == {b"precious"}


async def test_after_a_damaged_dump_the_store_is_marked_as_incomplete(
    fresh_etcd: Callable[[], str],
) -> None:
    pieces, _ = await dump_of_store()
    damaged = bytearray(b"".join(pieces))
    damaged[-5000] ^= 1
    async with etcd(fresh_etcd) as store:
        with pytest.raises(Corrupt, match="the dump is damaged"):
            await restore(store, HASH, stream([bytes(damaged)]))
        assert PROGRESS_KEY in await all_keys(store)


async def dump_of(*puts: Put) -> list[bytes]:
    async with embedded() as store:
        for put in puts:
            await store.txn(Txn(success=(put,)))
        async with store.dump() as dump:
            return [piece async for piece in dump]


async def largest_value(store: RemoteStore, key: bytes) -> int:
    """Return the size of the largest value that a put of this etcd accepts."""
    accepted, rejected = 1_500_000, 1_600_000
    while rejected - accepted > 1:
        size = (accepted + rejected) // 2
        try:
            await store.put(Put(key, b"x" * size))
            accepted = size
        except TooLarge:
            rejected = size
    await store.txn(Txn(success=(Delete(KeyRange(key)),)))
    return accepted


async def test_the_largest_value_that_a_put_accepts_is_restored(
    fresh_etcd: Callable[..., str],
) -> None:
    """The fill failed halfway, because its transaction has some more bytes than a put."""
    async with etcd(fresh_etcd) as store:
        size = await largest_value(store, b"large")
        pieces = await dump_of(Put(b"a", b"1"), Put(b"large", b"x" * size), Put(b"z", b""))
        await check_largest_key_fits(store, stream(pieces))
        assert await all_keys(store) == {}
        assert await restore(store, HASH, stream(pieces)) == 3
        assert (await all_keys(store)).keys() == {b"a", b"large", b"z"}


async def test_lower_limits_of_etcd_are_respected(fresh_etcd: Callable[..., str]) -> None:
    """Batches of 127 keys and 1 MiB were rejected, and nothing could be restored."""
    pieces, lease = await dump_of_store()
    async with etcd(fresh_etcd, "--max-txn-ops=5", "--max-request-bytes=20000") as store:
        await check_largest_key_fits(store, stream(pieces))
        assert await restore(store, HASH, stream(pieces)) == KEYS + 2
        found = await all_keys(store)
        assert len(found) == KEYS + 2
        assert found[b"leased"].lease == lease


async def test_a_key_that_etcd_rejects_is_found_before_the_first_write(
    fresh_etcd: Callable[..., str],
) -> None:
    """The fill stopped halfway, and left an etcd that was neither empty nor complete."""
    pieces = await dump_of(Put(b"a", b"1"), Put(b"large", b"x" * 70_000))
    async with etcd(fresh_etcd, "--max-request-bytes=65536") as store:
        with pytest.raises(TooLarge, match=r"large with 70000 bytes.*--max-request-bytes"):
            await check_largest_key_fits(store, stream(pieces))
        assert await all_keys(store) == {}


async def test_a_store_is_incomplete_until_its_last_key(fresh_etcd: Callable[[], str]) -> None:
    """An interruption after the fill left a complete store whose access control was off."""
    pieces, _ = await dump_of_store()
    async with etcd(fresh_etcd) as store:
        await RemoteRestore(store, HASH, omitted={b"key-0001"}).fill(stream(pieces))
        assert PROGRESS_KEY in await all_keys(store)
        resumed = RemoteRestore(store, HASH, omitted={b"key-0001"})
        await resumed.fill(stream(pieces))
        await resumed.finish(Put(*resumed.omitted.popitem()))
        assert (await all_keys(store)).keys() & {PROGRESS_KEY, b"key-0001"} == {b"key-0001"}


@pytest.mark.parametrize(
    ("flag", "transactions_max"),
    [("--max-txn-ops=128", 5), ("--max-txn-ops=32", 170), ("--max-request-bytes=4000", 45)],
)
async def test_small_keys_share_as_few_transactions_as_the_limits_allow(
    fresh_etcd: Callable[..., str], flag: str, transactions_max: int
) -> None:
    """Each 127 keys took a round trip, and lower limits reduced the batches more than needed."""
    values = {b"key-%04d" % n: b"%04d" % n for n in range(5000)}
    pieces = await dump_of(*(Put(key, value) for key, value in values.items()))
    async with etcd(fresh_etcd, flag) as store:
        assert await restore(store, HASH, stream(pieces)) == len(values)
        found = await all_keys(store)
        assert {key: kv.value for key, kv in found.items()} == values
        assert len({kv.mod_revision for kv in found.values()}) <= transactions_max


async def test_a_user_restores_only_keys_that_it_may_write(fresh_etcd: Callable[[], str]) -> None:
    """Older versions of etcd do not check permissions in nested transactions."""
    address = fresh_etcd()
    for command in (
        "user add root:secret",
        "user grant-role root root",
        "user add ada:secret",
        "role add limited",
        "role grant-permission limited --from-key read ''",
        "role grant-permission limited readwrite / key-0300",
        "user grant-role ada limited",
        "auth enable",
    ):
        arguments = (*PATIENT_ETCDCTL, "--endpoints", address, *shlex.split(command))
        process = await asyncio.create_subprocess_exec(peer("etcdctl"), *arguments)
        assert await process.wait() == 0
    pieces = await dump_of(*(Put(b"key-%04d" % n, b"") for n in range(500)))
    user = Credentials(username="ada", password="secret")  # noqa: S106 - of this test
    async with remote(address, credentials=user) as store:
        with pytest.raises(Denied):
            await restore(store, HASH, stream(pieces))
        assert max(await all_keys(store)) == b"key-0253"  # two batches without nesting
