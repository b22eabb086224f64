"""Compares every key of the source with the target, while both can change.

Each page is compared at the newest two revisions that have the same keys. If one of them is
compacted at that moment, there are soon newer ones.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

import msgspec

from decube.kit.errors import Compacted
from decube.store.migration.record import OWN_KEYS
from decube.store.migration.source import PageReader, read_range

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

    from decube.store.migration.options import MigrationContext
    from decube.store.migration.source import Page

DIFFERENT_KEYS_MAX: Final = 10
NEWER_S: Final = 0.01
COMPACTED_S_MAX: Final = 5.0


class Comparison(msgspec.Struct):
    """The result of a comparison: the number of equal keys, and some keys that differ."""

    equal: int = 0
    different: list[bytes] = msgspec.field(default_factory=list)


class KeyComparator:
    """Compares source and target. `states` returns the newest pair of matching revisions."""

    def __init__(self, context: MigrationContext, states: Callable[[], tuple[int, int]]) -> None:
        self._target = context.target
        self._observer = context.observer
        self._prefixes = context.prefixes
        self._clock = context.clock
        self._states = states
        self._pages = PageReader(context.source, context.prefixes.source)

    async def run(self, keys: int) -> Comparison:
        """Compare about `keys` keys, until enough of them differ. Raises `Compacted`."""
        result, start = Comparison(), self._prefixes.source.key
        while True:
            start = await self._compare_next_page(start, result)
            self._observer.report_progress("comparing", result.equal, max(keys, result.equal))
            if not start or len(result.different) >= DIFFERENT_KEYS_MAX:
                return result

    async def _compare_next_page(self, start: bytes, result: Comparison) -> bytes:
        """Compare the next page, and return the start of the one after it."""
        deadline_s = self._clock.monotonic_s() + COMPACTED_S_MAX
        while True:
            source_revision, target_revision = self._states()
            try:
                page = await self._pages.read(start, revision=source_revision)
                await self._compare_page(page, target_revision, result)
            except Compacted:
                if self._clock.monotonic_s() > deadline_s:
                    raise
                await self._clock.sleep(NEWER_S)
            else:
                return page.end

    async def _compare_page(self, page: Page, target_revision: int, result: Comparison) -> None:
        renamed = self._prefixes.to_target_key
        expected = [
            (renamed(kv.key), kv.value, kv.lease) for kv in page.kvs if kv.key not in OWN_KEYS
        ]
        keys = self._prefixes.to_target_range(page.start, page.end)
        actual = await read_range(
            self._target.store, keys, revision=target_revision, about=len(expected)
        )
        if actual != expected:
            actual = [change for change in actual if change[0] not in OWN_KEYS]
        if actual != expected:
            differences = sorted({change[0] for change in set(actual) ^ set(expected)})
            result.different += differences[: DIFFERENT_KEYS_MAX - len(result.different)]
        result.equal += len(expected) - len(
            set(expected) - set(actual) if actual != expected else ()
        )


def format_keys(keys: Iterable[bytes]) -> str:
    """Join keys with commas, for a message."""
    return ", ".join(key.decode(errors="backslashreplace") for key in keys)
