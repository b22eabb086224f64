"""Typed rows: compare-and-swap, the rule for damage, and what a later release has written."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING

import msgspec
import pytest
from msgspec.structs import replace
from tests.support.store.backends import embedded

from decube.daemon.problems.rows import find_row_problems
from decube.kit.errors import NotFound, Unavailable
from decube.objects.codec import UnreadableRows
from decube.store.table import RowDamaged, RowOfLaterKind, Table, commit
from decube.store.types import KeyRange, Put, RangeRequest, Txn
from decube.store.wrappers import DelegatingStore

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from decube.store.protocol import Store
    from decube.store.types import TxnResult


class Toy(msgspec.Struct, frozen=True):
    name: str


class Cat(msgspec.Struct, frozen=True, tag_field="kind", tag=True, omit_defaults=True):
    age: int = 0
    toys: tuple[Toy, ...] = ()
    beds: dict[str, Toy] = {}


class Dog(msgspec.Struct, frozen=True, tag_field="kind", tag=True):
    age: int = 0


PETS = Table[Cat | Dog](b"/decube/pets/", Cat | Dog, "pets")
TOM, REX = PETS.row("tom"), PETS.row("rex")
DAMAGE = [b"", b"\xff", b"null", b"{}", b'{"kind":1}', b'{"kind":"Cat","age":"x"}', b"[" * 100_000]


@pytest.fixture
async def store() -> AsyncIterator[Store]:
    async with embedded() as opened:
        yield opened


def older(pet: Cat | Dog) -> Cat | Dog:
    return replace(pet, age=pet.age + 1)


async def plant(store: Store, content: bytes, key: bytes = TOM.key) -> None:
    await store.txn(Txn(success=(Put(key, content),)))


async def content_of_tom(store: Store) -> bytes:
    return (await store.range(RangeRequest(range=KeyRange(TOM.key)))).kvs[0].value


async def test_a_row_is_created_once_updated_and_deleted(store: Store) -> None:
    assert await TOM.get(store) is None
    with pytest.raises(NotFound):
        await TOM.update(store, older)
    assert await TOM.create(store, Cat(1))
    assert not await TOM.create(store, Cat(7))
    assert await TOM.update(store, older) == Cat(2)
    assert await content_of_tom(store) == b'{"kind":"Cat","age":2}'
    assert await TOM.delete(store)
    assert not await TOM.delete(store)


async def test_concurrent_updates_lose_nothing(store: Store) -> None:
    await asyncio.gather(*(TOM.update(store, older, default=Cat()) for _ in range(8)))
    assert await TOM.get(store) == Cat(8)


async def test_an_update_gives_up_after_many_conflicts(store: Store) -> None:
    class Contended(DelegatingStore):
        async def txn(self, request: Txn) -> TxnResult:
            await TOM.overwrite(store, Cat())
            return await store.txn(request)

    with pytest.raises(Unavailable, match="changes too often"):
        await TOM.update(Contended(store), older, default=Cat())


async def test_an_update_keeps_the_lease_and_skips_an_unchanged_value(store: Store) -> None:
    lease = await store.lease_grant(60)
    await TOM.create(store, Cat(), lease=lease.id)
    before = await TOM.read(store)
    await TOM.update(store, lambda pet: pet)
    assert await TOM.read(store) == before
    await TOM.update(store, older)
    await store.lease_revoke(lease.id)
    assert not await TOM.exists(store)


async def test_a_commit_writes_all_rows_or_none(store: Store) -> None:
    await TOM.create(store, Cat())
    stale = await TOM.read(store)
    await TOM.update(store, older)
    fresh = await TOM.read(store)
    assert stale
    assert fresh
    assert not await commit(store, TOM.deleting(stale), REX.creating(Dog()))
    assert (await PETS.list(store)).readable == {"tom": Cat(1)}
    assert await commit(store, TOM.deleting(fresh), REX.creating(Dog()))
    assert (await PETS.list(store)).readable == {"rex": Dog()}


async def test_a_list_has_all_pages_of_a_prefix(store: Store) -> None:
    names = [f"a/{number:02}" for number in range(30)]
    await commit(store, *(PETS.row(name).creating(Dog()) for name in (*names, "b/1")))
    assert list((await PETS.list(store, "a/")).rows) == names


@pytest.mark.parametrize("content", DAMAGE, ids=lambda content: repr(content[:24]))
async def test_a_damaged_row_is_not_absent_and_stays(store: Store, content: bytes) -> None:
    await plant(store, content)
    await REX.create(store, Dog())
    for call in (TOM.get, TOM.delete, lambda s: TOM.update(s, older, default=Cat())):
        with pytest.raises(RowDamaged, match="/decube/pets/tom"):
            await call(store)
    assert not await TOM.create(store, Cat())
    listing = await PETS.list(store)
    assert (listing.readable, list(listing.damaged)) == ({"rex": Dog()}, ["tom"])
    assert listing.names == {"tom", "rex"}
    assert await content_of_tom(store) == content


async def test_damage_is_a_problem_until_it_is_repaired(store: Store) -> None:
    await plant(store, b"{", PETS.prefix + b"\xff")
    ((name, damage),) = (await PETS.list(store)).damaged.items()
    (problem,) = await find_row_problems(store, UnreadableRows())
    assert problem.message == "this server cannot read some rows of pets"
    assert await commit(store, PETS.row(name).replacing(damage, Cat()))
    assert await find_row_problems(store, UnreadableRows()) == []


async def test_only_an_explicit_order_replaces_or_deletes_damage(store: Store) -> None:
    await plant(store, b"{")
    assert await TOM.update(store, lambda pet: pet, default=Cat(), repairs=True) == Cat()
    assert await TOM.get(store) == Cat()
    await plant(store, b"{")
    assert await TOM.discard(store)
    assert not await TOM.discard(store)


async def test_a_later_kind_is_neither_damaged_nor_absent(store: Store) -> None:
    fish = PETS.row("wanda")
    await plant(store, b'{"kind":"Fish"}', fish.key)
    with pytest.raises(RowOfLaterKind):
        await fish.delete(store)
    listing = await PETS.list(store)
    assert (listing.rows, listing.damaged, listing.names) == ({}, {}, {"wanda"})
    assert await find_row_problems(store, UnreadableRows()) == []


async def test_unknown_fields_survive_an_update(store: Store) -> None:
    ball, rope = {"name": "ball", "size": 3}, {"name": "rope", "size": 9}
    beds = {"day": ball, "night": rope}
    stored = {"kind": "Cat", "age": 1, "chip": [7], "toys": [rope, ball], "beds": beds}
    await plant(store, msgspec.json.encode(stored))
    await TOM.update(store, lambda _: Cat(0, (Toy("rope"), Toy("ball")), {"day": Toy("box")}))
    assert msgspec.json.decode(await content_of_tom(store)) == {
        "kind": "Cat",
        "chip": [7],
        "toys": [rope, ball],
        "beds": {"day": {"name": "box", "size": 3}},
    }
