"""Rows are stored, read, changed and deleted, with every type of field."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from datetime import UTC, date, datetime, timedelta, timezone
from decimal import Decimal
from enum import Enum
from uuid import UUID

import msgspec
import pytest

from decube.db import (
    AlreadyExists,
    AutoIncrement,
    Database,
    Encrypted,
    Indexed,
    Invalid,
    NotFound,
    PrimaryKey,
    Required,
    Table,
    TooManyOperations,
    Unique,
)

OpenClient = Callable[[], Database]


class User(Table):
    id: AutoIncrement = 0
    email: Unique[str]
    name: Indexed[Required[str]]
    age: int | None = None


class Colour(Enum):
    RED = "red"


class Address(msgspec.Struct):
    city: str
    lines: tuple[str, ...] = ()


class Everything(Table):
    key: PrimaryKey[str]
    text: Indexed[str] = ""
    number: Indexed[int] = 0
    share: Indexed[float] = 0.0
    on: Indexed[bool] = False
    content: Indexed[bytes] = b""
    moment: Indexed[datetime | None] = None
    day: Indexed[date] = date(2026, 1, 1)
    price: Indexed[Decimal] = Decimal(0)
    identity: Indexed[UUID | None] = None
    colour: Indexed[Colour] = Colour.RED
    tags: tuple[str, ...] = ()
    sizes: dict[str, int] = msgspec.field(default_factory=dict)
    address: Address | None = None
    secret: Encrypted[str | None] = None


HOSTILE = [
    "",
    "\0",
    "a\0b\0\xff\x01",
    "/",
    "../..",
    "%00",
    "'; drop table",
    "\u202egnp\u202c",
    "\U0010ffff",
    "ß\u0301",
    '{"a":1}',
    "\n",
    "x" * 5000,
]


def everything(key: str, text: str) -> Everything:
    return Everything(
        key=key,
        text=text,
        number=-(10**30),
        share=-0.5,
        on=True,
        content=text.encode() + b"\0\xff",
        moment=datetime(1, 1, 1, tzinfo=timezone(timedelta(hours=14))),
        day=date.max,
        price=Decimal("-12.340"),
        identity=UUID(int=7),
        tags=(text,),
        sizes={text: 1},
        address=Address(text, (text, text)),
        secret=text,
    )


async def test_a_row_is_numbered_and_read(db: Database) -> None:
    ada = await db.insert(User(email="ada@example.com", name="Ada"))
    alan = await db.insert(User(email="alan@example.com", name="Alan", age=41))
    assert (ada.id, alan.id) == (1, 2)
    assert await db.get(User, 2) == alan
    assert await db.get(User, 3) is None


async def test_any_text_is_stored_and_found_in_every_field(db: Database, backend: str) -> None:
    # The key of an index has the text twice, and the front end's keys have at most 4,000 bytes.
    has_front_end = backend in ("remote-postgres", "remote-tikv")
    texts = [text[:1900] for text in HOSTILE] if has_front_end else HOSTILE
    await db.insert_many(everything(text, text) for text in texts)
    for text in texts:
        row = everything(text, text)
        assert await db.get(Everything, text) == row
        for condition in (
            Everything.key == text,
            Everything.text == text,
            Everything.content == row.content,
            Everything.secret == text,
        ):
            assert await db.select(Everything).where(condition).all() == [row]


async def test_a_second_row_with_the_same_key_or_unique_value_is_rejected(db: Database) -> None:
    await db.insert(User(id=5, email="a@example.com", name="A"))
    with pytest.raises(AlreadyExists, match="id 5"):
        await db.insert(User(id=5, email="b@example.com", name="B"))
    with pytest.raises(AlreadyExists, match=r"email 'a@example\.com'"):
        await db.insert(User(email="a@example.com", name="B"))
    assert await db.select(User).count() == 1


async def test_invalid_rows_are_rejected_and_change_nothing(db: Database) -> None:
    wrong = [
        (User(email="a", name=""), r"User\.name is required"),
        (User(email="a", name="A", age="old"), r"Expected `int \| null`, got `str` - at `\$.age`"),  # type: ignore[arg-type]
        (User(email="a\ud800", name="A"), "surrogates"),
        (User(id="1", email="a", name="A"), "Expected `int`"),  # type: ignore[arg-type]
        (Everything(key="a", share=float("nan")), "float"),
        (Everything(key="a", address=3), "object"),  # type: ignore[arg-type]
    ]
    for row, message in wrong:
        with pytest.raises(Invalid, match=message):
            await db.insert(row)
    assert await db.select(User).count() == await db.select(Everything).count() == 0


async def test_an_update_moves_the_row_in_its_indexes(db: Database) -> None:
    ada = await db.insert(User(email="ada@example.com", name="Ada"))
    await db.update(msgspec.structs.replace(ada, email="new@example.com", name="Countess"))
    assert await db.select(User).where(User.name == "Ada").all() == []
    assert (await db.select(User).where(User.name == "Countess").one()).id == ada.id
    await db.insert(User(email="ada@example.com", name="Another"))


async def test_only_existing_rows_are_updated(db: Database) -> None:
    with pytest.raises(NotFound, match="User 9 does not exist"):
        await db.update(User(id=9, email="a", name="A"))
    assert (await db.upsert(User(id=9, email="a", name="A"))).id == 9
    assert (await db.upsert(User(id=9, email="a", name="B"))).name == "B"
    assert (await db.upsert(User(email="c", name="C"))).id == 10


async def test_a_deleted_row_leaves_no_keys(db: Database) -> None:
    ada = await db.insert(User(email="ada@example.com", name="Ada"))
    assert await db.delete(User, ada.id)
    assert not await db.delete(User, ada.id)
    await db.insert(User(email="ada@example.com", name="Ada"))


async def test_a_dropped_table_is_empty_and_counts_from_1(db: Database, client: OpenClient) -> None:
    other = client()
    await other.insert(User(email="a", name="A"))
    assert await db.drop(User)
    assert not await db.drop(User)
    assert (await other.insert(User(email="a", name="A"))).id == 1


async def test_clients_that_insert_together_get_different_numbers(client: OpenClient) -> None:
    clients = [client() for _ in range(4)]
    rows = await asyncio.gather(
        *(
            each.insert(User(email=f"{number}-{turn}", name="A"))
            for number, each in enumerate(clients)
            for turn in range(25)
        )
    )
    assert len({row.id for row in rows}) == 100


async def test_chosen_numbers_are_not_given_again(client: OpenClient) -> None:
    first, second = client(), client()
    await first.insert(User(email="a", name="A"))
    await second.insert(User(id=3, email="b", name="B"))
    await second.insert(User(id=1000, email="c", name="C"))
    for turn in range(10):
        await first.insert(User(email=f"first {turn}", name="A"))
        await second.insert(User(email=f"second {turn}", name="A"))
    assert await first.select(User).count() == 23


async def test_many_rows_are_inserted_in_batches(db: Database) -> None:
    rows = await db.insert_many(User(email=str(number), name="A") for number in range(300))
    assert [row.id for row in rows] == list(range(1, 301))
    assert await db.select(User).count() == 300


async def test_a_transaction_that_is_too_large_changes_nothing(db: Database) -> None:
    with pytest.raises(TooManyOperations, match="divide it"):
        async with db.transaction() as tx:
            await tx.insert_many(User(email=str(number), name="A") for number in range(100))
    assert await db.select(User).count() == 0


async def test_large_rows_are_inserted_one_by_one(db: Database) -> None:
    text = "x" * 400_000
    rows = await db.insert_many(Everything(key=str(number), tags=(text,)) for number in range(8))
    assert await db.select(Everything).all() == rows


async def test_times_are_stored_with_their_zone(db: Database) -> None:
    row = Everything(key="a", moment=datetime(2026, 5, 1, 12, tzinfo=UTC))
    assert await db.insert(row) == row
    same = datetime(2026, 5, 1, 14, tzinfo=timezone(timedelta(hours=2)))
    assert await db.select(Everything).where(Everything.moment == same).all() == [row]


async def test_a_dictionary_can_have_the_key_of_the_version(db: Database) -> None:
    """The row could be neither read nor deleted, and queries of its table failed."""

    class Device(Table):
        name: PrimaryKey[str]
        state: dict[str, int]

    device = await db.insert(Device(name="a", state={"volts": 5, "$version": 4}))
    assert await db.select(Device).all() == [device]
