"""The pytest plugin that starts a parallel run with the tests that mostly wait.

Otherwise they are left for the end, when the cores have nothing else to do.
"""

from __future__ import annotations

from itertools import islice
from pathlib import Path
from typing import TYPE_CHECKING, Final

import pytest

if TYPE_CHECKING:
    from collections.abc import Generator

_INTEGRATION: Final = Path(__file__).resolve().parents[1] / "integration"
_WAITING: Final = (f"{_INTEGRATION}/containers/", f"{_INTEGRATION}/etcd_clusters/")


def interleave[Test](waiting: list[Test], others: list[Test], workers: int) -> list[Test]:
    """Order tests so that two thirds of the workers begin with a share of `waiting`.

    xdist's `worksteal` gives each worker a contiguous range, and steals from the ends of ranges.
    """
    ordered: list[Test] = []
    total, lanes, rest = len(waiting) + len(others), max(workers * 2 // 3, 1), iter(others)
    for lane in range(lanes):
        size = (total - len(ordered)) // (workers - lane)
        first = waiting[len(waiting) * lane // lanes : len(waiting) * (lane + 1) // lanes]
        ordered += [*first, *islice(rest, max(size - len(first), 0))]
    return [*ordered, *rest]


@pytest.hookimpl(wrapper=True)
def pytest_collection_modifyitems(
    config: pytest.Config, items: list[pytest.Item]
) -> Generator[None]:
    """Reorder the selected tests, in the same way in each worker."""
    yield
    if workers := getattr(config, "workerinput", {}).get("workercount"):
        waiting, others = [], []
        for item in items:
            (waiting if str(item.path).startswith(_WAITING) else others).append(item)
        items[:] = interleave(waiting, others, workers)
