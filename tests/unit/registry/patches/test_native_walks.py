"""The core's walks over decoded JSON agree with their plain definitions in Python."""

from __future__ import annotations

import json
from itertools import product
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from decube._native import deep_copy, is_same_json, with_sorted_keys
from decube.kube.schema.decoder import UnknownFieldCollector, normalize_json_as_go_struct
from decube.kube.schema.values import JsonUnmarshalError
from decube.registry.patches.managed.shapes import MergeSchema
from decube.registry.patches.managed.typed_values import diff_fields

TREES = st.recursive(
    st.builds(dict),
    lambda trees: st.dictionaries(st.text("aBé😀", max_size=2), trees),
    max_leaves=10,
)
SIMILAR = [None, 1, 1.0, True, "1", [], [1], [True], [1, 1], {}, {"a": 1}, {"a": True}, {"b": 1}]


def test_values_are_the_same_only_if_their_json_is() -> None:
    values = [*SIMILAR, {"a": 1, "b": 1}, {"b": 1, "a": 1}]
    for left, right in product(values, repeat=2):
        expected = json.dumps(left, sort_keys=True) == json.dumps(right, sort_keys=True)
        assert is_same_json(left, right) is expected, (left, right)


def test_a_deep_copy_shares_no_dictionary_or_list() -> None:
    original = {"z": [{"a": [1]}], "all": SIMILAR}
    before, copy = json.dumps(original), deep_copy(original)
    assert json.dumps(copy) == before
    copy["z"][0]["a"].append(2)
    assert json.dumps(original) == before


def test_a_deep_copy_of_a_cycle_fails() -> None:
    cycle: list[Any] = []
    cycle.append(cycle)
    with pytest.raises(RecursionError):
        deep_copy(cycle)


@given(TREES)
def test_sorting_orders_all_levels_and_leaves_its_input(tree: dict[str, Any]) -> None:
    before = json.dumps(tree)
    assert json.dumps(with_sorted_keys(tree)) == json.dumps(tree, sort_keys=True)
    assert json.dumps(tree) == before


@pytest.mark.parametrize("keys", [{"name": None}, {"name": "", "port": 80}, {"other": "x"}, {}])
def test_a_diff_names_list_items_as_an_apply_does(keys: dict[str, Any]) -> None:
    items = MergeSchema(keys=keys)
    for name in (*SIMILAR, "", "web-1.a/b:c", "<a>", 'a"b', "a\\b", "é", "a\n"):
        item = {"name": name}
        added = diff_fields({}, {"list": [item]}, MergeSchema(items=items)).added
        assert added["f:list"].keys() == {".", items.path_element_of_item(item)}


@pytest.mark.parametrize("other", [1, [1]])
def test_a_map_that_changes_its_type_loses_its_fields(other: object) -> None:
    """Their managers kept them."""
    one, another, schema = {"a": {"b": 1}}, {"a": other}, MergeSchema()
    below, itself = {"f:a": {"f:b": {}}}, {"f:a": {}}
    forth, back = diff_fields(one, another, schema), diff_fields(another, one, schema)
    assert (forth.removed, forth.modified, forth.added) == (below, itself, {})
    assert (back.removed, back.modified, back.added) == ({}, itself, below)


@pytest.mark.parametrize("equal_to_one", [True, 1.0])
def test_a_cached_integer_does_not_admit_other_types(equal_to_one: object) -> None:
    def normalize(port: object) -> object:
        return normalize_json_as_go_struct(
            {"containerPort": port}, "core/v1.ContainerPort", UnknownFieldCollector()
        )

    assert normalize(1) == {"containerPort": 1}
    with pytest.raises(JsonUnmarshalError):
        normalize(equal_to_one)
