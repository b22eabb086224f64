"""Finds the fields that a change of an object adds, modifies and removes."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final, NamedTuple

from decube.parts.orchestrator.registry.patches.managed.sets import (
    MEMBER,
    SELF,
    Fields,
    difference,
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
