"""Sorted keys in chunks behave like one sorted list."""

from __future__ import annotations

from itertools import product

import pytest

from decube.objects import sorted_keys
from decube.objects.sorted_keys import SortedKeys
from decube.store.types import KeyRange

KEYS = [b"%02d" % number for number in range(24)]


@pytest.mark.parametrize("initial_count", [0, 1, 4, 15])
def test_ranges_stay_correct_while_chunks_split_and_disappear(
    monkeypatch: pytest.MonkeyPatch, initial_count: int
) -> None:
    monkeypatch.setattr(sorted_keys, "CHUNK_KEYS", 2)
    model = set(KEYS[:initial_count])
    keys = SortedKeys(model)
    # Each pass adds or removes every key, in another order.
    for step, number in product((1, 5, -1, 7, 11, 1), range(len(KEYS))):
        key = KEYS[step * number % len(KEYS)]
        (keys.remove if key in model else keys.add)(key)
        model ^= {key}
        assert list(keys) == sorted(model)
        for start, end in product(KEYS[::3], [*KEYS[::2], b"z"]):
            expected = sorted(key for key in model if start <= key < end)
            assert list(keys.in_range(KeyRange(start, end))) == expected
            assert keys.count_in_range(KeyRange(start, end)) == len(expected)
