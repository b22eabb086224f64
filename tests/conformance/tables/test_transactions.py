"""Transactions happen completely or not at all, as if they ran one after the other."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable

import pytest

from decube.db import (
    AlreadyExists,
    AutoIncrement,
    Conflict,
    Database,
    Indexed,
    PrimaryKey,
    Table,
    Transaction,
    Unique,
    field,
)
from decube.kit.errors import Closed

OpenClient = Callable[[], Database]


class Account(Table):
    name: PrimaryKey[str]
    balance: int = 0
    owner: Indexed[str] = ""


class Job(Table):
    id: AutoIncrement = 0
    state: Indexed[str] = "waiting"
    slot: Unique[int | None] = None


class FailedError(Exception):
    pass


async def transfer(tx: Transaction, source: str, target: str, amount: int) -> None:
    for name, change in ((source, -amount), (target, amount)):
        account = await tx.get(Account, name)
        assert account is not None
        account.balance += change
        await tx.update(account)


async def test_an_exception_rolls_everything_back(db: Database) -> None:
    await db.insert(Account(name="a", balance=5))

    async def fail(tx: Transaction) -> None:
        await tx.insert(Account(name="b"))
        await tx.delete(Account, "a")
        raise FailedError

    with pytest.raises(FailedError):
        await db.retry(fail)
    assert await db.select(Account).all() == [Account(name="a", balance=5)]


async def test_a_transaction_sees_its_own_changes(db: Database) -> None:
    await db.insert_many([Account(name="a", balance=1), Account(name="b", balance=2)])
    async with db.transaction() as tx:
        await tx.update(Account(name="a", balance=9))
        await tx.delete(Account, "b")
        await tx.insert(Account(name="c", balance=3))
        assert await tx.get(Account, "b") is None
        richest = tx.select(Account).order_by(field(Account.balance).descending())
        assert [account.name for account in await richest.all()] == ["a", "c"]
        assert await tx.select(Account).where(Account.balance < 9).count() == 1
        with pytest.raises(AlreadyExists):
            await tx.insert(Account(name="c"))
        await tx.insert(Account(name="b"))
    assert await db.select(Account).count() == 3


async def test_changing_a_row_that_was_read_does_not_change_the_table(db: Database) -> None:
    await db.insert(Account(name="a", owner="me"))
    async with db.transaction() as tx:
        account = await tx.get(Account, "a")
        assert account is not None
        account.owner = "you"
        assert (await tx.select(Account).one()).owner == "me"
        await tx.update(account)
    assert await db.select(Account).where(Account.owner == "me").all() == []
    assert await db.select(Account).where(Account.owner == "you").count() == 1


async def test_unique_values_move_between_rows(db: Database) -> None:
    await db.insert_many([Job(slot=1), Job(slot=2)])
    async with db.transaction() as tx:
        await tx.update(Job(id=1, slot=2))
        await tx.update(Job(id=2, slot=1))
    assert (await db.select(Job).where(Job.slot == 1).one()).id == 2

    async def collide(tx: Transaction) -> None:
        await tx.update(Job(id=1, slot=7))
        await tx.update(Job(id=2, slot=7))

    with pytest.raises(AlreadyExists, match="slot 7"):
        await db.retry(collide)


@pytest.mark.parametrize(
    "change",
    [
        lambda db: db.update(Account(name="a", balance=7)),
        lambda db: db.delete(Account, "a"),
        lambda db: db.insert(Account(name="aa", owner="x")),
    ],
    ids=["update", "delete", "insert"],
)
@pytest.mark.parametrize(
    "read",
    [
        lambda tx: tx.select(Account).all(),
        lambda tx: tx.select(Account).where(Account.owner == "x").all(),
        lambda tx: tx.select(Account).where(Account.owner == "x").count(),
        lambda tx: tx.select(Account).order_by(field(Account.name).descending()).limit(5).all(),
    ],
    ids=["all", "index", "count", "descending"],
)
async def test_a_changed_result_is_a_conflict(
    client: OpenClient,
    read: Callable[[Transaction], Awaitable[object]],
    change: Callable[[Database], Awaitable[object]],
) -> None:
    """The transaction only writes another row, so only what it read can conflict."""
    first, second = client(), client()
    await first.insert_many([Account(name="a", owner="x"), Account(name="b", owner="x")])

    async def work(tx: Transaction) -> None:
        await read(tx)
        await change(second)
        await tx.insert(Account(name="total"))

    with pytest.raises(Conflict, match="retry"):
        await first.retry(work, attempts=1)
    assert await first.get(Account, "total") is None


async def test_an_absent_row_that_appears_is_a_conflict(client: OpenClient) -> None:
    first, second = client(), client()

    async def work(tx: Transaction) -> None:
        assert await tx.get(Account, "a") is None
        await second.insert(Account(name="a"))
        await tx.insert(Account(name="a"))

    with pytest.raises(Conflict):
        await first.retry(work, attempts=1)


async def test_reads_are_of_one_revision(client: OpenClient) -> None:
    first, second = client(), client()
    await first.insert_many([Account(name="a", balance=1), Account(name="b", balance=1)])
    async with first.transaction() as tx:
        one = await tx.get(Account, "a")
        await second.update(Account(name="b", balance=2))
        assert one is not None
        assert [each.balance for each in await tx.select(Account).all()] == [1, 1]


async def test_other_rows_do_not_conflict(client: OpenClient) -> None:
    first, second = client(), client()
    await first.insert_many([Job(), Job(), Job(state="done")])
    async with first.transaction() as tx:
        job = await tx.select(Job).where(Job.state == "waiting").first()
        assert job is not None
        await second.update(Job(id=2, state="waiting", slot=4))
        await second.insert(Job(state="done"))
        await tx.update(Job(id=job.id, state="running"))
    assert await first.select(Job).where(Job.state == "running").count() == 1


async def test_transfers_of_many_clients_keep_the_sum(client: OpenClient) -> None:
    clients = [client() for _ in range(4)]
    names = ["a", "b", "c"]
    await clients[0].insert_many(Account(name=name, balance=100) for name in names)

    async def work(db: Database, number: int) -> None:
        for turn in range(10):
            source, target = names[(number + turn) % 3], names[(number + 2 * turn + 1) % 3]
            if source != target:
                await db.retry(lambda tx, s=source, t=target: transfer(tx, s, t, 7), attempts=200)
            rows = await db.select(Account).all()
            assert sum(row.balance for row in rows) == 300

    await asyncio.gather(*(work(db, number) for number, db in enumerate(clients)))


async def test_write_skew_is_prevented(client: OpenClient) -> None:
    """Two transactions each read both rows and change one: snapshot isolation would allow it."""
    first, second = client(), client()
    await first.insert_many([Account(name="a", balance=1), Account(name="b", balance=1)])

    both_have_read = asyncio.Barrier(2)

    async def withdraw(db: Database, name: str) -> None:
        async with db.transaction() as tx:
            rows = await tx.select(Account).all()
            await both_have_read.wait()
            if sum(row.balance for row in rows) > 1:
                await tx.update(Account(name=name, balance=0))

    results = await asyncio.gather(
        withdraw(first, "a"), withdraw(second, "b"), return_exceptions=True
    )
    assert sum(row.balance for row in await first.select(Account).all()) == 1
    assert [type(each) for each in results].count(Conflict) == 1


async def test_retry_gives_up_after_the_last_attempt(client: OpenClient) -> None:
    first, second = client(), client()
    await first.insert(Account(name="a"))
    tries = 0

    async def disturbed(tx: Transaction) -> None:
        nonlocal tries
        tries += 1
        await tx.get(Account, "a")
        await second.update(Account(name="a", balance=tries))
        await tx.update(Account(name="a", balance=-1))

    with pytest.raises(Conflict):
        await first.retry(disturbed, attempts=3)
    assert tries == 3


async def test_a_transaction_that_read_many_rows_can_write(client: OpenClient) -> None:
    first, second = client(), client()
    await first.insert_many(Account(name=f"{number:03}", owner="x") for number in range(200))
    async with first.transaction() as tx:
        assert len(await tx.select(Account).where(Account.owner == "x").all()) == 200
        await tx.update(Account(name="000", balance=1))

    async def work(tx: Transaction) -> None:
        await tx.select(Account).where(Account.owner == "x").all()
        await second.update(Account(name="150", owner="x", balance=3))
        await tx.update(Account(name="000", balance=2))

    with pytest.raises(Conflict):
        await first.retry(work, attempts=1)


async def test_an_ended_transaction_is_rejected(db: Database) -> None:
    async with db.transaction() as tx:
        pass
    with pytest.raises(Closed, match="async with"):
        await tx.get(Account, "a")


async def test_a_unique_value_that_appears_after_the_read_is_retried(db: Database) -> None:
    """Concurrent upserts, and inserts of what a query had not found, raised `AlreadyExists`."""

    async def get_or_create(tx: Transaction) -> Job:
        if found := await tx.select(Job).where(Job.slot == 1).first():
            return found
        await db.insert(Job(slot=1, state="faster"))
        return await tx.insert(Job(slot=1))

    assert (await db.retry(get_or_create)).state == "faster"


async def test_reserved_numbers_that_are_in_use_are_given_up(client: OpenClient) -> None:
    """Each attempt tried only the next number, so inserts failed with `Conflict`."""
    first, second = client(), client()
    await first.insert_many(Job() for _ in range(32))
    await second.insert_many(Job(id=number) for number in range(33, 64))
    assert (await first.insert(Job())).id >= 64
