"""Finds repeated items of a list in linear time."""

from __future__ import annotations

from typing import TYPE_CHECKING, TypeVar

if TYPE_CHECKING:
    from collections.abc import Hashable, Iterable, Iterator

T = TypeVar("T", bound="Hashable")


def with_repeats(items: Iterable[T]) -> Iterator[tuple[int, T, bool]]:
    """Yield each item with its index, and whether an equal one is before it."""
    seen: set[T] = set()
    for index, item in enumerate(items):
        yield index, item, item in seen
        seen.add(item)
