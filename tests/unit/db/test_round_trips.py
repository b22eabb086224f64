"""Operations on many rows wait for few round trips to a remote store."""

from __future__ import annotations

from contextlib import asynccontextmanager
from typing import TYPE_CHECKING

from tests.support.store.backends import embedded, remote, serving
from tests.support.store.round_trips import RoundTripCounter

from decube.db import AutoIncrement, Database, Indexed, Table, open_store

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

ROWS = 2000


class Visit(Table):
    id: AutoIncrement = 0
    page: Indexed[str]


@asynccontextmanager
async def visits(count: int) -> AsyncIterator[tuple[RoundTripCounter, Database, list[Visit]]]:
    async with embedded() as served, serving(served) as address, remote(address) as store:
        counter = RoundTripCounter(store)
        db = open_store(counter)
        yield counter, db, await db.insert_many(Visit(page="home") for _ in range(count))


async def test_many_rows_reserve_their_keys_together() -> None:
    """The reserved blocks grew from one key, with two round trips for each."""
    async with visits(1) as (store, db, _):
        with store.at_most(4):
            rows = await db.insert_many(Visit(page="home") for _ in range(64))
        assert [row.id for row in rows] == list(range(2, 66))


async def test_all_rows_of_an_index_are_read_concurrently() -> None:
    async with visits(ROWS) as (store, db, rows):
        with store.at_most(12):
            assert await db.select(Visit).where(Visit.page == "home").all() == rows


async def test_iteration_has_small_pages_because_rows_can_be_large() -> None:
    async with visits(500) as (_, db, _):
        query = db.select(Visit).where(Visit.page == "home")
        assert {len(page) async for page in query.pages()} == {100}
