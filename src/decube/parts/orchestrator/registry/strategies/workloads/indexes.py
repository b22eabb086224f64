"""The short form of completion indexes: `1,3-5` are 1, 3, 4 and 5."""

from __future__ import annotations


def read_indexes(text: str, completions: int) -> set[int]:
    """Return the indexes in a text, as far as the Job still has them."""
    found: set[int] = set()
    for part in text.split(",") if text else ():
        first, _, last = part.partition("-")
        found.update(range(int(first), min(int(last or first) + 1, completions)))
    return found
