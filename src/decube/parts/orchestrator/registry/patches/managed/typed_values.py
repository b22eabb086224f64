"""Finds the fields that a change of an object adds, modifies and removes."""

from __future__ import annotations

from collections import Counter, deque
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from decube.kit.document_limits import abridged
from decube.parts.orchestrator.registry.patches.managed.field_sets import (
    MEMBER,
    SELF,
    Fields,
    difference,
    is_member,
    paths,
    union,
    without,
)
from decube.parts.orchestrator.registry.patches.managed.shapes import ANY, Shape

if TYPE_CHECKING:
    from collections.abc import Iterable

    from decube.parts.orchestrator.model.metadata import Object

_UNMANAGED: Final = frozenset({"apiVersion", "kind"})
_UNMANAGED_METADATA: Final = frozenset(
    {
        "name",
        "namespace",
        "creationTimestamp",
        "selfLink",
        "uid",
        "clusterName",
        "generation",
        "managedFields",
        "resourceVersion",
    }
)
_UNMANAGED_FIELDS: Final[Fields] = {
    **{f"f:{name}": MEMBER for name in _UNMANAGED},
    "f:metadata": {SELF: MEMBER, **{f"f:{name}": MEMBER for name in _UNMANAGED_METADATA}},
}


class Changes(NamedTuple):
    """The fields that differ between two objects."""

    removed: Fields
    modified: Fields
    added: Fields

    @property
    def written(self) -> Fields:
        """The fields that have a new value."""
        return union(self.modified, self.added) if self.modified else self.added

    def without(self, ignored: Fields) -> Changes:
        """Return the changes except those of some fields and all below."""
        return Changes(*(without(fields, ignored) for fields in self))


class ObjectType:
    """The type of an object: its shape, and an object that has only what is never omitted.

    `sections` remembers the fields in sections of new objects, by a digest of these.
    """

    def __init__(self, shape: Shape, empty: Object) -> None:
        self.shape = shape
        self.empty = empty
        self.empty_part = managed_part(empty)
        self.sections: dict[bytes, Fields] = {}


def managed_part(item: Object) -> Object:
    """Return an object without the fields that never have a manager."""
    found = {name: value for name, value in item.items() if name not in _UNMANAGED}
    metadata = found.get("metadata") or {}
    found["metadata"] = {
        name: value for name, value in metadata.items() if name not in _UNMANAGED_METADATA
    }
    return found


def without_unmanaged(fields: Fields) -> Fields:
    """Return a set without the fields that never have a manager."""
    return difference(fields, _UNMANAGED_FIELDS)


def compare(before: Object, after: Object, shape: Shape) -> Changes:
    """Return how two objects, or two maps of them, differ."""
    changes = Changes({}, {}, {})
    for name, value in after.items():
        if name not in before:
            changes.added[f"f:{name}"] = everything(value, _child(shape, name))
        elif (old := before[name]) != value:
            _compare_values(old, value, _child(shape, name), changes, f"f:{name}")
    for name, value in before.items():
        if name not in after:
            changes.removed[f"f:{name}"] = everything(value, _child(shape, name))
    return changes


def _child(shape: Shape, name: str) -> Shape:
    return shape.fields.get(name) or shape.items or ANY


def _compare_values(old: Any, new: Any, shape: Shape, changes: Changes, step: str) -> None:  # noqa: ANN401
    """Add the differences of two unequal values. `null` is like an empty map or list."""
    kinds = {type(value) for value in (old, new) if value is not None}
    if shape.is_whole or kinds not in ({dict}, {list}) or not (old or new):
        changes.modified[step] = MEMBER
        return
    if kinds == {dict}:
        inner = compare(old or {}, new or {}, shape)
    elif shape.keys is None:
        changes.modified[step] = MEMBER
        return
    else:
        inner = _compare_lists(old or [], new or [], shape)
    for fields, found in zip(changes, inner, strict=True):
        if found:
            fields[step] = found


def _compare_lists(old: list[Any], new: list[Any], shape: Shape) -> Changes:
    """Compare items with the same keys. Items that have the same keys twice belong together."""
    changes, items = Changes({}, {}, {}), shape.items or ANY
    before, after = _by_step(old, shape), _by_step(new, shape)
    for step in before | after:
        olds, news = before.get(step, []), after.get(step, [])
        if olds == news:
            continue
        if len(olds) > 1 and len(news) > 1:
            changes.modified[step] = MEMBER
        elif len(olds) == 1 and len(news) == 1:
            _compare_values(olds[0], news[0], items, changes, step)
        else:
            if olds:
                changes.removed[step] = everything(olds[0], items) if len(olds) == 1 else MEMBER
            if news:
                changes.added[step] = everything(news[0], items) if len(news) == 1 else MEMBER
    return changes


def _by_step(items: Iterable[Any], shape: Shape) -> dict[str, list[Any]]:
    found: dict[str, list[Any]] = {}
    for item in items:
        found.setdefault(shape.step(item), []).append(item)
    return found


def everything(value: Any, shape: Shape) -> Fields:  # noqa: ANN401 - any JSON
    """Return the node of a value that is new, with all its parts."""
    if not value or shape.is_whole:
        return MEMBER
    node = {SELF: MEMBER}
    if type(value) is dict:
        fields, steps, items = shape.fields, shape.steps, shape.items or ANY
        for name, item in value.items():
            # Each new object passes here, so plain values take the short way.
            is_plain = type(item) is not dict and type(item) is not list
            inner = MEMBER if is_plain else everything(item, fields.get(name, items))
            node[steps.get(name) or f"f:{name}"] = inner
        return node
    if type(value) is not list or shape.keys is None:
        return MEMBER
    for item in value:
        step = shape.step(item)
        node[step] = MEMBER if step in node else everything(item, shape.items or ANY)
    return node


# MERGED Reads which fields a client applies.


class Mentioned:
    """Collects the fields that an object mentions, and in `faults` why it does not have its type.

    Structs are only in the set if they are empty. Entries of maps and items of lists always are.
    """

    def __init__(self) -> None:
        self.faults: list[str] = []

    def read(self, value: Any, shape: Shape, path: str = "") -> Fields:  # noqa: ANN401 - any JSON
        """Return the fields in a value."""
        if shape.is_whole or not value:
            return {}
        path = abridged(path)
        if isinstance(value, dict):
            return self._read_map(value, shape, path)
        return self._read_list(value, shape, path) if isinstance(value, list) else {}

    def _read_map(self, value: dict[str, Any], shape: Shape, path: str) -> Fields:
        found: Fields = {}
        for name, item in value.items():
            field, place = shape.fields.get(name), f"{path}.{name}"
            if field is None and shape.items is None:
                self.faults.append(f"{place}: field not declared in schema")
                break
            child = field or shape.items or ANY
            inner = self.read(item, child, place)
            if inner:
                found[f"f:{name}"] = inner if field else {SELF: MEMBER, **inner}
            elif field is None or not _is_divided(item, child):
                found[f"f:{name}"] = MEMBER
        return found

    def _read_list(self, value: list[Any], shape: Shape, path: str) -> Fields:
        found: Fields = {}
        for item in value if shape.keys is not None else ():
            step = shape.step(item)
            key = next(paths({step: MEMBER}))
            if step in found:
                self.faults.append(f"{path}: duplicate entries for key {key}")
            inner = {} if step in found else self.read(item, shape.items or ANY, f"{path}{key}")
            found[step] = {SELF: MEMBER, **inner} if inner else MEMBER
        return found


def _is_divided(value: Any, shape: Shape) -> bool:  # noqa: ANN401 - any JSON
    """Return whether only the parts of a value are in a set."""
    if shape.is_whole:
        return False
    return (
        bool(value) if isinstance(value, dict) else type(value) is list and shape.keys is not None
    )


def fields_in(value: Any, shape: Shape) -> Fields:  # noqa: ANN401 - any JSON
    """Return the fields that an object mentions."""
    return Mentioned().read(value, shape)


def named(fields: Fields, shape: Shape) -> Fields:
    """Return a set that also has the structs of which it has fields."""
    found: Fields = {}
    for step, node in fields.items():
        if step == SELF:
            found[step] = node
            continue
        start, _, name = step.partition(":")
        field = shape.fields.get(name) if start == "f" else None
        inner = named(node, field or shape.items or ANY)
        found[step] = {SELF: MEMBER, **inner} if inner and field is not None else inner
    return found


# MERGED Merges what a client applies into an object, and removes fields.


def merge(live: Any, config: Any, shape: Shape) -> Any:  # noqa: ANN401 - any JSON
    """Return a value with all that a client applies. Nothing is removed."""
    if shape.is_whole or not (live or config):
        return config
    kinds = {type(value) for value in (live, config) if value is not None}
    if kinds == {dict}:
        live, merged = live or {}, dict(live or {})
        for name, item in (config or {}).items():
            child = shape.fields.get(name) or shape.items or ANY
            merged[name] = merge(live[name], item, child) if name in live else item
        return merged
    if kinds == {list} and shape.keys is not None:
        return _merge_lists(live or [], config or [], shape)
    return config


def _merge_lists(live: list[Any], config: list[Any], shape: Shape) -> list[Any]:
    """Merge items with the same keys, in the order of the client.

    Items that only the object has stay after those that are before them there.
    """
    items, merged = shape.items or ANY, []
    steps = [shape.step(item) for item in live]
    # Repeated items are not merged with a new one.
    counts = Counter(steps)
    olds = {step: item for step, item in zip(steps, live, strict=True) if counts[step] == 1}
    wanted = {shape.step(item): item for item in config}
    order = list(wanted)
    positions = {step: position for position, step in enumerate(order)}
    shared = deque(step for step in order if step in counts)
    place = at = 0
    while place < len(live) or at < len(order):
        step = steps[place] if place < len(live) else None
        if step is not None and step not in wanted:
            merged.append(live[place])
            place += 1
            continue
        if at == len(order):
            place += 1
            continue
        name = order[at]
        if step not in (None, name) and shared and shared[0] != step:
            place += 1
            continue
        if step is not None and positions[step] <= at:
            place += 1
        merged.append(merge(olds[name], wanted[name], items) if name in olds else wanted[name])
        at += 1
        if shared and shared[0] == name:
            shared.popleft()
    return merged


def remove(value: Any, fields: Fields, shape: Shape) -> Any:  # noqa: ANN401 - any JSON
    """Return a value without some fields; None if nothing is left."""
    if not isinstance(value, (dict, list)):
        return value
    if not value or shape.is_whole:
        return None
    if isinstance(value, dict):
        children = {name: shape.fields.get(name) or shape.items or ANY for name in value}
        nodes = {name: fields.get(f"f:{name}") for name in value}
        return {
            name: item if (node := nodes[name]) is None else remove(item, node, children[name])
            for name, item in value.items()
            if (node := nodes[name]) is None or not is_member(node)
        } or None
    if shape.keys is None:
        return None
    found = [(item, fields.get(shape.step(item))) for item in value]
    return [
        item if node is None else remove(item, node, shape.items or ANY)
        for item, node in found
        if node is None or not is_member(node)
    ] or None
