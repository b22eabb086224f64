"""The cache keeps what is in use, and only that."""

from __future__ import annotations

from decube.kit.clock import ManualClock
from decube.kit.working_set import GENERATION_ENTRIES_MAX, GENERATION_S, WorkingSetCache


async def test_keys_that_are_read_in_a_cycle_stay_while_others_come_and_go() -> None:
    """Above 1,024 nodes, each check of their watches parsed all certificates again."""
    clock, used = ManualClock(), range(16_000)
    cache = WorkingSetCache[object, int](clock)
    for number in used:
        cache[number] = number
    for name in "abc":
        await clock.advance(GENERATION_S)
        cache[name] = 1
        assert all(cache.get(number) == number for number in used)
    assert [cache.get(name) for name in "abc"] == [None, 1, 1]
    cache.clear()
    assert cache.get(0) is None


def test_the_size_is_bounded() -> None:
    cache = WorkingSetCache[int, int](ManualClock())
    for number in range(2 * GENERATION_ENTRIES_MAX + 1):
        cache[number] = number
    assert cache.get(GENERATION_ENTRIES_MAX - 1) is None
    assert cache.get(GENERATION_ENTRIES_MAX) == GENERATION_ENTRIES_MAX
