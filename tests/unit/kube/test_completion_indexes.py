"""Completion indexes behave like a set of numbers, and are written as in Kubernetes."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from decube.kube.completion_indexes import CompletionIndexes

INDEXES = st.sets(st.integers(0, 20))


@pytest.mark.parametrize(
    ("text", "indexes"),
    [("", set()), ("0", {0}), ("1,2", {1, 2}), ("1,3-5,7", {1, 3, 4, 5, 7})],
)
def test_indexes_have_a_short_form(text: str, indexes: set[int]) -> None:
    assert str(CompletionIndexes.from_indexes(indexes)) == text


@given(INDEXES, INDEXES, st.integers(0, 22))
def test_intervals_behave_like_sets(left: set[int], right: set[int], completions: int) -> None:
    parsed = CompletionIndexes.parse(str(CompletionIndexes.from_indexes(left)), completions)
    left, other = (
        {index for index in left if index < completions},
        CompletionIndexes.from_indexes(right),
    )
    union = parsed | other
    assert {index for index in range(-1, 23) if index in union} == left | right
    assert (len(union), parsed.intersection_size(other)) == (len(left | right), len(left & right))
    assert list(union.missing_indexes(completions)) == sorted(
        set(range(completions)) - left - right
    )
