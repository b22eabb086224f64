"""Changed classes use existing tables: at once, after a migration, or not at all."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import TYPE_CHECKING, Any

import pytest

from decube.db import (
    AlreadyExists,
    AutoIncrement,
    Database,
    Encrypted,
    Indexed,
    MigrationNeeded,
    PrimaryKey,
    Table,
    Unique,
    UpgradeNeeded,
    open_store,
)
from decube.kit.errors import Unavailable
from decube.store.wrappers import DelegatingStore

if TYPE_CHECKING:
    from collections.abc import Awaitable

    from tests.support.store.backends import Scene

    from decube.store.protocol import Store

OpenClient = Callable[[], Database]


class User(Table):
    id: AutoIncrement = 0
    name: str


class WithField(Table, table="user"):
    id: AutoIncrement = 0
    name: str
    age: Indexed[int] = 18


class WithIndex(Table, table="user"):
    id: AutoIncrement = 0
    name: Indexed[str]


class WithUnique(Table, table="user"):
    id: AutoIncrement = 0
    name: Unique[str]


class Narrower(Table, table="user"):
    id: AutoIncrement = 0
    name: int


class Split(Table, table="user", version=2):
    id: AutoIncrement = 0
    first: Indexed[str]
    last: Unique[str]
    secret: Encrypted[str] = ""

    @classmethod
    def migrate(cls, row: dict[str, Any], version: int) -> dict[str, Any]:
        assert version == 1
        first, _, last = row.pop("name").partition(" ")
        return {**row, "first": first, "last": last, "secret": last}


async def fill(db: Database, count: int = 150) -> None:
    await db.insert_many(User(name=f"Ada {number:03}") for number in range(count))


async def test_a_new_field_with_a_default_needs_no_migration(client: OpenClient) -> None:
    older, newer = client(), client()
    await older.insert(User(name="Ada"))
    assert await newer.get(WithField, 1) == WithField(id=1, name="Ada", age=18)
    await newer.insert(WithField(name="Alan", age=41))
    assert await newer.select(WithField).where(WithField.age > 18).count() == 1


async def test_an_older_program_keeps_new_fields_and_their_indexes(client: OpenClient) -> None:
    older, newer = client(), client()
    await older.insert(User(name="first"))
    second = (await newer.insert(WithField(name="second", age=41))).id
    await older.update(User(id=second, name="changed"))
    assert await newer.get(WithField, second) == WithField(id=second, name="changed", age=41)
    await older.insert(User(name="third"))
    await older.delete(User, second)
    adults = newer.select(WithField).where(WithField.age == 18)
    assert [user.name for user in await adults.all()] == ["first", "third"]
    assert await newer.select(WithField).where(WithField.age == 41).count() == 0


async def test_a_new_index_is_built_while_older_programs_write(client: OpenClient) -> None:
    older, newer = client(), client()
    await fill(older)

    async def write() -> None:
        for number in range(1, 150, 7):
            await older.update(User(id=number, name="changed"))
            await older.insert(User(name="new"))

    query = newer.select(WithIndex)
    await asyncio.gather(write(), query.count())
    for name, count in (("changed", 22), ("new", 22), ("Ada 001", 1)):
        found = await query.where(WithIndex.name == name).all()
        assert [row.name for row in found] == [name] * count
    assert (await query.where(WithIndex.name == "new").explain()).field == "name"


async def test_a_unique_index_is_only_built_without_duplicates(client: OpenClient) -> None:
    older, newer = client(), client()
    await older.insert_many([User(name="Ada"), User(name="Ada")])
    with pytest.raises(MigrationNeeded, match="unique value of another row"):
        await newer.select(WithUnique).count()
    await older.delete(User, 2)
    await newer.insert(WithUnique(name="Alan"))
    with pytest.raises(AlreadyExists):
        await older.insert(User(name="Ada"))


async def test_rows_that_do_not_fit_need_a_migration(client: OpenClient) -> None:
    older, newer = client(), client()
    await older.insert(User(name="Ada"))
    with pytest.raises(MigrationNeeded, match=r"Expected `int`, got `str`.*define `migrate`"):
        await newer.select(Narrower).count()
    await older.update(User(id=1, name="Alan"))


async def test_a_new_version_migrates_all_rows(client: OpenClient) -> None:
    older, newer = client(), client()
    await fill(older)
    row = await newer.select(Split).where(Split.last == "007").one()
    assert row == Split(id=8, first="Ada", last="007", secret="007")  # noqa: S106 - a field
    assert await newer.select(Split).where(Split.first == "Ada").count() == 150
    assert (await newer.insert(Split(first="B", last="B"))).id > 150
    with pytest.raises(UpgradeNeeded, match="only knows 1: upgrade it"):
        await older.insert(User(name="late"))


class Lenient(Table, table="lenient"):
    name: PrimaryKey[str]
    balance: Indexed[int] = 0


class Cents(Table, table="lenient", version=2):
    name: PrimaryKey[str]
    cents: int = 0


@pytest.mark.parametrize(
    "read",
    [
        lambda db: db.get(Lenient, "a"),
        lambda db: db.select(Lenient).all(),
        lambda db: db.select(Lenient).where(Lenient.balance == 5).all(),
        lambda db: db.select(Lenient).where(Lenient.balance == 5).count(),
        lambda db: db.retry(lambda tx: tx.select(Lenient).where(Lenient.balance == 5).all()),
    ],
    ids=["key", "all", "index", "count", "transaction"],
)
async def test_an_older_program_does_not_misread_migrated_rows(
    client: OpenClient, read: Callable[[Database], Awaitable[object]]
) -> None:
    """The older class could read the new rows, with a balance of 0."""
    older, newer = client(), client()
    await older.insert(Lenient(name="a", balance=5))
    assert await newer.get(Cents, "a") == Cents(name="a")
    with pytest.raises(UpgradeNeeded):
        await read(older)


async def test_several_programs_migrate_together(client: OpenClient) -> None:
    await fill(client())
    counts = await asyncio.gather(*(client().select(Split).count() for _ in range(3)))
    assert counts == [150] * 3


class FailingStore(DelegatingStore):
    """Fails at the last of a number of writes, before or after it was executed, and then always."""

    def __init__(self, store: Store, writes: int, *, is_executed: bool) -> None:
        super().__init__(store)
        self.writes = writes
        self.is_executed = is_executed

    async def _call[T](self, operation: str, call: Callable[[Store], Awaitable[T]]) -> T:
        self.writes -= operation == "txn"
        if self.writes <= 0:
            if self.writes == 0 and self.is_executed:
                await call(self._store)
            raise Unavailable("the process was killed")
        return await call(self._store)


@pytest.mark.parametrize("is_executed", [True, False])
@pytest.mark.parametrize("table", [WithIndex, Split])
async def test_an_interrupted_migration_is_continued(
    scene: Scene, table: type[Table], *, is_executed: bool
) -> None:
    """Each write of the migration is the last one of a process once."""
    namespace = f"killed-{table.__name__.lower()}-{is_executed}".lower()
    db = open_store(scene.store, namespace=namespace, secrets=["x" * 32])
    await db.drop(table)
    await fill(db, 12)
    for writes in range(60):
        store = FailingStore(scene.store, writes % 6 + 1, is_executed=is_executed)
        try:
            async with open_store(store, namespace=namespace, secrets=["x" * 32]) as killed:
                await killed.select(table).count()
        except Unavailable:
            continue
        break
    else:
        pytest.fail("the migration did not end")
    names = {WithIndex: "name", Split: "last"}
    for number in range(12):
        name = f"{number:03}" if table is Split else f"Ada {number:03}"
        query = db.select(table).where(getattr(table, names[table]) == name)
        assert (await query.explain()).field == names[table]
        assert await query.count() == 1
        assert len(await query.all()) == 1


async def test_a_failing_migration_changes_nothing(client: OpenClient) -> None:
    class Failing(Table, table="user", version=2):
        id: AutoIncrement = 0
        name: str

        @classmethod
        def migrate(cls, row: dict[str, Any], version: int) -> dict[str, Any]:  # noqa: ARG003
            return {"id": row["id"], "name": None if row["id"] == 9 else "changed"}

    older, newer = client(), client()
    await fill(older, 10)
    with pytest.raises(MigrationNeeded, match="Expected `str`, got `null`"):
        await newer.select(Failing).count()
    assert (await older.insert(User(name="still works"))).id == 11


async def test_a_changed_index_needs_a_version(client: OpenClient) -> None:
    class Encrypting(Table, table="user"):
        id: AutoIncrement = 0
        name: Encrypted[str]

    older, newer = client(), client()
    await older.insert(WithIndex(name="Ada"))
    with pytest.raises(MigrationNeeded, match=r"index of WithUnique\.name"):
        await newer.select(WithUnique).count()
    with pytest.raises(MigrationNeeded, match="encrypted"):
        await newer.select(Encrypting).count()


class Key(Table, table="keys"):
    name: PrimaryKey[str]


async def test_an_unread_table_is_empty(db: Database) -> None:
    assert await db.select(Key).all() == []


async def test_rows_take_each_others_unique_values_in_a_migration(db: Database) -> None:
    """The dry run passed, the migration stopped, and neither version could write the table."""

    class Shifted(Table, table="user", version=2):
        id: AutoIncrement = 0
        name: Unique[str]

        @classmethod
        def migrate(cls, row: dict[str, Any], version: int) -> dict[str, Any]:
            del version
            return {**row, "name": str(int(row["name"]) + 1)}

    users = await db.insert_many(WithUnique(name=str(number)) for number in range(10))
    for number, user in enumerate(users, start=1):
        assert (await db.select(Shifted).where(Shifted.name == str(number)).one()).id == user.id
    await db.insert(Shifted(name="0"))


async def test_a_removed_field_does_not_lose_its_encryption(db: Database) -> None:
    """The migration kept it as an unknown field, in plain text."""

    class Without(Table, table="user", version=3):
        id: AutoIncrement = 0

    row = await db.insert(Split(first="Ada", last="King", secret="x"))  # noqa: S106 - a test
    with pytest.raises(MigrationNeeded, match="keep secret without encryption"):
        await db.get(Without, row.id)
    assert await db.update(row) == row


async def test_another_default_of_an_indexed_field_needs_a_version(db: Database) -> None:
    """Queries missed the rows without the field, and counted them after their deletion."""

    class Changed(Table, table="user"):
        id: AutoIncrement = 0
        age: Indexed[int] = 21

    class Raised(Table, table="user", version=2):
        id: AutoIncrement = 0
        age: Indexed[int] = 21

    await db.insert(User(name="Ada"))
    await db.get(WithField, 1)
    with pytest.raises(MigrationNeeded, match="former default of age"):
        await db.get(Changed, 1)
    assert await db.select(Raised).where(Raised.age <= 21).count() == 1
    assert await db.select(Raised).where(Raised.age == 21).count() == 1


async def test_another_field_cannot_become_the_primary_key(db: Database) -> None:
    """`get` missed the stored rows, and `upsert` stored them twice."""

    class ByName(Table, table="user"):
        id: int = 0
        name: PrimaryKey[str]

    await db.insert(User(name="Ada"))
    with pytest.raises(MigrationNeeded, match="primary key of ByName is id"):
        await db.get(ByName, "Ada")
