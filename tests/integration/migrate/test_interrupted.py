"""An interrupted migration continues, and a failed switch is undone."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING

import pytest
from tests.support.etcd.migration import LEASE, Stages, Writer, contents, fill, migrate
from tests.support.store.backends import embedded, remote, serving

from decube.kit.clock import SystemClock
from decube.kit.errors import Conflict, Exhausted, Unavailable
from decube.store.migration import comparison
from decube.store.migration.fence import begin_cutover, make_source_read_only, make_source_writable
from decube.store.migration.options import MigrationOptions
from decube.store.migration.source import PrefixMapping
from decube.store.types import Delete, KeyRange, Put, Txn

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Callable


class CrashError(Exception):
    """Ends a migration as a crash does."""


class Interrupting(Stages):
    """Ends the migration at its `count`th report of progress."""

    def __init__(self, count: int) -> None:
        super().__init__()
        self.left = count

    def report_progress(self, *_: object) -> None:
        """Count the reports."""
        self.left -= 1
        if not self.left:
            raise CrashError


@pytest.fixture
async def target() -> AsyncIterator[str]:
    """Return the address of an empty DeCube."""
    async with embedded() as store, serving(store) as address:
        yield address


async def test_it_continues_after_each_interruption(
    fresh_etcd: Callable[[], str], target: str
) -> None:
    source = fresh_etcd()
    await fill(source)
    writer = Writer(await contents(source))
    writing = asyncio.create_task(writer.write_until_rejected(source))
    for count in (1, 2, 3, 5, 7):
        await writer.has_written()
        with pytest.raises(CrashError):
            await migrate(source, target, observer=Interrupting(count))
    observer = await migrate(source, target)
    await writing
    assert observer.stages["checked"]["continues"]
    assert await contents(target) == writer.expected


async def test_deletes_are_found_after_history_and_leases_are_lost(
    fresh_etcd: Callable[[], str], target: str
) -> None:
    source = fresh_etcd()
    await fill(source)
    with pytest.raises(CrashError):
        await migrate(source, target, observer=Interrupting(3))
    async with remote(source) as store, remote(target) as moved:
        everything = KeyRange(b"key-000100", b"key-000900")
        done = await store.txn(Txn(success=(Delete(everything), Put(b"leased", b"v", LEASE))))
        await store.compact(done.revision)
        await moved.lease_revoke(LEASE)
    await migrate(source, target)
    assert await contents(target) == await contents(source)


async def test_a_target_with_other_data_is_rejected(
    fresh_etcd: Callable[[], str], target: str
) -> None:
    source, another = fresh_etcd(), fresh_etcd()
    await fill(source, 300)
    with pytest.raises(CrashError):
        await migrate(source, target, observer=Interrupting(2))
    await fill(another, 100)
    with pytest.raises(Conflict, match="a part of another migration"):
        await migrate(another, target)
    with pytest.raises(Conflict, match="not empty: it has 100 keys"):
        await migrate(source, another)
    assert len(await contents(another)) == 100


async def test_a_failed_switch_leaves_the_source_writable(
    fresh_etcd: Callable[[], str], target: str
) -> None:
    source = fresh_etcd()
    await fill(source, 300)

    class Full(Stages):
        async def wait_for_confirmation(self) -> None:
            async with remote(target) as store, make_source_read_only(store):
                """The target has no space left."""

    with pytest.raises(Exhausted):
        await migrate(source, target, observer=Full())
    async with remote(source) as store, remote(target) as moved:
        await store.txn(Txn(success=(Put(b"later", b"v"),)))
        await make_source_writable(moved)
    await migrate(source, target)
    assert await contents(target) == await contents(source)


class CrashingAfterSwitch(Stages):
    """Ends the migration when clients begin to use the target."""

    def report_stage(self, stage: str, **facts: object) -> None:
        """Crash after the switch."""
        super().report_stage(stage, **facts)
        if stage == "switched":
            raise CrashError


async def test_writes_at_the_target_survive_a_crash_after_the_switch(
    fresh_etcd: Callable[[], str], target: str
) -> None:
    source = fresh_etcd()
    await fill(source, 300)
    with pytest.raises(CrashError):
        await migrate(source, target, observer=CrashingAfterSwitch())
    expected = await contents(target) | {b"key-000001": (b"new", 0)}
    async with remote(source) as store, remote(target) as moved:
        await moved.txn(Txn(success=(Put(b"key-000001", b"new"),)))
        # The operator empties the old store.
        await store.txn(Txn(success=(Delete(KeyRange(b"\0", b"\0")),)))
    observer = await migrate(source, target)
    assert "copied" not in observer.stages
    assert observer.stages["checked"]["switched"]
    assert await contents(target) == expected
    assert observer.stages["finished"]["ignored_deletes"] == 300


async def test_leases_live_at_the_target_while_their_owners_use_the_source(
    fresh_etcd: Callable[[], str], target: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Short ones ended there during the last comparison, with their keys."""
    source, ttl_s = fresh_etcd(), 10
    await fill(source, 300)
    with pytest.raises(CrashError):
        await migrate(source, target, observer=CrashingAfterSwitch())
    async with remote(target) as moved:
        await moved.lease_revoke(LEASE)
        await moved.lease_grant(ttl_s, LEASE)
        done = await moved.txn(Txn(success=(Put(b"registered", b"v", LEASE),)))
        # The comparison looks for its lost history, longer than the lease lives.
        await moved.compact(done.revision)
        monkeypatch.setattr(comparison, "COMPACTED_S_MAX", 1.5 * ttl_s)
        await migrate(source, target)
    assert b"registered" in await contents(target)


async def test_a_switch_that_was_undone_is_repeated(
    fresh_etcd: Callable[[], str], target: str
) -> None:
    """The source can complete the switch although its response is lost."""
    source = fresh_etcd()
    await fill(source, 300)
    with pytest.raises(CrashError):
        await migrate(source, target, observer=CrashingAfterSwitch())
    async with remote(source) as store:
        # As after a switch without a response.
        await make_source_writable(store)
        await begin_cutover(store)
        await store.txn(Txn(success=(Put(b"later", b"v"),)))
    await migrate(source, target)
    assert await contents(target) == await contents(source)


async def test_writes_at_the_target_survive_the_end_of_an_interrupted_migration(
    fresh_etcd: Callable[[], str], target: str
) -> None:
    """Without a read-only source, the next start switched again, and undid what clients wrote."""
    source, options = (
        fresh_etcd(),
        MigrationOptions(prefixes=PrefixMapping(), makes_read_only=False),
    )
    await fill(source, 300)
    with pytest.raises(CrashError):
        await migrate(source, target, options, CrashingAfterSwitch())
    observer = Stages()
    async with remote(target) as moved:
        migration = asyncio.create_task(migrate(source, target, options, observer))
        await moved.txn(Txn(success=(Put(b"key-000001", b"new"),)))
        await migration
    assert "copied" not in observer.stages
    assert (await contents(target))[b"key-000001"] == (b"new", 0)


async def test_a_switch_that_the_operator_undid_is_not_trusted(
    fresh_etcd: Callable[[], str], target: str
) -> None:
    """A lease that ended at the target looked like the write of a client that uses it."""
    source = fresh_etcd()
    await fill(source, 300)
    async with remote(source) as store, remote(target) as moved:
        await store.txn(Txn(success=(Put(b"leased", b"v", LEASE),)))
        with pytest.raises(CrashError):
            await migrate(source, target, observer=CrashingAfterSwitch())
        await make_source_writable(store)
        await store.txn(Txn(success=(Put(b"later", b"v"),)))
        await moved.lease_revoke(LEASE)
    observer = Stages()
    with pytest.raises(Conflict, match="the source is writable again"):
        await migrate(source, target, observer=observer)
    assert not observer.stages
    # The operator can also insist on the switch.
    stopped = MigrationOptions(prefixes=PrefixMapping(), makes_read_only=False)
    with pytest.raises(Conflict, match="1 writes reached the source after the switch"):
        await migrate(source, target, stopped)


async def test_writes_at_the_target_survive_a_start_after_a_copy(
    fresh_etcd: Callable[[], str], target: str
) -> None:
    """The next start deleted and overwrote what clients had written to the target."""
    source = fresh_etcd()
    await fill(source, 300)
    copy = MigrationOptions(prefixes=PrefixMapping(), switches=False)
    await migrate(source, target, copy)
    async with remote(source) as store, remote(target) as moved:
        await store.txn(Txn(success=(Put(b"later", b"v"),)))
        await migrate(source, target, copy)
        assert await contents(target) == await contents(source)
        await moved.txn(Txn(success=(Put(b"key-000001", b"new"), Put(b"only here", b"v"))))
    expected = await contents(target)
    with pytest.raises(Conflict, match="clients have written to the target: key-000001, only here"):
        await migrate(source, target)
    assert await contents(target) == expected


@pytest.mark.parametrize("is_compacted", [False, True])
async def test_writes_at_the_target_survive_a_start_after_an_interruption(
    fresh_etcd: Callable[[], str], target: str, *, is_compacted: bool
) -> None:
    """Only those after a complete copy were found."""
    source = fresh_etcd()
    await fill(source)
    with pytest.raises(CrashError):
        await migrate(source, target, observer=Interrupting(3))
    async with remote(target) as moved:
        done = await moved.txn(Txn(success=(Put(b"key-000001", b"new"),)))
        if is_compacted:
            await moved.compact(done.revision)
    with pytest.raises(Conflict) as rejected:
        await migrate(source, target)
    assert rejected.value.message == "clients have written to the target: key-000001"
    assert (await contents(target))[b"key-000001"] == (b"new", 0)


async def test_deletes_at_both_sides_after_a_copy_are_noticed(
    fresh_etcd: Callable[[], str], target: str
) -> None:
    source, copy = fresh_etcd(), MigrationOptions(prefixes=PrefixMapping(), switches=False)
    await fill(source, 300)
    await migrate(source, target, copy)
    async with remote(source) as store, remote(target) as moved:
        await store.txn(Txn(success=(Delete(KeyRange(b"key-000001")),)))
        await migrate(source, target, copy)
        assert b"key-000001" not in await contents(target)
        await moved.txn(Txn(success=(Delete(KeyRange(b"key-000002")),)))
    with pytest.raises(Conflict, match="clients have written to the target: key-000002"):
        await migrate(source, target)


async def test_a_source_with_active_writers_is_not_switched(
    fresh_etcd: Callable[[], str], target: str
) -> None:
    source = fresh_etcd()
    await fill(source, 300)
    writer = Writer({})
    writing = asyncio.create_task(writer.write_until_rejected(source))

    class NeverQuiet(SystemClock):
        """Each pause has a write, also on a busy machine."""

        async def sleep(self, duration_s: float) -> None:
            await writer.has_written()  # this one may have begun before the pause
            await writer.has_written()
            await super().sleep(duration_s)

    options = MigrationOptions(prefixes=PrefixMapping(), makes_read_only=False, switch_s_max=0.5)
    with pytest.raises(Unavailable, match="was undone"):
        await migrate(source, target, options, clock=NeverQuiet())
    writing.cancel()


async def test_only_a_prefix_moves(fresh_etcd: Callable[[], str], target: str) -> None:
    source = fresh_etcd()
    await fill(source, 300)
    async with remote(target) as store:
        await store.txn(Txn(success=(Put(b"present", b"v"),)))
    options = MigrationOptions(
        prefixes=PrefixMapping(b"key-0001", b"moved/"), makes_read_only=False
    )
    await migrate(source, target, options)
    found = await contents(target)
    expected = {
        b"moved/" + key[8:]: value
        for key, value in (await contents(source)).items()
        if key.startswith(b"key-0001")
    }
    assert len(expected) == 100
    assert found == expected | {b"present": (b"v", 0)}
    async with remote(source) as store:
        await store.txn(Txn(success=(Put(b"key-000100", b"still writable"),)))
