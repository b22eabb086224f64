"""`decube migrate` as an operator and a script use it."""

from __future__ import annotations

import asyncio
import socket
from typing import TYPE_CHECKING

import pytest
from tests.support.cli import Cli
from tests.support.etcd.migration import Writer, contents, fill
from tests.support.store.backends import embedded, remote, serving
from tools.migration_command import Migrating

from decube.store.embedded import EmbeddedOptions, restore_offline
from decube.store.types import KeyRange, Put, RangeRequest, Txn

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Callable, Iterator
    from pathlib import Path


COUNT = RangeRequest(range=KeyRange(b"\0", b"\0"), count_only=True)

decube = Cli(reason="`migrate` uses only etcd ports, which take no login")


@pytest.fixture
async def target() -> AsyncIterator[str]:
    """Return the address of an empty DeCube."""
    async with embedded() as store, serving(store) as address:
        yield address


async def test_a_killed_command_continues(fresh_etcd: Callable[[], str], target: str) -> None:
    source = fresh_etcd()
    await fill(source)
    async with Migrating.start(source, target, "--copy-only") as migrating:
        await migrating.until("copied")
        migrating.process.kill()
    async with Migrating.start(source, target, "--yes") as migrating:
        stages = await migrating.finished()
    assert stages["checked"]["continues"]
    assert await contents(target) == await contents(source)


async def test_a_command_that_is_killed_while_it_copies_continues(
    fresh_etcd: Callable[[], str], target: str
) -> None:
    """Its own last writes, without a record, are not those of clients."""
    source = fresh_etcd()
    await fill(source, 50_000)
    writer = Writer(await contents(source))
    writing = asyncio.create_task(writer.write_until_rejected(source))
    async with remote(target) as store:
        for keys in (5_000, 20_000, 40_000):
            async with Migrating.start(source, target, "--yes") as migrating:
                while (await store.range(COUNT)).count < keys:  # noqa: ASYNC110 - another process
                    await asyncio.sleep(0)
                migrating.process.kill()
    async with Migrating.start(source, target, "--yes") as migrating:
        await migrating.finished()
    await writing
    assert await contents(target) == writer.expected


async def test_an_operator_presses_enter(
    fresh_etcd: Callable[[], str], fresh_decube: Callable[[], str]
) -> None:
    source, target = fresh_etcd(), fresh_decube()
    await fill(source, 300)
    sides = ("--from", source, "--to", target)
    code, shown = decube.on_a_terminal("migrate", *sides, typed="\x03", after="Press Enter")
    assert code == 130
    assert "clients continue to use the source" in shown
    assert f"{source} (etcd 3.7.1) has 300 keys" in shown
    assert f"{target} (DeCube " in shown
    code, shown = decube.on_a_terminal("migrate", *sides, typed="\n", after="Press Enter")
    assert code == 0
    assert f"clients can use {target} now" in shown
    assert f"300 keys were equal at the switch. Move all clients and stop {source} soon" in shown


async def test_a_repeated_command_says_how_far_the_migration_is(
    fresh_etcd: Callable[[], str], fresh_decube: Callable[[], str]
) -> None:
    """A whole copy was "a part", and a finished migration was told to use an empty target."""
    source = fresh_etcd()
    await fill(source, 300)
    command = ("migrate", "--from", source, "--to", fresh_decube())
    copy, dry_run, switch, repeated = (
        decube(*command, option) for option in ("--copy-only", "--dry-run", "--yes", "--yes")
    )
    assert (copy.returncode, switch.returncode, repeated.returncode) == (0, 0, 5)
    assert "has a copy from an earlier start" in dry_run.stdout
    assert "nothing was changed" in dry_run.stderr
    assert "the source has already been migrated" in repeated.stderr


@pytest.fixture
def closed() -> Iterator[str]:
    """Return an address of this test that refuses connections."""
    with socket.socket() as bound:
        bound.bind(("127.0.0.1", 0))
        yield "{}:{}".format(*bound.getsockname())


def test_a_script_must_confirm_the_switch(closed: str) -> None:
    done = decube("migrate", "--from", closed, "--to", closed)
    assert done.returncode == 2
    assert "--yes is required to switch without a terminal" in done.stderr


def test_an_unreachable_source_is_named(closed: str) -> None:
    done = decube("migrate", "--from", closed, "--to", closed, "--dry-run")
    assert done.returncode == 7
    assert "is --from the address of an etcd" in done.stderr


async def test_the_revision_of_a_restored_store_gets_a_warning(target: str, tmp_path: Path) -> None:
    """The command promised minutes, and would have written for days. Then it rejected that."""
    async with embedded() as lost:
        await lost.txn(Txn(success=(Put(b"a", b"v"),)))
        async with lost.dump() as dump:
            pieces = [piece async for piece in dump]
    restore_offline(pieces, EmbeddedOptions(log_dir=tmp_path / "restored"))
    async with embedded(tmp_path / "restored") as restored, serving(restored) as source:
        async with Migrating.start(source, target, "--dry-run") as migrating:
            code, message = await migrating.ended()
        assert code == 0
        assert "hours of CPU time" in message
        assert "--without-revision" in message
        command = ("migrate", "--from", source, "--to", target, "--copy-only")
        code, shown = await asyncio.to_thread(
            decube.on_a_terminal, *command, typed="\x03", after="start nevertheless"
        )
        assert (code, await contents(target)) == (130, {}), shown
        async with (
            embedded() as other,
            serving(other) as address,
            Migrating.start(source, address, "--yes"),
            asyncio.timeout(60),
        ):
            while (await other.range(COUNT)).revision < 100:  # noqa: ASYNC110 - another process
                await asyncio.sleep(0.05)
        async with Migrating.start(source, target, "--yes", "--without-revision") as migrating:
            await migrating.finished()
    assert await contents(target) == {b"a": (b"v", 0)}
