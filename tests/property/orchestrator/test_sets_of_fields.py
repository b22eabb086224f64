"""Sets of fields behave like sets of paths."""

from __future__ import annotations

from typing import Any

from hypothesis import given
from hypothesis import strategies as st

from decube.registry.patches.managed.field_sets import (
    MEMBER,
    SELF,
    FieldSet,
    difference,
    includes_field_itself,
    intersection,
    recursive_difference,
    union,
)

Path = tuple[str, ...]
PATHS = st.frozensets(
    st.lists(st.sampled_from(["f:a", "f:b", 'k:{"n":1}']), min_size=1, max_size=3).map(tuple)
)


def tree(paths: frozenset[Path]) -> FieldSet:
    """Return the set with these paths."""
    found: dict[str, Any] = {}
    for path in paths:
        node = found
        for step in path:
            node = node.setdefault(step, {})
        node[SELF] = {}
    return closed(found)


def closed(node: FieldSet) -> FieldSet:
    if node == {SELF: {}}:
        return MEMBER
    return {step: closed(inner) if inner else inner for step, inner in node.items()}


def listed(fields: FieldSet, start: Path = ()) -> frozenset[Path]:
    """Return the paths of a set."""
    found = {
        (*start, step)
        for step, node in fields.items()
        if step != SELF and includes_field_itself(node)
    }
    for step, node in fields.items():
        found |= listed(node, (*start, step))
    return frozenset(found)


@given(PATHS, PATHS)
def test_sets_of_fields_are_sets_of_paths(one: frozenset[Path], other: frozenset[Path]) -> None:
    mine, theirs = tree(one), tree(other)
    assert listed(mine) == one
    assert union(mine, theirs) == tree(one | other)
    assert difference(mine, theirs) == tree(one - other)
    assert intersection(mine, theirs) == tree(one & other)
    below = {path for path in one if any(path[:size] in other for size in range(1, 4))}
    assert recursive_difference(mine, theirs) == tree(one - below)
