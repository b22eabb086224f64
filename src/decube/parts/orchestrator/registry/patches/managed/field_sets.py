"""Sets of fields, in the form `fieldsV1` of `metadata.managedFields`.

A set is a tree of steps: `f:` with the name of a field, `k:` with the keys of a list's item, `v:`
with an item of a list of plain values. A path is in the set if its node is empty or has a `.`:

    {"f:spec": {"f:replicas": {}}}                       .spec.replicas
    {"f:labels": {".": {}, "f:a": {}}}                   .labels and .labels.a

Sets are never modified, so they can share nodes.
"""

from __future__ import annotations

import json
import re
from typing import TYPE_CHECKING, Any, Final

import msgspec

from decube.kit.document_limits import abridged
from decube.kit.json_documents import decode_json

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

Fields = dict[str, Any]
SELF: Final = "."
MEMBER: Final[Fields] = {}
"""The node of a path that is in the set, without others below it."""
_OPENED: Final[Fields] = {SELF: MEMBER}
_DEPTH_MAX: Final = 100
_TO_ESCAPE: Final = re.compile("[<>&\u2028\u2029]")
_ESCAPED: Final = str.maketrans({mark: f"\\u{ord(mark):04x}" for mark in "<>&\u2028\u2029"})


def union(one: Fields, other: Fields) -> Fields:
    """Return the paths that are in any of two sets."""
    found = dict(one)
    for step, node in other.items():
        mine = found.get(step)
        if mine is None:
            found[step] = node
        elif mine != node:
            found[step] = union(mine or _OPENED, node or _OPENED)
    return found


def union_all(sets: Iterable[Fields]) -> Fields:
    """Return the paths that are in any set. Repeated calls of `union` would take quadratic time."""
    nodes_at: dict[str, list[Fields]] = {}
    for fields in sets:
        for step, node in fields.items():
            nodes_at.setdefault(step, []).append(node)
    return {
        step: union_all(node or _OPENED for node in nodes)
        if len(nodes) > 1 and any(nodes)
        else nodes[0]
        for step, nodes in nodes_at.items()
    }


def difference(one: Fields, other: Fields) -> Fields:
    """Return the paths that are only in the first set. Those below a removed path stay."""
    found = {}
    for step, node in one.items():
        theirs = other.get(step)
        if theirs is None:
            found[step] = node
        elif theirs != node and (rest := difference(node or _OPENED, theirs or _OPENED)):
            found[step] = _closed(rest)
    return found


def intersection(one: Fields, other: Fields) -> Fields:
    """Return the paths that are in both sets."""
    found = {}
    for step, node in one.items():
        theirs = other.get(step)
        if theirs == node:
            found[step] = node
        elif theirs is not None and (both := intersection(node or _OPENED, theirs or _OPENED)):
            found[step] = _closed(both)
    return found


def without(one: Fields, roots: Fields) -> Fields:
    """Return the paths of a set that are neither in another one nor below its paths."""
    found = {}
    for step, node in one.items():
        theirs = roots.get(step)
        if theirs is None:
            found[step] = node
        elif not is_member(theirs) and (rest := without(node or _OPENED, theirs)):
            found[step] = _closed(rest)
    return found


def is_member(node: Fields) -> bool:
    """Return whether the path of a node is in the set."""
    return not node or SELF in node


def _closed(node: Fields) -> Fields:
    return MEMBER if node == _OPENED else node


def as_json(value: object) -> str:
    """Return a value as Go writes it."""
    text = msgspec.json.encode(value, order="sorted").decode()
    return text.translate(_ESCAPED) if _TO_ESCAPE.search(text) else text


def step_of(start: str, value: object) -> str:
    """Return the step to a list's item."""
    return f"{start}:{as_json(value)}"


def canonical(fields: Fields, depth: int = 0) -> Fields:
    """Return a set that a client sent in the usual form. Raises `ValueError`."""
    if depth > _DEPTH_MAX:
        raise ValueError("the set is nested too deeply")
    found: Fields = {}
    for step, node in fields.items():
        if not isinstance(node, dict):
            raise ValueError(f"{step} has no set")  # noqa: TRY004 - one error for all faults
        found[step if step == SELF else _canonical_step(step)] = _closed(canonical(node, depth + 1))
    return found


def _canonical_step(step: str) -> str:
    start, colon, text = step.partition(":")
    if start == "f" and colon:
        return step
    value = decode_json(text.encode())[0] if start in ("k", "v", "i") else None
    if value is None or (start == "k") is not isinstance(value, dict):
        raise ValueError(f"{step} is not a step to a field")
    return step_of(start, value)


def paths(fields: Fields, start: str = "") -> Iterator[str]:
    """Yield the paths of a set as messages show them: `.spec.containers[name="a"].image`."""
    start = abridged(start)
    steps = sorted((step for step in fields if step != SELF), key=_order)
    for step in steps:
        if is_member(fields[step]):
            yield f"{start}{_shown(step)}"
    for step in steps:
        yield from paths(fields[step], f"{start}{_shown(step)}")


def _order(step: str) -> tuple[str, list[tuple[str, bool, Any]]]:
    """Return the key to sort steps: fields by their names, items by their keys."""
    start, _, text = step.partition(":")
    if start == "f":
        return start, [(text, False, 0)]
    value = json.loads(text)
    keys = value.items() if isinstance(value, dict) else [("", value)]
    return start, [
        (name, False, item) if isinstance(item, int | float) else (name, True, str(item))
        for name, item in keys
    ]


def _shown(step: str) -> str:
    start, _, text = step.partition(":")
    if start == "f":
        return f".{text}"
    if start == "v":
        return f"[={json.dumps(json.loads(text), ensure_ascii=False)}]"
    if start == "i":
        return f"[{text}]"
    keys = json.loads(text).items()
    return f"[{','.join(f'{k}={json.dumps(v, ensure_ascii=False)}' for k, v in keys)}]"
