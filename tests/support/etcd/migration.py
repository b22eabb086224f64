"""A migration, and a client that writes all the time."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Any

from tests.support.store.backends import remote

from decube.kit.clock import SystemClock
from decube.kit.errors import Exhausted
from decube.kit.tasks import for_each_concurrently
from decube.store.migration.migration import Migration
from decube.store.migration.options import MigrationOptions
from decube.store.migration.record import OWN_KEYS
from decube.store.migration.source import PrefixMapping
from decube.store.types import NO_LEASE, Delete, KeyRange, LeaseId, Put, RangeRequest, Txn

if TYPE_CHECKING:
    from decube.kit.clock import Clock
    from decube.store.protocol import Store

ALL_KEYS = RangeRequest(range=KeyRange(b"\0", b"\0"))
KEYS = 3000
HOT_KEYS = 500
LEASE = LeaseId(0x5EA5E)
# The lease is not renewed, and must outlive the longest test.
LEASE_TTL_S = 86_400
Contents = dict[bytes, tuple[bytes, int]]


async def contents(address: str) -> Contents:
    """Return the value and lease of each key."""
    async with remote(address) as store:
        kvs = (await store.range(ALL_KEYS)).kvs
        return {kv.key: (kv.value, kv.lease) for kv in kvs if kv.key not in OWN_KEYS}


async def fill(address: str, keys: int = KEYS) -> None:
    """Put keys of different sizes, and a lease."""
    async with remote(address) as store:
        await store.lease_grant(LEASE_TTL_S, LEASE)

        async def put_from(start: int) -> None:
            puts = (Put(b"key-%06d" % n, b"%d" % n * (n % 50)) for n in range(start, start + 100))
            await store.txn(Txn(success=tuple(puts)))

        await for_each_concurrently(range(0, keys, 100), put_from, at_once=16)


class Stages:
    """An observer that remembers the stages, and switches at once."""

    def __init__(self) -> None:
        self.stages: dict[str, dict[str, Any]] = {}

    def report_stage(self, stage: str, **facts: object) -> None:
        """Remember a stage."""
        self.stages[stage] = facts

    def report_progress(self, activity: str, done: int, total: int | None) -> None:
        """Ignore progress."""

    async def confirm_long_revision_gap(self) -> None:
        """Accept it."""

    async def wait_for_confirmation(self) -> None:
        """Switch at once."""


EVERYTHING = MigrationOptions(prefixes=PrefixMapping())


async def migrate(
    source: str,
    target: str,
    options: MigrationOptions = EVERYTHING,
    observer: Stages | None = None,
    clock: Clock | None = None,
) -> Stages:
    """Migrate in this process."""
    observer = observer or Stages()
    async with remote(source) as from_store, remote(target) as to_store:
        await Migration(from_store, to_store, options, observer, clock or SystemClock()).run()
    return observer


class Writer:
    """Puts and deletes keys until the store is read-only. `expected` has what was acknowledged."""

    def __init__(self, expected: Contents, *, compacts: bool = False) -> None:
        self.expected = expected
        self.writes = 0
        self._compacts = compacts
        self._wrote = asyncio.Event()

    async def has_written(self) -> None:
        """Wait for the next write."""
        self._wrote.clear()
        await self._wrote.wait()

    async def write_until_rejected(self, address: str) -> None:
        """Write to a store."""
        async with remote(address) as store:
            while True:
                try:
                    await self._write(store)
                except Exhausted:
                    return

    async def _write(self, store: Store) -> None:
        self.writes += 1
        n = self.writes
        key = b"key-%06d" % (n * 7919 % HOT_KEYS * (KEYS // HOT_KEYS))
        if n % 5 == 0:
            revision = (await store.txn(Txn(success=(Delete(KeyRange(key)),)))).revision
            self.expected.pop(key, None)
        else:
            value, lease = b"write %d" % n, LEASE if n % 3 else NO_LEASE
            revision = (await store.txn(Txn(success=(Put(key, value, lease),)))).revision
            self.expected[key] = (value, lease)
        self._wrote.set()
        if self._compacts and n % 10 == 0:
            await store.compact(revision)
