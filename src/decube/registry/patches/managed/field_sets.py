"""Sets of field paths in the `FieldsV1` format of `managedFields`, like `fieldpath.Set`.

A set is a tree of path elements, called steps here: `f:` with a field name, `k:` with the keys of a
list item, `v:` with the value of a set item. A path is a member if its node is empty or has `.`:

    {"f:spec": {"f:replicas": {}}}                       .spec.replicas
    {"f:labels": {".": {}, "f:a": {}}}                   .labels and .labels.a

Sets are never modified, so they can share nodes.
"""

from __future__ import annotations

import json
import re
from typing import TYPE_CHECKING, Any, Final

import msgspec

from decube.kit.documents.json_reader import decode_json
from decube.kit.documents.limits import shorten_for_message
from decube.kube.schema.json_values import whole_float_as_int

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

FieldSet = dict[str, Any]
SELF: Final = "."
MEMBER: Final[FieldSet] = {}
"""A leaf: the node of a member that has no members below it."""
_EXPLICIT_MEMBER: Final[FieldSet] = {SELF: MEMBER}
_DEPTH_MAX: Final = 100
_TO_ESCAPE: Final = re.compile("[<>&\u2028\u2029]")
_ESCAPED: Final = str.maketrans({mark: f"\\u{ord(mark):04x}" for mark in "<>&\u2028\u2029"})


def union(left: FieldSet, right: FieldSet) -> FieldSet:
    """Return the field paths that are in either of two `FieldsV1` sets."""
    result = dict(left)
    for step, node in right.items():
        left_node = result.get(step)
        if left_node is None:
            result[step] = node
        elif left_node != node:
            result[step] = union(left_node or _EXPLICIT_MEMBER, node or _EXPLICIT_MEMBER)
    return result


def union_all(sets: Iterable[FieldSet]) -> FieldSet:
    """Return the union of many `FieldsV1` sets, in linear time."""
    nodes_at: dict[str, list[FieldSet]] = {}
    for fields in sets:
        for step, node in fields.items():
            nodes_at.setdefault(step, []).append(node)
    return {
        step: union_all(node or _EXPLICIT_MEMBER for node in nodes)
        if len(nodes) > 1 and any(nodes)
        else nodes[0]
        for step, nodes in nodes_at.items()
    }


def difference(left: FieldSet, right: FieldSet) -> FieldSet:
    """Return the paths in `left` but not in `right`. Removing a path keeps its descendants."""
    if left.keys().isdisjoint(right.keys()):  # With two views, it iterates over the smaller one.
        return left
    result = {}
    for step, node in left.items():
        right_node = right.get(step)
        if right_node is None:
            result[step] = node
        elif right_node != node and (
            rest := difference(node or _EXPLICIT_MEMBER, right_node or _EXPLICIT_MEMBER)
        ):
            result[step] = _drop_self_marker_of_leaf_field(rest)
    return result


def intersection(left: FieldSet, right: FieldSet) -> FieldSet:
    """Return the field paths that are in both of two `FieldsV1` sets."""
    result = {}
    for step, node in left.items():
        right_node = right.get(step)
        if right_node == node:
            result[step] = node
        elif right_node is not None and (
            both := intersection(node or _EXPLICIT_MEMBER, right_node or _EXPLICIT_MEMBER)
        ):
            result[step] = _drop_self_marker_of_leaf_field(both)
    return result


def recursive_difference(fields: FieldSet, roots: FieldSet) -> FieldSet:
    """Return a `FieldsV1` set without the paths in `roots` and all their descendants."""
    if fields.keys().isdisjoint(roots):
        return fields
    result = {}
    for step, node in fields.items():
        root = roots.get(step)
        if root is None:
            result[step] = node
        elif not includes_field_itself(root) and (
            rest := recursive_difference(node or _EXPLICIT_MEMBER, root)
        ):
            result[step] = _drop_self_marker_of_leaf_field(rest)
    return result


def includes_field_itself(node: FieldSet) -> bool:
    """Return whether a `FieldsV1` node includes the field itself, and not just its children.

    That is the case if the node is empty or has the key `.`.
    """
    return not node or SELF in node


def _drop_self_marker_of_leaf_field(node: FieldSet) -> FieldSet:
    return MEMBER if node == _EXPLICIT_MEMBER else node


def encode_json_like_go(value: object) -> str:
    """Encode a value as Go's `encoding/json` does: with sorted keys and HTML escapes."""
    text = msgspec.json.encode(value, order="sorted").decode()
    return text.translate(_ESCAPED) if _TO_ESCAPE.search(text) else text


def list_item_path_element(prefix: str, value: object) -> str:
    """Return the `FieldsV1` key for a list item: `k:` with its keys, or `v:` with its value."""
    # An applied 80.0 must find the item that was stored with 80.
    if isinstance(value, dict):
        value = {name: whole_float_as_int(field) for name, field in value.items()}
    return f"{prefix}:{encode_json_like_go(whole_float_as_int(value))}"


def normalize_fields_v1(fields: FieldSet, depth: int = 0) -> FieldSet:
    """Normalize a `fieldsV1` that a client sent. Raises `ValueError` if it is malformed."""
    if depth > _DEPTH_MAX:
        raise ValueError("the set is nested too deeply")
    result: FieldSet = {}
    for step, node in fields.items():
        if not isinstance(node, dict):
            raise ValueError(f"{step} has no set")  # noqa: TRY004 - callers catch one type of error
        result[step if step == SELF else _normalize_path_element(step)] = (
            _drop_self_marker_of_leaf_field(normalize_fields_v1(node, depth + 1))
        )
    return result


def _normalize_path_element(step: str) -> str:
    prefix, colon, text = step.partition(":")
    if prefix == "f" and colon:
        return step
    value = decode_json(text.encode())[0] if prefix in ("k", "v", "i") else None
    if value is None or (prefix == "k") is not isinstance(value, dict):
        raise ValueError(f"{step} is not a step to a field")
    return list_item_path_element(prefix, value)


def format_paths(fields: FieldSet, prefix: str = "") -> Iterator[str]:
    """Yield a `FieldsV1` set's paths as text, such as `.spec.containers[name="a"].image`."""
    prefix = shorten_for_message(prefix)
    steps = sorted((step for step in fields if step != SELF), key=_path_element_sort_key)
    for step in steps:
        if includes_field_itself(fields[step]):
            yield f"{prefix}{format_path_element(step)}"
    for step in steps:
        yield from format_paths(fields[step], f"{prefix}{format_path_element(step)}")


def _path_element_sort_key(step: str) -> tuple[str, list[tuple[str, bool, Any]]]:
    """Return the sort key of a path element: fields by name, list items by their keys."""
    prefix, _, text = step.partition(":")
    if prefix == "f":
        return prefix, [(text, False, 0)]
    value = json.loads(text)
    keys = value.items() if isinstance(value, dict) else [("", value)]
    return prefix, [
        (name, False, item) if isinstance(item, int | float) else (name, True, str(item))
        for name, item in keys
    ]


def format_path_element(step: str) -> str:
    """Return one element of a `FieldsV1` path as text, such as `.spec` or `[name="a"]`."""
    prefix, _, text = step.partition(":")
    if prefix == "f":
        return f".{text}"
    if prefix == "v":
        return f"[={json.dumps(json.loads(text), ensure_ascii=False)}]"
    if prefix == "i":
        return f"[{text}]"
    keys = json.loads(text).items()
    return f"[{','.join(f'{k}={json.dumps(v, ensure_ascii=False)}' for k, v in keys)}]"
