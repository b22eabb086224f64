"""The completion indexes of an indexed Job: each has to succeed once.

A status has them in a short form: `1,3-5,7` are 1, 3, 4, 5 and 7.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from collections.abc import Collection

    from decube.parts.orchestrator.model.metadata import Object

INDEX: Final = "batch.kubernetes.io/job-completion-index"
_PAIR: Final = 2


def index_of(pod: Object) -> int | None:
    """Return the index of a pod, None if it has none."""
    text = pod["metadata"].get("annotations", {}).get(INDEX, "")
    return int(text) if text.isascii() and text.isdecimal() else None


def write_indexes(indexes: Collection[int]) -> str:
    """Return the short form of indexes."""
    parts: list[str] = []
    start = end = None
    for index in [*sorted(indexes), None]:
        if end is not None and index == end + 1:
            end = index
            continue
        if start is not None and end is not None:
            mark = "," if end - start < _PAIR else "-"
            parts.append(f"{start}" if start == end else f"{start}{mark}{end}")
        start = end = index
    return ",".join(parts)


def first_missing(taken: Collection[int], number: int, completions: int) -> list[int]:
    """Return the lowest indexes that are not taken."""
    found: list[int] = []
    for index in range(completions):
        if len(found) >= number:
            break
        if index not in taken:
            found.append(index)
    return found
