"""Encoded values sort as the values do, and none is a prefix of another."""

from __future__ import annotations

from datetime import datetime, timezone
from decimal import Decimal
from typing import Any

from hypothesis import given
from hypothesis import strategies as st

from decube.db.ordering import KEY_ENCODINGS

TEXT = st.text(st.characters(exclude_categories=["Cs"]) | st.sampled_from("\0\1\xff"))
VALUES = {
    "bool": st.booleans(),
    "int": st.integers() | st.integers(-300, 300),
    "float": st.floats(allow_nan=False, allow_infinity=False),
    "str": TEXT,
    "bytes": st.binary() | st.lists(st.sampled_from([0, 1, 255])).map(bytes),
    "datetime": st.datetimes(timezones=st.timezones() | st.just(timezone.utc)),  # noqa: UP017
    "date": st.dates(),
    "time": st.times(),
    "timedelta": st.timedeltas(),
    "Decimal": st.decimals(allow_nan=False)
    | st.tuples(st.integers(-99, 99), st.integers(-5, 5)).map(
        lambda pair: Decimal(pair[0]).scaleb(pair[1])
    ),
    "UUID": st.uuids(),
}
PAIRS = st.sampled_from(sorted(VALUES)).flatmap(
    lambda name: st.tuples(st.just(name), VALUES[name], VALUES[name])
)


@given(PAIRS)
def test_the_order_is_that_of_the_values(case: tuple[str, Any, Any]) -> None:
    name, one, two = case
    kind = KEY_ENCODINGS[name]
    for encode in (kind.encode, kind.entry):
        assert (encode(one) < encode(two)) is (one < two)
        assert (encode(one) == encode(two)) is (one == two)
    first, second = kind.entry(one), kind.entry(two)
    assert first == second or not second.startswith(first)
    assert kind.entry(None) < first


def test_times_without_a_zone_come_first() -> None:
    encode = KEY_ENCODINGS["datetime"].encode
    assert encode(datetime(9999, 1, 1)) < encode(datetime(1, 1, 1, tzinfo=timezone.utc))  # noqa: DTZ001, UP017


def test_not_a_number_comes_first() -> None:
    encode = KEY_ENCODINGS["Decimal"].encode
    assert encode(Decimal("NaN")) < encode(Decimal("-Infinity")) < encode(Decimal(-1))
