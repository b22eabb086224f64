"""Queries filter, sort and count rows, with an index where one fits."""

from __future__ import annotations

from typing import TYPE_CHECKING

import msgspec
import pytest

from decube.db import (
    Database,
    Indexed,
    Invalid,
    NotFound,
    PrimaryKey,
    Table,
    Unique,
    field,
    not_,
    open_store,
)
from decube.store.wrappers import DelegatingStore

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from tests.support.store.backends import Scene

    from decube.db import Select
    from decube.store.protocol import Store


class City(Table):
    name: PrimaryKey[str]
    country: Indexed[str]
    code: Unique[int | None] = None
    people: Indexed[int | None] = None
    rivers: list[str] = msgspec.field(default_factory=list)
    is_capital: bool = False


CITIES = [
    City(name="Paris", country="FR", code=1, people=2_100, rivers=["Seine"], is_capital=True),
    City(name="Lyon", country="FR", code=2, people=520, rivers=["Rhône", "Saône"]),
    City(name="Bonn", country="DE", people=330, rivers=["Rhine"]),
    City(name="Berlin", country="DE", code=4, people=3_700, is_capital=True),
    City(name="Atlantis", country=""),
]


@pytest.fixture
async def cities(db: Database) -> Select[City]:
    await db.insert_many(CITIES)
    return db.select(City)


@pytest.mark.parametrize(
    ("condition", "names", "by"),
    [
        (City.name == "Lyon", "Lyon", "name"),
        (field(City.name).in_(["Lyon", "Bonn", "Rome"]), "Bonn Lyon", "name"),
        (City.name < "Bonn", "Atlantis Berlin", "name"),
        (City.name <= "Bonn", "Atlantis Berlin Bonn", "name"),
        (City.name > "Bonn", "Lyon Paris", "name"),
        (City.name >= "Bonn", "Bonn Lyon Paris", "name"),
        (field(City.name).startswith("B"), "Berlin Bonn", "name"),
        (City.country == "DE", "Berlin Bonn", "country"),
        (City.country != "DE", "Atlantis Lyon Paris", None),
        (City.code == 2, "Lyon", "code"),
        (City.code == None, "Atlantis Bonn", "code"),  # noqa: E711 - a query
        (field(City.people) > 520, "Berlin Paris", "people"),
        (field(City.people) <= 520, "Bonn Lyon", "people"),
        ((field(City.people) >= 500) & (field(City.people) < 3_700), "Lyon Paris", "people"),
        ((field(City.people) > 600) & (field(City.people) < 500), "", "people"),
        (field(City.rivers).contains("Rhine"), "Bonn", None),
        (field(City.name).contains("on"), "Bonn Lyon", None),
        (City.is_capital, "Berlin Paris", None),
        (not_(City.is_capital) & (City.country == "FR"), "Lyon", "country"),
        ((City.country == "FR") | (City.code == 4), "Berlin Lyon Paris", None),
        (field(City.country).in_([]), "", "country"),
    ],
)
async def test_a_filter_selects_rows(
    cities: Select[City],
    condition: bool,  # noqa: FBT001 - what type checkers see
    names: str,
    by: str | None,
) -> None:
    query = cities.where(condition)
    assert sorted(city.name for city in await query.all()) == names.split()
    assert await query.count() == len(names.split())
    assert (await query.explain()).field == by


async def test_rows_are_sorted_by_several_fields(cities: Select[City]) -> None:
    async def names(query: Select[City]) -> str:
        return " ".join([city.name async for city in query])

    people = field(City.people)
    assert await names(cities.order_by(City.name)) == "Atlantis Berlin Bonn Lyon Paris"
    assert await names(cities.order_by(field(City.name).descending()).limit(2)) == "Paris Lyon"
    assert await names(cities.order_by(City.people)) == "Atlantis Bonn Lyon Paris Berlin"
    assert await names(cities.order_by(people.descending()).limit(2)) == "Berlin Paris"
    assert await names(cities.order_by(City.people).skip(1).limit(2)) == "Bonn Lyon"
    assert await names(cities.order_by(field(City.country).descending(), City.people)) == (
        "Lyon Paris Bonn Berlin Atlantis"
    )
    # Equal values are in the order of the primary key, in the same direction.
    assert await names(cities.order_by(field(City.code).descending()).limit(9)) == (
        "Berlin Lyon Paris Bonn Atlantis"
    )


async def test_an_index_gives_the_order_of_a_limited_query(cities: Select[City]) -> None:
    assert str(await cities.order_by(City.people).limit(1).explain()) == "rows by people"
    assert str(await cities.order_by(City.people).explain()) == "all rows, sorted in memory"
    assert str(await cities.order_by(City.name).explain()) == "all rows"


async def test_one_row_is_expected(cities: Select[City]) -> None:
    assert (await cities.where(City.country == "FR", City.code == 1).one()).name == "Paris"
    assert await cities.where(City.country == "IT").first() is None
    with pytest.raises(NotFound, match="no such City"):
        await cities.where(City.country == "IT").one()
    with pytest.raises(Invalid, match="more than one such City"):
        await cities.where(City.country == "FR").one()
    assert await cities.limit(0).all() == []


async def test_wrong_conditions_are_rejected(cities: Select[City]) -> None:
    class Other(Table):
        name: PrimaryKey[str]

    wrong = [
        (City.name == 3, "Expected `str`, got `int`"),  # type: ignore[comparison-overlap]
        (Other.name == "a", "is not a field of City"),
        (field(City.rivers) > ["a"], "has no order"),
        (field(City.people).startswith("a"), "needs a string"),
    ]
    for condition, message in wrong:
        with pytest.raises(Invalid, match=message):
            await cities.where(condition).all()
    with pytest.raises(Invalid, match="is not a condition"):
        cities.where(CITIES[0].is_capital)
    with pytest.raises(Invalid, match="has no order"):
        cities.order_by(City.rivers)
    with pytest.raises(Invalid, match="takes a list"):
        field(City.name).in_("Bonn")
    with pytest.raises(TypeError, match="no truth value"):
        cities.where(City.name > "A" and City.name < "B")


async def test_rows_of_a_query_are_changed(cities: Select[City]) -> None:
    french = cities.where(City.country == "FR")
    assert await french.update(country="EU", is_capital=False) == 2
    assert await french.count() == 0
    assert await cities.where(City.country == "EU", City.is_capital).count() == 0
    assert await cities.where(City.country == "EU").delete() == 2
    assert await cities.count() == 3
    with pytest.raises(Invalid, match="not a field that can be changed"):
        await cities.update(name="X")


class CountingStore(DelegatingStore):
    """Counts the requests."""

    requests = 0

    async def _call[T](self, operation: str, call: Callable[[Store], Awaitable[T]]) -> T:  # noqa: ARG002
        self.requests += 1
        return await call(self._store)


async def test_the_newest_rows_are_found_without_reading_the_others(scene: Scene) -> None:
    store = CountingStore(scene.store)
    db = open_store(store, namespace="newest")
    await db.drop(City)
    await db.insert_many(
        City(name=f"{number:05}", country="", people=number % 990) for number in range(3000)
    )
    newest = db.select(City).order_by(field(City.name).descending())
    largest = db.select(City).order_by(field(City.people).descending())
    for query, expected in ((newest, "02999 02998 02997"), (largest, "02969 01979 00989")):
        store.requests = 0
        assert [city.name for city in await query.limit(3).all()] == expected.split()
        assert store.requests < 60


async def test_a_large_table_is_read_at_one_revision_in_few_requests(scene: Scene) -> None:
    store = CountingStore(scene.store)
    db = open_store(store, namespace="large")
    await db.drop(City)
    await db.insert_many(
        City(name=f"{number:04}", country="DE" if number % 2 else "FR") for number in range(1000)
    )
    store.requests = 0
    seen = 0
    async for city in db.select(City).where(City.country == "DE"):
        if seen == 0:
            await db.select(City).where(City.country == "DE").limit(400).delete()
            store.requests = 0
        seen += 1
        assert city.country == "DE"
    assert seen == 500
    assert store.requests <= 10


async def test_a_lookup_of_keys_follows_a_descending_order(cities: Select[City]) -> None:
    """It was always ascending, so a limited delete removed the wrong row."""
    name = field(City.name)
    found = (
        await cities.where(name.in_(["Bonn", "Paris", "Lyon"]))
        .order_by(name.descending())
        .limit(2)
        .all()
    )
    assert [city.name for city in found] == ["Paris", "Lyon"]
