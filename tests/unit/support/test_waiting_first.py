"""The order of a parallel run."""

from __future__ import annotations

import pytest
from tests.support.waiting_first import interleave


def test_two_of_three_workers_begin_with_waiting_tests() -> None:
    assert "".join(interleave(list("WXYZ"), list("abcdefgh"), workers=3)) == "WXabYZcdefgh"


@pytest.mark.parametrize("workers", [1, 2, 6, 48])
@pytest.mark.parametrize(("waiting", "others"), [(0, 0), (0, 9), (9, 0), (20, 3), (3, 200)])
def test_every_test_runs_once(waiting: int, others: int, workers: int) -> None:
    tests = list(range(waiting + others))
    assert sorted(interleave(tests[:waiting], tests[waiting:], workers)) == tests
