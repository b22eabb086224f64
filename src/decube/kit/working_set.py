"""A cache whose size follows the number of entries in use."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.kit.clock import SystemClock

if TYPE_CHECKING:
    from decube.kit.clock import Clock

GENERATION_S: Final = 30.0
GENERATION_ENTRIES_MAX: Final = 20_000
"""More than a listener's streams, whose credentials are all checked twice a second."""
_SYSTEM_CLOCK: Final = SystemClock()


class WorkingSetCache[K, V]:
    """Keeps the entries that were used in the current or the previous generation.

    An LRU cache never hits if more keys than its size are read in a cycle, and a large one fills
    up with entries that nobody reads any more.
    """

    def __init__(self, clock: Clock = _SYSTEM_CLOCK) -> None:
        self._clock = clock
        self._current: dict[K, V] = {}
        self._previous: dict[K, V] = {}
        self._generation_end_s = 0.0

    def get(self, key: K) -> V | None:
        """Return the cached value, or None."""
        value = self._current.get(key)
        if value is None and (value := self._previous.pop(key, None)) is not None:
            self[key] = value
        return value

    def __setitem__(self, key: K, value: V) -> None:
        now_s = self._clock.monotonic_s()
        if now_s >= self._generation_end_s or len(self._current) >= GENERATION_ENTRIES_MAX:
            self._previous, self._current = self._current, {}
            self._generation_end_s = now_s + GENERATION_S
        self._current[key] = value

    def clear(self) -> None:
        """Remove all entries."""
        self._previous, self._current = {}, {}
