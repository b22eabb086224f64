"""The completion indexes of an Indexed Job, such as `1,3-5` in `status.completedIndexes`."""

from __future__ import annotations

from bisect import bisect_right
from operator import attrgetter
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

_start_of: Final = attrgetter("start")


class CompletionIndexes:
    """An immutable set of a Job's completion indexes, like upstream's `orderedIntervals`.

    Stored as sorted intervals that are never expanded: one can have two billion indexes.
    """

    def __init__(self, intervals: Iterable[range] = ()) -> None:
        self.intervals: list[range] = []
        for interval in sorted(filter(None, intervals), key=_start_of):
            if self.intervals and interval.start <= (last := self.intervals[-1]).stop:
                self.intervals[-1] = range(last.start, max(last.stop, interval.stop))
            else:
                self.intervals.append(interval)

    @classmethod
    def parse(cls, text: str, completions: int) -> CompletionIndexes:
        """Parse a valid string such as `1,3-5`, dropping the indexes beyond `completions`."""
        bounds = (interval.partition("-") for interval in text.split(",") if interval)
        return cls(
            range(int(first), min(int(last or first) + 1, completions)) for first, _, last in bounds
        )

    @classmethod
    def from_indexes(cls, indexes: Iterable[int]) -> CompletionIndexes:
        """Build the set from individual completion indexes."""
        return cls(range(index, index + 1) for index in indexes)

    def __str__(self) -> str:
        return ",".join(map(_format_interval, self.intervals))

    def __len__(self) -> int:
        return sum(map(len, self.intervals))

    def __contains__(self, index: int) -> bool:
        position = bisect_right(self.intervals, index, key=_start_of)
        return position > 0 and index in self.intervals[position - 1]

    def __or__(self, other: CompletionIndexes) -> CompletionIndexes:
        return CompletionIndexes(self.intervals + other.intervals)

    def intersection_size(self, other: CompletionIndexes) -> int:
        """Return the number of indexes that are in both sets."""
        return len(self) + len(other) - len(self | other)

    def missing_indexes(self, completions: int) -> Iterator[int]:
        """Yield the indexes below `completions` that are not in the set, in ascending order."""
        start = 0
        for interval in self.intervals:
            yield from range(start, min(interval.start, completions))
            start = interval.stop
        yield from range(start, completions)


def _format_interval(interval: range) -> str:
    first, last = interval[0], interval[-1]
    return f"{first}" if first == last else f"{first}{',' if last == first + 1 else '-'}{last}"
