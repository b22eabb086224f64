"""The summaries of a controller have a limit."""

from __future__ import annotations

from decube.controllers.runtime.summaries import SUMMARIES_MAX, SummaryCache


def test_the_oldest_summaries_make_room_for_new_ones() -> None:
    cache, half = SummaryCache(), {"pods": dict.fromkeys(range(SUMMARIES_MAX // 2))}
    for name in "abac":
        cache.pop(("", name))
        cache.put(("", name), half)
    assert [name for name in "abc" if cache.pop(("", name))] == ["a", "c"]
